//! Named resources in JSON: the amounts that a job requests, and the supplies that a worker has.

use std::{collections::BTreeMap, fmt, str::FromStr, sync::Arc};

#[cfg(test)]
use crate::openapi::schema;
#[cfg(test)]
use raftq_types::limits;
use raftq_types::{
    limits::RESOURCE_AMOUNT_MAX,
    resources::{ResourceRequests, Supplies, Supply, UNIT_MILLI, format_milli},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// An amount of a named resource with up to three decimals, stored as thousandths: `0.5` is 500.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Amount {
    pub milli: u64,
}

/// The named resources that a job requests: `{"gpu": 0.5, "license": 2}`.
pub type ResourceAmounts = BTreeMap<Arc<str>, Amount>;

/// The named resources of a worker: `{"gpu": [1, 0.5], "io": 4, "avx512": true}`. A list is the available share of each
/// device, a number is an amount, and `true` is a label.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamedResources(pub Supplies);

#[cfg(test)]
schema::implement!(NamedResources as "NamedResources", |_| serde_json::json!({
    "description": "A worker's named resources, such as `{\"gpu\": [1, 0.5], \"io\": 4, \"avx512\": true}`. A \
        list is the available share of each device, a number is an amount, and true is a label with \
        unlimited capacity.",
    "type": "object",
    "maxProperties": limits::RESOURCES_PER_WORKER_MAX,
    "additionalProperties": {
        "oneOf": [
            { "type": "boolean" },
            { "type": "number", "minimum": 0 },
            {
                "type": "array",
                "maxItems": limits::DEVICES_MAX,
                "items": { "type": "number", "minimum": 0, "maximum": 1 },
            },
        ],
    },
}));

/// Converts the core's requests to their JSON form.
pub fn to_amounts(requests: &ResourceRequests) -> ResourceAmounts {
    requests.iter().map(|(name, milli)| (Arc::clone(name), Amount { milli: *milli })).collect()
}

/// Converts amounts to the core's requests.
pub fn to_requests(amounts: &ResourceAmounts) -> ResourceRequests {
    amounts.iter().map(|(name, amount)| (Arc::clone(name), amount.milli)).collect()
}

impl Amount {
    /// One unit or one whole device.
    pub const ONE: Self = Self { milli: UNIT_MILLI };

    fn from_number(number: f64) -> Option<Self> {
        let scaled = number * UNIT_MILLI as f64;
        let milli = scaled.round();
        // The tolerance accepts the rounding error of a computed amount, such as 0.1 + 0.2.
        let has_three_decimals = (scaled - milli).abs() <= 1e-6 + milli * f64::EPSILON;
        let is_in_range = (0.0..=RESOURCE_AMOUNT_MAX as f64).contains(&number);
        (is_in_range && has_three_decimals).then_some(Self { milli: milli as u64 })
    }

    fn expected() -> String {
        format!("expected a number from 0 to {RESOURCE_AMOUNT_MAX} with at most three decimals")
    }
}

impl FromStr for Amount {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let amount = text.parse().ok().and_then(Self::from_number);
        amount.ok_or_else(|| format!("invalid amount '{text}': {}", Self::expected()))
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format_milli(self.milli))
    }
}

impl Serialize for Amount {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.milli % UNIT_MILLI {
            0 => serializer.serialize_u64(self.milli / UNIT_MILLI),
            _ => serializer.serialize_f64(self.milli as f64 / UNIT_MILLI as f64),
        }
    }
}

impl<'de> Deserialize<'de> for Amount {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::from_number(f64::deserialize(deserializer)?).ok_or_else(|| de::Error::custom(Self::expected()))
    }
}

impl NamedResources {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<Supplies> for NamedResources {
    fn from(supplies: Supplies) -> Self {
        Self(supplies)
    }
}

/// The JSON form of a [`Supply`].
#[derive(Serialize, Deserialize)]
#[serde(untagged, expecting = "expected an amount with at most three decimals, a list of device shares, or true")]
enum SupplySpec {
    /// `false` means that the worker does not have the label.
    Label(bool),
    Amount(Amount),
    Devices(Vec<Amount>),
}

impl SupplySpec {
    fn new(supply: &Supply) -> Self {
        match supply {
            Supply::Label => Self::Label(true),
            Supply::Amount(milli) => Self::Amount(Amount { milli: *milli }),
            Supply::Devices(shares) => Self::Devices(shares.iter().map(|milli| Amount { milli: *milli }).collect()),
        }
    }

    fn into_supply(self) -> Option<Supply> {
        match self {
            Self::Label(is_present) => is_present.then_some(Supply::Label),
            Self::Amount(amount) => Some(Supply::Amount(amount.milli)),
            Self::Devices(shares) => Some(Supply::Devices(shares.into_iter().map(|share| share.milli).collect())),
        }
    }
}

impl Serialize for NamedResources {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.0.iter().map(|(name, supply)| (name, SupplySpec::new(supply))))
    }
}

impl<'de> Deserialize<'de> for NamedResources {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let specs = Option::<BTreeMap<Arc<str>, SupplySpec>>::deserialize(deserializer)?.unwrap_or_default();
        let supplies = specs.into_iter().filter_map(|(name, spec)| Some((name, spec.into_supply()?)));
        Ok(Self(Supplies(supplies.collect())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decode_amount_keeps_three_decimals() {
        for (text, milli) in [("0.5", 500), ("2", 2000), ("1.005", 1005), ("123456789.123", 123_456_789_123)] {
            let amount: Amount = serde_json::from_str(text).expect(text);
            assert_eq!(amount.milli, milli);
            assert_eq!(text.parse::<Amount>(), Ok(amount));
            assert_eq!(serde_json::to_string(&amount).expect(text), text);
        }
    }

    #[test]
    fn parse_invalid_amount_fails() {
        for text in ["-1", "0.0005", "1e13", "NaN", "inf", "one", ""] {
            assert!(text.parse::<Amount>().is_err(), "{text}");
        }
    }

    #[test]
    fn decode_named_resources_round_trips() {
        let text = r#"{"avx512":true,"gpu":[1,0.5],"io":4}"#;
        let resources: NamedResources = serde_json::from_str(text).expect(text);
        assert_eq!(resources.0.0["gpu"], Supply::Devices(vec![1000, 500]));
        assert_eq!(serde_json::to_string(&resources).expect(text), text);
    }
}

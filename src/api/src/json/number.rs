//! Numbers that may be written in several ways: priorities as names, cores with decimals.

use std::fmt;

#[cfg(test)]
use crate::openapi::schema;
use raftq_types::ids;
#[cfg(test)]
use raftq_types::limits;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A priority as a number or one of five names (docs/guides/submitting-jobs.md).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Priority(pub i64);

#[cfg(test)]
schema::implement!(Priority as "Priority", |_| serde_json::json!({
    "description": "Lower values run first.",
    "oneOf": [
        { "type": "integer", "format": "int64", "minimum": -limits::PRIORITY_MAX, "maximum": limits::PRIORITY_MAX },
        {
            "type": "string",
            "description": "A name in any case, with - or _.",
            "examples": PRIORITY_NAMES.map(|(name, _)| name),
        },
    ],
}));

const PRIORITY_NAMES: [(&str, i64); 5] =
    [("very-high", -20), ("high", -10), ("normal", 0), ("low", 10), ("very-low", 20)];

/// Parses a number, or a name in any case, with `-` or `_`.
pub fn parse_priority(text: &str) -> Result<Priority, String> {
    if let Ok(number) = text.parse() {
        return Ok(Priority(number));
    }
    let name = text.to_ascii_lowercase().replace('_', "-");
    match PRIORITY_NAMES.iter().find(|(known, _)| *known == name) {
        Some((_, number)) => Ok(Priority(*number)),
        None => Err(format!(
            "invalid priority '{text}': expected an integer or one of very-high, high, normal, low, very-low"
        )),
    }
}

impl From<Priority> for ids::Priority {
    fn from(priority: Priority) -> Self {
        Self(priority.0)
    }
}

impl From<ids::Priority> for Priority {
    fn from(priority: ids::Priority) -> Self {
        Self(priority.0)
    }
}

impl Serialize for Priority {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_i64(self.0)
    }
}

impl<'de> Deserialize<'de> for Priority {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(PriorityVisitor)
    }
}

struct PriorityVisitor;

impl de::Visitor<'_> for PriorityVisitor {
    type Value = Priority;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an integer or one of very-high, high, normal, low, very-low")
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<Priority, E> {
        Ok(Priority(number))
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Priority, E> {
        i64::try_from(number).map(Priority).map_err(|_| E::custom("expected a signed 64-bit integer"))
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<Priority, E> {
        let unwanted = || E::invalid_type(de::Unexpected::Float(number), &self);
        float_to_integer(number).map(Priority).ok_or_else(unwanted)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Priority, E> {
        parse_priority(text).map_err(E::custom)
    }
}

/// Converts `5.0` to 5, within the range in which a double represents every integer.
pub(crate) fn float_to_integer(number: f64) -> Option<i64> {
    (number.fract() == 0.0 && number.abs() < ids::NUMBER_LIMIT as f64).then_some(number as i64)
}

/// Cores with up to three decimals, stored as thousandths: `1.5` is 1500.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cores {
    pub milli: u64,
}

#[cfg(test)]
schema::implement!(Cores, |_| serde_json::json!({ "type": "number", "minimum": 0 }));

/// More than any machine has, and small enough that a double represents thousandths exactly.
const CORES_MAX: f64 = 4_000_000.0;

impl Serialize for Cores {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.milli % 1000 {
            0 => serializer.serialize_u64(self.milli / 1000),
            // Serializes the double's shortest form, which is the decimal number that the user wrote.
            _ => serializer.serialize_f64(self.milli as f64 / 1000.0),
        }
    }
}

impl<'de> Deserialize<'de> for Cores {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let cores = f64::deserialize(deserializer)?;
        if !(0.0..=CORES_MAX).contains(&cores) {
            return Err(de::Error::custom("expected a number of cores from 0 to 4000000"));
        }
        let milli = (cores * 1000.0).round();
        if (cores * 1000.0 - milli).abs() > 1e-6 {
            return Err(de::Error::custom("expected a number of cores with at most three decimals"));
        }
        Ok(Self { milli: milli as u64 })
    }
}

/// Converts milliseconds to seconds. Whole seconds are written as an integer.
pub(crate) fn to_seconds(ms: u64) -> Option<serde_json::Number> {
    if ms.is_multiple_of(1000) { Some((ms / 1000).into()) } else { serde_json::Number::from_f64(ms as f64 / 1000.0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn priority_names_parse_in_any_spelling() {
        for (text, number) in [
            ("\"Very-High\"", -20),
            ("\"HIGH\"", -10),
            ("\"normal\"", 0),
            ("\"low\"", 10),
            ("\"very_low\"", 20),
            ("-7", -7),
            ("5.0", 5),
            ("1e1", 10),
        ] {
            assert_eq!(serde_json::from_str::<Priority>(text).unwrap(), Priority(number), "{text}");
        }

        assert!(
            serde_json::from_str::<Priority>("\"urgent\"")
                .unwrap_err()
                .to_string()
                .contains("invalid priority 'urgent'")
        );
        assert!(serde_json::from_str::<Priority>("9223372036854775808").is_err());
        assert!(serde_json::from_str::<Priority>("1.5").is_err());
    }

    #[test]
    fn cores_keep_three_decimals_exactly() {
        for (text, milli) in [
            ("1.5", 1500),
            ("0.1", 100),
            ("0.001", 1),
            ("1.005", 1005),
            ("2", 2000),
            ("0", 0),
            ("4000000", 4_000_000_000),
        ] {
            let cores: Cores = serde_json::from_str(text).unwrap();
            assert_eq!(cores.milli, milli, "{text}");
            assert_eq!(serde_json::to_string(&cores).unwrap(), text);
        }
        for text in ["-1", "1.0005", "4000001", "\"1\""] {
            assert!(serde_json::from_str::<Cores>(text).is_err(), "{text}");
        }
    }
}

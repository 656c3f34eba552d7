//! A worker's named resources: GPUs, per-machine limits and labels.
//!
//! The operator's settings ([`ResourceConfig`]) are resolved once at startup ([`ResourceInventory`]). The
//! [`ResourceLedger`] then tracks which lease uses which part.

mod gpu_hardware;
mod gpu_locks;
pub mod gpus;
mod ledger;

use std::{str::FromStr, sync::Arc};

use raftq_api::Amount;
use raftq_types::{
    limits::{DEVICES_MAX, RESOURCE_AMOUNT_MAX, RESOURCES_PER_WORKER_MAX},
    resources::{GPU, Supplies, Supply, UNIT_MILLI, check_resource_name},
};

pub use gpus::{GpuError, GpuSelection, Gpus};
pub use ledger::{ResourceAssignment, ResourceLedger};

/// The value of `--resource NAME[=AMOUNT]`, or an entry of `pool.resources`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedSupply {
    name: Arc<str>,
    supply: Supply,
}

/// The named resources that an operator gives to a worker or a pool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResourceConfig {
    gpus: Option<GpuSelection>,
    others: Supplies,
}

/// The named resources that a worker or a pool has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResourceInventory {
    /// The total supplies, including the GPUs.
    pub supplies: Supplies,
    /// `None` if the worker does not manage GPUs, in which case commands inherit its device list.
    pub gpus: Option<Gpus>,
}

impl FromStr for NamedSupply {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, amount) = text.split_once('=').map_or((text, None), |(name, amount)| (name, Some(amount)));
        if check_resource_name("resource", name).is_err() {
            return Err("expected NAME or NAME=AMOUNT, with a short name that consists of A-Z a-z 0-9 - _ . /".into());
        }
        if name == GPU {
            return Err("expected a name other than gpu; list the devices with --gpus or pool.gpus".into());
        }

        let supply = match amount.map(str::parse::<Amount>) {
            None => Supply::Label,
            Some(Ok(Amount { milli })) if milli > 0 => Supply::Amount(milli),
            Some(_) => {
                return Err(format!(
                    "expected an amount from 0.001 to {RESOURCE_AMOUNT_MAX} with up to three decimals"
                ));
            }
        };
        Ok(Self { name: name.into(), supply })
    }
}

impl ResourceConfig {
    /// # Errors
    /// Fails if a name is listed twice, or if there are too many resources.
    pub fn new(gpus: Option<GpuSelection>, named: &[NamedSupply]) -> Result<Self, String> {
        let mut others = Supplies::default();
        for NamedSupply { name, supply } in named {
            if others.0.insert(name.clone(), supply.clone()).is_some() {
                return Err(format!("invalid resource '{name}': expected each name once"));
            }
        }
        if named.len() + usize::from(gpus.is_some()) > RESOURCES_PER_WORKER_MAX {
            return Err(format!("invalid resources: expected at most {RESOURCES_PER_WORKER_MAX} names"));
        }
        Ok(Self { gpus, others })
    }

    /// Returns the supplies other than GPUs.
    pub fn without_gpus(&self) -> &Supplies {
        &self.others
    }

    /// Finds the selected GPUs, and adds any problems that do not prevent the start to `warnings`.
    pub async fn try_detect(&self, warnings: &mut Vec<String>) -> Result<ResourceInventory, GpuError> {
        let Some(selection) = &self.gpus else { return Ok(self.inventory(None)) };
        Ok(self.inventory(Some(Gpus::detect(selection, warnings).await?)))
    }

    /// Finds the selected GPUs for a node, which must start even if its pool cannot use them. Logs any problems.
    pub async fn detect(&self) -> ResourceInventory {
        let mut warnings = Vec::new();
        let detected = self.try_detect(&mut warnings).await;
        warnings.extend(detected.as_ref().err().map(ToString::to_string));
        warnings.iter().for_each(|warning| tracing::warn!("pool.gpus: {warning}"));
        detected.unwrap_or_else(|_| self.inventory(Some(Gpus::none())))
    }

    fn inventory(&self, gpus: Option<Gpus>) -> ResourceInventory {
        let count = gpus.as_ref().map_or(0, |gpus| gpus.ids.len());
        ResourceInventory { supplies: with_gpus(self.others.clone(), count), gpus }
    }
}

impl ResourceInventory {
    /// Returns one ID for each position of the `gpu` supply.
    pub fn gpu_ids(&self) -> Vec<Arc<str>> {
        self.gpus.iter().flat_map(|gpus| &gpus.ids).map(|id| id.as_str().into()).collect()
    }

    /// Whether GPUs were selected, but none is available.
    pub fn found_no_gpu(&self) -> bool {
        self.gpus.as_ref().is_some_and(|gpus| gpus.ids.is_empty())
    }
}

/// Adds `count` idle GPUs to the supplies.
pub(crate) fn with_gpus(mut supplies: Supplies, count: usize) -> Supplies {
    if count > 0 {
        supplies.0.insert(GPU.into(), Supply::Devices(vec![UNIT_MILLI; count.min(DEVICES_MAX)]));
    }
    supplies
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_named_supply_distinguishes_labels_and_amounts() {
        let supply = |text: &str| text.parse::<NamedSupply>().map(|named| named.supply);
        assert_eq!(supply("avx512"), Ok(Supply::Label));
        assert_eq!(supply("io=4"), Ok(Supply::Amount(4000)));
        assert_eq!(supply("io=0.25"), Ok(Supply::Amount(250)));
        for invalid in ["", "=1", "a b", "io=", "io=0", "io=-1", "io=x", "io=0.0001", "io=1e99", "gpu", "gpu=2"] {
            assert!(supply(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn configure_same_name_twice_fails() {
        let named = ["io=1", "io=2"].map(|text| text.parse().expect("the text is valid"));
        assert_eq!(ResourceConfig::new(None, &named), Err("invalid resource 'io': expected each name once".into()));
    }
}

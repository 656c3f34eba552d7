//! Tracks which lease uses which named resources and devices.
//!
//! The state machine packs a claim's jobs into the supplies that the claim offered. The ledger repeats that allocation
//! on the same offer and in the same order. Rejected alternative: allocate from what is free when the response arrives.
//! More can be free by then, so an early job could land on another device and leave no room for a later job.
//!
//! This requires that at most one claim is in flight, which is true for both the pool and the remote worker.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    ids::LeaseId,
    resources::{DeviceAssignment, GPU, ResourceRequests, Supplies, Supply, UNIT_MILLI},
};

use super::ResourceInventory;

#[derive(Debug, Default)]
pub struct ResourceLedger {
    inventory: ResourceInventory,
    /// What remains of the last claim's offer.
    offered: Supplies,
    /// Only the leases whose jobs request named resources.
    allocations: BTreeMap<LeaseId, Allocation>,
}

#[derive(Debug)]
struct Allocation {
    requests: ResourceRequests,
    devices: DeviceAssignment,
}

/// The cores and devices that one command can use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResourceAssignment {
    cores_milli: u64,
    device_lists: Vec<(&'static str, Option<String>)>,
}

impl ResourceLedger {
    pub fn new(inventory: ResourceInventory) -> Self {
        Self { inventory, ..Self::default() }
    }

    pub fn gpu_ids(&self) -> Vec<Arc<str>> {
        self.inventory.gpu_ids()
    }

    /// Returns the free supplies for the next claim, and remembers them for [`Self::allocate`].
    pub fn offer(&mut self) -> Supplies {
        self.offered = self.inventory.supplies.clone();
        for allocation in self.allocations.values() {
            allocation.subtract_from(&mut self.offered);
        }
        self.offered.clone()
    }

    /// Allocates a granted job's requests from the last offer. `gpus` lists the GPUs that the cluster chose, if it did.
    /// Returns false if the requests do not fit.
    pub fn allocate(&mut self, lease: LeaseId, requests: &ResourceRequests, gpus: &[Arc<str>]) -> bool {
        if requests.is_empty() {
            return true;
        }
        let ids = self.gpu_ids();
        let is_chosen = |at: usize| gpus.is_empty() || ids.get(at).is_some_and(|id| gpus.contains(id));
        let Some(devices) = self.offered.take_gpus_at(requests, is_chosen) else { return false };
        self.allocations.insert(lease, Allocation { requests: requests.clone(), devices });
        true
    }

    /// Returns whether the lease had any named resources.
    pub fn release(&mut self, lease: LeaseId) -> bool {
        self.allocations.remove(&lease).is_some()
    }

    /// Releases the resources of all leases for which `is_active` returns false.
    pub fn retain(&mut self, is_active: impl Fn(LeaseId) -> bool) {
        self.allocations.retain(|lease, _| is_active(*lease));
    }

    pub fn assignment(&self, lease: LeaseId, cores_milli: u64) -> ResourceAssignment {
        let shares = self.allocations.get(&lease).and_then(|allocation| allocation.devices.get(GPU));
        let positions: Vec<usize> = shares.into_iter().flatten().map(|share| share.device).collect();
        let device_lists = self.inventory.gpus.as_ref().map(|gpus| gpus.restrict_to(&positions)).unwrap_or_default();
        ResourceAssignment { cores_milli, device_lists }
    }
}

impl Allocation {
    fn subtract_from(&self, supplies: &mut Supplies) {
        for (name, amount) in &self.requests {
            match supplies.0.get_mut(name) {
                Some(Supply::Amount(free)) => *free -= amount,
                Some(Supply::Devices(free)) => {
                    for share in self.devices.get(name).into_iter().flatten() {
                        free[share.device] -= share.milli;
                    }
                }
                Some(Supply::Label) | None => {}
            }
        }
    }
}

impl ResourceAssignment {
    /// Returns the command's variables. `None` removes a variable.
    pub(crate) fn variables(&self) -> impl Iterator<Item = (&'static str, Option<String>)> + '_ {
        // A whole number, so that commands can use the value as a thread count.
        let cores = self.cores_milli.div_ceil(UNIT_MILLI).max(1);
        std::iter::once(("RAFTQ_CORES", Some(cores.to_string()))).chain(self.device_lists.iter().cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::with_gpus;

    fn ledger(gpus: usize) -> ResourceLedger {
        let others = Supplies([("io".into(), Supply::Amount(2000))].into());
        ResourceLedger::new(ResourceInventory { supplies: with_gpus(others, gpus), gpus: None })
    }

    fn request(name: &str, milli: u64) -> ResourceRequests {
        [(name.into(), milli)].into()
    }

    #[test]
    fn offer_while_leases_run_omits_their_resources() {
        let mut ledger = ledger(2);
        let total = ledger.offer();
        assert!(
            ledger.allocate(LeaseId(1), &request(GPU, 250), &[])
                && ledger.allocate(LeaseId(2), &request("io", 1500), &[])
        );
        let free = ledger.offer();
        assert_eq!((&free.0[GPU], &free.0["io"]), (&Supply::Devices(vec![750, 1000]), &Supply::Amount(500)));
        assert!(!ledger.allocate(LeaseId(3), &request(GPU, 2000), &[]));
        ledger.retain(|_| false);
        assert_eq!(ledger.offer(), total);
    }

    #[test]
    fn allocate_after_a_release_repeats_the_packing_of_the_offer() {
        let mut ledger = ledger(2);
        ledger.offer();
        assert!(ledger.allocate(LeaseId(1), &request(GPU, 1000), &[]));
        ledger.offer();
        assert!(ledger.release(LeaseId(1)));
        assert!(ledger.allocate(LeaseId(2), &request(GPU, 500), &[]));
        assert_eq!(ledger.offer().0[GPU], Supply::Devices(vec![1000, 500]));
    }

    #[test]
    fn assign_fractional_cores_rounds_up() {
        for (milli, expected) in [(0, "1"), (500, "1"), (2500, "3"), (4000, "4")] {
            let variables: Vec<_> = ledger(0).assignment(LeaseId(1), milli).variables().collect();
            assert_eq!(variables, [("RAFTQ_CORES", Some(expected.to_owned()))]);
        }
    }
}

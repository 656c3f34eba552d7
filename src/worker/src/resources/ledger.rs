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
    job::Needs,
    resources::{DeviceAssignment, GPU, ResourceRequests, Supplies, Supply, UNIT_MILLI, format_milli},
};

use super::{ResourceInventory, gpu_locks::GpuLocks};

#[derive(Debug, Default)]
pub struct ResourceLedger {
    inventory: ResourceInventory,
    /// What remains of the last claim's offer.
    offered: Supplies,
    /// Only the leases whose jobs request named resources.
    allocations: BTreeMap<LeaseId, Allocation>,
    locks: GpuLocks,
    /// The worker's cores divided by its slots.
    slot_cores_milli: u64,
}

#[derive(Debug)]
struct Allocation {
    requests: ResourceRequests,
    devices: DeviceAssignment,
}

/// The cores and devices that one command can use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResourceAssignment {
    needs: Needs,
    slot_cores_milli: u64,
    /// `None` if the worker does not manage GPUs.
    gpus_milli: Option<u64>,
    device_lists: Vec<(&'static str, Option<String>)>,
}

/// The result of [`ResourceLedger::check_gpu_locks`].
#[derive(Debug)]
pub struct GpuLockCheck {
    /// Whether another process has released a GPU.
    pub has_freed_gpu: bool,
    /// A warning for the machine's operator.
    pub warning: Option<String>,
}

impl ResourceLedger {
    pub fn new(inventory: ResourceInventory) -> Self {
        let locks = inventory.gpus.as_ref().map_or_default(GpuLocks::new);
        Self { inventory, locks, ..Self::default() }
    }

    pub fn set_slot_cores(&mut self, milli: u64) {
        self.slot_cores_milli = milli;
    }

    pub fn set_cluster_id(&mut self, id: &str) {
        self.locks.set_cluster_id(id);
    }

    /// Waits until it is time to call [`Self::check_gpu_locks`]. This method is cancel safe.
    pub async fn gpu_check_due(&self) {
        self.locks.check_due().await;
    }

    /// Checks the GPUs that other processes have locked.
    pub fn check_gpu_locks(&mut self) -> GpuLockCheck {
        GpuLockCheck { has_freed_gpu: self.locks.refresh(), warning: self.locks.take_warning() }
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

        self.locks.refresh();
        self.offered = self.offered.with_gpus_at(|position| !self.locks.is_foreign(position));
        self.offered.clone()
    }

    /// Allocates a granted job's requests from the last offer. `gpus` lists the GPUs that the cluster chose, if it did.
    /// Returns false if the requests do not fit, or another process has locked one of the GPUs since the offer.
    pub fn allocate(&mut self, lease: LeaseId, requests: &ResourceRequests, gpus: &[Arc<str>]) -> bool {
        if requests.is_empty() {
            return true;
        }

        let ids = self.gpu_ids();
        let is_chosen = |position: usize| gpus.is_empty() || ids.get(position).is_some_and(|id| gpus.contains(id));
        let Some(devices) = self.offered.take_gpus_at(requests, is_chosen) else { return false };
        let allocation = Allocation { requests: requests.clone(), devices };

        if !allocation.gpu_positions().all(|position| self.locks.acquire(position)) {
            // The allocation is not recorded yet, so this releases the locks that it did acquire.
            self.unlock_unused_gpus();
            return false;
        }
        self.allocations.insert(lease, allocation);
        true
    }

    /// Returns whether the lease had any named resources.
    pub fn release(&mut self, lease: LeaseId) -> bool {
        let had_resources = self.allocations.remove(&lease).is_some();
        self.unlock_unused_gpus();
        had_resources
    }

    /// Releases the resources of all leases for which `is_active` returns false.
    pub fn retain(&mut self, is_active: impl Fn(LeaseId) -> bool) {
        self.allocations.retain(|lease, _| is_active(*lease));
        self.unlock_unused_gpus();
    }

    pub fn assignment(&self, lease: LeaseId, needs: Needs) -> ResourceAssignment {
        let allocation = self.allocations.get(&lease);
        let gpus = self.inventory.gpus.as_ref();
        let positions: Vec<usize> = allocation.into_iter().flat_map(Allocation::gpu_positions).collect();
        ResourceAssignment {
            needs,
            slot_cores_milli: self.slot_cores_milli,
            gpus_milli: gpus
                .map(|_| allocation.and_then(|allocation| allocation.requests.get(GPU)).copied().unwrap_or(0)),
            device_lists: gpus.map_or_default(|gpus| gpus.restrict_to(&positions)),
        }
    }

    fn unlock_unused_gpus(&mut self) {
        if self.inventory.gpus.is_some() {
            self.locks.release_except(&self.allocations.values().flat_map(Allocation::gpu_positions).collect());
        }
    }
}

impl Allocation {
    fn gpu_positions(&self) -> impl Iterator<Item = usize> {
        self.devices.get(GPU).into_iter().flatten().map(|share| share.device)
    }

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
        let cores = ("RAFTQ_CORES", Some(self.requested_cores().unwrap_or(1).to_string()));
        let gpus = self.gpus_milli.map(|milli| ("RAFTQ_GPUS", Some(format_milli(milli))));
        std::iter::once(cores).chain(gpus).chain(self.device_lists.iter().cloned())
    }

    /// Rounds up, so that commands can use the value as a thread count.
    pub(crate) fn requested_cores(&self) -> Option<u64> {
        Some(u64::from(self.needs.cores_milli).div_ceil(UNIT_MILLI)).filter(|cores| *cores > 0)
    }

    /// The share of a job that requests no cores.
    pub(crate) fn slot_cores(&self) -> u64 {
        (self.slot_cores_milli / UNIT_MILLI).max(1)
    }

    pub(crate) fn requested_ram_mb(&self) -> Option<u64> {
        Some(self.needs.ram_mb).filter(|ram_mb| *ram_mb > 0)
    }

    /// The number of visible devices, if the worker manages GPUs.
    pub(crate) fn gpu_count(&self) -> Option<u64> {
        self.gpus_milli.map(|milli| milli.div_ceil(UNIT_MILLI))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::{GpuSelection, ResourceConfig, with_gpus};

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

        assert!(ledger.allocate(LeaseId(1), &request(GPU, 250), &[]));
        assert!(ledger.allocate(LeaseId(2), &request("io", 1500), &[]));
        let free = ledger.offer();
        assert_eq!(free.0[GPU], Supply::Devices(vec![750, 1000]));
        assert_eq!(free.0["io"], Supply::Amount(500));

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

    #[tokio::test]
    async fn gpu_that_another_ledger_uses_is_neither_offered_nor_allocated() {
        let selection = GpuSelection::Ids(vec![format!("GPU-{:x}", rand::random::<u64>())]);
        let inventory = ResourceConfig::new(Some(selection), &[]).unwrap().detect().await;
        let [mut first, mut second] = [(); 2].map(|()| ResourceLedger::new(inventory.clone()));
        assert_eq!(first.offer(), second.offer());

        assert!(first.allocate(LeaseId(1), &request(GPU, 250), &[]));
        assert!(!second.allocate(LeaseId(2), &request(GPU, 250), &[]), "its offer is out of date");
        assert_eq!(second.offer().0[GPU], Supply::Devices(vec![0]));

        let check = second.check_gpu_locks();
        assert!(!check.has_freed_gpu);
        assert!(check.warning.is_some_and(|warning| warning.contains("another worker")));

        first.release(LeaseId(1));
        second.gpu_check_due().await;
        assert!(matches!(second.check_gpu_locks(), GpuLockCheck { has_freed_gpu: true, warning: None }));
        assert_eq!(second.offer().0[GPU], Supply::Devices(vec![1000]));
    }

    #[test]
    fn assign_fractional_cores_rounds_up() {
        for (milli, expected) in [(0, "1"), (500, "1"), (2500, "3"), (4000, "4")] {
            let variables: Vec<_> = ledger(0)
                .assignment(LeaseId(1), Needs { cores_milli: milli, ..Needs::default() })
                .variables()
                .collect();
            assert_eq!(variables, [("RAFTQ_CORES", Some(expected.to_owned()))]);
        }
    }
}

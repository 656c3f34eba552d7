//! Changes to the worker registry.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::{
    codec::extension::extended_layout,
    command::Free,
    ids::{ClusterMs, JobId, WallMs},
    job::Json,
    resources::{DeviceIds, Supplies},
    spec::{FUNCTION_KIND_PREFIX, KIND_PYTHON},
};

/// The placeholder queue of a worker that does not run commands from any queue. No real queue has this name.
pub const NO_QUEUE: &str = "";

/// A change to the worker registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkerChange {
    Put {
        id: Arc<str>,
        info: Json,
        ttl_ms: u64,
        resources: Option<Free>,
    },
    Remove {
        id: Arc<str>,
    },
    /// Registers the machine of a member's pool when that member becomes the leader. The registration does not expire.
    Pool {
        id: Arc<str>,
        info: Json,
        resources: Free,
    },
    /// Like [`Self::Put`], for a worker that runs commands from these queues. Requires feature level 7.
    Serving {
        id: Arc<str>,
        info: Json,
        ttl_ms: u64,
        resources: Option<Free>,
        queues: Vec<Arc<str>>,
    },
    /// Registers a worker or a pool. Below feature level 11, the proposer converts this to an older variant.
    Register(Box<WorkerRegistration>),
    /// Removes a dead worker and expires its leases. Unless `force` is set, the change is rejected while the worker
    /// holds jobs and may still be alive. Requires feature level 11.
    Evict {
        id: Arc<str>,
        force: bool,
    },
    /// Expires the leases of one process of a worker, which the sender knows to be dead. Requires feature level 12.
    EvictInstance {
        id: Arc<str>,
        instance: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerRegistration {
    pub id: Arc<str>,
    pub info: Json,
    /// `None` for a pool, whose registration does not expire.
    pub ttl_ms: Option<u64>,
    pub resources: Option<Free>,
    /// The queues from which a remote worker runs commands. Empty if unknown, and [`NO_QUEUE`] if there is none.
    pub queues: Vec<Arc<str>>,
    pub capabilities: WorkerCapabilities,
    /// Requires feature level 12.
    pub gpu_ids: DeviceIds,
    /// Requires feature level 13.
    pub claims: Option<Arc<ClaimScope>>,
    /// Requires feature level 13.
    pub gpu_host: Option<Arc<GpuHost>>,
}

extended_layout!(WorkerRegistration { id, info, [ttl_ms], resources, queues, capabilities } adds { gpu_ids, claims, gpu_host });

/// The machine that has a worker's GPUs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GpuHost {
    pub name: Arc<str>,
    /// One UUID for each of the worker's GPU IDs, or none. Unlike an index, it is the same in every allocation.
    pub uuids: Vec<Arc<str>>,
}

impl GpuHost {
    /// Returns `None` for a worker without GPUs or a valid host name, and ignores an incomplete list of UUIDs.
    pub fn of_worker(name: &str, gpu_ids: &[Arc<str>], mut uuids: Vec<Arc<str>>) -> Option<Arc<Self>> {
        let is_name = |text: &str| crate::limits::check_name("host", text).is_ok();
        if uuids.len() != gpu_ids.len() || !uuids.iter().all(|uuid| is_name(uuid)) {
            uuids.clear();
        }
        (!gpu_ids.is_empty() && is_name(name)).then(|| Arc::new(Self { name: name.into(), uuids }))
    }
}

/// The queues and kinds that a worker lists in its claims.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClaimScope {
    pub queues: BTreeSet<Arc<str>>,
    /// `None` accepts any kind, as in a claim.
    pub kinds: Option<BTreeSet<Arc<str>>>,
}

impl ClaimScope {
    pub fn accepts(&self, queue: &str, kind: &str) -> bool {
        self.queues.contains(queue) && self.accepts_kind(kind)
    }

    /// Returns whether the kind is that of a Python function, and the worker lists only the generic kind.
    pub fn accepts_as_generic(&self, queue: &str, kind: &str) -> bool {
        let is_generic = |kinds: &BTreeSet<Arc<str>>| kinds.len() == 1 && kinds.contains(KIND_PYTHON);
        kind.starts_with(FUNCTION_KIND_PREFIX)
            && self.kinds.as_ref().is_some_and(is_generic)
            && self.queues.contains(queue)
    }

    pub fn accepts_kind(&self, kind: &str) -> bool {
        self.kinds.as_ref().is_none_or(|kinds| kinds.contains(kind))
    }
}

/// The stored details of a worker, which require feature level 7.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkerDetails {
    /// The queues from which the worker runs commands, if reported.
    pub queues: Vec<Arc<str>>,
    pub failure_streak: Option<Box<StartFailureStreak>>,
    /// Requires feature level 12, as does the next field.
    pub gpu_ids: DeviceIds,
    /// For each GPU, how many jobs have failed there and then succeeded elsewhere since a job last succeeded on it.
    pub suspected_devices: BTreeMap<Arc<str>, u32>,
    /// Takes precedence over `queues`. Requires feature level 13.
    pub claims: Option<Arc<ClaimScope>>,
    /// Requires feature level 13.
    pub gpu_host: Option<Arc<GpuHost>>,
}

extended_layout!(WorkerDetails { queues, [failure_streak] } adds { (gpu_ids, suspected_devices), claims, gpu_host });

/// A streak of jobs that a worker failed to start and passed to other workers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartFailureStreak {
    pub jobs: u32,
    /// The last job in the streak. `reason` and `error` describe its failure.
    pub job: JobId,
    pub reason: Box<str>,
    pub error: Option<Box<str>>,
    pub since: WallMs,
    /// The worker cannot claim jobs until this time. 0 means no cooldown, as always since feature level 11.
    pub rests_until: ClusterMs,
}

/// The facts about a worker that require feature level 11.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerCapabilities {
    pub named_resources: Supplies,
    /// Identifies the process of a remote worker. A different value means that the worker has restarted.
    pub instance: u64,
    /// Whether the commands of a pool could read the node's files.
    pub exposes_the_node: bool,
}

/// Returns the name under which a node's pool registers and claims jobs.
pub fn pool_name(node: u64) -> Arc<str> {
    format!("pool-{node}").into()
}

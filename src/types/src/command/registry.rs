//! Changes to the worker registry.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{command::Free, feature_level::Rules, job::Json, resources::Supplies};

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

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerRegistration {
    pub id: Arc<str>,
    pub info: Json,
    /// `None` for a pool, whose registration does not expire.
    pub ttl_ms: Option<u64>,
    pub resources: Option<Free>,
    /// The queues from which a remote worker runs commands. Empty if unknown, and [`NO_QUEUE`] if there is none.
    pub queues: Vec<Arc<str>>,
    pub capabilities: WorkerCapabilities,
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

impl WorkerRegistration {
    /// Converts the registration to a variant that all members can decode under these rules.
    pub fn into_change(mut self, rules: &Rules) -> WorkerChange {
        if rules.worker_controls {
            return WorkerChange::Register(Box::new(self));
        }
        self.queues.retain(|queue| rules.workers_can_serve_no_queue || **queue != *NO_QUEUE);
        let Self { id, info, ttl_ms, resources, queues, capabilities: _ } = self;
        match ttl_ms {
            None => WorkerChange::Pool { id, info, resources: resources.unwrap_or_default() },
            Some(ttl_ms) if queues.is_empty() || !rules.workers_declare_queues => {
                WorkerChange::Put { id, info, ttl_ms, resources }
            }
            Some(ttl_ms) => WorkerChange::Serving { id, info, ttl_ms, resources, queues },
        }
    }
}

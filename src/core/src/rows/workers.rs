//! The stored registrations of workers.

use std::sync::Arc;

use raftq_types::{
    command::{ClaimScope, Free, NO_QUEUE, WorkerCapabilities, WorkerDetails},
    feature_level::Rules,
    ids::{ClusterMs, WallMs},
    job::{JobShape, Json, KIND_SLEEP, is_command},
    resources::Supplies,
};
use serde::{Deserialize, Serialize};

use crate::rows::{Row, TypedKey, keys};

/// A field in a pool's worker info, which indicates that commands can read the node's files.
pub const EXPOSES_THE_NODE: &str = "exposes_the_node";

/// A worker in the registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerRecord {
    /// The worker's self-reported kind, host, version, slots and metadata.
    pub info: Json,
    pub expires: ClusterMs,
    pub seen_at: WallMs,
    pub resources: Option<Free>,
    /// Stored in a separate row variant ([`super::Row::WorkerAndMore`]).
    #[serde(skip)]
    pub more: WorkerDetails,
    /// Stored in a separate row variant ([`super::Row::CapableWorker`]).
    #[serde(skip)]
    pub capabilities: WorkerCapabilities,
}

impl WorkerRecord {
    /// Returns whether this is the machine of a member's pool. A pool does not send heartbeats and never expires.
    pub fn is_pool(&self) -> bool {
        self.expires == ClusterMs::NEVER
    }

    /// Returns whether the commands of this pool could read the node's files. Before feature level 11, the fact is only
    /// in the worker info.
    pub fn exposes_the_node(&self) -> bool {
        self.capabilities.exposes_the_node || (self.is_pool() && self.info.0.contains(EXPOSES_THE_NODE))
    }

    pub fn offer(&self) -> WorkerOffer {
        WorkerOffer {
            is_pool: self.is_pool(),
            resources: self.resources,
            queues: self.more.queues.clone(),
            named_resources: self.capabilities.named_resources.clone(),
            exposes_the_node: self.capabilities.exposes_the_node,
            claims: self.more.claims.clone(),
        }
    }

    pub fn cooldown_until(&self) -> Option<ClusterMs> {
        self.more
            .failure_streak
            .as_ref()
            .map(|failure_streak| failure_streak.rests_until)
            .filter(|until| *until > ClusterMs(0))
    }
}

/// A worker, and the user whose token registered it.
#[derive(Clone, Debug)]
pub struct RegisteredWorker {
    pub worker: WorkerRecord,
    pub owner: Option<Box<str>>,
}

impl TypedKey for keys::Worker {
    type Value = RegisteredWorker;

    fn encode(RegisteredWorker { worker, owner }: RegisteredWorker) -> Row {
        let mut worker = Box::new(worker);
        let details = std::mem::take(&mut worker.more);
        let capabilities = std::mem::take(&mut worker.capabilities);

        match owner {
            _ if capabilities != WorkerCapabilities::default() => {
                Row::CapableWorker(worker, owner, details, Box::new(capabilities))
            }
            _ if details != WorkerDetails::default() => Row::WorkerAndMore(worker, owner, details),
            None => Row::Worker(worker),
            Some(owner) => Row::WorkerOf(worker, owner),
        }
    }

    fn decode(row: Row) -> Option<RegisteredWorker> {
        let (worker, owner) = match row {
            Row::Worker(worker) => (*worker, None),
            Row::WorkerOf(worker, owner) => (*worker, Some(owner)),
            Row::WorkerAndMore(worker, owner, details) => (WorkerRecord { more: details, ..*worker }, owner),
            Row::CapableWorker(worker, owner, details, capabilities) => {
                (WorkerRecord { more: details, capabilities: *capabilities, ..*worker }, owner)
            }
            _ => return None,
        };
        Some(RegisteredWorker { worker, owner })
    }
}

/// A worker's reported resources, and whether the worker is a pool. A pool claims only jobs from its queues.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WorkerOffer {
    pub is_pool: bool,
    pub resources: Option<Free>,
    /// See [`WorkerDetails::queues`].
    pub queues: Vec<Arc<str>>,
    pub named_resources: Supplies,
    pub exposes_the_node: bool,
    /// Not stored, because the offers of departed workers share one row, and each worker can list 1,000 kinds.
    #[serde(skip)]
    pub claims: Option<Arc<ClaimScope>>,
}

impl WorkerOffer {
    /// Returns whether the worker claims jobs of this kind and shape.
    ///
    /// If the worker does not declare its claims, a list of queues means that it runs commands. As of feature level 8,
    /// such a worker that declines all commands is assumed to claim any other job.
    pub fn accepts(&self, rules: &Rules, kind: &str, shape: &JobShape) -> bool {
        if let Some(claims) = &self.claims {
            let is_routed = rules.function_routing && claims.accepts_as_generic(&shape.queue, kind);
            return is_routed || claims.accepts(&shape.queue, kind);
        }
        match &self.queues[..] {
            [] => true,
            queues if is_command(kind) || kind == KIND_SLEEP => queues.contains(&shape.queue),
            [only] => **only == *NO_QUEUE && rules.workers_can_serve_no_queue,
            _ => false,
        }
    }
}

/// A departed worker's resources and queues, and the time until which they are still considered.
pub type DepartedWorker = (Option<Free>, Vec<Arc<str>>, ClusterMs);

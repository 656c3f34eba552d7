//! Leases and their holders.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    access::job_credential::CredentialKey,
    codec::extension::extended_layout,
    ids::{ClusterMs, LeaseId},
    order::order_by,
    resources::DeviceIds,
};

/// How forcefully the holder must stop a running op.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CancelSignal {
    Term,
    Kill,
}

/// A grant of one op to one holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lease {
    pub id: LeaseId,
    pub holder: Arc<LeaseOwner>,
    /// The lease duration. A touch sets the deadline this far in the future.
    pub length_ms: u64,
    /// `None` for a pool lease until another process becomes the leader (docs/guides/retries.md, Lost workers).
    pub deadline: Option<ClusterMs>,
    /// The next expected `log_seq`. Lines with a lower number are duplicates and are dropped.
    pub log_next: u64,
    /// This op can finish, and the remaining ops are canceled. Set by a cancel with `after_op`, and by any cancel of a
    /// prefetched job.
    pub cancel_after: bool,
    /// The job is put on hold when this lease ends.
    pub hold_after: bool,
    pub time_limit: Option<TimeLimit>,
    /// The end of the grace period, which starts when the holder is first told to stop.
    pub renewable_until: Option<ClusterMs>,
    /// The GPUs that the op can use. Empty if the claim did not identify its GPUs.
    pub gpus: DeviceIds,
}

extended_layout!(Lease {
    id, holder, length_ms, [deadline], log_next, cancel_after
} adds { (hold_after, time_limit, renewable_until), gpus });

/// The time limit of a running op.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TimeLimit {
    At(ClusterMs),
    /// The holder has been told that the limit has passed.
    Exceeded,
}

/// What the cluster asks of the holder of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopRequest {
    Canceled(CancelSignal),
    Timeout,
    /// Return the prefetched job, unless it has begun.
    Recall,
}

/// How far the holder of a lease has progressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum LeasePhase {
    /// The holder has claimed the job ahead of a free slot.
    Prefetched,
    Reserved,
    Running,
    Canceling,
}

/// The process that holds a lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseOwner {
    /// The worker's name.
    pub worker: Box<str>,
    pub host: Box<str>,
    pub pid: u32,
    /// For the built-in pool, the leader term in which the lease was granted.
    pub leader_term: Option<LeaderTerm>,
    /// Whether the job waits for a slot of this holder. Use [`Lease::is_prefetched`], which also covers older leases.
    pub prefetched: bool,
    /// Identifies the process that claimed the job, or is 0 if the claim did not say.
    pub instance: u64,
    /// Whether the claim declared support for step outcomes.
    pub step_outcomes: bool,
    /// Present if the holder gives its commands credentials. Requires feature level 16.
    pub credential_key: Option<CredentialKey>,
    /// Whether the claim declared support for undos. Requires feature level 16.
    pub undo: bool,
}

extended_layout!(LeaseOwner {
    worker, host, pid, [leader_term]
} adds { prefetched, instance, step_outcomes, credential_key, undo });

order_by!(LeaseOwner: worker, host, pid, leader_term, prefetched, instance, step_outcomes, credential_key, undo);

/// One node's period as leader. A pool lease has no deadline until another process becomes the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LeaderTerm {
    pub term: u64,
    pub node: u64,
    /// A random number that is chosen each time the process starts.
    pub incarnation: u64,
}

impl Lease {
    pub fn new(id: LeaseId, holder: Arc<LeaseOwner>, length_ms: u64, deadline: Option<ClusterMs>) -> Self {
        Self {
            id,
            holder,
            length_ms,
            deadline,
            log_next: 0,
            cancel_after: false,
            hold_after: false,
            time_limit: None,
            renewable_until: None,
            gpus: DeviceIds::new(),
        }
    }

    /// Returns whether the holder prefetched the job and has not reported a start yet. Below feature level 11, only the
    /// pool prefetches, and marks such a lease with a process ID of 0.
    pub fn is_prefetched(&self) -> bool {
        self.holder.prefetched || (self.holder.leader_term.is_some() && self.holder.pid == 0)
    }
}

//! Why a queued op does not run. The levels that the model covers store at most one such fact per job.

use std::collections::BTreeSet;

use raftq_types::{
    ids::{ClusterMs, WallMs},
    job::{CapacityReservation, Exclusion, NotBefore, Suspension, WaitState},
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hold {
    None,
    /// Delayed until this cluster time.
    Delayed(ClusterMs),
    /// Delayed until this wall time.
    RunAt(WallMs),
    /// Waiting for other jobs.
    Blocked,
    /// Failed permanently.
    Buried,
    /// Put on hold by a user.
    Aside,
    /// The job is claimable, except by the listed workers.
    Elsewhere(Box<WorkerExclusion>),
    /// The job is claimable, and capacity is reserved for it.
    Next(Box<CapacityReservation>),
    /// No known worker has the requested resources.
    Unserved,
}

/// The workers that failed to start a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerExclusion {
    pub unable: BTreeSet<Box<str>>,
    /// The time at which these workers can claim the job again.
    pub until: ClusterMs,
}

impl Hold {
    /// Returns the wait state that has this fact and no other.
    pub fn to_wait_state(&self) -> WaitState {
        let mut wait = WaitState::default();
        match self {
            Self::None => {}
            Self::Delayed(until) => wait.not_before = Some(NotBefore::Cluster(*until)),
            Self::RunAt(at) => wait.not_before = Some(NotBefore::Wall(*at)),
            Self::Blocked => wait.blocked = true,
            Self::Buried => wait.suspension = Some(Suspension::Failed),
            Self::Aside => wait.suspension = Some(Suspension::OnHold),
            Self::Unserved => wait.suspension = Some(Suspension::Unschedulable),
            Self::Elsewhere(exclusion) => wait.update_placement(|facts| {
                facts.excluded = exclusion.unable.iter().map(|worker| (worker.clone(), Exclusion::Backoff)).collect();
                facts.backoff_until = Some(exclusion.until);
            }),
            Self::Next(reservation) => wait.update_placement(|facts| facts.reservation = Some((**reservation).clone())),
        }
        wait
    }
}

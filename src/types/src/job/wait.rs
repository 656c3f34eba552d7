//! The stored facts that keep a job from running.
//!
//! The facts are independent, so putting a job on hold does not erase its start time or its excluded workers. Obstacles
//! that affect many jobs at once, such as a pause or a full limit group, are not stored with the job.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    codec::extension::extended_layout,
    ids::{ClusterMs, WallMs},
    job::{Status, stored_wait::StoredWait},
};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredWait", into = "StoredWait")]
pub struct WaitState {
    /// The earliest start time. A tick clears this field.
    pub not_before: Option<NotBefore>,
    pub suspension: Option<Suspension>,
    /// Whether the job waits for its dependencies. This is evaluated only while the job is not delayed or suspended.
    pub blocked: bool,
    /// `None` instead of the default value, which most jobs have.
    pub(super) placement: Option<Box<PlacementFacts>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotBefore {
    /// The end of a delay or backoff.
    Cluster(ClusterMs),
    /// The job's `run_at` time.
    Wall(WallMs),
}

/// Why a live job does not run until something changes. The job's status is `buried`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum Suspension {
    /// The job has no retries left.
    Failed,
    /// A user or a group's failure limit put the job on hold.
    OnHold,
    /// No known worker has the requested resources. The job resumes when a suitable worker appears.
    Unschedulable,
}

/// What the scheduler has learned or decided about where a job runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacementFacts {
    pub excluded: ExcludedWorkers,
    /// When the [`Exclusion::Backoff`] entries of `excluded` expire.
    pub backoff_until: Option<ClusterMs>,
    /// The workers that failed to start the job and are marked unhealthy if the job starts elsewhere.
    pub suspects: BTreeSet<Box<str>>,
    /// Whether another member reported that its pool could run the job after a leader change.
    pub awaits_peer: bool,
    pub reservation: Option<CapacityReservation>,
    /// When a ready job stops avoiding the GPUs on which it last failed. Requires feature level 13.
    pub avoids_gpus_until: Option<ClusterMs>,
}

extended_layout!(PlacementFacts {
    excluded, [backoff_until], suspects, awaits_peer, reservation
} adds { avoids_gpus_until });

/// The workers that cannot claim a job, by name.
pub type ExcludedWorkers = BTreeMap<Box<str>, Exclusion>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Exclusion {
    /// The worker had a transient start failure, and can claim the job again after the retry backoff.
    Backoff,
    /// This process of the worker lacks the job's program, directory or file. A restarted worker is not excluded.
    Instance(u64),
}

/// A reservation of one slot in each of a job's limit groups, and optionally of its requests on a worker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CapacityReservation {
    pub worker: Option<Box<str>>,
    pub until: ClusterMs,
    /// When the job is expected to have what it needs, if that is known.
    pub ready_at: Option<WallMs>,
    /// The number of the worker's jobs that must end first.
    pub blockers: u32,
}

extended_layout!(CapacityReservation { [worker], until } adds { (ready_at, blockers) });

static NO_PLACEMENT_FACTS: PlacementFacts = PlacementFacts {
    excluded: BTreeMap::new(),
    backoff_until: None,
    suspects: BTreeSet::new(),
    awaits_peer: false,
    reservation: None,
    avoids_gpus_until: None,
};

impl WaitState {
    pub fn until(not_before: Option<NotBefore>) -> Self {
        Self { not_before, ..Self::default() }
    }

    pub fn suspended(suspension: Suspension) -> Self {
        Self { suspension: Some(suspension), ..Self::default() }
    }

    /// The status of a live job that has no lease.
    pub fn status(&self) -> Status {
        match self {
            Self { suspension: Some(_), .. } => Status::Suspended,
            Self { not_before: Some(_), .. } => Status::Delayed,
            Self { blocked: true, .. } => Status::Blocked,
            _ => Status::Queued,
        }
    }

    pub fn placement(&self) -> &PlacementFacts {
        self.placement.as_deref().unwrap_or(&NO_PLACEMENT_FACTS)
    }

    pub fn update_placement(&mut self, edit: impl FnOnce(&mut PlacementFacts)) {
        let mut facts = self.placement.take().unwrap_or_default();
        edit(&mut facts);
        self.placement = (*facts != NO_PLACEMENT_FACTS).then_some(facts);
    }

    /// Makes all workers eligible again.
    pub fn clear_exclusions(&mut self) {
        let Some(old) = self.placement.take() else { return };
        self.update_placement(|facts| {
            facts.reservation = old.reservation;
            facts.avoids_gpus_until = old.avoids_gpus_until;
        });
    }

    pub fn suspend(&mut self, suspension: Suspension) {
        self.suspension = Some(suspension);
        self.leave_queue();
    }

    pub fn set_not_before(&mut self, not_before: Option<NotBefore>) {
        self.not_before = not_before;
        self.leave_queue();
    }

    /// Drops the facts that apply only while the job competes for workers.
    fn leave_queue(&mut self) {
        self.blocked = false;
        if self.placement.is_some() {
            self.update_placement(|facts| {
                facts.reservation = None;
                facts.avoids_gpus_until = None;
            });
        }
    }

    /// Returns the earliest cluster time at which one of the facts expires. Nothing expires while the job is suspended.
    pub fn next_expiry(&self) -> Option<ClusterMs> {
        let delay = match self.not_before {
            Some(NotBefore::Cluster(until)) => Some(until),
            Some(NotBefore::Wall(_)) | None => None,
        };
        let facts = self.placement();
        let reservation = facts.reservation.as_ref().map(|reservation| reservation.until);
        let times = [delay, facts.backoff_until, reservation, facts.avoids_gpus_until];
        times.into_iter().flatten().min().filter(|_| self.suspension.is_none())
    }

    /// Drops the facts that expire by this cluster time.
    pub fn expire(&mut self, now: ClusterMs) {
        self.not_before.take_if(|time| matches!(time, NotBefore::Cluster(until) if *until <= now));
        self.update_placement(|facts| {
            facts.reservation.take_if(|reservation| reservation.until <= now);
            facts.avoids_gpus_until.take_if(|until| *until <= now);
            if facts.backoff_until.take_if(|until| *until <= now).is_some() {
                facts.excluded.retain(|_, exclusion| *exclusion != Exclusion::Backoff);
            }
        });
    }
}

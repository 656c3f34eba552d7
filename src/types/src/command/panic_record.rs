//! What is remembered of entries on which the core panics (`raftq_core::step::panic_isolation`).

use std::{collections::BTreeSet, fmt, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{ClusterMs, Index, JobId},
    job::Job,
    refusal::Refusal,
};

/// What is said of a job that is held.
pub const HELD: &str =
    "raftq itself fails on it, and tries again later (docs/operations.md, `A request that raftq fails on`)";

/// See [`Pieces::panics`].
pub const PANICS: &str = "panics";

/// Work that comes again until it is done.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Chore {
    /// Gives this job to a worker, or ends its delay or lease.
    Job(JobId),
    DropNames,
    DropWorkers,
    EndPauses,
    BuryImpossible,
    ArchiveAndDelete,
    SubmitKeptJobs,
    Schedule(Arc<str>),
    EndRests,
}

/// What is not done while it is held.
impl fmt::Display for Chore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self {
            Self::Job(id) => return write!(f, "job {id}"),
            Self::Schedule(name) => return write!(f, "schedule {name}"),
            Self::DropNames => "the removal of unused idempotency keys",
            Self::DropWorkers => "the removal of workers that are gone",
            Self::EndPauses => "pauses that end by themselves",
            Self::BuryImpossible => "the policy that buries impossible jobs",
            Self::ArchiveAndDelete => "the rules that archive and delete jobs",
            Self::SubmitKeptJobs => "jobs that were kept for later",
            Self::EndRests => "the rests of workers that could not start jobs",
        };
        f.write_str(what)
    }
}

/// What the members remember together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Faults {
    /// The version that all members run. `None` if they differ: then what one of them fails on may be no fault of the
    /// others.
    pub version: Option<Box<str>>,
    /// The last entry of which a piece was left out.
    pub last: Index,
    /// Until when chores are not tried again.
    pub held: Vec<(Chore, ClusterMs)>,
}

/// The pieces of the entry that is being applied. They are numbered in the order in which they begin.
#[derive(Clone, Debug, Default)]
pub struct Pieces {
    /// For tests: debug builds panic whenever a job of the queue [`PANICS`] changes.
    pub panics: bool,
    /// How many requests have begun.
    pub requests: usize,
    /// The job that changed last.
    pub job: Option<JobId>,
    pub begun: u32,
    /// Those that have not ended, the innermost last. After a panic these are to blame.
    pub under_way: Vec<u32>,
    pub left_out: BTreeSet<u32>,
}

impl Faults {
    /// What is not done at the moment.
    pub fn held(&self) -> &[(Chore, ClusterMs)] {
        &self.held
    }

    pub fn holds(&self, chore: &Chore) -> bool {
        self.held.iter().any(|(held, _)| held == chore)
    }

    /// Whether neither a worker nor a tick takes this job.
    pub fn holds_job(&self, id: JobId) -> bool {
        self.holds(&Chore::Job(id))
    }
}

impl Pieces {
    /// For an entry without these pieces.
    pub fn without(left_out: BTreeSet<u32>, panics: bool) -> Self {
        Self { panics, left_out, ..Self::default() }
    }

    pub fn next_request(&mut self) {
        self.requests += 1;
    }

    /// Call this in the middle of a change.
    pub fn changes(&mut self, job: &Job) {
        self.job = Some(job.id);
        let fails = cfg!(debug_assertions) && self.panics && &*job.shape.queue == PANICS;
        assert!(!fails, "job {} is in the queue on which tests let the core fail", job.id);
    }
}

/// The answer about a piece that was left out.
pub fn refusal() -> Refusal {
    let message =
        "raftq itself has failed on this, and nothing was changed; the log of its nodes says more. Please report it";
    Refusal::invalid("request", message)
}

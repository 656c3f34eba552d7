//! The stored state of limit groups, tenants and job groups.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    ids::{ClusterMs, Index, JobId, LeaseId, Priority, WallMs},
    rate::{Rate, RateWindow},
    resources::ResourceRequests,
    totals::Ends,
};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitGroup {
    /// The number of jobs that can run concurrently.
    pub max: Option<u32>,
    pub rate: Option<Rate>,
    pub window: RateWindow,
    /// No job of the group can be claimed until a tick has passed this time.
    pub delayed_until: Option<ClusterMs>,
    /// Whether jobs created the group, which allows it to be evicted.
    pub is_implicit: bool,
    /// The row stores the sources separately, and only if they are not the implied ones.
    #[serde(skip)]
    pub sources: LimitSources,
    /// The queue of the job that last set a value while tokens were required. The row stores it separately.
    #[serde(skip)]
    pub set_in: Option<Arc<str>>,
}

/// Who has decided each value of a limit group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitSources {
    pub max: LimitSource,
    pub rate: LimitSource,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LimitSource {
    /// The strictest value that a job has requested since the group was last idle, if any.
    #[default]
    Jobs,
    /// The `limit` command or a deploy has set the value, possibly to unlimited. Jobs cannot change it.
    Operator,
    /// The value applies only until no live job names the group.
    Removed,
}

impl LimitGroup {
    /// Returns the sources of a group whose row has none.
    pub(crate) fn implied_sources(&self) -> LimitSources {
        let source = |is_set: bool| if is_set && !self.is_implicit { LimitSource::Operator } else { LimitSource::Jobs };
        LimitSources { max: source(self.max.is_some()), rate: source(self.rate.is_some()) }
    }
}

/// A position among the jobs of one priority: after the job with this ID, and then in the order of grants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Turn {
    pub job: JobId,
    pub lease: LeaseId,
}

/// What a job competes for with the jobs of other tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct JobProfile {
    pub kind: Arc<str>,
    pub resources: ResourceRequests,
    pub shared_limits: Vec<Arc<str>>,
    /// The requests, rounded down to a power of four so that a tenant has few profiles.
    pub cores: u64,
    pub ram_gb: u64,
}

/// The next turn of a tenant at one priority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PriorityTurn {
    pub priority: Priority,
    pub turn: Turn,
    /// The profiles that have kept an earlier turn, or that need something scarce.
    pub exceptions: Vec<(JobProfile, ProfileTurn)>,
}

/// The next turn of a tenant's jobs with one profile.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ProfileTurn {
    pub turn: Turn,
    /// A tenant spends a turn on its jobs that need something scarce first, or it would lose its share of that thing.
    pub is_plentiful: bool,
}

/// The finished jobs of a group's current batch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupTotals {
    /// Identifies the batch by the entry in which its first job finished.
    pub batch: Index,
    /// Counted per queue, because a token may have access to only some of the group's queues.
    pub by_queue: BTreeMap<Arc<str>, Ends>,
    pub started_at: Option<WallMs>,
    pub last_finished_at: WallMs,
}

/// Records which jobs predate feature level 11, and how many of them the group totals and the search index include.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeProgress {
    pub started_at: WallMs,
    pub last_job: JobId,
    /// The next finished job to examine, or `None` once all have been examined.
    pub next: Option<JobId>,
    /// The next job to add to the search index, or `None` once the index is complete.
    pub next_to_index: Option<JobId>,
}

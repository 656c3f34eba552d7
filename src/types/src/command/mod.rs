//! What goes into the log: entries, the requests in them, and the verbs.
//!
//! One entry carries many requests: the leader collects those that arrive while it writes the last entry. Each request
//! gets one answer. A repeat under the same idempotency key gets that answer again (P7).

pub mod panic_record;
mod worker;

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};

pub use crate::command::worker::*;
use crate::{
    access::{AuthMode, Roles, TokenId},
    feature_level::FeatureLevel,
    ids::{ClusterMs, Index, JobId, Priority, WallMs},
    job::{Json, LeaderTerm, Spec},
    notice::NoticeId,
    refusal::Refusal,
    schedule::{Missed, Next, Overlap, Timing},
    text,
};

/// One entry of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub clocks: Clocks,
    /// The leader term in which the entry was proposed. After a change of leader, the first entry gives the leases of
    /// the old pool a deadline.
    pub leader_term: LeaderTerm,
    pub requests: Vec<Request>,
}

/// The two clocks of an entry. The leader stamps them, and apply never reads a clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clocks {
    pub cluster: ClusterMs,
    pub wall: WallMs,
}

/// One command, with its principal and idempotency key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// Who sent the request. Idempotency keys belong to a principal.
    #[serde(deserialize_with = "text::shared")]
    pub principal: Arc<str>,
    pub key: Option<Key>,
    pub command: Command,
}

/// An idempotency key `NAME/N` (docs/http.md, Idempotency keys).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    #[serde(deserialize_with = "text::shared")]
    pub name: Arc<str>,
    pub number: u64,
    /// Digest of method, path and body. Another request under the same key is refused as a conflict.
    pub digest: u128,
}

/// Some verbs have two forms here, such as [`Self::Pause`] and [`Self::PauseFor`]: members of older versions can read
/// the first one, so the second is proposed only for what the first can't say. `dispatch` gives both to one verb. A
/// type of its own for the log would repeat every command for the sake of these few.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// The leader proposes a tick when `raftq_core::State::next_deadline` has passed. No other command expires
    /// anything.
    Tick {
        /// The leader does not trust its wall clock: what depends on wall time (`run_at`, archiving by age) waits.
        hold_wall: bool,
    },
    Submit {
        /// In order. A job that the API could not decode is replaced by its refusal.
        jobs: Vec<Member>,
        atomic: bool,
    },
    Claim(Claim),
    Leases {
        items: Vec<LeaseItem>,
        claim: Option<Claim>,
    },
    Cancel {
        ids: Vec<JobId>,
        how: CancelHow,
        reason: Option<Box<str>>,
    },
    Kick {
        ids: Vec<JobId>,
    },
    Bury {
        ids: Vec<JobId>,
        reason: Option<Box<str>>,
    },
    Priority {
        ids: Vec<JobId>,
        priority: Priority,
    },
    Archive {
        ids: Vec<JobId>,
    },
    Autoarchive(Autoarchive),
    Delete {
        ids: Vec<JobId>,
    },
    Edit {
        id: JobId,
        edit: Box<Edit>,
    },
    Drain {
        drained: bool,
        reason: Option<Box<str>>,
    },
    /// `None`: all queues.
    Pause {
        queue: Option<Arc<str>>,
        paused: bool,
    },
    Pool(PoolChange),
    Limit {
        name: Arc<str>,
        max: Option<u32>,
    },
    Policy(PolicyChange),
    Worker(WorkerChange),
    /// Stores a submitter's environment under its digest, so that specs can name it.
    Environment {
        digest: u128,
        value: Json,
    },
    Schedule(ScheduleChange),
    /// The next chunk of a verb that is applied to many jobs.
    Chunk {
        /// A verb whose answer is [`crate::applied::Answer::Jobs`].
        command: Box<Command>,
        ids: Vec<JobId>,
        /// The version of each job when a filter chose it, 0 if it did not exist. A job that has changed since is left
        /// alone. Empty if the client named the jobs: then the verb applies whatever they are now.
        versions: Vec<Index>,
        /// Where the next chunk begins. It is part of the answer, so a repeat under the same key gets it again (P7).
        next: Option<JobId>,
    },
    /// Applies the command only if the job has not changed since this version.
    IfVersion {
        id: JobId,
        version: Index,
        command: Box<Command>,
    },
    /// Forgets what a resource group has learned, and frees its name.
    Forget {
        resource_group: Arc<str>,
    },
    /// Adds the counts of a queue's ended jobs to those of "all other queues", and frees its name.
    ForgetQueue {
        queue: Arc<str>,
    },
    /// [`Self::Policy`], and the command that is run when a job fails. Proposed from feature level 3 on.
    PolicyAndFailureCommand(PolicyChange, Option<Arc<str>>),
    /// Proposed only by the leader, from feature level 3 on.
    Tell(Vec<Told>),
    /// A request that came with a token. From feature level 4 on, as the next two.
    As(#[serde(deserialize_with = "text::shared")] TokenId, Box<Command>),
    Token(TokenChange),
    AuthMode(AuthMode),
    /// A pause that ends by itself. Proposed from feature level 4 on.
    PauseFor {
        queue: Option<Arc<str>>,
        for_ms: u64,
    },
    /// As [`Self::Submit`], but a unique key counts as taken for as long as a job that succeeded with it exists.
    /// Proposed from feature level 4 on.
    SubmitOnce {
        jobs: Vec<Member>,
        atomic: bool,
    },
    /// As [`Self::SubmitOnce`], and in the same step the jobs that have its keys take the new settings or are replaced.
    /// Proposed from feature level 10 on, as the next one.
    SubmitAgain {
        jobs: Vec<Member>,
        atomic: bool,
        /// Jobs up to this id that these wait for stand in earlier requests of the same list.
        earlier: JobId,
    },
    /// An edit that says the job's needs, and so takes back what failures have added to them.
    EditNeeds {
        id: JobId,
        edit: Box<Edit>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenChange {
    Create {
        #[serde(deserialize_with = "text::shared")]
        id: TokenId,
        token: Box<NewToken>,
    },
    Revoke {
        #[serde(deserialize_with = "text::shared")]
        id: TokenId,
    },
    /// The token ends at this time, if it would not end sooner.
    Expire {
        #[serde(deserialize_with = "text::shared")]
        id: TokenId,
        at: WallMs,
    },
    Forget {
        #[serde(deserialize_with = "text::shared")]
        id: TokenId,
    },
    /// Proposed from feature level 6 on.
    Edit {
        #[serde(deserialize_with = "text::shared")]
        id: TokenId,
        edit: Box<TokenEdit>,
    },
}

/// What becomes different about a token. `None` leaves it as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenEdit {
    pub name: Option<Box<str>>,
    pub roles: Option<Roles>,
    pub queues: Option<Vec<Arc<str>>>,
    /// Inner `None`: its commands run as the node is configured.
    pub run_as: Option<Option<Box<str>>>,
}

/// See [`crate::access::Token`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewToken {
    pub name: Box<str>,
    pub user: Arc<str>,
    pub roles: Roles,
    pub queues: Vec<Arc<str>>,
    pub speaks_for_others: bool,
    pub run_as: Option<Box<str>>,
    pub digest: [u8; 32],
    pub expires_at: Option<WallMs>,
}

/// No queue has this name. It stands for the queues of a worker that takes commands from none.
pub const NO_QUEUE: &str = "";

/// The job that runs a command because of a failure. `None`: nothing is left to tell, because the job was deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Told {
    pub notice: NoticeId,
    pub job: Option<Arc<Spec>>,
}

impl Command {
    /// Refuses the jobs that members of an older version could not read. Such a member would stop.
    pub fn refuse_newer(&mut self, level: FeatureLevel) {
        let refuse = |job: &mut Member| {
            if let Some(refusal) = job.as_ref().ok().and_then(|spec| spec.check_level(level).err()) {
                *job = Err(refusal);
            }
        };
        match self {
            Self::Submit { jobs, .. } | Self::SubmitOnce { jobs, .. } | Self::SubmitAgain { jobs, .. } => {
                jobs.iter_mut().for_each(refuse);
            }
            Self::Leases { items, .. } => items.iter_mut().flat_map(|item| item.action.jobs_mut()).for_each(refuse),
            Self::Edit { edit, .. } | Self::EditNeeds { edit, .. } => {
                if let Ok(Some(spec)) = &edit.spec
                    && let Err(refusal) = spec.check_level(level)
                {
                    edit.spec = Err(refusal);
                }
            }
            Self::IfVersion { command, .. } | Self::As(_, command) => command.refuse_newer(level),
            _ => {}
        }
    }

    /// The same verb without these jobs.
    pub fn without(&self, left_out: &BTreeSet<JobId>) -> Self {
        let mut command = self.clone();
        if let Self::Cancel { ids, .. }
        | Self::Kick { ids }
        | Self::Bury { ids, .. }
        | Self::Priority { ids, .. }
        | Self::Archive { ids }
        | Self::Delete { ids } = &mut command
        {
            ids.retain(|id| !left_out.contains(id));
        }
        command
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CancelHow {
    /// Only jobs that do not run.
    Waiting,
    /// Running jobs too: their holders are told to stop.
    Kill,
    /// A running op may end, the later ones are canceled.
    AfterOp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Autoarchive {
    /// Only jobs that ended longer ago than this; `None`: all.
    pub age_ms: Option<u64>,
    pub limit: u32,
    /// Where the previous chunk ended.
    pub after: Option<(WallMs, JobId)>,
}

/// Replaces the spec of a job that has no lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edit {
    /// `None`: nothing changes. If the API could not make the new spec, this is its refusal.
    pub spec: Result<Option<Arc<Spec>>, Refusal>,
    /// The version at which the old spec was read. If the job has changed since, the API has to make the new spec
    /// again.
    pub read_at: Option<Index>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolChange {
    pub active: Option<bool>,
    pub size: Option<u32>,
    pub queues: Option<Vec<Arc<str>>>,
}

/// Settings that an operator changes (`PUT /v1/policy`). `None` leaves a setting as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyChange {
    pub live_jobs_max: Option<u64>,
    /// Ended jobs are archived after this time; inner `None`: never.
    pub archive_after_ms: Option<Option<u64>>,
    /// Archived jobs are deleted this long after their end; inner `None`: never.
    pub delete_after_ms: Option<Option<u64>>,
    pub pool_timeout_ms: Option<u64>,
    pub bury_impossible: Option<bool>,
}

/// A change of a schedule, which submits jobs by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScheduleChange {
    Put {
        name: Arc<str>,
        definition: Box<Definition>,
        /// Refuse it if there is a schedule of this name.
        if_absent: bool,
    },
    Remove {
        name: Arc<str>,
    },
    Pause {
        name: Arc<str>,
        paused: bool,
    },
    /// Submits a job of the schedule now.
    Run {
        name: Arc<str>,
    },
    /// Proposed only by the leader.
    Advance(Advance),
}

/// What a user asks of a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    pub timing: Timing,
    pub missed: Missed,
    pub overlap: Overlap,
    /// `None`: as before; a new schedule is not paused.
    pub paused: Option<bool>,
    pub spec: Arc<Spec>,
}

/// Moves a schedule from one slot to the next.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advance {
    pub name: Arc<str>,
    /// The version of the definition from which the leader computed the slots.
    pub version: Index,
    pub from: Next,
    pub to: Next,
    /// The slot that is due; `None` if the leader only plans the first one.
    pub slot: Option<Slot>,
}

/// A slot that is due. If several have passed, this is the newest of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slot {
    pub at: WallMs,
    /// The same moment as text for people, in the schedule's time zone.
    pub text: Box<str>,
    /// The schedule's rule says that it is too late for a job.
    pub missed: bool,
}

/// The registry of workers.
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
    /// The machine of a member's pool. The leader registers it when it begins to lead, and it does not expire.
    Pool {
        id: Arc<str>,
        info: Json,
        resources: Free,
    },
    /// As [`Self::Put`], for a worker that takes commands from these queues. Proposed from feature level 7 on.
    Serving {
        id: Arc<str>,
        info: Json,
        ttl_ms: u64,
        resources: Option<Free>,
        queues: Vec<Arc<str>>,
    },
}

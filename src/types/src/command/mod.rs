//! The contents of the log: entries, requests and commands.
//!
//! One entry carries many requests, because the leader batches the requests that arrive while it writes the previous
//! entry. Each request gets one response. A retry with the same idempotency key gets the same response (P7).

pub mod deploy;
pub mod facts;
mod level;
pub mod outbox;
pub mod panic_record;
pub(crate) mod receipt;
mod registry;
pub mod retention;
mod schedule;
mod worker;
pub(crate) mod workflow;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use self::{
    deploy::{DeclaredLimit, DeclaredQueue},
    outbox::OutboxChange,
    retention::RetentionChange,
    workflow::Signal,
};
pub use crate::command::{registry::*, schedule::*, worker::*};
use crate::{
    access::{AuthMode, Roles, TokenId, TokenPurpose},
    codec::extension::extended_layout,
    ids::{ClusterMs, Index, JobId, Priority, WallMs},
    job::{Json, LeaderTerm, Spec},
    notice::NoticeId,
    rate::Rate,
    refusal::Refusal,
    resources::DeviceIds,
    text,
};

/// One entry of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueEntry {
    pub clocks: EntryClocks,
    /// The leader term in which the entry was proposed. After a leader change, the first entry sets a deadline on the
    /// previous pool's leases.
    pub leader_term: LeaderTerm,
    pub requests: Vec<CommandRequest>,
}

/// The two timestamps of an entry. The leader sets them, so apply never reads a clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryClocks {
    pub cluster: ClusterMs,
    pub wall: WallMs,
}

/// One command, with its principal and idempotency key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandRequest {
    /// The sender of the request. Idempotency keys are scoped to a principal.
    #[serde(deserialize_with = "text::shared")]
    pub principal: Arc<str>,
    pub key: Option<IdempotencyKey>,
    pub command: Command,
}

/// An idempotency key `NAME/N` (docs/clients/http.md, Idempotency keys).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyKey {
    #[serde(deserialize_with = "text::shared")]
    pub name: Arc<str>,
    pub number: u64,
    /// The digest of the method, path and body. A different request with the same key is rejected as a conflict.
    pub digest: u128,
}

/// A replicated command.
///
/// Some commands have two variants, such as [`Self::Pause`] and [`Self::PauseFor`]. Older members can decode only the
/// first, so the second is proposed only when the first cannot express the request. `dispatch` routes both to the same
/// handler. A separate type for the log would duplicate every command for the sake of these few.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Expires deadlines. The leader proposes a tick when `State::next_deadline` has passed. No other command expires
    /// anything.
    Tick {
        /// Set when the leader distrusts its wall clock. Work that depends on wall time (`run_at`, archiving by age) is
        /// postponed.
        hold_wall: bool,
    },
    Submit {
        /// The jobs in request order. A job that the API could not decode is replaced by its rejection.
        jobs: Vec<BatchItem>,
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
    Requeue {
        ids: Vec<JobId>,
    },
    Hold {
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
        edit: Box<JobEdit>,
    },
    Drain {
        drained: bool,
        reason: Option<Box<str>>,
    },
    /// Pauses or resumes a queue, or all queues if `queue` is `None`.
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
    /// Stores a submitter's environment by digest, so that specs can reference the environment.
    Environment {
        digest: u128,
        value: Json,
    },
    Schedule(ScheduleChange),
    /// The next chunk of a bulk command.
    Chunk {
        /// A command that responds with [`crate::applied::CommandResponse::Jobs`].
        command: Box<Command>,
        ids: Vec<JobId>,
        /// The version of each job when the filter selected it, or 0 if the job did not exist. Jobs that have changed
        /// since then are skipped. Empty if the client listed the IDs, in which case the command applies
        /// unconditionally.
        versions: Vec<Index>,
        /// The start of the next chunk. The response includes this ID, so a retry with the same key receives it too
        /// (P7).
        next: Option<JobId>,
    },
    /// Applies the command only if the job has not changed since this version.
    IfVersion {
        id: JobId,
        version: Index,
        command: Box<Command>,
    },
    /// Resets the learned usage of a resource group and frees its name.
    Forget {
        resource_group: Arc<str>,
    },
    /// Moves a queue's finished-job counts to "all other queues" and frees its name.
    ForgetQueue {
        queue: Arc<str>,
    },
    /// Like [`Self::Policy`], and also sets the cluster's failure hook. Requires feature level 3.
    PolicyAndFailureCommand(PolicyChange, Option<Arc<str>>),
    /// Submits failure hook jobs. Only the leader proposes this command. Requires feature level 3.
    Tell(Vec<Notification>),
    /// A request that carries a token. Requires feature level 4, as do `Token` and `AuthMode`.
    As(#[serde(deserialize_with = "text::shared")] TokenId, Box<Command>),
    Token(TokenChange),
    AuthMode(AuthMode),
    /// A pause that expires automatically. Requires feature level 4.
    PauseFor {
        queue: Option<Arc<str>>,
        for_ms: u64,
    },
    /// Like [`Self::Submit`], but a unique key remains taken while a successful job with that key exists. Requires
    /// feature level 4.
    SubmitOnce {
        jobs: Vec<BatchItem>,
        atomic: bool,
    },
    /// Like [`Self::SubmitOnce`], but also updates or replaces the existing jobs with the same keys in the same step.
    /// Requires feature level 10, as does `EditNeeds`.
    SubmitAgain {
        jobs: Vec<BatchItem>,
        atomic: bool,
        /// Dependencies with IDs up to this value were submitted by earlier requests of the same list.
        earlier: JobId,
    },
    /// An edit that sets the job's resource requests explicitly, which resets any increases caused by failures.
    EditNeeds {
        id: JobId,
        edit: Box<JobEdit>,
    },
    /// Like [`Self::Limit`], and can also set the group's rate or delay the group. Requires feature level 11, as do the
    /// following commands.
    EditLimit {
        name: Arc<str>,
        change: LimitChange,
    },
    /// Sets whether the tenants of a queue take turns.
    Fair {
        queue: Arc<str>,
        fair: bool,
    },
    /// Stops or resumes the claims of one worker. The pause outlasts the worker's registration.
    PauseWorker {
        id: Arc<str>,
        paused: bool,
    },
    /// An API request without a token. A command with neither this wrapper nor [`Self::As`] comes from the node itself
    /// or from its admin socket. Requires feature level 12.
    Anonymous(Box<Command>),
    /// Sends a signal to a job. Requires feature level 12.
    Signal {
        id: JobId,
        signal: Signal,
    },
    /// Ends the group's current batches, as far as the request may change their jobs. Requires feature level 12.
    EndBatch {
        group: Arc<str>,
    },
    /// Stops or resumes assigning some of a worker's GPUs. Requires feature level 12.
    PauseDevices {
        worker: Arc<str>,
        gpus: DeviceIds,
        paused: bool,
    },
    /// Gives the sender a new, empty batch in the group. Requires feature level 13, as does `ReplaceMembers`.
    StartBatch {
        group: Arc<str>,
        /// The running job that sends the request. A run of a schedule starts only one batch in each group.
        sender: Option<JobId>,
        /// Does nothing unless the sender is a run of a schedule.
        only_for_run: bool,
    },
    /// Replaces or removes members of the group's current batch.
    ReplaceMembers {
        group: Arc<str>,
        replacements: Vec<MemberReplacement>,
    },
    /// Retries a workflow, which runs this step and all later steps again. Requires feature level 13.
    RetryFrom {
        id: JobId,
        step: Arc<str>,
    },
    /// Sends a signal to the live job with this unique key. If there is none, first submits `job`, which has that key.
    /// Requires feature level 13.
    SignalByKey {
        unique: Arc<str>,
        signal: Signal,
        job: Option<Arc<Spec>>,
    },
    /// Requires feature level 13, as does `Retention`.
    Deploy(Box<Deploy>),
    Retention {
        queue: Arc<str>,
        change: RetentionChange,
    },
    /// Requires feature level 14.
    DeployWithQueues(Box<Deploy>, BTreeMap<Arc<str>, DeclaredQueue>),
    /// Like `ReplaceMembers`, but a backfill can also prune the run that it repeats. Requires feature level 15.
    ReplaceMembersFromJob {
        group: Arc<str>,
        sender: JobId,
        replacements: Vec<MemberReplacement>,
    },
    /// Like [`Self::EditLimit`], but rejected if the group has a limit. Requires feature level 16, as do the next two
    /// commands.
    CreateLimit {
        name: Arc<str>,
        change: LimitChange,
    },
    /// Ends one wait of a workflow with a signal, or is rejected. Without an op, the step belongs to the current op.
    SignalStep {
        id: JobId,
        op: Option<u32>,
        step: Arc<str>,
        signal: Signal,
    },
    /// [`Self::Edit`] followed by [`Self::RetryFrom`]. If either would be rejected, nothing changes.
    EditAndRestart {
        id: JobId,
        edit: Box<JobEdit>,
        /// See [`Self::EditNeeds`].
        restates_needs: bool,
        step: Arc<str>,
    },
    /// Lets diverged workflows continue with the code that is deployed. Requires feature level 16.
    AcceptCode {
        ids: Vec<JobId>,
    },
    /// Like [`Self::Delete`], but also deletes workflows that have pending undos. Requires feature level 16.
    ForceDelete {
        ids: Vec<JobId>,
    },
    /// Requires feature level 17.
    Outbox {
        name: Arc<str>,
        change: OutboxChange,
    },
}

/// A member that leaves its batch, and the member that takes its place, if any.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberReplacement {
    pub old: JobId,
    pub new: Option<JobId>,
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
    /// Expires the token at this time, unless the token expires sooner.
    Expire {
        #[serde(deserialize_with = "text::shared")]
        id: TokenId,
        at: WallMs,
    },
    Forget {
        #[serde(deserialize_with = "text::shared")]
        id: TokenId,
    },
    /// Requires feature level 6.
    Edit {
        #[serde(deserialize_with = "text::shared")]
        id: TokenId,
        edit: Box<TokenEdit>,
    },
    /// Requires feature level 13.
    Join(Box<JoinChange>),
    /// Requires feature level 17, as does `HandOver`.
    Renew { id: TokenId, renewal: Box<Renewal> },
    /// Revokes a token, and transfers its jobs and schedules to an equivalent token.
    HandOver { id: TokenId, to: TokenId },
}

/// The new secret of a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    pub id: TokenId,
    pub digest: [u8; 32],
    pub expires_at: Option<WallMs>,
    /// How long the earlier secrets stay valid.
    pub overlap_ms: u64,
}

/// A step of adding a machine. The node has verified the secret of the token `by`, and the state machine checks that
/// this token is still valid and has the right purpose.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinChange {
    CreateJoinToken {
        token: TokenSeed,
        purpose: TokenPurpose,
    },
    /// Rejected unless `node` is above all reserved IDs.
    ReserveNodeId {
        by: TokenId,
        node: u64,
    },
    AddWorker {
        by: TokenId,
        token: TokenSeed,
        host: Box<str>,
        ca_version: u64,
    },
    RenewWorker {
        by: TokenId,
        token: TokenSeed,
        ca_version: u64,
    },
    /// Creates a join token whose workers can claim only from these queues.
    CreateRestrictedJoinToken {
        token: TokenSeed,
        queues: Vec<Arc<str>>,
    },
}

/// A new token whose permissions follow from its purpose.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSeed {
    pub id: TokenId,
    pub digest: [u8; 32],
    pub lifetime_ms: u64,
}

/// Changes to a token. `None` leaves a field unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TokenEdit {
    pub name: Option<Box<str>>,
    pub roles: Option<Roles>,
    pub queues: Option<Vec<Arc<str>>>,
    /// `Some(None)` runs the token's commands as the user from the node's configuration.
    pub run_as: Option<Option<Box<str>>>,
    /// `Some(None)` lets each job choose its tenant. Requires feature level 12.
    pub tenant: Option<Option<Arc<str>>>,
}

extended_layout!(TokenEdit { name, roles, queues, [run_as] } adds { tenant });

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

/// The failure hook job for a notice. `job` is `None` if the failed job was deleted and there is nothing to report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notification {
    pub notice: NoticeId,
    pub job: Option<Arc<Spec>>,
}

impl Command {
    /// Returns a copy of the command without the given jobs.
    pub fn without(&self, left_out: &BTreeSet<JobId>) -> Self {
        let mut command = self.clone();
        if let Some(ids) = command.job_ids_mut() {
            ids.retain(|id| !left_out.contains(id));
        }
        command
    }

    /// Returns the jobs of a command that acts on a list of jobs.
    pub(crate) fn job_ids_mut(&mut self) -> Option<&mut Vec<JobId>> {
        match self {
            Self::Cancel { ids, .. }
            | Self::Requeue { ids }
            | Self::Hold { ids, .. }
            | Self::Priority { ids, .. }
            | Self::Archive { ids }
            | Self::AcceptCode { ids }
            | Self::ForceDelete { ids }
            | Self::Delete { ids } => Some(ids),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CancelHow {
    /// Cancels only jobs that are not running.
    Waiting,
    /// Also cancels running jobs by signaling their holders to stop.
    Kill,
    /// Lets the running op finish and cancels the remaining ops.
    AfterOp,
    /// Like `Kill`, but a workflow does not undo its steps. Requires feature level 13.
    Force,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Autoarchive {
    /// The minimum time since a job finished. `None` selects all finished jobs.
    pub age_ms: Option<u64>,
    pub limit: u32,
    /// The position at which the previous chunk stopped.
    pub after: Option<(WallMs, JobId)>,
}

/// Replaces the spec of a job that has no lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobEdit {
    /// The new spec, `None` for no change, or the API's rejection if the spec could not be built.
    pub spec: Result<Option<Arc<Spec>>, Refusal>,
    /// The version at which the old spec was read. If the job has changed since then, the API must rebuild the new
    /// spec.
    pub read_at: Option<Index>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolChange {
    pub active: Option<bool>,
    pub size: Option<u32>,
    pub queues: Option<Vec<Arc<str>>>,
}

/// Changes to a limit group. `None` leaves a setting unchanged, and `Some(None)` removes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitChange {
    pub max: Option<Option<u32>>,
    pub rate: Option<Option<Rate>>,
    /// Blocks the group for this long, replacing any earlier delay. 0 ends a delay.
    pub delay_ms: Option<u64>,
}

/// Changes to the cluster policy (`PUT /v1/policy`). `None` leaves a setting unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicyChange {
    pub live_jobs_max: Option<u64>,
    /// How long after finishing a job is archived. `Some(None)` disables archiving.
    pub archive_after_ms: Option<Option<u64>>,
    /// How long after finishing an archived job is deleted. `Some(None)` disables deletion.
    pub delete_after_ms: Option<Option<u64>>,
    pub pool_timeout_ms: Option<u64>,
    pub hold_impossible: Option<bool>,
    /// Requires feature level 12.
    pub limit_delay_max_ms: Option<u64>,
}

extended_layout!(PolicyChange {
    [live_jobs_max], archive_after_ms, delete_after_ms, pool_timeout_ms, hold_impossible
} adds { limit_delay_max_ms });

/// Replaces the schedules and limits that an application has declared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deploy {
    pub application: Arc<str>,
    pub schedules: BTreeMap<Arc<str>, Definition>,
    pub limits: BTreeMap<Arc<str>, DeclaredLimit>,
    /// Whether to remove what the application no longer declares.
    pub prune: bool,
    pub dry_run: bool,
}

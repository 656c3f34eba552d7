//! Words rejections for people.
//!
//! The state machine must never store these texts, so that they can change without a feature level. A message states
//! the problem and then the remedy, in one lowercase sentence without a period.

use std::fmt::{self, Display, Formatter};

use super::{
    BatchLabel, Bound, ClaimCause, ClusterLimit, Constraint, Cycle, FieldCause, Refusal, StateCause, Syntax, legacy,
};
use crate::{
    access::{
        Role,
        denial::{ALL_QUEUES, Denial},
    },
    ids::JobId,
    job::{ChildResult, FinalStatuses, Status},
    resources::format_milli,
};

/// The condition for raising the feature level. Released clients match "once all members".
pub const ALL_MEMBERS_UPGRADED: &str = "all members of the cluster run this version";

/// States the condition under which a feature becomes available.
pub fn needs_upgrade_message(feature: &str, condition: &str) -> String {
    format!("{feature} can be used once {condition}")
}

impl Display for Refusal {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&describe(legacy::upgrade(self).as_ref().unwrap_or(self)))
    }
}

impl Display for ChildResult {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Submitted(id) => write!(f, "submitted as job {id}"),
            Self::Legacy { message, .. } => f.write_str(message),
            Self::Rejected(refusal) => refusal.fmt(f),
            Self::AwaitsCapacity => f.write_str("the queue is full; this job is deferred until there is capacity"),
            Self::AwaitsUndrain => f.write_str("submissions are closed; this job is deferred until they are open"),
        }
    }
}

fn describe(refusal: &Refusal) -> String {
    match refusal {
        // Released clients strip the prefix "FIELD: ".
        Refusal::Invalid { field, message } => format!("{field}: {message}"),
        Refusal::Field { field, cause } => format!("{field}: {}", describe_field(cause)),
        Refusal::State(cause) => describe_state(cause),
        Refusal::Conflict { message } | Refusal::TooLarge { message } | Refusal::Busy { message } => {
            message.to_string()
        }
        Refusal::Aborted => "another job in this atomic batch was rejected, so no job was submitted".to_owned(),
        Refusal::StaleLease { status, owner } => {
            let lessee = owner.as_ref().map_or_default(|owner| format!(" and leased to {owner}"));
            format!("the lease is no longer valid: the job {}{lessee}", predicate(*status))
        }
        Refusal::NotClaimed { status } => format!("the job has no lease: it {}; claim it first", predicate(*status)),
        Refusal::Claimed { owner } => {
            format!("the job is running on {owner}; wait for it to finish, or stop it with `raftq cancel --kill`")
        }
        Refusal::Claim { status: Status::Suspended, .. } => {
            format!("cannot claim the job: it {}; retry or unhold it first", predicate(Status::Suspended))
        }
        Refusal::NotClaimable { why, .. } => format!("cannot claim the job: {why}"),
        Refusal::Claim { cause, .. } => format!("cannot claim the job: {cause}"),
        // Released clients replace "with kill, or after_op" by their flags.
        Refusal::NotCancelable { status } => {
            format!("the job {}; cancel it with kill, or after_op to let the current op finish", predicate(*status))
        }
        Refusal::Finished { status } => format!("the job has already finished: it {}", predicate(*status)),
        Refusal::NotFinal { status } => format!("the job has not finished: it {}", predicate(*status)),
        Refusal::KeyExpired { oldest } => format!(
            "this idempotency number is too old (the oldest retained number is {oldest}); use increasing numbers"
        ),
        Refusal::QueueFull { limit } => {
            format!(
                "the limit of {limit} live jobs is reached; retry after some jobs have finished, or raise \
                 `raftq policy --live-jobs-max`, which also limits their memory"
            )
        }
        Refusal::InUse { by: JobId(0) } => "a job that this token cannot access still depends on it".to_owned(),
        Refusal::InUse { by } => {
            format!("job {by} still depends on it; delete that job first, or delete both together")
        }
        Refusal::NoQueue { name } => format!("there are no statistics for queue {name}"),
        Refusal::Changed { id } => format!("job {id} was changed concurrently; check the job and retry"),
        Refusal::EnvironmentGone => "too many environments were submitted concurrently; retry the request".to_owned(),
        Refusal::Denied(denial) => describe_denial(denial),
        // The web UI replaces the remedy with the name of its button.
        Refusal::Drained { by, reason, .. } => {
            let reason = reason.as_ref().map_or_default(|reason| format!(": {reason}"));
            format!("submissions are closed (drained by {by}{reason}); wait for `raftq drain off`")
        }
        Refusal::WorkerAlive { worker, wait_ms, .. } => {
            let wait_s = wait_ms.div_ceil(1000);
            format!("cannot evict worker {worker}: it holds jobs and may be alive; retry in {wait_s} s, or use force")
        }
        Refusal::Canceling => "the job is being canceled".to_owned(),
        Refusal::NotFound { id } => format!("there is no job {id}"),
        Refusal::NoToken { id } => format!("there is no token {id}"),
        Refusal::NoSchedule { name } => format!("there is no schedule {name}"),
        Refusal::NoResourceGroup { name } => format!("there is no resource group {name}"),
        Refusal::NoWorker { name } => format!("there is no worker {name}"),
    }
}

fn describe_field(cause: &FieldCause) -> String {
    match cause {
        // Released clients parse the bounds.
        FieldCause::OutOfRange { min, max } => format!("must be from {min} to {max}"),
        FieldCause::AmountOutOfRange { min, max } => format!("expected an amount from {min} to {max}"),
        FieldCause::InvalidLength { max } => format!("must have 1 to {max} bytes"),
        FieldCause::TooLong { max } => format!("must have at most {max} bytes"),
        FieldCause::TooMany { max } => format!("at most {max} are allowed"),
        FieldCause::Malformed { kind } => describe_syntax(*kind).to_owned(),
        FieldCause::NotAllowed { kind } => describe_constraint(*kind),
        FieldCause::InvalidRate { .. } => crate::rate::InvalidRate.to_string(),
        FieldCause::QueueOutOfScope { queue, allowed } if allowed.is_empty() => describe_revoked_submitter(queue),
        FieldCause::QueueOutOfScope { queue, allowed } => {
            format!("the user who submitted this job cannot access the queue {queue}; allowed queues: {allowed}")
        }
        FieldCause::UnknownEnvironment => "is no longer stored; send it again".to_owned(),
        FieldCause::UnknownJob { id } => format!("there is no job {id}"),
        FieldCause::ReplacedTooOften { id } => {
            format!("job {id} has been replaced too many times to follow; depend on the current job instead")
        }
        FieldCause::UnknownLimit { name } => format!(
            "there is no limit group `{name}`; give it a limit, as in `{name}:4`, or create it with `raftq limit set`"
        ),
        FieldCause::UnknownBatchName { name } => format!("no job in this batch has \"as\": \"{name}\""),
        FieldCause::BeforeBatch { distance } => format!("-{distance} points before the first job of this batch"),
        FieldCause::DependencyRejected { position } => {
            format!("it depends on job {position} of the batch, which was rejected")
        }
        FieldCause::DependencyDeleted => "a dependency was deleted without having the required outcome".to_owned(),
        FieldCause::DependencyCycle { cycle } => format!("dependency cycle: {cycle}"),
        FieldCause::Panicked => {
            "raftq panicked on this request, and nothing was changed; see the node logs, and please report the bug"
                .to_owned()
        }
    }
}

fn describe_syntax(syntax: Syntax) -> &'static str {
    match syntax {
        Syntax::Printable => "must not contain control characters",
        Syntax::QueueName => "must contain only A-Z a-z 0-9 - + / ; . $ _ ( ) and must not begin with -",
        Syntax::ResourceName => "expected a name that consists of A-Z a-z 0-9 - _ . /",
        Syntax::UserName => "expected the name of a user on the machines that run commands",
        Syntax::TokenId => "expected 8 characters from a-z and 2-7",
        Syntax::GpuAmount => "expected a fraction of one GPU or a whole number of GPUs",
    }
}

fn describe_constraint(constraint: Constraint) -> String {
    let text = match constraint {
        Constraint::NoOps => "a job needs at least one op",
        Constraint::RateWithoutLimit => "expected each group with a rate to be one of the job's limits",
        Constraint::MaxFailsWithoutGroup => "expected a job with a group, whose failures are counted",
        Constraint::DuplicateBatchName => "another job in the batch has this name",
        Constraint::SelfDependency => "a job cannot wait for itself",
        Constraint::GroupWithForwardReference => {
            "cannot depend on a group in a request in which a job depends on a later job; reorder the jobs"
        }
        Constraint::GroupOutcome => "cannot require an outcome of a group at this feature level",
        Constraint::OpCountChanged => "cannot add or remove ops; submit a new job",
        Constraint::FinishedOpChanged => "cannot edit an op that has already finished",
        Constraint::DependenciesChanged => "cannot be edited; submit a new job",
        Constraint::ScheduleWithStartTime => {
            "cannot be set in a schedule, which determines when its jobs run; omit this field"
        }
        Constraint::ScheduleWithDependencies => "scheduled jobs cannot have dependencies; omit this field",
        Constraint::ScheduleWithBatchName => "scheduled jobs cannot have a batch name; omit this field",
        Constraint::SlotNotDue => "the occurrence is not due, or was already processed",
        Constraint::GpuIds => "expected one distinct ID for each GPU in `named_resources`",
        Constraint::UnknownGpu => "expected GPUs of this worker; list them with `raftq worker list`",
        Constraint::ForeignLimitGroup => "expected a limit group of this job",
        Constraint::NoRoles => {
            return format!("expected at least one of the roles {}", Role::ALL.map(Role::name).join(", "));
        }
        Constraint::AdminWithQueues => {
            "an administrator has access to all queues; omit this field, or use the role operate"
        }
        Constraint::BackupWithQueues => "a backup contains all queues, so the role backup cannot be limited",
        Constraint::RepeatedStep => "another step has this name; give each step its own name",
        Constraint::ContinuationBeforeLastOp => {
            "only the last op can continue as a new job; submit the workflow as its own job"
        }
        Constraint::WaitCycle => {
            "this job would wait for its parent, which would wait for it; remove the dependency or unique key"
        }
        Constraint::WorkerWithRunAs => {
            "applies only to tokens that submit jobs and have neither the role work nor the role admin"
        }
    };
    text.to_owned()
}

const TENANT_KEY_HINT: &str = "include the tenant in the key, or with --key, give each tenant its own group";
const FAILED_KEY_HINT: &str = "this submission cannot take that job over, so retry or cancel it, or choose another key";
const ENDED_SENDER_HINT: &str =
    "it is not running; submit before the job ends, or unset RAFTQ_JOB_ID in a process that outlives the job";
const OUTBOX_HINT: &str = "use that user's token, or have an administrator run `raftq relay --remove`";
const HIDDEN_DEPENDENCY_FAILED: &str =
    "cannot retry the job: a dependency did not have the required outcome; submit the job again";
const NOT_RESTARTABLE: &str =
    "cannot restart the workflow: it has not stopped, or is undoing its steps; put a waiting workflow on hold first";
const DEFERRED_DEPENDENT: &str = "a deferred child job depends on this job; cancel the child job first";
const APPLICATION_NAME_TAKEN: &str = "an application with this name has schedules in other queues; choose another name";
const TOO_MANY_IDEMPOTENCY_NAMES: &str =
    "too many idempotency key names are in use; reuse an existing name, or retry later";
const TOO_MANY_ENVIRONMENTS: &str =
    "too many distinct environments are stored; submit without an environment, or delete the jobs that use them";
const GRACE_EXPIRED: &str =
    "the job did not stop within its grace period, so its lease is not renewed; report its outcome";
const PENDING_UNDOS: &str =
    "the workflow has pending undos; run them with `raftq cancel`, or discard them with --force";
const KEY_OF_OTHER_LINE: &str = "cannot use the unique key: a job of another tenant or kind has it in the same \
                                 request; include the tenant and the kind in the key";

fn ambiguous_callback(group: &str, earlier: Option<JobId>) -> String {
    let rerun = earlier.map_or_else(|| "rerun that callback".to_owned(), |id| format!("run `raftq rerun {id}`"));
    format!(
        "cannot tell which jobs of group '{group}' the callback is for: jobs without a key have joined it since an earlier \
         callback ran; for only the new jobs, submit them again with --new-batch or to another group; for all jobs, \
         {rerun}, or submit a group's jobs with --key"
    )
}

fn key_is_held(id: JobId, fact: &str, hint: &str) -> String {
    format!("cannot use the unique key: job {id} has it and {fact}; {hint}")
}

fn several_runs(group: &str) -> String {
    format!(
        "cannot depend on group '{group}': several runs of schedules have filled it; submit the callback from the \
         schedule's job, or backfill a run"
    )
}

fn limit_blocks_jobs(name: &str) -> String {
    format!(
        "cannot remove the limit {name}: its maximum of 0 would keep blocking its unfinished jobs; raise it first with \
         `raftq limit set {name} MAX`, or cancel the jobs"
    )
}

fn parent_undone(id: JobId) -> String {
    format!(
        "cannot retry the job: it is a part of workflow {id}, which has begun or finished its undos, so nothing would \
         use or undo its work; see `raftq why {id}` to start the workflow over, or use `raftq rerun` to run this job \
         on its own"
    )
}

fn describe_state(cause: &StateCause) -> String {
    match cause {
        StateCause::IdempotencyKeyReused { name, number } => {
            format!("idempotency key {name}/{number} was used for another request; use a new number")
        }
        StateCause::VersionMismatch { id, expected, version } => version_mismatch(*id, *expected, *version),
        StateCause::UniqueKeyTaken => "another job has this unique key".to_owned(),
        StateCause::NewKeyTaken { id } => format!("unique: job {id} has this key"),
        StateCause::KeyOfOtherTenant { id } => key_is_held(*id, "belongs to another tenant", TENANT_KEY_HINT),
        StateCause::KeyOfOtherKind { id } => key_is_held(*id, "is of another kind", "include the kind in the key"),
        StateCause::KeyOfOtherUser { id } => {
            key_is_held(*id, "may do other work for another user", "choose another key")
        }
        StateCause::KeyOfFailedJob { id } => key_is_held(*id, "has failed", FAILED_KEY_HINT),
        StateCause::KeyOfOtherDirectory { id } => {
            key_is_held(*id, "was submitted from another directory", "use another group, or add --new-batch")
        }
        StateCause::KeyOfOtherLine => KEY_OF_OTHER_LINE.to_owned(),
        StateCause::OwnKeyTaken { id } => format!(
            "cannot retry the job: its unique key now belongs to job {id}; cancel that job or wait for it to finish"
        ),
        StateCause::NotReplaceable { id } => {
            format!("cannot replace job {id}: its number of ops or its dependencies differ")
        }
        StateCause::Replaced { id } => format!("job {id} has replaced this job; retry or rerun that job instead"),
        StateCause::DependencyFailed { id, status, required } => {
            describe_failed_dependency(&format!("job {id}"), *status, *required)
        }
        StateCause::GroupFailed { status, required } => describe_failed_dependency("the group", *status, *required),
        StateCause::HiddenDependencyFailed => HIDDEN_DEPENDENCY_FAILED.to_owned(),
        StateCause::AmbiguousCallback { group, earlier } => ambiguous_callback(group, *earlier),
        StateCause::SeveralRuns { group } => several_runs(group),
        StateCause::LimitExists { name } => format!("the limit {name} already exists; edit it, or choose another name"),
        StateCause::LimitBlocksJobs { name } => limit_blocks_jobs(name),
        StateCause::LimitOfOtherQueues { name } => limit_of_other_queues(name),
        StateCause::ScheduleOfOtherQueue { name, queue } => schedule_of_other_queue(name, queue),
        StateCause::SenderEnded { id } => format!("cannot submit in the name of job {id}: {ENDED_SENDER_HINT}"),
        StateCause::OutboxOfOtherUser { name } => format!("the outbox {name} belongs to another user; {OUTBOX_HINT}"),
        StateCause::NoOutbox { name } => format!("there is no outbox {name}"),
        StateCause::RowIdTaken => "a different row with this ID was already submitted; use a new ID".to_owned(),
        StateCause::ScheduleChanged { name } => format!("the schedule {name} has changed meanwhile; repeat the edit"),
        StateCause::StepNotWaiting { name } => format!("cannot send the signal: step '{name}' is not waiting for it"),
        StateCause::NotRestartable => NOT_RESTARTABLE.to_owned(),
        StateCause::NoBatch { group } => {
            format!("there is no group '{group}' whose jobs you may change; `raftq group list` lists the groups")
        }
        StateCause::NodeIsBehind => "the node is still catching up with the cluster; retry shortly".to_owned(),
        StateCause::BudgetSpent => "the cluster is busy with other work; retry shortly".to_owned(),
        StateCause::DependentsPending => "the job's dependents are still being updated; retry shortly".to_owned(),
        StateCause::DeferredDependent => DEFERRED_DEPENDENT.to_owned(),
        StateCause::TokenExists { name } => format!("token {name} already exists; generate another ID"),
        StateCause::TokenRevoked { name } => format!("the token {name} was revoked; create a new token"),
        StateCause::TokenStillValid { name } => format!("the token {name} is still valid; revoke it first"),
        // Released clients match "already; replace it,".
        StateCause::ScheduleExists { name } => {
            format!("there is a schedule {name} already; replace it, or choose another name")
        }
        StateCause::Deployed { name } => {
            format!("a deploy owns or has removed the schedule {name}; deploy again to change it")
        }
        StateCause::OwnedByApplication { name, application } => {
            format!("{name} belongs to the application {application}; prune it there first, or choose another name")
        }
        StateCause::ApplicationNameTaken => APPLICATION_NAME_TAKEN.to_owned(),
        StateCause::ScheduleNameTaken => "another schedule has this name".to_owned(),
        StateCause::PoolNameTaken { name } => {
            format!("{name} is the name of a node's pool; choose another worker name")
        }
        StateCause::WorkerNameTaken { name } => {
            format!("{name} is the name of another user's worker; choose another worker name")
        }
        // Released clients match the prefix "there are ".
        StateCause::LimitReached { kind, max } => format!("there are {max} {}", describe_limit(*kind)),
        StateCause::TooManyIdempotencyNames => TOO_MANY_IDEMPOTENCY_NAMES.to_owned(),
        StateCause::TooManyEnvironments => TOO_MANY_ENVIRONMENTS.to_owned(),
        StateCause::SpecTooLarge { max } => format!("a job's spec must have at most {max} bytes"),
        StateCause::GraceExpired => GRACE_EXPIRED.to_owned(),
        StateCause::JobTooLarge { max } => format!("spec, outputs and results of a job must have at most {max} bytes"),
        StateCause::StepChanged { name } => format!(
            "step '{name}' was recorded with another type or other children; restore the code, or use `raftq retry --from`"
        ),
        StateCause::PendingUndos => PENDING_UNDOS.to_owned(),
        StateCause::StepUndone { name } => format!(
            "cannot continue the workflow: step '{name}' was undone; use `raftq retry --from` with that step or an \
             earlier one, or `raftq rerun`"
        ),
        StateCause::ParentUndone { id } => parent_undone(*id),
        StateCause::NotDiverged => "cannot accept new code: the job has not diverged from its history".to_owned(),
        StateCause::KeyOfEntity { id } => format!(
            "workflow {id} receives signals under this unique key, and the conflict policy would start a second one; \
             signal, retry or cancel that job instead"
        ),
        StateCause::NoStep { name } => format!("the job has recorded no step '{name}'; `raftq show` lists its steps"),
        StateCause::NoUniqueJob { name } => {
            format!("no unfinished job has the unique key '{name}'; to start one, pass a spec (--or-submit in the CLI)")
        }
        StateCause::TooManySteps { max } => format!("a job can have at most {max} steps; move some into child jobs"),
        StateCause::TooManySignals { max } => format!("a job can receive at most {max} signals"),
        StateCause::WorkflowTooLarge { max } => format!(
            "the steps, child results and signals of a job must have at most {max} bytes; store large values elsewhere"
        ),
        StateCause::NeedsUpgrade { feature } => needs_upgrade_message(feature, ALL_MEMBERS_UPGRADED),
    }
}

fn describe_failed_dependency(subject: &str, status: Status, required: FinalStatuses) -> String {
    format!("cannot retry the job: {}; retry both jobs, or rerun this job", required.describe_mismatch(subject, status))
}

fn version_mismatch(id: JobId, expected: u64, version: u64) -> String {
    format!("job {id} has changed since version {expected}: it is at version {version}; fetch the job and retry")
}

fn describe_limit(limit: ClusterLimit) -> &'static str {
    match limit {
        ClusterLimit::Queues => "queues already; use those, or wait until one is empty",
        ClusterLimit::Shapes => {
            "distinct combinations of resource requests and limits already; reuse a combination, or wait until one is \
             unused"
        }
        ClusterLimit::LimitGroups => "limit groups already; remove one",
        ClusterLimit::ResourceGroups => "resource groups already; use or remove an existing group",
        ClusterLimit::Schedules => "schedules already; remove some",
        ClusterLimit::BatchesOfJob => "batches that wait for the job with this unique key; let it finish, or cancel it",
        ClusterLimit::Outboxes => "outboxes already; remove some with `raftq relay --remove`",
        ClusterLimit::Workers => "workers already; remove some",
    }
}

impl Display for ClaimCause {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed => f.write_str("it has failed"),
            Self::OnHold => f.write_str("it is on hold"),
            Self::Unschedulable => f.write_str("no worker satisfies its resource requests"),
            Self::Delay => f.write_str("its delay or backoff has not elapsed"),
            Self::StartTime => f.write_str("its start time has not been reached"),
            Self::Dependency { id } => write!(f, "waits for job {id}"),
            Self::HiddenDependency => f.write_str("it depends on a job that this token cannot access"),
            Self::Group { name } => write!(f, "waits for earlier jobs of group {name}"),
            Self::PendingDependencies => f.write_str("it also waits for other jobs"),
            Self::QueuePaused { name } => write!(f, "claims from queue {name} are paused"),
            Self::WorkerPaused { name } => write!(f, "worker {name} is paused"),
            Self::Mismatch => f.write_str("its kind, resource group or resource requests do not match this claim"),
            Self::LimitFull { name } => write!(f, "limit group {name} is full"),
            Self::AwaitsSteps => f.write_str("it is suspended until one of its steps ends"),
            Self::ResponseFull => f.write_str("the response has reached its size limit; claim this job again"),
        }
    }
}

impl Display for Bound {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Integer(number) => number.fmt(f),
            Self::Thousandths(milli) => f.write_str(&format_milli(*milli)),
        }
    }
}

impl Display for Cycle {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for (at, label) in self.jobs.iter().enumerate() {
            f.write_str(if at == 0 { "" } else { " waits for " })?;
            match label {
                BatchLabel::Name(name) => write!(f, "@{name}")?,
                BatchLabel::Position(position) => write!(f, "job {position} of the batch")?,
            }
        }
        if self.omitted > 0 { write!(f, ", and so on with {} more", self.omitted) } else { Ok(()) }
    }
}

fn describe_denial(denial: &Denial) -> String {
    match denial {
        Denial::Unknown => "there is no such token; ask an administrator for a new token".to_owned(),
        Denial::Expired { .. } => {
            "the token has expired; an administrator can renew it, but a joined worker must join again".to_owned()
        }
        Denial::Revoked { .. } => "the token was revoked; ask an administrator for a new token".to_owned(),
        Denial::Role { needs, has } => {
            format!("this request requires a token with the role {}; your token has: {has}", needs.name())
        }
        Denial::Queue { queue, reach } if **queue == *ALL_QUEUES => {
            format!("this request affects all queues, but this token can access only: {reach}")
        }
        Denial::Queue { queue, reach } if reach.is_empty() => describe_revoked_submitter(queue),
        Denial::Queue { queue, reach } => {
            format!("this token cannot access the queue {queue}; allowed queues: {reach}")
        }
        Denial::OtherSubmitter { id } => {
            format!("job {id} belongs to another user; acting on other users' jobs requires the role operate")
        }
        Denial::OtherHolder => "another user's token holds this lease".to_owned(),
        Denial::LeaseEnded => "a job's credential is valid only while its command runs; use a token".to_owned(),
        Denial::SubmitterTokenEnded => {
            "the token that submitted this job was revoked or can no longer submit; submit the job or define its \
             schedule again, or hand the token's work over with `raftq token revoke ID --hand-over-to OTHER`"
                .to_owned()
        }
        Denial::WiderGrant => {
            "cannot change what this job runs: it was submitted with roles, queues, a tenant or a run_as user that this \
             token lacks; use a token that has them, or submit a new job"
                .to_owned()
        }
        Denial::UnrelatedJob { id } => format!(
            "cannot change job {id}: a job's credential changes only the jobs that its command has submitted; submit \
             the job's key again, or give the command a token of its own in RAFTQ_TOKEN_FILE"
        ),
        Denial::Anonymous => "this cluster requires a token; store your token with `raftq login`, or specify its file \
                              with --token-file or RAFTQ_TOKEN_FILE"
            .to_owned(),
    }
}

/// Only the grant of a job whose token can no longer submit lists no queue.
fn describe_revoked_submitter(queue: &str) -> String {
    format!("cannot access the queue {queue}: {}", describe_denial(&Denial::SubmitterTokenEnded))
}

fn limit_of_other_queues(name: &str) -> String {
    format!(
        "cannot tighten the limit {name}: jobs outside this token's queues use it; choose \
         another name, or let an operator run `raftq limit set {name}`"
    )
}

fn schedule_of_other_queue(name: &str, queue: &str) -> String {
    format!(
        "the schedule {name} submits to the queue {queue}; if it belongs to another application, choose another name, \
         and otherwise first run `raftq schedule delete {name}`"
    )
}

/// Completes "the job ..." in the vocabulary for people. The error's details contain the status as the API names it.
fn predicate(status: Status) -> &'static str {
    match status {
        Status::Queued | Status::Blocked | Status::Delayed => "is waiting",
        Status::Reserved | Status::Running => "is running",
        Status::Canceling => "is being canceled",
        Status::Suspended => "has failed or is on hold",
        Status::Success => "succeeded",
        Status::Error => "failed",
        Status::Canceled => "was canceled",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describe_denial_without_any_queue_names_the_submitter() {
        let denial = Denial::Queue { queue: "pay".into(), reach: "".into() };

        let message = Refusal::Denied(denial).to_string();

        assert!(message.contains("the token that submitted this job was revoked"), "{message}");
    }
}

//! Rejections before feature level 12, which contain text instead of typed causes.
//!
//! These texts are part of the state hash, so they must never change. One table translates in both directions:
//! `downgrade` produces what the replay of an old entry stores, and [`upgrade`] recovers the cause from a stored text,
//! so that people read the current wording. `Display` needs the table, so it is not in the core's `migrate` module.

use super::{
    BatchLabel, Bound, ClaimCause, ClusterLimit, Constraint, Cycle, FieldCause, Refusal, StateCause, Syntax,
    TEXT_BYTES_MAX,
};
use crate::{
    error_code::ErrorCode,
    feature_level::Rules,
    ids::JobId,
    job::{FinalStatuses, Status},
    resources::format_milli,
    text::truncate_text,
};

/// Replaces a typed cause with its text.
pub(super) fn downgrade(refusal: &Refusal, rules: &Rules) -> Option<Refusal> {
    Some(match refusal {
        Refusal::Field { field, cause: cause @ FieldCause::DependencyCycle { .. } } if rules.bounded_job_texts => {
            Refusal::invalid(field.clone(), truncate_text(&cause.to_text(), TEXT_BYTES_MAX))
        }
        Refusal::Field { field, cause } => Refusal::invalid(field.clone(), cause.to_text()),
        Refusal::Claim { status, cause } => Refusal::NotClaimable { status: *status, why: cause.to_text().into() },
        Refusal::State(cause) => {
            let message = cause.to_text().into();
            match cause.error_code() {
                ErrorCode::TooLarge => Refusal::TooLarge { message },
                ErrorCode::Busy => Refusal::Busy { message },
                _ => Refusal::Conflict { message },
            }
        }
        _ => return None,
    })
}

/// Recovers the typed cause of a rejection that contains one of the old texts.
pub fn upgrade(refusal: &Refusal) -> Option<Refusal> {
    match refusal {
        Refusal::Invalid { field, message } => Some(FieldCause::from_text(message)?.at(field.clone())),
        Refusal::NotClaimable { status, why } => {
            Some(Refusal::Claim { status: *status, cause: ClaimCause::from_text(why)? })
        }
        Refusal::Conflict { message } | Refusal::TooLarge { message } | Refusal::Busy { message } => {
            StateCause::from_text(message)
                .filter(|cause| cause.error_code() == refusal.error_code())
                .map(Refusal::State)
        }
        _ => None,
    }
}

/// A value with a fixed representation in the old texts.
trait LegacyText: Sized {
    fn to_text(&self) -> String;

    fn from_text(text: &str) -> Option<Self>;
}

/// Implements [`LegacyText`] from one template per variant. List the fields in the order of their placeholders.
macro_rules! texts {
    ($name:ident { $($variant:ident $({ $($field:ident),+ })? => $template:literal,)+ }) => {
        impl LegacyText for $name {
            fn to_text(&self) -> String {
                match self {
                    $(Self::$variant $({ $($field),+ })? => format!($template $($(, $field = $field.to_text())+)?),)+
                }
            }

            fn from_text(text: &str) -> Option<Self> {
                None$(.or_else(|| {
                    #[allow(unused_mut, unused_variables, reason = "some variants have no fields")]
                    let mut values = placeholder_values($template, text)?.into_iter();
                    Some(Self::$variant $({ $($field: LegacyText::from_text(values.next()?)?),+ })?)
                }))+
            }
        }
    };
}

texts!(FieldCause {
    OutOfRange { min, max } => "must be from {min} to {max}",
    AmountOutOfRange { min, max } => "expected an amount from {min} to {max}",
    InvalidLength { max } => "must have 1 to {max} bytes",
    TooLong { max } => "must have at most {max} bytes",
    TooMany { max } => "at most {max} are allowed",
    Malformed { kind } => "{kind}",
    NotAllowed { kind } => "{kind}",
    InvalidRate { max_days } => "expected COUNT/PERIOD with a positive count and a period of up to {max_days} days, \
        such as 5/s, 100/m or 20/10s",
    QueueOutOfScope { queue, allowed } =>
        "the user who has submitted this job does not reach the queue {queue}, only: {allowed}",
    UnknownEnvironment => "is not kept any more; send it again",
    UnknownJob { id } => "there is no job {id}",
    ReplacedTooOften { id } => "job {id} was replaced too often; depend on the job that has its place now",
    UnknownLimit { name } => "there is no limit group {name}",
    UnknownBatchName { name } => "no job of this batch says \"as\": \"{name}\"",
    BeforeBatch { distance } => "-{distance} points before the first job of this batch",
    DependencyRejected { position } => "job {position} of the batch, for which it waits, is refused",
    DependencyDeleted => "a job that it waits for did not end as required, and was deleted",
    DependencyCycle { cycle } => "these wait for each other: {cycle}",
    Panicked =>
        "raftq itself has failed on this, and nothing was changed; the log of its nodes says more. Please report it",
});

texts!(StateCause {
    IdempotencyKeyReused { name, number } =>
        "idempotency key {name}/{number} was used for another request; use a new number",
    VersionMismatch { id, expected, version } =>
        "job {id} has changed since version {expected}: it is at {version}; read it again",
    UniqueKeyTaken => "another job has this unique key",
    NewKeyTaken { id } => "unique: job {id} has this key",
    OwnKeyTaken { id } => "its unique key is now that of job {id}; cancel or wait for that one first",
    NotReplaceable { id } => "cannot replace job {id}: its number of ops or its dependencies differ",
    Replaced { id } => "its list was given again, and job {id} takes its place; kick or rerun that one instead",
    DependencyFailed { id, status, required } =>
        "job {id} ended as {status}, required was {required}; it would end again: kick both, or submit it anew",
    GroupFailed { status, required } =>
        "the group ended as {status}, required was {required}; it would end again: kick both, or submit it anew",
    HiddenDependencyFailed => "what it waits for did not end as required; it would end again: submit it anew",
    DependentsPending => "jobs that wait for it are still being told how it ended; repeat in a moment",
    DeferredDependent => "a job that is kept until the queue takes it waits for this one; cancel it first",
    TokenExists { name } => "there is a token {name} already; draw another id",
    TokenRevoked { name } => "the token {name} was revoked; make a new one",
    TokenStillValid { name } => "the token {name} is still valid; revoke it first",
    ScheduleExists { name } => "there is a schedule {name} already; replace it, or take another name",
    Deployed { name } => "a deploy owns or has removed the schedule {name}",
    OwnedByApplication { name, application } => "{name} belongs to the application {application}",
    ApplicationNameTaken => "another application has this name",
    KeyOfOtherTenant { id } => "job {id} of another tenant has this unique key",
    KeyOfOtherKind { id } => "job {id} of another kind has this unique key",
    KeyOfOtherUser { id } => "job {id} of another user has this unique key",
    KeyOfFailedJob { id } => "job {id} has this unique key and has failed",
    KeyOfOtherDirectory { id } => "job {id} of another directory has this key",
    KeyOfOtherLine => "an earlier job of the request has this unique key",
    ScheduleNameTaken => "another schedule has this name",
    PoolNameTaken { name } => "{name} is the pool of a member; give the worker another name",
    WorkerNameTaken { name } => "{name} is the worker of another user; give yours another name",
    LimitReached { max, kind } => "there are {max} {kind}",
    TooManyIdempotencyNames => "too many idempotency names are in use; repeat under a name that is known, or wait",
    TooManyEnvironments => "too many distinct environments are kept; submit without one, or delete jobs that name them",
    SpecTooLarge { max } => "a job's spec must have at most {max} bytes",
    JobTooLarge { max } => "spec, outputs and results of a job must have at most {max} bytes",
    NeedsUpgrade { feature } => "{feature} can be used once all members of the cluster run this version",
    GraceExpired => "the grace period is over",
    StepChanged { name } => "step {name} has changed",
    TooManySteps { max } => "a job can have {max} steps",
    TooManySignals { max } => "a job can receive {max} signals",
    WorkflowTooLarge { max } => "the steps of a job can have {max} bytes",
    AmbiguousCallback { group, earlier } => "group {group} has new jobs since callback {earlier}",
    SeveralRuns { group } => "several runs have a batch in group {group}",
    LimitExists { name } => "the limit {name} exists",
    ScheduleChanged { name } => "the schedule {name} has changed",
    StepNotWaiting { name } => "the step {name} does not wait for the signal",
    NotRestartable => "the workflow cannot be restarted",
    NoBatch { group } => "there is no batch of group {group}",
    NodeIsBehind => "the node is still catching up with the cluster; retry shortly",
    NoStep { name } => "the job has no step {name}",
    PendingUndos => "the workflow has pending undos",
    StepUndone { name } => "step {name} was undone",
    NotDiverged => "the job has not diverged",
    KeyOfEntity { id } => "workflow {id} receives signals under this key",
    LimitBlocksJobs { name } => "the limit {name} blocks jobs",
    LimitOfOtherQueues { name } => "other queues use the limit {name}",
    ScheduleOfOtherQueue { name, queue } => "the schedule {name} submits to the queue {queue}",
    SenderEnded { id } => "job {id} is not running",
    OutboxOfOtherUser { name } => "the outbox {name} belongs to another user",
    NoOutbox { name } => "there is no outbox {name}",
    RowIdTaken => "another row had this ID",
    ParentUndone { id } => "the parent workflow {id} was undone",
    NoUniqueJob { name } => "no live job has the key {name}",
    BudgetSpent => "the cluster is busy with other work; retry shortly",
});

texts!(ClaimCause {
    Failed => "buried; kick it to run it again",
    OnHold => "put aside until it is kicked by its id",
    Unschedulable => "buried until a worker has what it needs",
    Delay => "its delay or back-off is not over",
    StartTime => "its time has not come",
    Dependency { id } => "waits for job {id}",
    HiddenDependency => "it waits for a job out of this token's reach",
    Group { name } => "waits for earlier jobs of group {name}",
    PendingDependencies => "it also waits for other jobs",
    QueuePaused { name } => "claims from queue {name} are paused",
    WorkerPaused { name } => "worker {name} is paused",
    Mismatch => "its kind, resource group or needs do not fit this claim",
    LimitFull { name } => "limit group {name} is full",
    ResponseFull => "the response is full",
    AwaitsSteps => "it is suspended",
});

texts!(Syntax {
    Printable => "must not contain control characters",
    QueueName => "may contain A-Z a-z 0-9 - + / ; . $ _ ( ) and not begin with -",
    ResourceName => "expected a name that consists of A-Z a-z 0-9 - _ . /",
    UserName => "name a user of the machines that run commands",
    TokenId => "the id of a token is 8 of the characters a-z and 2-7",
    GpuAmount => "expected a fraction of one GPU or a whole number of GPUs",
});

texts!(Constraint {
    NoOps => "a job needs at least one op",
    RateWithoutLimit => "expected each group with a rate to be one of the job's limits",
    MaxFailsWithoutGroup => "expected a job with a group, whose failures are counted",
    DuplicateBatchName => "another member has this name",
    SelfDependency => "a job cannot wait for itself",
    GroupWithForwardReference => "a job that waits for a group needs a request in which no job waits for a later one",
    GroupOutcome => "a group is waited for until its jobs have ended, however they end",
    OpCountChanged => "an edit changes ops, their number stays",
    FinishedOpChanged => "this op has ended already",
    DependenciesChanged => "cannot be edited; submit a new job",
    ScheduleWithStartTime => "the schedule says when its jobs run; leave this out",
    ScheduleWithDependencies => "jobs of a schedule wait for no other jobs; leave this out",
    ScheduleWithBatchName => "a job of a schedule is alone in its batch; leave this out",
    SlotNotDue => "its time has not come, or has gone",
    ForeignLimitGroup => "expected a limit group of this job",
    NoRoles => "a token has at least one role: read, submit, work, operate, admin",
    AdminWithQueues => "an administrator reaches all queues: leave this out, or take the role operate",
    BackupWithQueues => "a backup contains all queues, so the role backup cannot be limited",
    WorkerWithRunAs => "this is for tokens that submit, without the roles work and admin",
    RepeatedStep => "the step is repeated",
    ContinuationBeforeLastOp => "only the last op can continue as a new job",
    WaitCycle => "the job would wait for itself",
    GpuIds => "expected one distinct ID for each GPU",
    UnknownGpu => "expected GPUs of this worker",
});

texts!(ClusterLimit {
    Queues => "queues already; use those, or wait until one is empty",
    Shapes => "kinds of needs and limits already; use those, or wait until one is unused",
    LimitGroups => "limit groups already; remove one",
    ResourceGroups => "resource groups already; use one of those, or forget one",
    Schedules => "schedules already; remove some",
    Workers => "workers already; remove some",
    Outboxes => "outboxes already; remove some",
    BatchesOfJob => "batches that wait for the job with this unique key; let it finish, or cancel it",
});

/// Returns the values of a template's placeholders, or `None` if the text does not match the template.
fn placeholder_values<'a>(template: &str, text: &'a str) -> Option<Vec<&'a str>> {
    let mut fixed = template.split(['{', '}']).step_by(2);
    let mut rest = text.strip_prefix(fixed.next()?)?;
    let mut fixed = fixed.peekable();
    let mut values = Vec::new();
    while let Some(separator) = fixed.next() {
        let is_last = fixed.peek().is_none();
        let (value, after) = if is_last { (rest.strip_suffix(separator)?, "") } else { rest.split_once(separator)? };
        values.push(value);
        rest = after;
    }
    rest.is_empty().then_some(values)
}

impl LegacyText for Box<str> {
    fn to_text(&self) -> String {
        self.to_string()
    }

    fn from_text(text: &str) -> Option<Self> {
        Some(text.into())
    }
}

impl LegacyText for u64 {
    fn to_text(&self) -> String {
        self.to_string()
    }

    fn from_text(text: &str) -> Option<Self> {
        text.parse().ok()
    }
}

impl LegacyText for JobId {
    fn to_text(&self) -> String {
        self.to_string()
    }

    fn from_text(text: &str) -> Option<Self> {
        text.parse().ok().map(Self)
    }
}

impl LegacyText for Option<JobId> {
    fn to_text(&self) -> String {
        self.map_or_else(|| "unknown".to_owned(), |id| id.to_text())
    }

    fn from_text(text: &str) -> Option<Self> {
        Some(JobId::from_text(text))
    }
}

impl LegacyText for Bound {
    fn to_text(&self) -> String {
        match *self {
            Self::Integer(number) => number.to_string(),
            Self::Thousandths(milli) => format_milli(milli),
        }
    }

    fn from_text(text: &str) -> Option<Self> {
        match text.split_once('.') {
            Some((whole, part)) if part.len() <= 3 => format!("{whole}{part:0<3}").parse().ok().map(Self::Thousandths),
            _ => text.parse().ok().map(Self::Integer),
        }
    }
}

impl LegacyText for Status {
    fn to_text(&self) -> String {
        self.name().to_owned()
    }

    fn from_text(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|status| status.name() == text)
    }
}

impl LegacyText for FinalStatuses {
    fn to_text(&self) -> String {
        self.names().join(" or ")
    }

    fn from_text(text: &str) -> Option<Self> {
        let has = |status: Status| text.contains(status.name());
        Some(Self { success: has(Status::Success), error: has(Status::Error), canceled: has(Status::Canceled) })
    }
}

impl LegacyText for Cycle {
    fn to_text(&self) -> String {
        let labels = self.jobs.iter().map(|label| match label {
            BatchLabel::Name(name) => format!("@{name}"),
            BatchLabel::Position(position) => format!("job {position} of the batch"),
        });
        let path = labels.collect::<Vec<_>>().join(" waits for ");
        if self.omitted == 0 { path } else { format!("{path}, and so on with {} more", self.omitted) }
    }

    fn from_text(text: &str) -> Option<Self> {
        let (path, omitted) = match placeholder_values("{}, and so on with {} more", text).as_deref() {
            Some(&[path, omitted]) => (path, omitted.parse().ok()?),
            _ => (text, 0),
        };
        let labels = path.split(" waits for ").map(|label| match label.strip_prefix('@') {
            Some(name) => Some(BatchLabel::Name(name.into())),
            None => placeholder_values("job {} of the batch", label)?.first()?.parse().ok().map(BatchLabel::Position),
        });
        Some(Self { jobs: labels.collect::<Option<_>>()?, omitted })
    }
}

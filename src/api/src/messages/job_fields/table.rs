//! One row for each field of a job. After changing a row, run `scripts/dev/generate`.
//!
//! ```text
//! /// The description in the reference.
//! name: DecodedType as FilterType = Variant, display [Flags],
//!     from Source => getter;
//! ```
//!
//! - `as` is needed only if filters must treat the field differently from its decoded type, as with a time.
//! - `display` lists [`FieldDisplay`] flags. Scripts rely on piped output, so a new field is usually `Derived`.
//! - [`Source`] selects the rows that the node reads for the getter, which yields null wherever `?` finds no value.

use raftq_types::{
    ids::{JobId, WallMs},
    job::{JobState, LeasePhase, OnFailure, Suspension},
};
use serde::{Deserialize, Serialize, Serializer};

use super::{FieldDisplay, Source, evaluate};
#[cfg(test)]
use crate::openapi::schema;
use crate::{
    NeedsSpec, Priority, ResourceAmounts, WaitReasonView, attempt_process_started, attempt_signal,
    json::{number::to_seconds, raw::RawJson, suggest::near},
    messages::{
        arguments::arguments,
        field_type::{DueMs, FieldType, UserObject, field_type_of},
        job::{JobDoc, OpsDoc, OutcomeDoc, ReasonsDoc},
        job_actions::StatusName,
        job_record::{
            BackoffRecord, BlockerRecord, NeedsRecord, OpRecord, OutcomeRecord, ReasonRecord, UserJson, null_as_default,
        },
        job_status::{JobStatus, MaybeKnown},
        title::title,
    },
    spec::from_model::later_deadlines,
    to_amounts,
};

fields!(getters use doc, job, spec; {
    /// The job ID.
    id: JobId = Id, display [Summary, Dedicated],
        from Job => job.id;
    /// The queue from which workers claim the job.
    queue: String = Queue, display [Summary],
        from Job => &job.shape.queue;
    /// A label for people.
    name: Option<String> = Name, display [Summary, Dedicated],
        from Spec => &spec?.name;
    /// The job's status.
    status: JobStatus = Status, display [Summary, Dedicated],
        from Job => StatusName(job.status());
    /// What is happening to the job.
    #[schemars(with = "MaybeKnown<JobState>")]
    state: Option<MaybeKnown<JobState>> as JobState = State, display [Summary, Derived, Dedicated],
        from Job => job.state();
    /// The kind of the current op.
    kind: String = Kind, display [Summary],
        from Job => &job.current_op().kind;
    /// The priority of the current op.
    priority: i64 as Priority = Priority, display [Summary],
        from Job => job.priority();
    /// The groups that the job belongs to.
    groups: Vec<String> = Groups, display [Summary],
        from Spec => &spec?.groups;
    /// The group of jobs whose resource usage raftq learns together.
    resource_group: Option<String> = ResourceGroup,
        from Job => &job.policy.resource_group;
    /// The unique key.
    unique: Option<String> = Unique,
        from Job => &job.extras().unique;
    /// The job's limit groups.
    limits: Vec<String> = Limits,
        from Job => job.limits();
    /// The resource requests as submitted.
    needs: Option<NeedsRecord> = Needs,
        from Spec => spec?.needs.map(NeedsSpec::from);
    /// The resource requests in effect: as submitted, learned, or raised after a failure.
    #[schemars(with = "NeedsRecord")]
    effective_needs: Option<NeedsRecord> as NeedsRecord = EffectiveNeeds,
        from Job => NeedsSpec::from(doc.parts.needs);
    /// How the submitted requests combine with the learned usage.
    #[schemars(with = "schema::NeedsOverride")]
    needs_override: u8 = NeedsOverride,
        from Job => job.policy.needs_override;
    /// How long a lease lasts without a renewal.
    lease_ms: u64 = LeaseMs,
        from Job => job.policy.lease_ms;
    /// What happens to the job when an op fails permanently.
    #[schemars(with = "MaybeKnown<OnFailure>")]
    on_failure: Option<MaybeKnown<OnFailure>> as OnFailure = OnFailure,
        from Job => job.policy.on_failure.action();
    /// The command to run if the job fails permanently. Null means the cluster's command, and an empty string means
    /// none.
    on_failure_run: Option<String> = OnFailureRun,
        from Job => job.policy.on_failure.command();
    /// Whether the job runs again if the worker is lost.
    #[schemars(with = "bool")]
    rerun_on_loss: Option<bool> as bool = RerunOnLoss,
        from Job => job.policy.rerun_on_loss;
    /// The number of retries after failures.
    retries: u32 = Retries,
        from Job => job.policy.retries;
    /// The maximum number of lost attempts.
    lost_limit: u32 = LostLimit,
        from Job => job.policy.lost_limit;
    /// The delay between retries.
    #[schemars(with = "BackoffRecord")]
    backoff: Option<BackoffRecord> as BackoffRecord = Backoff,
        from Job => BackoffRecord { base_ms: job.policy.backoff_base_ms, cap_ms: job.policy.backoff_cap_ms };
    /// A failed attempt that ran longer than this is not retried.
    no_retry_after_ms: Option<u64> = NoRetryAfterMs,
        from Job => job.policy.no_retry_after_ms;
    /// The submitter's metadata.
    #[schemars(with = "Option<schema::Object>")]
    meta: UserJson as Option<UserObject> = Meta,
        from Spec => spec?.meta.as_ref().map(RawJson);
    /// A comment for people.
    comment: Option<String> = Comment,
        from Spec => &spec?.comment;
    /// The reasons given for submitting, holding or canceling the job.
    reasons: Vec<ReasonRecord> = Reasons, display [Dedicated],
        from Reasons => ReasonsDoc(doc.parts);
    /// The submitting user.
    submitted_by: Option<String> = SubmittedBy, display [Dedicated],
        from Spec => &spec?.submitted_by;
    /// The job that submitted this job.
    parent: Option<JobId> = Parent,
        from Spec => spec?.parent;
    /// Whether the start of the output is retained after a success.
    keep_output: bool = KeepOutput,
        from Spec => spec?.keep_output;
    /// The job's ops, in order.
    ops: Vec<OpRecord> = Ops, display [Dedicated],
        from Ops => OpsDoc(doc.parts);
    /// The number of attempts of the current op.
    attempts: u32 = Attempts, display [Summary, Dedicated],
        from Job => job.current_op().runs().attempts;
    /// The remaining retries of the current op.
    retries_left: u32 = RetriesLeft, display [Dedicated],
        from Job => job.retries_left(job.current());
    /// The number of lost attempts of the current op.
    lost: u32 = Lost, display [Dedicated],
        from Job => job.current_op().runs().lost;
    /// The exit code of the latest attempt.
    exit_code: Option<i32> = ExitCode, display [Dedicated],
        from Ops => doc.parts.last_attempt()?.exit_code;
    /// The failure reason of the latest attempt.
    fail_reason: Option<String> = FailReason, display [Dedicated],
        from Ops => &doc.parts.last_attempt()?.fail_reason;
    /// The `summary` of the latest attempt, if that attempt failed.
    error_line: Option<String> = ErrorLine, display [Dedicated],
        from Ops => doc.parts.error_summary();
    /// The result or the error, without the arguments and the output that `ops` has. Present only if selected by name.
    #[schemars(with = "OutcomeRecord", transform = schema::selectable_marker)]
    outcome: OutcomeRecord = Outcome, display [Derived, Dedicated],
        from Ops => OutcomeDoc::of(doc.parts);
    /// The worker that holds the job, or else the last one that held it.
    worker: Option<String> = Worker, display [Summary, Dedicated],
        from Job => job.latest_worker()?;
    /// When the job was submitted.
    #[schemars(with = "u64")]
    received_at: Option<u64> as WallMs = ReceivedAt, display [Summary, Dedicated],
        from Job => job.received_at;
    /// When the job first started.
    started_at: Option<u64> as Option<WallMs> = StartedAt, display [Summary, Dedicated],
        from Job => job.started_at.time();
    /// When the latest attempt of the current op started.
    run_started_at: Option<u64> as Option<WallMs> = RunStartedAt, display [Dedicated],
        from Job => job.current_op().run_started_at();
    /// The duration of the latest attempt. Null while the job runs.
    run_ms: Option<u64> = RunMs, display [Dedicated],
        from Ops => doc.parts.run_ms();
    /// The peak memory of the latest attempt. Null while the job runs.
    peak_ram_mb: Option<u64> = PeakRamMb, display [Dedicated],
        from Ops => doc.parts.last_run()?.peak_ram_mb;
    /// Null until the job has finished.
    ended_at: Option<u64> as Option<WallMs> = EndedAt, display [Summary, Dedicated],
        from Job => job.ended_at.time();
    /// When the job last changed.
    #[schemars(with = "u64")]
    changed_at: Option<u64> as WallMs = ChangedAt,
        from Job => job.changed_at;
    /// Whether the job is hidden from the default list.
    archived: bool = Archived, display [Summary],
        from Job => job.archived;
    /// Increases with each change.
    version: u64 = Version, display [Summary],
        from Job => job.version;
    /// The number of the latest log line.
    log_serial: u64 = LogSerial,
        from Job => job.extras().log_serial;
    /// How many log lines were dropped, oldest first.
    log_dropped: u64 = LogDropped,
        from Job => job.extras().log_dropped;
    /// The worker's latest progress report.
    progress: UserJson = Progress, display [Dedicated],
        from Progress => doc.parts.progress.as_ref().map(RawJson);
    /// The state that an attempt saved for the next attempt.
    checkpoint: UserJson = Checkpoint,
        from Checkpoint => doc.parts.checkpoint.as_ref().map(RawJson);
    /// The jobs that this job waits for.
    blocked_by: Vec<BlockerRecord> = BlockedBy, display [Dedicated],
        from State => doc.blockers();
    /// The messages of `wait_reasons`.
    held_by: Vec<String> = HeldBy, display [Dedicated],
        from State => doc.parts.wait_reasons.iter().map(|reason| &reason.message).collect::<Vec<_>>();
    /// When a delayed job will be queued.
    ready_at: Option<u64> as Option<DueMs> = ReadyAt, display [Dedicated],
        from State => doc.parts.ready_at;
    /// How often a worker released the job. A full job omits this count, `buries` and `kicks` if they are 0.
    releases: u32 = Releases, display [OmitZero, Dedicated],
        from Counts => doc.parts.counts.releases;
    /// How often the job failed without finishing, or was put on hold.
    buries: u32 = Buries, display [OmitZero, Dedicated],
        from Counts => doc.parts.counts.suspensions;
    /// How often the job was retried on request, or its hold was lifted.
    kicks: u32 = Kicks, display [OmitZero, Dedicated],
        from Counts => doc.parts.counts.requeues;
    /// The party on whose behalf the job runs.
    tenant: Option<String> = Tenant,
        from Job => &job.shape.tenant;
    /// The named resources that the job requests.
    #[schemars(with = "schema::Resources")]
    resources: ResourceAmounts as UserObject = Resources,
        from Job => to_amounts(&job.shape.resources);
    /// The number of failed jobs in one of the job's groups that puts this job on hold.
    max_fails: Option<u32> = MaxFails,
        from Job => job.policy.max_fails;
    /// How many seconds the job can take to stop, or null for the default of five seconds.
    grace_s: Option<serde_json::Number> = GraceS,
        from Job => job.policy.grace_ms.and_then(to_seconds);
    /// Why the job is not running.
    wait_reasons: Vec<WaitReasonView> = WaitReasons, display [Derived, Dedicated],
        from State => &doc.parts.wait_reasons;
    /// Why the job does not run until someone acts.
    suspended: Option<MaybeKnown<Suspension>> = Suspended, display [Derived, Dedicated],
        from Job => job.wait.suspension;
    /// When the job failed, whether it finished or waits for a retry. Filters on `ended_at` use this time for failed
    /// jobs.
    failed_at: Option<u64> as Option<WallMs> = FailedAt, display [Derived, Dedicated],
        from Job => job.failed_at();
    /// The job that took over this job's work, after a resubmitted list or a `replace` submission.
    replaced_by: Option<JobId> = ReplacedBy, display [Derived],
        from Job => job.replacement();
    /// How far the worker that holds the job has progressed.
    lease_phase: Option<MaybeKnown<LeasePhase>> = LeasePhase, display [Derived, Dedicated],
        from Job => job.lease_phase();
    /// The signal that terminated the last attempt.
    signal: Option<i32> = Signal, display [Derived, Dedicated],
        from Ops => attempt_signal(doc.parts.last_attempt()?);
    /// Whether the last attempt started a process. Null if unknown.
    process_started: Option<bool> = ProcessStarted, display [Derived, Dedicated],
        from Ops => attempt_process_started(doc.parts.last_attempt()?);
    /// The number of workflow steps that the job has recorded or is running. A full job omits this count if it is 0.
    step_count: u32 = StepCount, display [OmitZero, Dedicated],
        from Job => job.workflow().map_or(0, |workflow| workflow.steps + job.running_steps().len() as u32);
    /// A short description of the job's work, such as its command or its function and arguments.
    title: Option<String> = Title, display [Derived, Dedicated],
        from Spec => title(spec?);
    /// The job's position in an array or a table.
    index: Option<i64> = Index, display [Derived, Dedicated],
        from Spec => spec?.index;
    /// The job's row of a table.
    params: UserJson as Option<UserObject> = Params, display [Derived, Dedicated],
        from Spec => spec?.params.as_ref().map(RawJson);
    /// The GPUs of the current or latest attempt.
    gpus: Vec<String> = Gpus, display [Derived, Dedicated],
        from Ops => doc.parts.gpus();
    /// The time limit of the current op, in seconds.
    timeout_s: Option<serde_json::Number> = TimeoutS, display [Derived, Dedicated],
        from Spec => doc.parts.op_limits(spec?).timeout_s;
    /// The memory limit of the current op.
    max_ram_mb: Option<u64> = MaxRamMb, display [Derived, Dedicated],
        from Spec => doc.parts.op_limits(spec?).max_ram_mb;
    /// The job as which this job has continued, and whose outcome counts instead. Also accompanies `status`. Omitted if
    /// unset.
    #[schemars(with = "JobId", transform = schema::selectable_marker)]
    continued_as: Option<JobId> = ContinuedAs, display [Dedicated, OmitNull],
        from Job => job.continued_as();
    /// The job that took over this job's unique key and its unread signals. Omitted if unset.
    #[schemars(with = "JobId", transform = schema::selectable_marker)]
    successor: Option<JobId> = Successor, display [Dedicated, OmitNull],
        from Job => job.successor();
    /// The parent workflow that has received this job's failure. Omitted if unset.
    #[schemars(with = "JobId", transform = schema::selectable_marker)]
    failure_owner: Option<JobId> = FailureOwner, display [Dedicated, OmitNull],
        from Job => job.failure_owner();
    /// Whether the workflow's code does not repeat its history. A full job omits this flag if it is false.
    diverged: bool = Diverged, display [OmitZero, Derived, Dedicated],
        from Job => job.divergence().is_some();
    /// The number of the workflow's steps whose undo has not run. A full job omits this count if it is 0.
    pending_undos: u32 = PendingUndos, display [OmitZero, Derived, Dedicated],
        from Job => job.pending_undos();
    /// The start deadline, as in the spec. Omitted if unset.
    #[schemars(with = "u64", transform = schema::selectable_marker)]
    expire_ms: Option<u64> = ExpireMs, display [OmitNull],
        from Job => job.policy.start_deadlines_ms.get(&0)?;
    /// The start deadlines of the ops after the first, as in the spec. Omitted if unset.
    #[schemars(with = "Vec<Option<u64>>", transform = schema::selectable_marker)]
    later_expire_ms: Option<Vec<Option<u64>>> = LaterExpireMs, display [OmitNull],
        from Job => later_deadlines(&job.policy)?;
    /// When the waiting job fails unless it has started. Omitted if unset.
    #[schemars(with = "u64", transform = schema::selectable_marker)]
    expires_at: Option<u64> as Option<DueMs> = ExpiresAt, display [Dedicated, OmitNull],
        from Job => job.expires_at();
    /// The latest job of the chain, if this job has continued. Also accompanies `status`. Omitted if unset.
    #[schemars(with = "JobId", transform = schema::selectable_marker)]
    latest_continuation: Option<JobId> = LatestContinuation, display [Derived, Dedicated, OmitNull],
        from Job => doc.parts.latest_continuation;
    /// The key that `raftq submit --key` has given the job. Also accompanies `name`. Omitted if unset.
    #[schemars(with = "String", transform = schema::selectable_marker)]
    key: Option<String> = Key, display [OmitNull],
        from Spec => &spec?.key.as_ref()?.name;
    /// The arguments of a function by name, without secrets, if the job has no `params`. Filters read them as
    /// `params.NAME`. Present only if selected by name. Omitted if unset.
    #[schemars(with = "schema::Object", transform = schema::selectable_marker)]
    arguments: UserJson as Option<UserObject> = Arguments, display [Derived, Dedicated, OmitNull],
        from Spec => arguments(spec?)?;
});

//! One row for each field of a job. After changing a row, run `scripts/dev/generate`.
//!
//! ```text
//! /// The description in the reference.
//! name: DecodedType as FilterType = Variant, since 12 else [Substitutes], display [Flags],
//!     from Source => getter;
//! ```
//!
//! - `as` is needed only if filters must treat the field differently from its decoded type, as with a time.
//! - `since` is the first [`Release`] with the field. With `else`, the CLI requests the listed fields from an older
//!   node instead. Without it, a command that names the field fails there and states the version that it needs.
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
    NeedsSpec, Priority, Release, ResourceAmounts, WaitReasonView, attempt_process_started, attempt_signal,
    json::{number::to_seconds, raw::RawJson, suggest::near},
    messages::{
        field_type::{DueMs, FieldType, UserObject, field_type_of},
        job::{JobDoc, OpsDoc, ReasonsDoc},
        job_actions::StatusName,
        job_record::{BackoffRecord, BlockerRecord, NeedsRecord, OpRecord, ReasonRecord, UserJson, null_as_default},
        job_status::{JobStatus, MaybeKnown},
        title::title,
    },
    spec::from_model::later_deadlines,
    to_amounts,
};

fields!(getters use doc, job, spec; {
    /// The job ID.
    id: JobId = Id, since 1, display [Summary, Dedicated],
        from Job => job.id;
    /// The queue from which workers claim the job.
    queue: String = Queue, since 1, display [Summary],
        from Job => &job.shape.queue;
    /// A label for people.
    name: Option<String> = Name, since 1, display [Summary, Dedicated],
        from Spec => &spec?.name;
    /// The job's status.
    status: JobStatus = Status, since 1, display [Summary, Dedicated],
        from Job => StatusName(job.status());
    /// What is happening to the job. Older nodes omit this field.
    #[schemars(with = "MaybeKnown<JobState>")]
    state: Option<MaybeKnown<JobState>> as JobState = State,
        since 12 else [Status, Suspended], display [Summary, Derived, Dedicated],
        from Job => job.state();
    /// The kind of the current op.
    kind: String = Kind, since 1, display [Summary],
        from Job => &job.current_op().kind;
    /// The priority of the current op.
    priority: i64 as Priority = Priority, since 1, display [Summary],
        from Job => job.priority();
    /// The groups that the job belongs to.
    groups: Vec<String> = Groups, since 1, display [Summary],
        from Spec => &spec?.groups;
    /// The group of jobs whose resource usage raftq learns together.
    resource_group: Option<String> = ResourceGroup, since 1,
        from Job => &job.policy.resource_group;
    /// The unique key.
    unique: Option<String> = Unique, since 1,
        from Job => &job.extras().unique;
    /// The job's limit groups.
    limits: Vec<String> = Limits, since 1,
        from Job => job.limits();
    /// The resource requests as submitted.
    needs: Option<NeedsRecord> = Needs, since 1,
        from Spec => spec?.needs.map(NeedsSpec::from);
    /// The resource requests in effect: as submitted, learned, or raised after a failure.
    #[schemars(with = "NeedsRecord")]
    effective_needs: Option<NeedsRecord> as NeedsRecord = EffectiveNeeds, since 1,
        from Job => NeedsSpec::from(doc.parts.needs);
    /// How the submitted requests combine with the learned usage.
    #[schemars(with = "schema::NeedsOverride")]
    needs_override: u8 = NeedsOverride, since 1,
        from Job => job.policy.needs_override;
    /// How long a lease lasts without a renewal.
    lease_ms: u64 = LeaseMs, since 1,
        from Job => job.policy.lease_ms;
    /// What happens to the job when an op fails permanently.
    #[schemars(with = "MaybeKnown<OnFailure>")]
    on_failure: Option<MaybeKnown<OnFailure>> as OnFailure = OnFailure, since 1,
        from Job => job.policy.on_failure.action();
    /// The command to run if the job fails permanently. Null means the cluster's command, and an empty string means
    /// none.
    on_failure_run: Option<String> = OnFailureRun, since 5,
        from Job => job.policy.on_failure.command();
    /// Whether the job runs again if the worker is lost.
    #[schemars(with = "bool")]
    rerun_on_loss: Option<bool> as bool = RerunOnLoss, since 1,
        from Job => job.policy.rerun_on_loss;
    /// The number of retries after failures.
    retries: u32 = Retries, since 1,
        from Job => job.policy.retries;
    /// The maximum number of lost attempts.
    lost_limit: u32 = LostLimit, since 1,
        from Job => job.policy.lost_limit;
    /// The delay between retries.
    #[schemars(with = "BackoffRecord")]
    backoff: Option<BackoffRecord> as BackoffRecord = Backoff, since 1,
        from Job => BackoffRecord { base_ms: job.policy.backoff_base_ms, cap_ms: job.policy.backoff_cap_ms };
    /// A failed attempt that ran longer than this is not retried.
    no_retry_after_ms: Option<u64> = NoRetryAfterMs, since 1,
        from Job => job.policy.no_retry_after_ms;
    /// The submitter's metadata.
    #[schemars(with = "Option<schema::Object>")]
    meta: UserJson as Option<UserObject> = Meta, since 1,
        from Spec => spec?.meta.as_ref().map(RawJson);
    /// A comment for people.
    comment: Option<String> = Comment, since 1,
        from Spec => &spec?.comment;
    /// The reasons given for submitting, holding or canceling the job.
    reasons: Vec<ReasonRecord> = Reasons, since 1, display [Dedicated],
        from Reasons => ReasonsDoc(doc.parts);
    /// The submitting user.
    submitted_by: Option<String> = SubmittedBy, since 1, display [Dedicated],
        from Spec => &spec?.submitted_by;
    /// The job that submitted this job.
    parent: Option<JobId> = Parent, since 1,
        from Spec => spec?.parent;
    /// Whether the start of the output is retained after a success.
    keep_output: bool = KeepOutput, since 1,
        from Spec => spec?.keep_output;
    /// The job's ops, in order.
    ops: Vec<OpRecord> = Ops, since 1, display [Dedicated],
        from Ops => OpsDoc(doc.parts);
    /// The number of attempts of the current op.
    attempts: u32 = Attempts, since 1, display [Summary, Dedicated],
        from Job => job.current_op().runs().attempts;
    /// The remaining retries of the current op.
    retries_left: u32 = RetriesLeft, since 1, display [Dedicated],
        from Job => job.retries_left(job.current());
    /// The number of lost attempts of the current op.
    lost: u32 = Lost, since 1, display [Dedicated],
        from Job => job.current_op().runs().lost;
    /// The exit code of the latest attempt.
    exit_code: Option<i32> = ExitCode, since 1, display [Dedicated],
        from Ops => doc.parts.last_attempt()?.exit_code;
    /// The failure reason of the latest attempt.
    fail_reason: Option<String> = FailReason, since 1, display [Dedicated],
        from Ops => &doc.parts.last_attempt()?.fail_reason;
    /// The `summary` of the latest attempt, if that attempt failed.
    error_line: Option<String> = ErrorLine, since 5 else [], display [Dedicated],
        from Ops => doc.parts.error_summary();
    /// The worker that holds the job.
    worker: Option<String> = Worker, since 1, display [Summary, Dedicated],
        from Job => &job.lease()?.holder.worker;
    /// When the job was submitted.
    #[schemars(with = "u64")]
    received_at: Option<u64> as WallMs = ReceivedAt, since 1, display [Summary, Dedicated],
        from Job => job.received_at;
    /// When the job first started.
    started_at: Option<u64> as Option<WallMs> = StartedAt, since 1, display [Summary, Dedicated],
        from Job => job.started_at.time();
    /// When the latest attempt of the current op started.
    run_started_at: Option<u64> as Option<WallMs> = RunStartedAt, since 10 else [], display [Dedicated],
        from Job => job.current_op().run_started_at();
    /// The duration of the latest attempt. Null while the job runs.
    run_ms: Option<u64> = RunMs, since 10 else [], display [Dedicated],
        from Ops => doc.parts.run_ms();
    /// The peak memory of the latest attempt. Null while the job runs.
    peak_ram_mb: Option<u64> = PeakRamMb, since 10 else [], display [Dedicated],
        from Ops => doc.parts.last_run()?.peak_ram_mb;
    /// Null until the job has finished.
    ended_at: Option<u64> as Option<WallMs> = EndedAt, since 1, display [Summary, Dedicated],
        from Job => job.ended_at.time();
    /// When the job last changed.
    #[schemars(with = "u64")]
    changed_at: Option<u64> as WallMs = ChangedAt, since 1,
        from Job => job.changed_at;
    /// Whether the job is hidden from the default list.
    archived: bool = Archived, since 1, display [Summary],
        from Job => job.archived;
    /// Increases with each change.
    version: u64 = Version, since 1, display [Summary],
        from Job => job.version;
    /// The number of the latest log line.
    log_serial: u64 = LogSerial, since 1,
        from Job => job.extras().log_serial;
    /// How many log lines were dropped, oldest first.
    log_dropped: u64 = LogDropped, since 1,
        from Job => job.extras().log_dropped;
    /// The worker's latest progress report.
    progress: UserJson = Progress, since 1, display [Dedicated],
        from Progress => doc.parts.progress.as_ref().map(RawJson);
    /// The state that an attempt saved for the next attempt.
    checkpoint: UserJson = Checkpoint, since 1,
        from Checkpoint => doc.parts.checkpoint.as_ref().map(RawJson);
    /// The jobs that this job waits for.
    blocked_by: Vec<BlockerRecord> = BlockedBy, since 1, display [Dedicated],
        from State => doc.blockers();
    /// The messages of `wait_reasons`.
    held_by: Vec<String> = HeldBy, since 1, display [Dedicated],
        from State => doc.parts.wait_reasons.iter().map(|reason| &reason.message).collect::<Vec<_>>();
    /// When a delayed job will be queued.
    ready_at: Option<u64> as Option<DueMs> = ReadyAt, since 1, display [Dedicated],
        from State => doc.parts.ready_at;
    /// How often a worker released the job. A full job omits this count, `buries` and `kicks` if they are 0.
    releases: u32 = Releases, since 5, display [OmitZero, Dedicated],
        from Counts => doc.parts.counts.releases;
    /// How often the job was buried, for any reason.
    buries: u32 = Buries, since 5, display [OmitZero, Dedicated],
        from Counts => doc.parts.counts.buries;
    /// How often the job was kicked or retried on request.
    kicks: u32 = Kicks, since 5, display [OmitZero, Dedicated],
        from Counts => doc.parts.counts.kicks;
    /// The party on whose behalf the job runs.
    tenant: Option<String> = Tenant, since 11,
        from Job => &job.shape.tenant;
    /// The named resources that the job requests.
    #[schemars(with = "schema::Resources")]
    resources: ResourceAmounts as UserObject = Resources, since 11,
        from Job => to_amounts(&job.shape.resources);
    /// The number of failed jobs in one of the job's groups that puts this job on hold.
    max_fails: Option<u32> = MaxFails, since 11,
        from Job => job.policy.max_fails;
    /// How many seconds the job can take to stop, or null for the default of five seconds.
    grace_s: Option<serde_json::Number> = GraceS, since 12,
        from Job => job.policy.grace_ms.and_then(to_seconds);
    /// Why the job is not running.
    wait_reasons: Vec<WaitReasonView> = WaitReasons, since 11 else [HeldBy], display [Derived, Dedicated],
        from State => &doc.parts.wait_reasons;
    /// Why the status is `buried`.
    suspended: Option<MaybeKnown<Suspension>> = Suspended, since 11 else [HeldBy], display [Derived, Dedicated],
        from Job => job.wait.suspension;
    /// When the job failed, whether it finished or waits for a retry. Filters on `ended_at` use this time for failed
    /// jobs.
    failed_at: Option<u64> as Option<WallMs> = FailedAt, since 11, display [Derived, Dedicated],
        from Job => job.failed_at();
    /// The job that took over this job's work, after a resubmitted list or a `replace` submission.
    replaced_by: Option<JobId> = ReplacedBy, since 11, display [Derived],
        from Job => job.replacement();
    /// How far the worker that holds the job has progressed.
    lease_phase: Option<MaybeKnown<LeasePhase>> = LeasePhase, since 11, display [Derived, Dedicated],
        from Job => job.lease_phase();
    /// The signal that terminated the last attempt.
    signal: Option<i32> = Signal, since 11 else [], display [Derived, Dedicated],
        from Ops => attempt_signal(doc.parts.last_attempt()?);
    /// Whether the last attempt started a process. Null if unknown.
    process_started: Option<bool> = ProcessStarted, since 11, display [Derived, Dedicated],
        from Ops => attempt_process_started(doc.parts.last_attempt()?);
    /// The number of workflow steps that the job has recorded or is running. A full job omits this count if it is 0.
    step_count: u32 = StepCount, since 12, display [OmitZero, Dedicated],
        from Job => job.workflow().map_or(0, |workflow| workflow.steps + job.running_steps().len() as u32);
    /// A short description of the job's work, such as its command or its function and arguments.
    title: Option<String> = Title, since 12 else [Ops], display [Derived, Dedicated],
        from Spec => title(spec?);
    /// The job's position in an array or a table.
    index: Option<i64> = Index, since 12 else [], display [Derived, Dedicated],
        from Spec => spec?.index;
    /// The job's row of a table.
    params: UserJson as Option<UserObject> = Params, since 12 else [], display [Derived, Dedicated],
        from Spec => spec?.params.as_ref().map(RawJson);
    /// The GPUs of the current or latest attempt.
    gpus: Vec<String> = Gpus, since 12 else [], display [Derived, Dedicated],
        from Ops => doc.parts.gpus();
    /// The time limit of the current op, in seconds.
    timeout_s: Option<serde_json::Number> = TimeoutS, since 12 else [], display [Derived, Dedicated],
        from Spec => doc.parts.op_limits(spec?).timeout_s;
    /// The memory limit of the current op.
    max_ram_mb: Option<u64> = MaxRamMb, since 12 else [], display [Derived, Dedicated],
        from Spec => doc.parts.op_limits(spec?).max_ram_mb;
    /// The job as which this job has continued, and whose outcome counts instead. Also accompanies `status`. Omitted if
    /// unset.
    #[schemars(with = "JobId", transform = schema::selectable_marker)]
    continued_as: Option<JobId> = ContinuedAs, since 15, display [Dedicated, OmitNull],
        from Job => job.continued_as();
    /// The job that took over this job's unique key and its unread signals. Omitted if unset.
    #[schemars(with = "JobId", transform = schema::selectable_marker)]
    successor: Option<JobId> = Successor, since 15, display [Dedicated, OmitNull],
        from Job => job.successor();
    /// The parent workflow that has received this job's failure. Omitted if unset.
    #[schemars(with = "JobId", transform = schema::selectable_marker)]
    failure_owner: Option<JobId> = FailureOwner, since 15, display [Dedicated, OmitNull],
        from Job => job.failure_owner();
    /// The start deadline, as in the spec. Omitted if unset.
    #[schemars(with = "u64", transform = schema::selectable_marker)]
    expire_ms: Option<u64> = ExpireMs, since 15, display [OmitNull],
        from Job => job.policy.start_deadlines_ms.get(&0)?;
    /// The start deadlines of the ops after the first, as in the spec. Omitted if unset.
    #[schemars(with = "Vec<Option<u64>>", transform = schema::selectable_marker)]
    later_expire_ms: Option<Vec<Option<u64>>> = LaterExpireMs, since 15, display [OmitNull],
        from Job => later_deadlines(&job.policy)?;
    /// When the waiting job fails unless it has started. Omitted if unset.
    #[schemars(with = "u64", transform = schema::selectable_marker)]
    expires_at: Option<u64> as Option<DueMs> = ExpiresAt, since 15, display [Dedicated, OmitNull],
        from Job => job.expires_at();
    /// The latest job of the chain, if this job has continued. Also accompanies `status`. Omitted if unset.
    #[schemars(with = "JobId", transform = schema::selectable_marker)]
    latest_continuation: Option<JobId> = LatestContinuation, since 15, display [Derived, Dedicated, OmitNull],
        from Job => doc.parts.latest_continuation;
});

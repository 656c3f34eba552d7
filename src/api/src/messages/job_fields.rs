//! The fields of a job, defined once.
//!
//! The table generates [`Field`], by which a node selects and writes the fields, and [`JobRecord`], into which clients
//! decode them. A node therefore cannot write a field that the record lacks.

use raftq_types::{
    ids::JobId,
    job::{JobState, LeasePhase, OnFailure, Suspension},
};
use serde::{Deserialize, Serialize};

use super::{
    job_record::{BackoffRecord, BlockerRecord, NeedsRecord, OpRecord, ReasonRecord, UserJson, null_as_default},
    job_status::{JobStatus, MaybeKnown},
};
#[cfg(test)]
use crate::openapi::schema;
use crate::{ResourceAmounts, WaitReasonView, json::suggest::near};

/// The data that a field is made from, in addition to the job itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Job,
    Spec,
    /// Spec, results and attempts.
    Ops,
    Reasons,
    Progress,
    Checkpoint,
    Counts,
    /// The indexes and the settings in memory.
    State,
}

/// Each entry is `name: DecodedType = Variant from Source`, followed by `summary` if listings show it by default.
macro_rules! fields {
    ($(
        $(#[doc = $doc:literal])+
        $(#[schemars $schema:tt])?
        $name:ident: $type:ty = $variant:ident from $source:ident $(, $summary:ident)?;
    )*) => {
        /// A job with the requested fields. Times are milliseconds since 1970.
        ///
        /// A field has its default value if the request did not select it, the caller cannot read it, or the node is
        /// too old to have it. Unknown fields are ignored.
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default)]
        #[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Job", transform = schema::optional_fields))]
        pub struct JobRecord {
            $(
                $(#[doc = $doc])+
                #[serde(deserialize_with = "null_as_default")]
                $(#[cfg_attr(test, schemars $schema)])?
                pub $name: $type,
            )*
            /// The number of similar jobs. Present only with the `similar` parameter.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub similar: Option<u64>,
            /// The job does not exist. Present only with the `ids` parameter, and only beside `id`.
            #[serde(skip_serializing_if = "std::ops::Not::not")]
            pub missing: bool,
        }

        /// One field of a job.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Field { $($(#[doc = $doc])+ $variant,)* }

        impl Field {
            pub const ALL: &'static [Field] = &[$(Field::$variant,)*];

            pub fn name(self) -> &'static str {
                match self { $(Field::$variant => stringify!($name),)* }
            }

            pub fn source(self) -> Source {
                match self { $(Field::$variant => Source::$source,)* }
            }

            /// Whether listings show the field by default.
            fn is_summary(self) -> bool {
                match self { $(Field::$variant => fields!(@summary $($summary)?),)* }
            }
        }
    };
    (@summary summary) => { true };
    (@summary) => { false };
}

fields! {
    /// The job ID.
    id: JobId = Id from Job, summary;
    /// The queue from which workers claim the job.
    queue: String = Queue from Job, summary;
    /// A label for people.
    name: Option<String> = Name from Spec, summary;
    /// The job's status.
    status: JobStatus = Status from Job, summary;
    /// What is happening to the job. Older nodes omit this field.
    #[schemars(with = "MaybeKnown<JobState>")]
    state: Option<MaybeKnown<JobState>> = State from Job, summary;
    /// The kind of the current op.
    kind: String = Kind from Job, summary;
    /// The priority of the current op.
    priority: i64 = Priority from Job, summary;
    /// The groups that the job belongs to.
    groups: Vec<String> = Groups from Spec, summary;
    /// The group of jobs whose resource usage raftq learns together.
    resource_group: Option<String> = ResourceGroup from Job;
    /// The unique key.
    unique: Option<String> = Unique from Job;
    /// The job's limit groups.
    limits: Vec<String> = Limits from Job;
    /// The resource requests as submitted.
    needs: Option<NeedsRecord> = Needs from Spec;
    /// The resource requests in effect: as submitted, learned, or raised after a failure.
    #[schemars(with = "NeedsRecord")]
    effective_needs: Option<NeedsRecord> = EffectiveNeeds from Job;
    /// How the submitted requests combine with the learned usage.
    #[schemars(with = "schema::NeedsOverride")]
    needs_override: u8 = NeedsOverride from Job;
    /// How long a lease lasts without a renewal.
    lease_ms: u64 = LeaseMs from Job;
    /// What happens to the job when an op fails permanently.
    #[schemars(with = "MaybeKnown<OnFailure>")]
    on_failure: Option<MaybeKnown<OnFailure>> = OnFailure from Job;
    /// The command to run if the job fails permanently. Null means the cluster's command, and an empty string means
    /// none.
    on_failure_run: Option<String> = OnFailureRun from Job;
    /// Whether the job runs again if the worker is lost.
    #[schemars(with = "bool")]
    rerun_on_loss: Option<bool> = RerunOnLoss from Job;
    /// The number of retries after failures.
    retries: u32 = Retries from Job;
    /// The maximum number of lost attempts.
    lost_limit: u32 = LostLimit from Job;
    /// The delay between retries.
    #[schemars(with = "BackoffRecord")]
    backoff: Option<BackoffRecord> = Backoff from Job;
    /// A failed attempt that ran longer than this is not retried.
    no_retry_after_ms: Option<u64> = NoRetryAfterMs from Job;
    /// The submitter's metadata.
    #[schemars(with = "Option<schema::Object>")]
    meta: UserJson = Meta from Spec;
    /// A comment for people.
    comment: Option<String> = Comment from Spec;
    /// The reasons given for submitting, holding or canceling the job.
    reasons: Vec<ReasonRecord> = Reasons from Reasons;
    /// The submitting user.
    submitted_by: Option<String> = SubmittedBy from Spec;
    /// The job that submitted this job.
    parent: Option<JobId> = Parent from Spec;
    /// Whether the start of the output is retained after a success.
    keep_output: bool = KeepOutput from Spec;
    /// The job's ops, in order.
    ops: Vec<OpRecord> = Ops from Ops;
    /// The number of attempts of the current op.
    attempts: u32 = Attempts from Job, summary;
    /// The remaining retries of the current op.
    retries_left: u32 = RetriesLeft from Job;
    /// The number of lost attempts of the current op.
    lost: u32 = Lost from Job;
    /// The exit code of the latest attempt.
    exit_code: Option<i32> = ExitCode from Ops;
    /// The failure reason of the latest attempt.
    fail_reason: Option<String> = FailReason from Ops;
    /// The last line of a failed attempt's standard error, or else of the worker's error or of standard output.
    error_line: Option<String> = ErrorLine from Ops;
    /// The worker that holds the job.
    worker: Option<String> = Worker from Job, summary;
    /// When the job was submitted.
    #[schemars(with = "u64")]
    received_at: Option<u64> = ReceivedAt from Job, summary;
    /// When the job first started.
    started_at: Option<u64> = StartedAt from Job, summary;
    /// When the latest attempt of the current op started.
    run_started_at: Option<u64> = RunStartedAt from Job;
    /// The duration of the latest attempt. Null while the job runs.
    run_ms: Option<u64> = RunMs from Ops;
    /// The peak memory of the latest attempt. Null while the job runs.
    peak_ram_mb: Option<u64> = PeakRamMb from Ops;
    /// Null until the job has finished.
    ended_at: Option<u64> = EndedAt from Job, summary;
    /// When the job last changed.
    #[schemars(with = "u64")]
    changed_at: Option<u64> = ChangedAt from Job;
    /// Whether the job is hidden from the default list.
    archived: bool = Archived from Job, summary;
    /// Increases with each change.
    version: u64 = Version from Job, summary;
    /// The number of the latest log line.
    log_serial: u64 = LogSerial from Job;
    /// How many log lines were dropped, oldest first.
    log_dropped: u64 = LogDropped from Job;
    /// The worker's latest progress report.
    progress: UserJson = Progress from Progress;
    /// The state that an attempt saved for the next attempt.
    checkpoint: UserJson = Checkpoint from Checkpoint;
    /// The jobs that this job waits for.
    blocked_by: Vec<BlockerRecord> = BlockedBy from State;
    /// Why the job waits, in the wording of earlier releases. Prefer `wait_reasons`.
    held_by: Vec<String> = HeldBy from State;
    /// When a delayed job will be queued.
    ready_at: Option<u64> = ReadyAt from State;
    /// How often a worker released the job. A full job omits this count, `buries` and `kicks` if they are 0.
    releases: u32 = Releases from Counts;
    /// How often the job was buried, for any reason.
    buries: u32 = Buries from Counts;
    /// How often the job was kicked or retried on request.
    kicks: u32 = Kicks from Counts;
    /// The party on whose behalf the job runs.
    tenant: Option<String> = Tenant from Job;
    /// The named resources that the job requests.
    #[schemars(with = "schema::Resources")]
    resources: ResourceAmounts = Resources from Job;
    /// The number of failed jobs in one of the job's groups that puts this job on hold.
    max_fails: Option<u32> = MaxFails from Job;
    /// How many seconds the job can take to stop, or null for the default of five seconds.
    grace_s: Option<serde_json::Number> = GraceS from Job;
    /// Why the job is not running.
    wait_reasons: Vec<WaitReasonView> = WaitReasons from State;
    /// Why the status is `buried`.
    suspended: Option<MaybeKnown<Suspension>> = Suspended from Job;
    /// When the job failed, whether it finished or waits for a retry. Filters on `ended_at` use this time for failed
    /// jobs.
    failed_at: Option<u64> = FailedAt from Job;
    /// The job that took over this job's work, after a resubmitted list or a `replace` submission.
    replaced_by: Option<JobId> = ReplacedBy from Job;
    /// How far the worker that holds the job has progressed.
    lease_phase: Option<MaybeKnown<LeasePhase>> = LeasePhase from Job;
    /// The signal that terminated the last attempt.
    signal: Option<i32> = Signal from Ops;
    /// Whether the last attempt started a process. Null if unknown.
    process_started: Option<bool> = ProcessStarted from Ops;
    /// The number of workflow steps that the job has recorded. A full job omits this count if it is 0.
    step_count: u32 = StepCount from Job;
    /// A short description of the job's work, such as its command or its function and arguments.
    title: Option<String> = Title from Spec;
    /// The job's position in an array or a table.
    index: Option<i64> = Index from Spec;
    /// The job's row of a table.
    params: UserJson = Params from Spec;
    /// The GPUs of the current or latest attempt.
    gpus: Vec<String> = Gpus from Ops;
    /// The time limit of the current op, in seconds.
    timeout_s: Option<serde_json::Number> = TimeoutS from Spec;
    /// The memory limit of the current op.
    max_ram_mb: Option<u64> = MaxRamMb from Spec;
}

impl Field {
    /// The field with this name.
    pub fn parse(name: &str) -> Option<Field> {
        Field::ALL.iter().copied().find(|field| field.name() == name)
    }

    /// The field with this name, or a message for an unknown name.
    pub fn named(name: &str) -> Result<Field, String> {
        Field::parse(name).ok_or_else(|| {
            let known: Vec<_> = Field::ALL.iter().map(|field| field.name()).collect();
            let suggestion =
                near(name, &known).map(|suggestion| format!("did you mean {suggestion}? ")).unwrap_or_default();
            // Released clients match this wording.
            format!("`{name}` is no field of a job; {suggestion}there are {}", known.join(", "))
        })
    }

    /// The fields that listings show by default.
    pub fn summary() -> Vec<Field> {
        Field::ALL.iter().copied().filter(|field| field.is_summary()).collect()
    }

    /// Returns the `fields` parameter that selects these fields.
    pub fn join(fields: &[Field]) -> String {
        fields.iter().map(|field| field.name()).collect::<Vec<_>>().join(",")
    }
}

//! Lease operations: start, touch, record, suspend, finish, release and bury. One request can carry many.

use std::{mem, sync::Arc};

#[cfg(test)]
use raftq_types::limits;
use raftq_types::{
    command::{FinishReport, LeaseAction, LeaseActionModifier, ReleaseCause},
    ids::{JobId, LeaseId},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use super::{
    claim::ClaimRequest,
    log::{LogEntry, LogItem},
    receipts::Receipt,
    steps::{DivergenceView, RunningStepSpec, StepSpec},
};
use crate::json::{lossy_text, number::Priority, object, raw::raw_value};
#[cfg(test)]
use crate::openapi::schema;

/// Calls about jobs that a worker holds, and an optional claim for the next jobs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Leases"))]
pub struct LeasesRequest {
    /// Each item is applied or rejected individually. If all items are invalid, the request is rejected.
    #[serde(default, deserialize_with = "object::short_list_of_objects")]
    #[cfg_attr(test, schemars(length(max = limits::JOBS_PER_REQUEST_MAX)))]
    pub items: Vec<LeaseItem>,
    /// A claim that is applied in the same log entry, after the items: a worker finishes one job and gets the next.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "object::optional")]
    pub claim: Option<ClaimRequest>,
}

/// One call. The accepted fields depend on `do`.
///
/// The struct is flat because serde's tagged enums would copy every value first. [`LeaseItem::into_call`] checks which
/// fields belong to the verb.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, remote = "Self")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LeaseItem"))]
pub struct LeaseItem {
    pub job: JobId,
    /// The lease ID from the claim.
    pub lease: LeaseId,
    /// The action: `start` when the work begins, `touch` and `record` while the work continues, and one of the others
    /// at the end.
    #[serde(rename = "do")]
    #[cfg_attr(test, schemars(extend("enum" = ["start", "touch", "finish", "release", "bury", "record", "suspend"])))]
    pub verb: Box<str>,
    /// For start. Longer text is truncated.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "lossy_text::deserialize")]
    #[cfg_attr(test, schemars(length(max = limits::NAME_BYTES_MAX), transform = schema::truncated))]
    pub host: Option<Box<str>>,
    /// For start: the command's process ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = u32::MAX)))]
    pub pid: Option<u32>,
    /// For touch and finish: lines for the job's log.
    #[serde(skip_deserializing, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(skip))]
    pub log: Vec<LogEntry>,
    /// For touch and finish: lines for the job's log, and values for its stream.
    ///
    /// A [`LogEntry`] cannot hold a value, so this field takes the place of `log` if there are any.
    #[doc(hidden)]
    #[serde(rename = "log", default, skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "object::list_or_absent")]
    pub log_with_values: Vec<LogItem>,
    /// For touch and finish. An increasing number prevents duplicate lines when a call is retried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_seq: Option<u64>,
    /// For touch: any JSON value of at most 4 KiB, shown while the job runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<Box<RawValue>>,
    /// For touch: any JSON value for the next attempt, of at most 256 KiB before base64 encoding.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<Box<RawValue>>,
    /// For touch: the latest output, which is shown while the job runs but is not stored.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "lossy_text::deserialize")]
    pub output: Option<OutputTail>,
    /// For finish: `success` or `failure`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(extend("enum" = [LeaseItem::SUCCESS, "failure"])))]
    pub outcome: Option<Box<str>>,
    /// For a success: any JSON value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Box<RawValue>>,
    /// For a success: jobs to submit in the same log entry. The result lists these jobs.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "object::short_list_or_absent")]
    #[cfg_attr(test, schemars(with = "Vec<crate::Spec>", length(max = limits::JOBS_PER_REQUEST_MAX)))]
    pub jobs: Vec<Box<RawValue>>,
    /// For a success: rejects the finish if any of `jobs` is rejected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", deserialize_with = "object::or_absent")]
    pub atomic_children: bool,
    /// For a success: deletes the job in the same step, unless another op remains.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", deserialize_with = "object::or_absent")]
    pub remove: bool,
    /// For a failure: the cause, as a word. Optional with a nonzero `exit_code` or a `signal`. Longer text is
    /// truncated.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "lossy_text::deserialize")]
    #[cfg_attr(test, schemars(length(min = 1, max = limits::NAME_BYTES_MAX), transform = schema::truncated))]
    pub fail_reason: Option<Box<str>>,
    /// For a failure: false if a retry cannot help.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retryable: Option<bool>,
    /// For a failure or a release: the delay before the next attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = limits::DELAY_MS_MAX)))]
    pub delay_ms: Option<u64>,
    /// With a release or bury: the job's new priority.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<Priority>,
    /// For finish: the error message. Longer text is truncated.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "lossy_text::deserialize")]
    #[cfg_attr(test, schemars(length(max = limits::TEXT_BYTES_MAX), transform = schema::truncated))]
    pub error: Option<Box<str>>,
    /// For a failure: one line that names the cause, which lists show and group by. Longer text is truncated.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "lossy_text::deserialize")]
    #[cfg_attr(test, schemars(length(max = limits::SUMMARY_BYTES_MAX), transform = schema::truncated))]
    pub summary: Option<Box<str>>,
    /// For finish.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// For finish: the end of standard output. Longer text is truncated.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "lossy_text::deserialize")]
    #[cfg_attr(test, schemars(length(max = limits::OUTPUT_BYTES_MAX), transform = schema::truncated))]
    pub stdout: Option<Box<str>>,
    /// For finish: the end of standard error. Longer text is truncated.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "lossy_text::deserialize")]
    #[cfg_attr(test, schemars(length(max = limits::OUTPUT_BYTES_MAX), transform = schema::truncated))]
    pub stderr: Option<Box<str>>,
    /// For finish: the run time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = schema::NUMBER_MAX)))]
    pub wall_ms: Option<u64>,
    /// For finish: the CPU time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = schema::NUMBER_MAX)))]
    pub cpu_ms: Option<u64>,
    /// For finish: the peak memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = schema::NUMBER_MAX)))]
    pub peak_ram_mb: Option<u64>,
    /// For finish: the shell that ran the command. Longer text is truncated.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "lossy_text::deserialize")]
    #[cfg_attr(test, schemars(length(max = limits::NAME_BYTES_MAX), transform = schema::truncated))]
    pub shell: Option<Box<str>>,
    /// For release and bury. Longer text is truncated.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "lossy_text::deserialize")]
    #[cfg_attr(test, schemars(length(max = limits::TEXT_BYTES_MAX), transform = schema::truncated))]
    pub reason: Option<Box<str>>,
    /// For finish: the signal that terminated the process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<i32>,
    /// For finish: false if the attempt failed before any of the work ran.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process_started: Option<bool>,
    /// For finish: whether the attempt failed while the worker's scratch disk was full.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", deserialize_with = "object::or_absent")]
    pub disk_full: bool,
    /// For finish: whether the attempt was interrupted because the worker's lifetime ended.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", deserialize_with = "object::or_absent")]
    pub worker_expired: bool,
    /// With a release or a failure: also delays the other jobs of a limit group.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "object::optional")]
    pub delay_limit: Option<DelayLimit>,
    /// For release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<ReleaseCause>,
    /// For record and suspend.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "object::short_list_or_absent")]
    #[cfg_attr(test, schemars(length(max = limits::STEPS_MAX)))]
    pub steps: Vec<StepSpec>,
    /// For a failure: the failed steps after which no other step started. A retry of the job reopens them.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "object::short_list_or_absent")]
    #[cfg_attr(test, schemars(length(max = limits::STEPS_MAX)))]
    pub failed_steps: Vec<Arc<str>>,
    /// For record and suspend: the version of the steps that the worker has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// For record: replaces the list of running steps.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "object::optional_list")]
    #[cfg_attr(test, schemars(length(max = limits::RUNNING_STEPS_MAX)))]
    pub running: Option<Vec<RunningStepSpec>>,
    /// For record and suspend: the number of steps that this run has called and that have an outcome.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reached: Option<u32>,
    /// For suspend: requeues the job immediately.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", deserialize_with = "object::or_absent")]
    pub resume: bool,
    /// For a failure: the handler itself ended with this error, so the job needs no final run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", deserialize_with = "object::or_absent")]
    pub raised_by_handler: bool,
    /// For record, suspend and a failure: the steps that have an undo. Commit this before such a step starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "object::short_list_or_absent")]
    #[cfg_attr(test, schemars(length(max = limits::STEPS_MAX)))]
    pub undos: Vec<Arc<str>>,
    /// For suspend without steps: the replay has not repeated the history. The job tries again after a backoff.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diverged: Option<Box<DivergenceView>>,
    /// For a failure: the handler has passed on a step's error, so the job undoes its steps before it fails.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", deserialize_with = "object::or_absent")]
    pub step_failed: bool,
    /// For record, suspend and finish.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receipt: Option<Box<Receipt>>,
    /// For a success without `result` and `jobs`: the job that continues the work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<crate::Spec>"))]
    pub continue_as: Option<Box<RawValue>>,
}

impl Serialize for LeaseItem {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for LeaseItem {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut item = Self::deserialize(deserializer)?;
        if !item.log_with_values.is_empty() && item.log_with_values.iter().all(LogItem::is_line) {
            item.log = mem::take(&mut item.log_with_values).into_iter().map(LogItem::into_line).collect();
        }
        Ok(item)
    }
}

/// Blocks a limit group, for example after an HTTP 429 response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DelayLimit {
    /// One of the job's limit groups. The default is all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Arc<str>>,
    #[cfg_attr(test, schemars(range(max = limits::DELAY_MS_MAX)))]
    pub delay_ms: u64,
}

/// The inverse of [`LeaseItem::into_call`], except for jobs, steps and values, which stay as the worker wrote them.
impl From<LeaseAction> for LeaseItem {
    fn from(action: LeaseAction) -> Self {
        match action {
            LeaseAction::Start { host, pid } => Self { verb: "start".into(), host, pid, ..Self::default() },
            LeaseAction::Touch { log, log_seq, progress, checkpoint } => Self {
                verb: "touch".into(),
                log: entries(log),
                log_seq,
                progress: progress.as_ref().and_then(raw_value),
                checkpoint: checkpoint.as_ref().and_then(raw_value),
                ..Self::default()
            },
            LeaseAction::SuccessKeepingJobs { result, jobs, report } => {
                LeaseAction::Success { result, jobs, atomic_children: false, report }.into()
            }
            LeaseAction::Success { result, atomic_children, report, jobs: _ } => Self {
                outcome: Some(Self::SUCCESS.into()),
                result: result.as_ref().and_then(raw_value),
                atomic_children,
                ..Self::finish_with(*report)
            },
            LeaseAction::Failure { fail_reason, retryable, delay_ms, report } => Self {
                outcome: Some("failure".into()),
                fail_reason: Some(fail_reason),
                retryable,
                delay_ms,
                ..Self::finish_with(*report)
            },
            LeaseAction::Release { delay_ms, reason } => {
                Self { verb: "release".into(), delay_ms: Some(delay_ms), reason, ..Self::default() }
            }
            LeaseAction::ReleaseWithCause { cause, delay_ms, reason } => {
                Self { cause: Some(cause), ..LeaseAction::Release { delay_ms, reason }.into() }
            }
            LeaseAction::GiveUp { reason } => Self { verb: "bury".into(), reason, ..Self::default() },
            LeaseAction::Record(_) => Self { verb: "record".into(), ..Self::default() },
            LeaseAction::Suspend(_) => Self { verb: "suspend".into(), ..Self::default() },
            LeaseAction::With(action, LeaseActionModifier::FailedSteps(failed_steps)) => {
                Self { failed_steps, ..(*action).into() }
            }
            LeaseAction::With(
                action,
                LeaseActionModifier::Receipt(_)
                | LeaseActionModifier::Continue
                | LeaseActionModifier::Inherit(_)
                | LeaseActionModifier::Run(_)
                | LeaseActionModifier::History(_)
                | LeaseActionModifier::Log { .. },
            ) => (*action).into(),
            LeaseAction::With(action, LeaseActionModifier::RaisedByHandler) => {
                Self { raised_by_handler: true, ..(*action).into() }
            }
            LeaseAction::With(action, LeaseActionModifier::Remove) => Self { remove: true, ..(*action).into() },
            LeaseAction::With(action, LeaseActionModifier::Priority(priority)) => {
                Self { priority: Some(priority.into()), ..(*action).into() }
            }
            LeaseAction::With(action, LeaseActionModifier::DelayLimit { name, delay_ms }) => {
                Self { delay_limit: Some(DelayLimit { name, delay_ms }), ..(*action).into() }
            }
        }
    }
}

impl LeaseItem {
    /// The `outcome` of a successful `finish`.
    #[doc(hidden)]
    pub const SUCCESS: &str = "success";

    pub(super) fn is_success(&self) -> bool {
        self.outcome.as_deref() == Some(Self::SUCCESS)
    }

    fn finish_with(report: FinishReport) -> Self {
        Self {
            verb: "finish".into(),
            exit_code: report.exit_code,
            error: report.error,
            summary: report.summary,
            stdout: report.stdout,
            stderr: report.stderr,
            wall_ms: report.wall_ms,
            cpu_ms: report.cpu_ms,
            peak_ram_mb: report.peak_ram_mb,
            shell: report.shell,
            log: entries(report.log),
            log_seq: report.log_seq,
            signal: report.facts.signal,
            process_started: report.facts.process_started,
            disk_full: report.facts.disk_full,
            worker_expired: report.facts.worker_expired,
            ..Self::default()
        }
    }
}

fn entries(log: Vec<(Box<str>, Box<str>)>) -> Vec<LogEntry> {
    log.into_iter().map(|(kind, text)| LogEntry { kind, text }).collect()
}

/// The tail of standard output, or of both streams.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline, deny_unknown_fields))]
pub enum OutputTail {
    Stdout(String),
    Both {
        #[serde(default)]
        stdout: String,
        #[serde(default)]
        stderr: String,
    },
}

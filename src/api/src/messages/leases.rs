//! Lease operations: start, touch, record, suspend, finish, release and bury. One request can carry many.

use std::{mem, sync::Arc};

use raftq_types::{
    command::{self, AttemptFacts, FinishReport, LeaseAction, LeaseActionModifier, ReleaseCause},
    cycles::reject_in_request as reject_cycles,
    fail_reason,
    ids::{JobId, LeaseId},
    limits,
    refusal::Refusal,
    workflow::RunReport,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use super::{
    claim::ClaimRequest,
    log::{LogEntry, LogItem},
    steps::{RunningStepSpec, StepSpec, StepVersion, to_new_steps},
    submit::decode_spec,
};
#[cfg(test)]
use crate::openapi::schema;
use crate::{
    inferred_facts,
    json::{
        lossy_text,
        number::Priority,
        object,
        raw::{raw_value, validate_optional_json},
    },
    plain_text::to_single_line,
};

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
#[cfg_attr(test, schemars(transform = schema::add_fields::<crate::CallExtras>))]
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
    /// For a failure: one line that names the cause, which lists show and group by. Longer text is truncated. Requires
    /// the capability `summaries`.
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
    /// For release. Requires the capability `release_causes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<ReleaseCause>,
    /// For record and suspend, which require the capability `steps`.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "object::short_list_or_absent")]
    #[cfg_attr(test, schemars(length(max = limits::STEPS_MAX)))]
    pub steps: Vec<StepSpec>,
    /// For a failure: the failed steps after which no other step started. A retry of the job reopens them.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "object::short_list_or_absent")]
    #[cfg_attr(test, schemars(length(max = limits::STEPS_MAX)))]
    pub failed_steps: Vec<Arc<str>>,
    /// For record and suspend: the version of the steps that the worker has. Requires the capability `step_outcomes`,
    /// as do the following fields.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// For record: replaces the list of running steps.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "object::optional_list")]
    #[cfg_attr(test, schemars(length(max = limits::RUNNING_STEPS_MAX)))]
    pub running: Option<Vec<RunningStepSpec>>,
    /// For record and suspend: the number of steps that this run has called and that have an outcome.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reached: Option<u32>,
    /// For record and suspend: a cancellation grants the job a final run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", deserialize_with = "object::or_absent")]
    pub compensate_on_cancel: bool,
    /// For suspend: requeues the job immediately.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", deserialize_with = "object::or_absent")]
    pub resume: bool,
    /// For a failure: the handler itself ended with this error, so the job needs no final run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", deserialize_with = "object::or_absent")]
    pub raised_by_handler: bool,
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
            LeaseAction::Bury { reason } => Self { verb: "bury".into(), reason, ..Self::default() },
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

impl LeasesRequest {
    pub fn items_into_queue(items: Vec<LeaseItem>) -> Result<Vec<command::LeaseItem>, Refusal> {
        let converted = items
            .into_iter()
            .enumerate()
            .map(|(index, item)| item.into_call().map_err(|refusal| refusal.within(&format!("items[{index}]"))));
        converted.collect()
    }
}

impl LeaseItem {
    /// Converts the item to the core's type. An error identifies the invalid field.
    pub fn into_call(mut self) -> Result<command::LeaseItem, Refusal> {
        self.take_call(Vec::new())
    }

    /// Like [`LeaseItem::into_call`], without moving this large struct. What remains of the item is meaningless.
    pub(super) fn take_call(&mut self, extras: Vec<LeaseActionModifier>) -> Result<command::LeaseItem, Refusal> {
        self.check_fields()?;
        self.truncate_texts();
        let modifiers = self.take_modifiers()?.into_iter().chain(extras);

        let action = match &*self.verb {
            "start" => LeaseAction::Start { host: self.host.take(), pid: self.pid },
            "touch" => LeaseAction::Touch {
                log: lines(mem::take(&mut self.log)),
                log_seq: self.log_seq,
                progress: validate_optional_json("progress", self.progress.take())?,
                checkpoint: validate_optional_json("checkpoint", self.checkpoint.take())?,
            },
            "finish" => self.take_finish()?,
            "release" => {
                let delay_ms = self.delay_ms.unwrap_or(0);
                let reason = self.reason.take();
                match self.cause {
                    Some(cause) => LeaseAction::ReleaseWithCause { cause, delay_ms, reason },
                    None => LeaseAction::Release { delay_ms, reason },
                }
            }
            "bury" => LeaseAction::Bury { reason: self.reason.take() },
            "record" => LeaseAction::Record(to_new_steps(mem::take(&mut self.steps))?),
            "suspend" => LeaseAction::Suspend(to_new_steps(mem::take(&mut self.steps))?),
            other => {
                return Err(Refusal::invalid(
                    "do",
                    format!(
                        "invalid action '{other}': expected one of start, touch, finish, release, bury, record, suspend"
                    ),
                ));
            }
        };

        let action = modifiers.fold(action, |action, modifier| LeaseAction::With(Box::new(action), modifier));
        Ok(command::LeaseItem { job: self.job, lease: self.lease, action })
    }

    /// Removes the facts of a finish, which nodes of older releases reject as unknown fields.
    pub fn without_facts(self) -> Self {
        Self { signal: None, process_started: None, disk_full: false, worker_expired: false, ..self }
    }

    /// Fits the texts that are meant for people into the core's limits, because a rejected report would be lost.
    fn truncate_texts(&mut self) {
        if let Some(reason) = self.fail_reason.as_mut().filter(|reason| reason.contains(char::is_control)) {
            *reason = reason.replace(char::is_control, " ").into();
        }
        for text in [&mut self.host, &mut self.shell, &mut self.fail_reason].into_iter().flatten() {
            lossy_text::keep_start(text, limits::NAME_BYTES_MAX);
        }
        for text in [&mut self.error, &mut self.reason].into_iter().flatten() {
            lossy_text::keep_start(text, limits::TEXT_BYTES_MAX);
        }

        self.summary = self.summary.as_deref().and_then(to_single_line);
        if let Some(summary) = &mut self.summary {
            lossy_text::keep_start(summary, limits::SUMMARY_BYTES_MAX);
        }

        for text in [&mut self.stdout, &mut self.stderr].into_iter().flatten() {
            lossy_text::keep_end(text, limits::OUTPUT_BYTES_MAX);
        }
        for line in &mut self.log {
            lossy_text::keep_start(&mut line.kind, limits::NAME_BYTES_MAX);
            lossy_text::keep_start(&mut line.text, limits::LOG_LINE_BYTES_MAX);
        }
    }

    /// Returns the modifiers, starting with those that must accompany the action directly.
    fn take_modifiers(&mut self) -> Result<Vec<LeaseActionModifier>, Refusal> {
        let mut modifiers = Vec::new();
        modifiers.extend(self.take_run_report()?.map(|report| LeaseActionModifier::Run(Box::new(report))));
        if self.raised_by_handler {
            modifiers.push(LeaseActionModifier::RaisedByHandler);
        }
        modifiers.extend(self.take_log_with_values()?);
        modifiers.extend(self.priority.map(|priority| LeaseActionModifier::Priority(priority.into())));
        if self.remove {
            modifiers.push(LeaseActionModifier::Remove);
        }
        if let Some(DelayLimit { name, delay_ms }) = self.delay_limit.take() {
            modifiers.push(LeaseActionModifier::DelayLimit { name, delay_ms });
        }
        if !self.failed_steps.is_empty() {
            modifiers.push(LeaseActionModifier::FailedSteps(mem::take(&mut self.failed_steps)));
        }
        Ok(modifiers)
    }

    fn take_run_report(&mut self) -> Result<Option<RunReport>, Refusal> {
        let report = RunReport {
            known_change: self.since.as_deref().and_then(StepVersion::parse).map(|version| version.change),
            running: self.running.take().map(|steps| steps.into_iter().map(Into::into).collect()),
            reached: self.reached,
            compensates_on_cancel: self.compensate_on_cancel,
            resumes: self.resume,
        };
        report.check()?;
        Ok((report != RunReport::default()).then_some(report))
    }

    fn take_log_with_values(&mut self) -> Result<Option<LeaseActionModifier>, Refusal> {
        if self.log_with_values.is_empty() {
            return Ok(None);
        }
        let entries = self.log_with_values.drain(..).map(LogItem::into_queue).collect::<Result<_, _>>()?;
        Ok(Some(LeaseActionModifier::Log { entries, log_seq: self.log_seq.take() }))
    }

    fn take_finish(&mut self) -> Result<LeaseAction, Refusal> {
        let mut report = Box::new(self.take_report());
        match self.outcome.as_deref() {
            Some(Self::SUCCESS) => {
                let mut jobs: Vec<_> = self.jobs.iter().map(|raw| decode_spec(raw.get().as_bytes())).collect();
                reject_cycles(&mut jobs);
                let result = validate_optional_json("result", self.result.take())?;
                Ok(LeaseAction::Success { result, jobs, atomic_children: self.atomic_children, report })
            }
            Some("failure") => {
                let by_exit_code = self.exit_code.filter(|code| *code != 0).map(|_| fail_reason::EXIT_NONZERO.into());
                let by_signal = self.signal.map(|_| fail_reason::SIGNAL.into());
                let Some(fail_reason) = self.fail_reason.take().or(by_exit_code).or(by_signal) else {
                    return Err(Refusal::invalid("fail_reason", "expected a reason, a nonzero exit_code or a signal"));
                };
                inferred_facts::complete_report(&fail_reason, &mut report);
                Ok(LeaseAction::Failure { fail_reason, retryable: self.retryable, delay_ms: self.delay_ms, report })
            }
            Some(other) => {
                Err(Refusal::invalid("outcome", format!("invalid outcome '{other}': expected success or failure")))
            }
            None => Err(Refusal::invalid("outcome", "expected success or failure")),
        }
    }

    fn take_report(&mut self) -> FinishReport {
        FinishReport {
            exit_code: self.exit_code,
            error: self.error.take(),
            summary: self.summary.take(),
            stdout: self.stdout.take(),
            stderr: self.stderr.take(),
            wall_ms: self.wall_ms,
            cpu_ms: self.cpu_ms,
            peak_ram_mb: self.peak_ram_mb,
            shell: self.shell.take(),
            log: lines(mem::take(&mut self.log)),
            log_seq: self.log_seq,
            facts: AttemptFacts {
                process_started: self.process_started,
                signal: self.signal,
                disk_full: self.disk_full,
                available_on_peer: false,
                worker_expired: self.worker_expired,
            },
        }
    }

    /// Rejects fields that the operation does not use, because they indicate a mistake by the sender.
    fn check_fields(&self) -> Result<(), Refusal> {
        let verb = &*self.verb;
        let start = verb == "start";
        let touch = verb == "touch";
        let finish = verb == "finish";
        let success = finish && self.is_success();
        let failure = finish && !success;
        let has_steps = verb == "record" || verb == "suspend";

        let check = |field: &str, is_present: bool, is_allowed: bool| {
            if is_present && !is_allowed { Err(unaccepted_field(verb, field)) } else { Ok(()) }
        };

        check("host", self.host.is_some(), start)?;
        check("pid", self.pid.is_some(), start)?;
        check("log", !self.log.is_empty() || !self.log_with_values.is_empty(), touch || finish)?;
        check("log_seq", self.log_seq.is_some(), touch || finish)?;
        check("progress", self.progress.is_some(), touch)?;
        check("checkpoint", self.checkpoint.is_some(), touch)?;
        check("output", self.output.is_some(), touch)?;
        check("outcome", self.outcome.is_some(), finish)?;
        check("result", self.result.is_some(), success)?;
        check("jobs", !self.jobs.is_empty(), success)?;
        check("atomic_children", self.atomic_children, success)?;
        check("remove", self.remove, success)?;
        check("fail_reason", self.fail_reason.is_some(), failure)?;
        check("retryable", self.retryable.is_some(), failure)?;
        check("delay_ms", self.delay_ms.is_some(), failure || verb == "release")?;
        check("priority", self.priority.is_some(), verb == "release" || verb == "bury")?;
        check("reason", self.reason.is_some(), verb == "release" || verb == "bury")?;
        check("exit_code", self.exit_code.is_some(), finish)?;
        check("error", self.error.is_some(), finish)?;
        check("summary", self.summary.is_some(), failure)?;
        check("stdout", self.stdout.is_some(), finish)?;
        check("stderr", self.stderr.is_some(), finish)?;
        check("wall_ms", self.wall_ms.is_some(), finish)?;
        check("cpu_ms", self.cpu_ms.is_some(), finish)?;
        check("peak_ram_mb", self.peak_ram_mb.is_some(), finish)?;
        check("shell", self.shell.is_some(), finish)?;
        check("signal", self.signal.is_some(), finish)?;
        check("process_started", self.process_started.is_some(), finish)?;
        check("disk_full", self.disk_full, finish)?;
        check("worker_expired", self.worker_expired, finish)?;
        check("delay_limit", self.delay_limit.is_some(), failure || verb == "release")?;
        check("cause", self.cause.is_some(), verb == "release")?;
        check("steps", !self.steps.is_empty(), has_steps)?;
        check("since", self.since.is_some(), has_steps)?;
        check("running", self.running.is_some(), has_steps)?;
        check("reached", self.reached.is_some(), has_steps)?;
        check("compensate_on_cancel", self.compensate_on_cancel, has_steps)?;
        check("resume", self.resume, verb == "suspend")?;
        check("raised_by_handler", self.raised_by_handler, failure)?;
        check("failed_steps", !self.failed_steps.is_empty(), failure)
    }
}

#[cold]
fn unaccepted_field(verb: &str, field: &str) -> Refusal {
    let condition = if verb == "finish" { " with this outcome" } else { "" };
    Refusal::invalid(field, format!("`{verb}`{condition} does not accept {field}"))
}

fn lines(log: Vec<LogEntry>) -> Vec<(Box<str>, Box<str>)> {
    log.into_iter().map(|line| (line.kind, line.text)).collect()
}

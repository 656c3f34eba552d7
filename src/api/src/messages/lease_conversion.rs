//! Checks a lease call, and converts it to the core's type.

use std::mem;

use raftq_types::{
    command::{self, AttemptFacts, FinishReport, LeaseAction, LeaseActionModifier},
    cycles::reject_in_request as reject_cycles,
    fail_reason, limits,
    refusal::Refusal,
    workflow::{HistoryReport, RunReport},
};

use super::{
    leases::{DelayLimit, LeaseItem},
    log::{LogEntry, LogItem},
    steps::{StepVersion, to_new_steps},
    submit::decode_spec,
};
use crate::{
    inferred_facts,
    json::{lossy_text, raw::validate_optional_json},
    plain_text::to_single_line,
};

/// The limit for a call, and for all calls of a request. Each entry is a row, and a touch is never postponed. Clients
/// send fewer in one call, and split a request that is too large.
pub(super) const LOG_ENTRIES_MAX: usize = 100_000;

impl LeaseItem {
    /// Converts the item to the core's type. An error identifies the invalid field.
    pub fn into_call(mut self) -> Result<command::LeaseItem, Refusal> {
        self.take_call()
    }

    /// Converts all fields except `receipt` and `continue_as`, which `extras` stand for.
    pub(super) fn take_action(&mut self, extras: Vec<LeaseActionModifier>) -> Result<command::LeaseItem, Refusal> {
        self.check_fields()?;
        limits::check_count("log", self.log.len() + self.log_with_values.len(), LOG_ENTRIES_MAX)?;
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
            "bury" => LeaseAction::GiveUp { reason: self.reason.take() },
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
        modifiers.extend(self.take_history_report()?.map(|report| LeaseActionModifier::History(Box::new(report))));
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
            compensates_on_cancel: false,
            resumes: self.resume,
        };
        report.check()?;
        Ok((report != RunReport::default()).then_some(report))
    }

    fn take_history_report(&mut self) -> Result<Option<HistoryReport>, Refusal> {
        let report = HistoryReport {
            undos: mem::take(&mut self.undos),
            digests: self.steps.iter().filter_map(|step| Some((step.name.clone(), step.digest.clone()?))).collect(),
            diverged: self.diverged.take().map(|divergence| (*divergence).into()),
            step_failed: self.step_failed,
        };
        if report.diverged.is_some() && !self.steps.is_empty() {
            return Err(Refusal::invalid("diverged", "expected a suspension without steps"));
        }

        report.check()?;
        Ok((report != HistoryReport::default()).then_some(report))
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
        check("resume", self.resume, verb == "suspend")?;
        check("undos", !self.undos.is_empty(), has_steps || failure)?;
        check("diverged", self.diverged.is_some(), verb == "suspend")?;
        check("step_failed", self.step_failed, failure)?;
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

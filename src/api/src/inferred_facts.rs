//! Infers the facts of an attempt that a custom worker's report or an old stored attempt does not state.
//!
//! Releases before feature level 11 encode these facts in zero measurements and in the text of the error. This module
//! is the only code that interprets those forms. A fact that the worker states always wins.

use raftq_types::{command::FinishReport, fail_reason, job::Attempt};

/// The error of a command that a signal terminated is this prefix followed by the signal's number.
const SIGNAL_PREFIX: &str = "ended by signal ";

/// The failure reasons that a signal can accompany. With other reasons, the error is arbitrary text.
const SIGNAL_REASONS: [&str; 5] =
    [fail_reason::SIGNAL, fail_reason::KILLED, fail_reason::TIME, fail_reason::RAM, fail_reason::INTERRUPTED];

/// Fills in the facts that the report of a failure does not state.
pub(crate) fn complete_report(reason: &str, report: &mut FinishReport) {
    let error = report.error.as_deref();
    let has_output = report.stdout.is_some() || report.stderr.is_some();
    let never_started = has_no_process(report.wall_ms, report.peak_ram_mb, error) && !has_output;
    let facts = &mut report.facts;
    facts.process_started = facts.process_started.or(never_started.then_some(false));
    facts.signal = facts.signal.or_else(|| signal(Some(reason), error));
    facts.disk_full |=
        reason == fail_reason::EXIT_NONZERO && error.is_some_and(|error| error.starts_with(fail_reason::NO_SPACE));
}

/// Returns the signal that terminated the attempt's process.
pub fn attempt_signal(attempt: &Attempt) -> Option<i32> {
    attempt.signal.or_else(|| signal(attempt.fail_reason.as_deref(), attempt.error.as_deref()))
}

/// Returns whether the attempt started a process, or `None` if that is unknown.
pub fn attempt_process_started(attempt: &Attempt) -> Option<bool> {
    attempt.process_started.or_else(|| {
        let has_output = attempt.stdout.is_some() || attempt.stderr.is_some();
        let has_failed = attempt.fail_reason.is_some();
        if has_failed && !has_output && has_no_process(attempt.wall_ms, attempt.peak_ram_mb, attempt.error.as_deref()) {
            return Some(false);
        }
        (attempt.exit_code.is_some() || attempt_signal(attempt).is_some()).then_some(true)
    })
}

/// Returns the signal that the error of an attempt mentions.
pub(crate) fn signal(reason: Option<&str>, error: Option<&str>) -> Option<i32> {
    let error = error.filter(|_| reason.is_some_and(|reason| SIGNAL_REASONS.contains(&reason)))?;
    let (_, number) = error.split_once(SIGNAL_PREFIX)?;
    number.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
}

fn has_no_process(wall_ms: Option<u64>, peak_ram_mb: Option<u64>, error: Option<&str>) -> bool {
    matches!((wall_ms, peak_ram_mb, error), (Some(0), Some(0), Some(_)))
}

#[cfg(test)]
mod tests {
    use raftq_types::command::AttemptFacts;

    use super::*;

    fn completed(reason: &str, mut report: FinishReport) -> AttemptFacts {
        complete_report(reason, &mut report);
        report.facts
    }

    fn with_error(error: &str) -> FinishReport {
        FinishReport { error: Some(error.into()), ..FinishReport::default() }
    }

    #[test]
    fn complete_report_of_released_worker_infers_facts() {
        let unstarted = FinishReport { wall_ms: Some(0), peak_ram_mb: Some(0), ..with_error("no such program") };
        assert_eq!(completed("not_found", unstarted).process_started, Some(false));
        assert_eq!(completed("signal", with_error("ended by signal 40 (real-time)")).signal, Some(40));
        assert!(completed("exit_nonzero", with_error("there is no space left in /tmp")).disk_full);
        assert_eq!(completed("exception", with_error("a child ended by signal 9")), AttemptFacts::default());
    }

    #[test]
    fn complete_report_with_stated_facts_keeps_them() {
        let facts = AttemptFacts { process_started: Some(true), signal: Some(11), ..AttemptFacts::default() };
        let report = FinishReport { wall_ms: Some(0), peak_ram_mb: Some(0), facts, ..with_error("ended by signal 9") };
        assert_eq!(completed("signal", report), facts);
    }

    #[test]
    fn read_old_attempt_infers_signal_and_process() {
        let fail_reason = Some("killed".into());
        let error = Some("ended by signal 15".into());
        let attempt = Attempt { fail_reason, error, ..Attempt::default() };
        assert_eq!(attempt_signal(&attempt), Some(15));
        assert_eq!(attempt_process_started(&attempt), Some(true));
        assert_eq!(attempt_process_started(&Attempt::default()), None);
    }
}

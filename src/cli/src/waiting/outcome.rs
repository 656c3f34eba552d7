//! Describes a job's outcome, and maps the outcome to an exit code.

use std::io::{self, IsTerminal};

use raftq_api::{JobState, JobStatus, Suspension};

use crate::{
    error::ExitKind,
    output::{format, job_text, vocabulary},
    parse::units,
    requests::job_json::{self, JobJson},
};

/// Describes the job's outcome, including the cause if the command did not start.
pub fn describe_outcome(job: &JobJson) -> String {
    describe_with_state(job, vocabulary::state_label(job.state()))
}

/// Says that a delayed job starts at `at`, and why it is retrying.
pub fn describe_delay(job: &JobJson, at: u64) -> String {
    let id = job.id();
    let at = units::format_time(at);
    match job.state() {
        Some(JobState::Scheduled) => format!("job {id} is scheduled for {at}"),
        Some(JobState::Retrying) => {
            let error = job.error_line.as_ref().map_or_default(|line| format!(": {line}"));
            format!("job {id} is retrying at {at}{error}")
        }
        _ => format!("job {id} is waiting until {at}"),
    }
}

fn subject(job: &JobJson) -> String {
    if is_for_people() { job_text::subject(job) } else { format!("job {}", job.id()) }
}

/// Logs keep the short forms and the reasons' codes, which scripts search for.
pub fn is_for_people() -> bool {
    crate::output::is_human_requested() || io::stdout().is_terminal() || io::stderr().is_terminal()
}

fn describe_with_state(job: &JobJson, state: &str) -> String {
    let id = job.id();
    let subject = subject(job);
    if job.status == JobStatus::Blocked {
        return format!("{subject} cannot run until its dependency is repaired");
    }

    let reason = failure_reason(job).filter(|_| !job.succeeded()).map_or_default(|reason| format!(" ({reason})"));
    let error = job.error().map(|error| format::truncate_to_width(&format::sanitize_line(error), ERROR_MAX));
    let error = error.map_or_default(|error| format!(": {error}"));
    match job.known_suspension() {
        Some(Suspension::OnHold) => format!("{subject} is on hold; see `raftq show {id}`, then `raftq unhold {id}`"),
        Some(Suspension::Unschedulable) => format!("{subject} is too large for every worker; see `raftq why {id}`"),
        Some(Suspension::Failed) => {
            format!("{subject} has failed{reason}{error}; see `raftq show {id}`{}", next_step_hint(job))
        }
        None => format!("{subject}: {state}{reason}{error}"),
    }
}

/// Suggests next steps for a suspended job.
fn next_step_hint(job: &JobJson) -> String {
    let id = job.id();
    if job.status == JobStatus::Buried {
        format!(", then `raftq retry {id}` or `raftq cancel {id}`")
    } else {
        String::new()
    }
}

/// The maximum length of the last output line that a message quotes.
const LAST_LINE_MAX: usize = 200;
/// The maximum length of a worker's error, which needs extra space for paths and a hint.
const ERROR_MAX: usize = 600;

/// Describes the failure, the job's error line, and where to find the full output.
pub fn describe_failure(job: &JobJson) -> String {
    if job.status == JobStatus::Blocked
        || job.error().is_some()
        || job.known_suspension().is_some_and(|cause| cause != Suspension::Failed)
    {
        return describe_outcome(job);
    }
    let Some(last) = job.error_line.as_deref().map(str::trim).filter(|line| !job_json::is_signal_report(line)) else {
        return describe_outcome(job);
    };
    let reason = failure_reason(job).map_or_default(|reason| format!(" ({reason})"));
    let id = job.id();
    let last = format::truncate_to_width(&format::sanitize_line(last), LAST_LINE_MAX);
    let ended = if job.status == JobStatus::Canceled { "was canceled" } else { "has failed" };
    format!("{} {ended}{reason}: {last}; see `raftq show {id} --output`{}", subject(job), next_step_hint(job))
}

/// Returns a short cause, such as `exit code 3`, `signal 9` or `time`.
fn failure_reason(job: &JobJson) -> Option<String> {
    let code = job.exit_code().filter(|code| *code != 0).map(|code| format!("exit code {code}"));
    let code = code.or_else(|| job.signal().map(|signal| format!("signal {signal}")));
    match (job.fail_reason()?, code) {
        ("exit_nonzero" | "signal", Some(code)) => Some(code),
        // If a limit was exceeded, the signal only indicates how raftq stopped the command.
        (limit @ ("time" | "ram"), _) if is_for_people() => Some(vocabulary::describe_failure(Some(limit), None, None)),
        (reason, Some(code)) => Some(format!("{reason}, {code}")),
        (reason, None) => Some(reason.to_owned()),
    }
}

/// The exit code that the `timeout` utility uses when a command times out.
const TIMED_OUT: u8 = 124;
/// Shells add this offset to the number of the signal that killed a command.
const SIGNAL_EXIT_BASE: u8 = 128;

/// Returns the exit code for a job. A job with a single command uses that command's exit code, as in a shell.
pub fn command_exit(job: &JobJson) -> ExitKind {
    match job.ops.as_slice() {
        _ if job.succeeded() => ExitKind::Ok,
        [_] => command_exit_code(job).map_or(ExitKind::Failed, ExitKind::Command),
        _ => ExitKind::Failed,
    }
}

fn command_exit_code(job: &JobJson) -> Option<u8> {
    if job.fail_reason() == Some("time") {
        return Some(TIMED_OUT);
    }
    let code = job.exit_code().and_then(|code| u8::try_from(code).ok()).filter(|code| *code > 0);
    code.or_else(|| job.signal()?.checked_add(SIGNAL_EXIT_BASE))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::requests::decoded::sample;

    fn job(status: &str, attempts: Value) -> JobJson {
        let suspended = (status == "buried").then_some("failed");
        let ops = json!([{ "kind": "exec", "history": attempts }]);
        sample(json!({ "id": 17, "status": status, "suspended": suspended, "ops": ops }))
    }

    #[test]
    fn exit_code_matches_command() {
        for (job, code) in [
            (job("success", json!([{ "exit_code": 0 }])), 0),
            (job("buried", json!([{ "exit_code": 1 }, { "exit_code": 77 }])), 77),
            (job("error", json!([{ "exit_code": null, "fail_reason": "signal" }])), 1),
            (job("buried", json!([{ "fail_reason": "signal", "signal": 9 }])), 137),
            (job("buried", json!([{ "fail_reason": "signal", "signal": 40 }])), 168),
            (job("buried", json!([{ "fail_reason": "signal", "signal": 200 }])), 1),
            (job("canceled", json!([{ "fail_reason": "killed", "signal": 15 }])), 143),
            (job("buried", json!([{ "fail_reason": "ram", "error": "the machine ran short of memory" }])), 137),
            (job("buried", json!([{ "fail_reason": "time", "signal": 15 }])), 124),
            (job("buried", json!([{ "fail_reason": "time", "exit_code": 0 }])), 124),
            (job("buried", json!([{ "fail_reason": "lost_contact" }])), 1),
            (job("canceled", json!([])), 1),
        ] {
            assert_eq!(command_exit(&job).code(), code, "{job:?}");
        }
    }

    #[test]
    fn outcome_reports_failed_op_instead_of_later_ops() {
        let ops = json!([
            { "history": [{ "exit_code": 0 }] },
            { "history": [{ "exit_code": 3, "fail_reason": "exit_nonzero" }] },
            { "history": [{ "exit_code": null, "fail_reason": "preceding_op" }] },
        ]);
        let job: JobJson = sample(json!({ "id": 17, "status": "error", "ops": ops }));
        assert_eq!(describe_with_state(&job, "failed"), "job 17: failed (exit code 3)");
    }

    #[test]
    fn failure_message_ends_with_last_output() {
        let mut failed = job("buried", json!([{ "exit_code": 3, "fail_reason": "exit_nonzero" }]));
        failed.typed.error_line = Some("no such table".to_owned());
        assert_eq!(
            describe_failure(&failed),
            "job 17 has failed (exit code 3): no such table; see `raftq show 17 --output`, then `raftq retry 17` \
             or `raftq cancel 17`"
        );
        let silent = job("error", json!([{ "exit_code": 3, "fail_reason": "exit_nonzero", "stderr": "" }]));
        assert_eq!(describe_failure(&silent), describe_outcome(&silent));
    }

    #[test]
    fn outcome_messages_include_a_hint() {
        let suspended = job("buried", json!([{ "exit_code": 3, "fail_reason": "exit_nonzero" }]));
        assert_eq!(
            describe_outcome(&suspended),
            "job 17 has failed (exit code 3); see `raftq show 17`, then `raftq retry 17` or `raftq cancel 17`"
        );
        let held: JobJson = sample(json!({ "id": 17, "status": "buried", "suspended": "on_hold" }));
        assert_eq!(describe_outcome(&held), "job 17 is on hold; see `raftq show 17`, then `raftq unhold 17`");
        assert_eq!(describe_with_state(&job("success", json!([{ "exit_code": 0 }])), "succeeded"), "job 17: succeeded");
        let killed = job("error", json!([{ "fail_reason": "signal", "signal": 9 }]));
        assert_eq!(describe_with_state(&killed, "failed"), "job 17: failed (signal 9)");
    }

    #[test]
    fn start_failure_is_explained() {
        let error = "./part: its interpreter /bin/sh\\r is not there; convert it with dos2unix";
        let attempt = json!([{ "exit_code": 127, "fail_reason": "not_found", "error": error }]);
        let expected = "job 17 has failed (not_found, exit code 127): ./part: its interpreter /bin/sh\\r is not there; convert it \
                    with dos2unix; see `raftq show 17`, then `raftq retry 17` or `raftq cancel 17`";
        assert_eq!(describe_failure(&job("buried", attempt.clone())), expected);
        assert_eq!(describe_outcome(&job("buried", attempt.clone())), expected);
        assert!(describe_failure(&job("error", attempt)).ends_with("convert it with dos2unix"));
    }
}

//! The terms for states and failures.

use raftq_api::{JobState, JobStatus, QueueView};

use super::format::{Cell, Style};

/// Returns the term for a state. `None` is a state that only a later release knows.
pub fn state_label(state: Option<JobState>) -> &'static str {
    state.map_or("unknown", JobState::label)
}

/// Returns the word that a pipe gets for a state, such as `on_hold`.
pub fn state_name(state: Option<JobState>) -> &'static str {
    state.map_or("unknown", JobState::name)
}

/// Returns the name that a pipe gets for a field of a response, or `None` if `states` takes its place.
pub fn field_name(path: &str) -> Option<&str> {
    let is_by_status = |name: &str| JobStatus::LIVE.iter().any(|status| status.name() == name);
    match (path, path.split_once('.')) {
        (_, Some(("live" | "counts", name))) if is_by_status(name) => None,
        ("aside", _) => None,
        ("totals.success", _) => Some("totals.succeeded"),
        ("totals.error", _) => Some("totals.failed"),
        ("bury_impossible", _) => Some("hold_impossible"),
        _ => Some(path),
    }
}

pub fn state_cell(state: Option<JobState>) -> Cell {
    Cell::new(state_label(state), Style::for_state(state))
}

/// Describes a failure in a few words, such as `exit code 3` or `time limit exceeded`.
pub fn describe_failure(fail_reason: Option<&str>, exit_code: Option<i64>, signal: Option<i64>) -> String {
    let text = match (fail_reason, exit_code, signal) {
        (Some("exit_nonzero") | None, Some(code), _) => return format!("exit code {code}"),
        (Some("signal") | None, _, Some(signal)) => return format!("signal {signal}"),
        (None, ..) => "unknown cause",
        (Some("exit_nonzero"), ..) => "nonzero exit code",
        (Some("time"), ..) => "time limit exceeded",
        (Some("ram"), ..) => "out of memory",
        (Some("lost_contact"), ..) => "worker lost",
        (Some("not_found"), ..) => "program not found",
        (Some("not_executable"), ..) => "not executable",
        (Some("cwd_missing"), ..) => "directory not found",
        (Some("env_invalid"), ..) => "invalid environment",
        (Some("start_failed"), ..) => "failed to start",
        (Some("invalid_exit"), ..) => "invalid result",
        (Some("killed"), ..) => "killed by a cancel",
        (Some("dependency"), ..) => "dependency not met",
        (Some("preceding_op"), ..) => "earlier op failed",
        (Some("resources_impossible"), ..) => "too large",
        (Some("result_too_large"), ..) => "result too large",
        // Workers can report custom reasons.
        (Some(other), ..) => other,
    };
    text.to_owned()
}

/// Describes a failure of which only the reason and the error are known. Prefers the error, which is more specific.
pub fn describe_error(fail_reason: Option<&str>, error: Option<&str>) -> Option<String> {
    error.map(str::to_owned).or_else(|| Some(describe_failure(Some(fail_reason?), None, None)))
}

/// Joins a cause and an error line, unless the line starts with the cause, as in `ValueError: no address`.
pub fn with_error_line(cause: String, line: Option<&str>) -> String {
    match line {
        Some(line) if line.starts_with(&cause) => line.to_owned(),
        Some(line) => format!("{cause}: {line}"),
        None => cause,
    }
}

/// Returns how many jobs in `queue` have one of the API `statuses`.
pub fn count_jobs(queue: &QueueView, statuses: &[JobStatus]) -> u64 {
    statuses.iter().filter_map(|status| queue.counts.get(status.name())).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describe_failure_at_a_limit_reports_the_limit_instead_of_the_signal() {
        assert_eq!(describe_failure(Some("time"), None, Some(15)), "time limit exceeded");
        assert_eq!(describe_failure(Some("signal"), None, Some(11)), "signal 11");
        assert_eq!(describe_failure(Some("exit_nonzero"), Some(3), None), "exit code 3");
        assert_eq!(describe_failure(Some("smtp_down"), None, None), "smtp_down");
    }
}

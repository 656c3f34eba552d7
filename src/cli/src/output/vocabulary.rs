//! The terms that a terminal shows in place of API values: waiting, running, succeeded, failed, on hold and canceled.
//!
//! Piped output and `--json` keep the API values, because scripts match them.

use raftq_api::{JobStatus, QueueView, Suspension};

/// Returns the term for an API status. `suspended` distinguishes a failed job from a job on hold, because both have the
/// status `buried`. An unknown status is returned unchanged.
pub fn state_name(status: &JobStatus, suspended: Option<Suspension>) -> &str {
    match (status, suspended) {
        (JobStatus::Buried, Some(Suspension::OnHold | Suspension::Unschedulable)) => "on hold",
        (JobStatus::Buried | JobStatus::Error, _) => "failed",
        (JobStatus::Success, _) => "succeeded",
        _ if status.is_waiting() => "waiting",
        _ if status.is_leased() => JobStatus::Running.name(),
        _ => status.name(),
    }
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

/// Returns how many jobs in `queue` have one of the API `statuses`.
pub fn count_jobs(queue: &QueueView, statuses: &[JobStatus]) -> u64 {
    statuses.iter().filter_map(|status| queue.counts.get(status.name())).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_state_every_status_uses_the_vocabulary() {
        for (status, suspended, name) in [
            ("queued", None, "waiting"),
            ("delayed", None, "waiting"),
            ("blocked", None, "waiting"),
            ("reserved", None, "running"),
            ("canceling", None, "running"),
            ("success", None, "succeeded"),
            ("error", None, "failed"),
            ("buried", Some(Suspension::Failed), "failed"),
            ("buried", Some(Suspension::OnHold), "on hold"),
            ("buried", Some(Suspension::Unschedulable), "on hold"),
            ("canceled", None, "canceled"),
            ("added_later", None, "added_later"),
        ] {
            assert_eq!(state_name(&status.into(), suspended), name);
        }
    }

    #[test]
    fn describe_failure_at_a_limit_reports_the_limit_instead_of_the_signal() {
        assert_eq!(describe_failure(Some("time"), None, Some(15)), "time limit exceeded");
        assert_eq!(describe_failure(Some("signal"), None, Some(11)), "signal 11");
        assert_eq!(describe_failure(Some("exit_nonzero"), Some(3), None), "exit code 3");
        assert_eq!(describe_failure(Some("smtp_down"), None, None), "smtp_down");
    }
}

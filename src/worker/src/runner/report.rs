//! Builds the report of a run from what the supervisor saw and what the command wrote.

use super::scratch::ScratchResults;
use crate::protocol::{CapturedOutput, ExitKind, ExitReport, failure_reason::FailureReason};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptOutcome {
    Success,
    Failure(FailureReason),
}

/// The outcome of an attempt whose entire process tree is gone.
#[derive(Clone, Debug)]
pub struct AttemptReport {
    pub outcome: AttemptOutcome,
    /// Whether this counts as an attempt: a process ran, or the program can't be run.
    pub started: bool,
    /// Whether a process might have run. Unlike `started`, this is false if the program cannot be run.
    pub process_started: bool,
    /// Also set if the program can't be run: to 126 or 127, as a shell would.
    pub exit_code: Option<i32>,
    /// The signal that terminated the command's main process.
    pub signal: Option<i32>,
    /// Whether the command failed because other files had filled the scratch disk.
    pub disk_full: bool,
    pub error: Option<String>,
    pub stdout: CapturedOutput,
    pub stderr: CapturedOutput,
    pub wall_ms: u64,
    /// User and system time of every process in the tree that was waited for.
    pub cpu_ms: u64,
    /// The larger of two values: the largest sum over the tree that was measured, and the largest single process.
    pub peak_ram_mb: u64,
    /// The result, as JSON.
    pub result: Option<String>,
    /// Specs of jobs to submit with the finish, each an unparsed JSON text.
    pub jobs: Vec<String>,
    pub pid: Option<i32>,
    /// The shell that ran the command, if there was one.
    pub shell: Option<String>,
}

impl AttemptReport {
    /// A failure without output and measurements, after the task may have begun to run.
    pub(crate) fn failure(reason: FailureReason, error: impl Into<String>) -> Self {
        Self { outcome: AttemptOutcome::Failure(reason), error: Some(error.into()), ..Self::empty_success() }
    }

    /// A failure before anything ran, which does not count as an attempt.
    pub(crate) fn unstarted(reason: FailureReason, error: impl Into<String>) -> Self {
        Self { started: false, process_started: false, ..Self::failure(reason, error) }
    }

    pub(crate) fn for_sleep(wall_ms: u64) -> Self {
        Self { wall_ms, ..Self::empty_success() }
    }

    fn empty_success() -> Self {
        Self {
            outcome: AttemptOutcome::Success,
            started: true,
            process_started: true,
            exit_code: None,
            signal: None,
            disk_full: false,
            error: None,
            stdout: CapturedOutput::default(),
            stderr: CapturedOutput::default(),
            wall_ms: 0,
            cpu_ms: 0,
            peak_ram_mb: 0,
            result: None,
            jobs: Vec::new(),
            pid: None,
            shell: None,
        }
    }

    /// Calls `read_results` only if the command succeeded.
    pub(crate) fn from_exit(exit: ExitReport, read_results: impl FnOnce() -> Result<ScratchResults, String>) -> Self {
        let ExitSummary { failure, exit_code, error } = classify_exit(&exit);
        let never_ran = matches!(exit.end, ExitKind::Refused { .. });
        let report = Self {
            outcome: failure.map_or(AttemptOutcome::Success, AttemptOutcome::Failure),
            exit_code,
            signal: if let ExitKind::Signaled(signal) = exit.end { Some(signal) } else { None },
            error: exit.note.or(error),
            stdout: exit.stdout,
            stderr: exit.stderr,
            wall_ms: exit.wall_ms,
            cpu_ms: exit.cpu_ms,
            peak_ram_mb: exit.peak_ram_mb,
            pid: exit.pid,
            process_started: !never_ran,
            started: !never_ran || exit_code.is_some(),
            ..Self::empty_success()
        };

        if failure.is_some() {
            return report;
        }

        // Later work relies on the result and the child jobs, so a command that wrote invalid ones has failed.
        match read_results() {
            Ok(ScratchResults { result, jobs, .. }) => Self { result, jobs, ..report },
            Err(error) => {
                Self { outcome: AttemptOutcome::Failure(FailureReason::InvalidExit), error: Some(error), ..report }
            }
        }
    }
}

/// The outcome of an attempt, derived from how its command exited.
struct ExitSummary {
    failure: Option<FailureReason>,
    exit_code: Option<i32>,
    error: Option<String>,
}

/// The reason for a stop takes precedence over the exit status, which is only the command's reaction to that stop.
fn classify_exit(exit: &ExitReport) -> ExitSummary {
    match &exit.end {
        ExitKind::Exited(code) => ExitSummary {
            failure: exit.stopped.or(FailureReason::from_exit_code(*code)),
            exit_code: Some(*code),
            error: None,
        },
        ExitKind::Signaled(signal) => ExitSummary {
            failure: exit.stopped.or(Some(FailureReason::Signal)),
            exit_code: None,
            // Released clients read the signal number from this text.
            error: Some(format!("ended by signal {signal}")),
        },
        ExitKind::Refused { reason, error } => {
            let shell_exit_code = match reason {
                FailureReason::NotExecutable => Some(126),
                FailureReason::NotFound => Some(127),
                _ => None,
            };
            ExitSummary { failure: Some(*reason), exit_code: shell_exit_code, error: Some(error.clone()) }
        }
        ExitKind::Lost => ExitSummary {
            failure: exit.stopped.or(Some(FailureReason::LostContact)),
            exit_code: None,
            error: Some("the supervisor of this worker exited".into()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(end: ExitKind, stopped: Option<FailureReason>) -> AttemptReport {
        let pid = if matches!(end, ExitKind::Refused { .. }) { None } else { Some(1) };
        let exit = ExitReport { stopped, pid, ..ExitReport::without_measurements(1, end) };
        AttemptReport::from_exit(exit, || Ok(ScratchResults::default()))
    }

    fn check(
        end: ExitKind,
        stopped: Option<FailureReason>,
        outcome: AttemptOutcome,
        started: bool,
        exit_code: Option<i32>,
    ) {
        let report = report(end, stopped);
        assert_eq!(report.outcome, outcome);
        assert_eq!(report.started, started);
        assert_eq!(report.exit_code, exit_code);
    }

    #[test]
    fn report_of_exit_states_signal_and_process_start() {
        let killed = report(ExitKind::Signaled(9), None);
        assert_eq!(killed.signal, Some(9));
        assert!(killed.process_started);
        let missing = report(ExitKind::Refused { reason: FailureReason::NotFound, error: "missing".into() }, None);
        assert_eq!(missing.signal, None);
        assert!(!missing.process_started);
    }

    #[test]
    fn report_follows_the_table_of_reasons() {
        use AttemptOutcome::{Failure, Success};
        let refused = |reason| ExitKind::Refused { reason, error: "because".into() };

        check(ExitKind::Exited(0), None, Success, true, Some(0));
        check(ExitKind::Exited(3), None, Failure(FailureReason::ExitNonzero), true, Some(3));
        check(ExitKind::Signaled(11), None, Failure(FailureReason::Signal), true, None);
        check(ExitKind::Signaled(15), Some(FailureReason::Killed), Failure(FailureReason::Killed), true, None);
        check(ExitKind::Exited(0), Some(FailureReason::Time), Failure(FailureReason::Time), true, Some(0));

        check(refused(FailureReason::NotFound), None, Failure(FailureReason::NotFound), true, Some(127));
        check(refused(FailureReason::NotExecutable), None, Failure(FailureReason::NotExecutable), true, Some(126));
        check(refused(FailureReason::CwdMissing), None, Failure(FailureReason::CwdMissing), false, None);
        check(refused(FailureReason::StartFailed), None, Failure(FailureReason::StartFailed), false, None);

        check(ExitKind::Lost, Some(FailureReason::LostContact), Failure(FailureReason::LostContact), true, None);
    }
}

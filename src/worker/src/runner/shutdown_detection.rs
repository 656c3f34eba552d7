//! Distinguishes a command that exited normally from a command that exited because the machine or service is shutting
//! down.
//!
//! A shutdown, and `systemctl stop` by default, send TERM to all processes simultaneously: the node, its supervisor and
//! the commands. A command can then exit before the node reacts, even with status 0, because `trap 'exit 0' TERM` is
//! common. The command's work is incomplete, so it is treated as interrupted and rerun.
//!
//! The supervisor's signal is the evidence. Rejected alternative: also count the node's signal. A node or worker that is
//! signaled alone lets its commands finish, and those that finish right away would run twice.
//!
//! | The command | Interrupted? |
//! |---|---|
//! | Died of TERM, INT or USR2 | If the supervisor also received a stop signal, before or just after |
//! | Exited otherwise, and caught or ignored TERM | If it exited within a second of the signal |
//! | Exited otherwise, and would have died of TERM | No, because it never received TERM |
//!
//! LSF sends USR2 instead of TERM to all processes of a job that reaches its time limit.
//!
//! `/proc` shows a process's signal dispositions until the process is reaped. The supervisor reads them for every
//! command, which takes tens of microseconds. Rejected alternative: read them only after a stop signal. A command that
//! finished just before the supervisor learned of the signal would then run twice. If `/proc` is unreadable, the second
//! row of the table applies.

use std::time::Duration;

use nix::libc::{SIGINT, SIGTERM, SIGUSR2};
use raftq_common::clock::boottime::Boottime;
use serde::{Deserialize, Serialize};

use super::RunnerInner;
use crate::{
    protocol::{ExitKind, ExitReport, failure_reason::FailureReason},
    sys::procfs,
};

/// A command that takes longer than this to exit after a signal is assumed to have finished its work.
const WINDOW_MS: u64 = 1000;
/// How far apart signals may arrive that were sent at the same moment.
pub(crate) const SKEW_MS: u64 = 200;

/// What the supervisor knows of a signal that may have ended a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignalEvidence {
    /// When the command's main process exited.
    pub ended_at: Option<Boottime>,
    /// Whether the command caught or ignored TERM. `None` if `/proc` is unreadable.
    pub handled_term: Option<bool>,
}

impl SignalEvidence {
    /// `signaled_at` is when the supervisor received a stop signal.
    fn is_interrupted(self, end: &ExitKind, signaled_at: Option<Boottime>) -> bool {
        let Some((ended_at, signaled_at)) = self.ended_at.zip(signaled_at) else { return false };
        match end {
            _ if signaled_at.ms_since(ended_at) > SKEW_MS => false,
            ExitKind::Signaled(SIGTERM | SIGINT | SIGUSR2) => true,
            ExitKind::Exited(_) | ExitKind::Signaled(_) => {
                self.handled_term != Some(false) && ended_at.ms_since(signaled_at) <= WINDOW_MS
            }
            ExitKind::Refused { .. } | ExitKind::Lost => false,
        }
    }

    /// Returns how long to wait for the supervisor to receive the same signal. The wait is short, and applies only to
    /// commands that may have been signaled.
    fn signal_wait(self, end: &ExitKind, wall_ms: u64) -> Duration {
        Duration::from_millis(match end {
            ExitKind::Signaled(SIGTERM | SIGINT | SIGUSR2) => SKEW_MS,
            ExitKind::Exited(_) | ExitKind::Signaled(_) if self.handled_term == Some(true) => {
                (wall_ms / 50).min(SKEW_MS)
            }
            _ => 0,
        })
    }
}

/// Whether an exited but unreaped process caught or ignored TERM.
pub fn handles_term(pid: i32) -> Option<bool> {
    let status = procfs::read(format!("/proc/{pid}/status")).ok()?;
    let set =
        |name: &str| u64::from_str_radix(status.lines().find_map(|line| line.strip_prefix(name))?.trim(), 16).ok();
    Some((set("SigCgt:")? | set("SigIgn:")?) & (1 << (SIGTERM - 1)) != 0)
}

/// Sets the reason of an end to `interrupted` if a signal to all processes caused it.
pub(super) async fn attribute_to_shutdown(shared: &RunnerInner, ended: ExitReport) -> ExitReport {
    if ended.stopped.is_some() {
        return ended;
    }
    let signal_wait = ended.signal_evidence.signal_wait(&ended.end, ended.wall_ms);
    let mut signal = shared.signaled_at.subscribe();
    if !signal_wait.is_zero() {
        // Most of the time no signal comes.
        drop(tokio::time::timeout(signal_wait, signal.wait_for(Option::is_some)).await);
    }
    let signaled_at = *signal.borrow();
    let stopped = ended.signal_evidence.is_interrupted(&ended.end, signaled_at).then_some(FailureReason::Interrupted);
    ExitReport { stopped, ..ended }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broadcast_signal_marks_command_as_interrupted() {
        let at = |ms: u64| Some(Boottime::from_ms(ms));
        let term = || ExitKind::Signaled(SIGTERM);

        for (end, handled_term, signaled_at, is_interrupted) in [
            (term(), Some(false), None, false),
            (term(), Some(false), at(9_990), true),
            (term(), Some(false), at(10_050), true),
            (term(), Some(false), at(12_000), false),
            (term(), Some(false), at(3_000), true),
            (ExitKind::Signaled(SIGUSR2), Some(false), at(9_990), true),
            (ExitKind::Signaled(SIGUSR2), Some(false), None, false),
            (ExitKind::Exited(0), Some(true), at(9_990), true),
            (ExitKind::Exited(0), None, at(9_990), true),
            (ExitKind::Exited(0), Some(false), at(9_990), false),
            (ExitKind::Exited(0), Some(true), at(8_000), false),
            (ExitKind::Exited(3), Some(true), at(9_100), true),
            (ExitKind::Signaled(11), Some(false), at(9_990), false),
            (ExitKind::Lost, None, at(9_990), false),
        ] {
            let signal_evidence = SignalEvidence { ended_at: at(10_000), handled_term };
            assert_eq!(
                signal_evidence.is_interrupted(&end, signaled_at),
                is_interrupted,
                "{end:?} {signal_evidence:?}, signaled at {signaled_at:?}"
            );
        }
    }
}

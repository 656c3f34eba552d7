//! The state of one run in the node: its updates so far, and the tasks that wait for it.

use std::sync::{Mutex, MutexGuard};

use raftq_common::clock::boottime::Boottime;
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

use crate::protocol::{CapturedOutput, ExitKind, ExitReport, FromSupervisor, failure_reason::FailureReason};

/// How many log lines are kept until the caller takes them. If there are more, the oldest are dropped and counted.
const LOG_LINES_MAX: usize = 256;
/// How many callers may wait for the live tail of a run at the same time.
const TAIL_WAITERS_MAX: usize = 16;

/// What the command has sent since the last call.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TaskUpdates {
    /// Oldest first.
    pub log: Vec<String>,
    /// How many lines were dropped before these.
    pub dropped: u64,
    /// The latest progress.
    pub progress: Option<Progress>,
    /// The latest checkpoint, if it changed.
    pub checkpoint: Option<Vec<u8>>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Progress {
    /// From 0 to 1.
    pub fraction: f64,
    pub text: String,
}

impl TaskUpdates {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether there is anything that only a touch can carry, and not the report of an attempt.
    pub fn needs_touch(&self) -> bool {
        self.progress.is_some() || self.checkpoint.is_some()
    }

    fn handle_directive(&mut self, line: &str) {
        match line.split_once(' ').unwrap_or((line, "")) {
            ("log", text) => self.log(text.to_owned()),
            ("progress", rest) => self.progress = parse_progress(rest).or(self.progress.take()),
            // This is a directive from a later version, or a mistake. The line still appears in the output.
            _ => {}
        }
    }

    fn log(&mut self, text: String) {
        self.log.push(text);
        let surplus = self.log.len().saturating_sub(LOG_LINES_MAX);
        self.log.drain(..surplus);
        self.dropped += surplus as u64;
    }
}

/// Parses `0.4 text` or `40% text`. The decimal point may be a comma, because `printf` writes one in many languages.
fn parse_progress(line: &str) -> Option<Progress> {
    let line = line.trim();
    let (number, rest) =
        line.split_at(line.find(|char: char| char.is_whitespace() || char == '%').unwrap_or(line.len()));
    let number: f64 = number.replace(',', ".").parse().ok()?;
    let (fraction, text) = match rest.trim_start().strip_prefix('%') {
        Some(text) => (number / 100.0, text),
        None => (number, rest),
    };

    // Ten times 0.1 adds up to slightly more or less than 1.
    let is_one = (fraction - 1.0).abs() < 1e-6;
    let fraction = if is_one { 1.0 } else { fraction };
    (0.0..=1.0).contains(&fraction).then(|| Progress { fraction, text: text.trim_start().to_owned() })
}

/// The tails of both streams of a running command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveTail {
    pub stdout: CapturedOutput,
    pub stderr: CapturedOutput,
    /// The command's memory usage, or 0 before the first measurement.
    pub ram_mb: u64,
}

/// The result of [`TaskState::start`].
pub(super) enum StartOutcome {
    Sent,
    /// The run was stopped first, and must not start.
    Stopped(FailureReason),
    SupervisorUnavailable,
}

/// The part of a run that its attempt, its handles and the link to the supervisor share.
pub struct TaskState {
    state: Mutex<TaskStateInner>,
    /// Notified when there are updates.
    pub changed: Notify,
    /// Notified when the command has a process.
    pub started: Notify,
    /// Canceled when the run is stopped. The supervisor stops processes, while this token stops runs that have no
    /// process: a run that is waiting to start, and a `sleep`.
    pub stopped: CancellationToken,
}

struct TaskStateInner {
    /// Whether the start request was sent to the supervisor. A stop request can only be sent after that.
    is_sent: bool,
    stop_reason: Option<FailureReason>,
    pid: Option<i32>,
    until: Option<Boottime>,
    updates: TaskUpdates,
    last_checkpoint: Option<Vec<u8>>,
    /// Why the last checkpoint could not be read.
    checkpoint_error: Option<String>,
    /// How many bytes of the output are not kept.
    dropped_bytes: u64,
    exit_sender: Option<oneshot::Sender<ExitReport>>,
    tail_waiters: Vec<oneshot::Sender<LiveTail>>,
}

impl TaskState {
    pub fn new(until: Option<Boottime>, checkpoint: Option<Vec<u8>>, exit_sender: oneshot::Sender<ExitReport>) -> Self {
        let state = TaskStateInner {
            is_sent: false,
            stop_reason: None,
            pid: None,
            until,
            updates: TaskUpdates::default(),
            last_checkpoint: checkpoint,
            checkpoint_error: None,
            dropped_bytes: 0,
            exit_sender: Some(exit_sender),
            tail_waiters: Vec::new(),
        };
        Self {
            state: Mutex::new(state),
            changed: Notify::new(),
            started: Notify::new(),
            stopped: CancellationToken::new(),
        }
    }

    /// The lock is a std mutex, held for a few instructions and never over an await.
    fn state(&self) -> MutexGuard<'_, TaskStateInner> {
        self.state.lock().expect("no holder of this lock panics")
    }

    /// Calls `send` to request the start from the supervisor, unless the run has been stopped. The lock makes this
    /// atomic with respect to a stop.
    pub(super) fn start(&self, send: impl FnOnce(Option<Boottime>) -> bool) -> StartOutcome {
        let mut state = self.state();
        if let Some(reason) = state.stop_reason {
            return StartOutcome::Stopped(reason);
        }

        state.is_sent = send(state.until);
        if state.is_sent { StartOutcome::Sent } else { StartOutcome::SupervisorUnavailable }
    }

    /// Prepares a second start after the supervisor rejected the first because the permit had briefly expired. Returns
    /// the receiver for the outcome.
    pub fn prepare_restart(&self) -> oneshot::Receiver<ExitReport> {
        let (sender, receiver) = oneshot::channel();
        self.state().exit_sender = Some(sender);
        receiver
    }

    /// Stops the run. Calls `send` to notify the supervisor only if the start request was sent.
    pub fn stop(&self, reason: FailureReason, send: impl FnOnce()) {
        let mut state = self.state();
        state.stop_reason.get_or_insert(reason);
        if state.is_sent {
            send();
        }
        self.stopped.cancel();
    }

    pub fn stop_reason(&self) -> Option<FailureReason> {
        self.state().stop_reason
    }

    pub fn pid(&self) -> Option<i32> {
        self.state().pid
    }

    pub fn deadline(&self) -> Option<Boottime> {
        self.state().until
    }

    pub fn extend(&self, until: Boottime) {
        let mut state = self.state();
        state.until = state.until.max(Some(until));
    }

    pub fn take_updates(&self) -> TaskUpdates {
        std::mem::take(&mut self.state().updates)
    }

    /// Records a new checkpoint. If the checkpoint is unreadable, adds the cause to the job's log, once for each cause.
    pub fn record_checkpoint(&self, checkpoint: Result<Option<Vec<u8>>, String>) {
        let mut state = self.state();
        match checkpoint {
            Ok(Some(checkpoint)) if state.last_checkpoint.as_ref() != Some(&checkpoint) => {
                state.last_checkpoint = Some(checkpoint.clone());
                state.updates.checkpoint = Some(checkpoint);
                state.checkpoint_error = None;
            }
            Err(error) if state.checkpoint_error.as_ref() != Some(&error) => {
                state.updates.log(format!("{error}; the next attempt gets the last valid checkpoint"));
                state.checkpoint_error = Some(error);
            }
            Ok(_) | Err(_) => return,
        }
        self.changed.notify_one();
    }

    /// Adds a line to the job's log.
    pub fn log(&self, text: String) {
        self.state().updates.log(text);
        self.changed.notify_one();
    }

    /// Returns `None` if too many callers are already waiting, or if the command has not started or has finished.
    pub fn wait_for_tail(&self) -> Option<oneshot::Receiver<LiveTail>> {
        let mut state = self.state();
        state.tail_waiters.retain(|waiter| !waiter.is_closed());
        if state.tail_waiters.len() >= TAIL_WAITERS_MAX || !state.is_sent || state.exit_sender.is_none() {
            return None;
        }

        let (waiter, tail) = oneshot::channel();
        state.tail_waiters.push(waiter);
        Some(tail)
    }

    pub fn deliver(&self, message: FromSupervisor) {
        match message {
            FromSupervisor::Pong { .. } | FromSupervisor::Signaled { .. } => {}
            FromSupervisor::Started { pid, .. } => {
                self.state().pid = Some(pid);
                self.started.notify_one();
            }
            FromSupervisor::Lines { lines, dropped, .. } => self.handle_directives(&lines, dropped),
            FromSupervisor::Dropped { bytes, .. } => self.state().dropped_bytes += bytes,
            FromSupervisor::Tail { stdout, stderr, ram_mb, .. } => {
                for waiter in std::mem::take(&mut self.state().tail_waiters) {
                    let _may_have_gone =
                        waiter.send(LiveTail { stdout: stdout.clone(), stderr: stderr.clone(), ram_mb });
                }
            }
            FromSupervisor::Ended(exit) => self.handle_exit(*exit),
        }
    }

    fn handle_exit(&self, exit: ExitReport) {
        let mut state = self.state();
        // The supervisor no longer responds to tail requests for this run.
        state.tail_waiters.clear();

        let dropped_bytes = std::mem::take(&mut state.dropped_bytes);
        if dropped_bytes > 0 {
            let cause = "this machine could not write them in time";
            state.updates.log(format!("{dropped_bytes} bytes of output were dropped: {cause}"));
        }

        if let Some(sender) = state.exit_sender.take() {
            let _may_have_gone = sender.send(exit);
        }
    }

    fn handle_directives(&self, lines: &[String], dropped: u64) {
        let mut state = self.state();
        state.updates.dropped += dropped;
        lines.iter().for_each(|line| state.updates.handle_directive(line));
        self.changed.notify_one();
    }

    /// Finishes the run after the supervisor has died, unless the start request was never sent.
    pub fn handle_supervisor_loss(&self, lease: u64, reason: FailureReason) {
        let pid = {
            let state = self.state();
            if !state.is_sent {
                return;
            }
            state.pid
        };

        let exit = ExitReport { stopped: Some(reason), pid, ..ExitReport::without_measurements(lease, ExitKind::Lost) };
        self.handle_exit(exit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn updates_keep_the_newest_lines_and_the_latest_progress() {
        let mut updates = TaskUpdates::default();

        for line in ["progress 0.4 half way", "progress 7", "progress x", "log a b", "unknown", "log"] {
            updates.handle_directive(line);
        }
        assert_eq!(updates.progress, Some(Progress { fraction: 0.4, text: "half way".into() }));
        assert_eq!(updates.log, ["a b", ""]);

        (0..LOG_LINES_MAX).for_each(|number| updates.handle_directive(&format!("log {number}")));
        assert_eq!(updates.dropped, 2);
        assert_eq!(updates.log.len(), LOG_LINES_MAX);
        assert_eq!(updates.log[0].as_str(), "0");
    }

    #[test]
    fn dropped_output_is_reported_once_at_end() {
        let run = TaskState::new(None, None, oneshot::channel().0);

        [5, 7].into_iter().for_each(|bytes| run.deliver(FromSupervisor::Dropped { lease: 1, bytes }));
        assert!(run.take_updates().is_empty());

        let end = || FromSupervisor::Ended(Box::new(ExitReport::without_measurements(1, ExitKind::Exited(0))));
        run.deliver(end());
        let log = run.take_updates().log;
        assert_eq!(log.len(), 1, "{log:?}");
        assert!(log[0].starts_with("12 bytes of output were dropped"), "{log:?}");

        run.deliver(end());
        assert!(run.take_updates().is_empty());
    }

    #[test]
    fn progress_parses_in_common_formats() {
        for (line, fraction, text) in [
            ("0.5", 0.5, ""),
            (".5 half", 0.5, "half"),
            ("1", 1.0, ""),
            ("1.0  done ", 1.0, "done"),
            ("0", 0.0, ""),
            ("50%", 0.5, ""),
            ("50 % of it", 0.5, "of it"),
            ("100%\tall", 1.0, "all"),
            ("0,25 ein Viertel", 0.25, "ein Viertel"),
            ("1.0000000000000002", 1.0, ""),
        ] {
            assert_eq!(parse_progress(line), Some(Progress { fraction, text: text.into() }), "{line}");
        }
        for line in ["", "half", "7", "101%", "-0.1", "NaN", "inf", "1/3 done"] {
            assert_eq!(parse_progress(line), None, "{line}");
        }
    }

    #[test]
    fn unstorable_checkpoint_is_reported_once() {
        let run = TaskState::new(None, None, oneshot::channel().0);
        let too_large = || Err("checkpoint file: too large".to_owned());

        [too_large(), too_large(), Ok(None)].into_iter().for_each(|read| run.record_checkpoint(read));
        let updates = run.take_updates();
        assert_eq!(updates.log.len(), 1);
        assert_eq!(updates.checkpoint, None);
        assert!(updates.log[0].starts_with("checkpoint file: too large; "), "{:?}", updates.log);

        [Ok(Some(b"1".to_vec())), Ok(Some(b"1".to_vec())), too_large()]
            .into_iter()
            .for_each(|read| run.record_checkpoint(read));
        let updates = run.take_updates();
        assert_eq!(updates.log.len(), 1);
        assert_eq!(updates.checkpoint, Some(b"1".to_vec()));
    }
}

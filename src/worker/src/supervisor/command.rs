//! One running command, as the supervisor sees it.

use std::{
    rc::Rc,
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use raftq_common::clock::boottime::Boottime;
use raftq_output::{AttemptId, Stream as Name};
use raftq_types::ids::{JobId, LeaseId};

use super::{
    super::{
        protocol::{
            CapturedOutput, ExitKind, ExitReport, StartRequest, capture::DirectiveParser, failure_reason::FailureReason,
        },
        runner::shutdown_detection::SignalEvidence,
    },
    child::ChildSettings,
    output_socket::OutputSocket,
    poller::{OutputPipe, Poller},
    reap::ResourceUsage,
    spawn::{SpawnMethod, spawn},
    start_status::StartStatus,
};

const MIB: u64 = 1024 * 1024;
/// The age at which the loop starts to watch a job's pipes. Most commands exit sooner, and their output is then read in
/// a single pass. Watching the pipes from the start costs more than the rest of a short job.
const WATCH_PIPES_AFTER_MS: u64 = 5;
/// The age at which a command's output goes to a file, however short the output is. If the machine fails, the report
/// that would hold the output is lost, and the cost of a file is negligible for a run of this length.
const PERSIST_OUTPUT_AFTER_MS: u64 = 5_000;
/// The maximum number of directive lines to keep from one read. The oldest lines are dropped first.
const LINES_MAX: usize = 256;
/// How long to wait for a child that was killed during startup before finishing its job without it.
const KILLED_START_WAIT_MS: u64 = 1_000;

pub struct RunningCommand {
    run: AttemptId,
    pub lease: u64,
    pub pid: i32,
    /// The command's user ID, unless the command runs as the supervisor's user.
    pub user: Option<u32>,
    pub started: Boottime,
    pub stop: Option<Termination>,
    pub cpu: Duration,
    pub peak_bytes: u64,
    /// The largest amount of mapped file memory measured in a single process of the tree.
    mapped_bytes: u64,
    pub max_bytes: Option<u64>,
    /// The memory of the whole tree when it was last measured.
    resident_bytes: u64,
    needs_bytes: u64,
    pub grace_ms: u64,
    /// `None` if the command can run for as long as the node is the leader.
    pub until: Option<Boottime>,
    times_out_at: Boottime,
    keep_output: bool,
    started_at: Instant,
    is_listened_to: bool,
    main_end: Option<(ExitKind, Duration)>,
    pub start_status: StartStatus,
    /// When the child was killed, if it had not yet become the command.
    start_killed_at: Option<Boottime>,
    gave_way: bool,
    pub signal_evidence: SignalEvidence,
    stdout: OutputPipe,
    stderr: OutputPipe,
    directives: DirectiveParser,
}

/// The deadline for commands that have no individual deadline, and the time from TERM to KILL after a deadline expires.
#[derive(Clone, Copy)]
pub struct NodeDeadline {
    pub alive_until: Boottime,
    pub loss_grace_ms: u64,
}

impl NodeDeadline {
    pub fn expires_at(self, own_until: Option<Boottime>) -> Boottime {
        own_until.unwrap_or(self.alive_until)
    }
}

/// A pending termination of the process tree, which receives TERM immediately and KILL starting at `kill_at`.
#[derive(Clone, Copy)]
pub struct Termination {
    /// `None` if the command has already exited and only its leftover processes are being terminated.
    pub reason: Option<FailureReason>,
    pub kill_at: Boottime,
    pub is_signaled: bool,
}

/// The error of a command that was killed because the machine ran short of memory.
const LOW_MEMORY_MESSAGE: &str = "the machine ran low on memory, and this command exceeded its memory request the most";
/// The error of a command that was stopped before `execve` completed.
const STOPPED_DURING_START: &str =
    "stopped while starting; check that the file systems with the command's program, directory and files respond";

impl RunningCommand {
    /// Starts the command's process.
    pub fn spawn(settings: &Rc<ChildSettings>, start: StartRequest, method: SpawnMethod) -> Result<Self, ExitKind> {
        let StartRequest { job, lease, max_ram_mb, needs_ram_mb, grace_ms, until, timeout_ms, keep_output, .. } = start;
        let user = start.account.as_ref().map(|account| account.uid);
        let run = AttemptId { job: JobId(job), lease: LeaseId(lease) };
        let spawned = spawn(settings, start, method)?;
        let now = Boottime::now();
        Ok(Self {
            run,
            lease,
            pid: spawned.pid,
            user,
            started: now,
            stop: None,
            cpu: Duration::ZERO,
            peak_bytes: 0,
            mapped_bytes: 0,
            max_bytes: max_ram_mb.map(|megabytes| megabytes.saturating_mul(MIB)),
            resident_bytes: 0,
            needs_bytes: needs_ram_mb.saturating_mul(MIB),
            grace_ms,
            until,
            // One millisecond more, because `now` was rounded down: a timeout never comes early.
            times_out_at: timeout_ms.map_or(Boottime::NEVER, |limit| now.after_ms(limit + 1)),
            keep_output,
            started_at: Instant::now(),
            is_listened_to: false,
            main_end: None,
            start_status: spawned.status,
            start_killed_at: None,
            gave_way: false,
            signal_evidence: SignalEvidence::default(),
            stdout: OutputPipe::new(spawned.stdout, run, Name::Stdout),
            stderr: OutputPipe::new(spawned.stderr, run, Name::Stderr),
            directives: DirectiveParser::default(),
        })
    }

    /// Returns the command with its remaining time limits, if its direct start gave up and must be retried.
    pub fn take_retry(&mut self, now: Boottime) -> Option<StartRequest> {
        let start = self.start_status.take_retry().filter(|_| self.stop.is_none())?;
        let timeout_ms = start.timeout_ms.map(|limit| limit.saturating_sub(now.ms_since(self.started)));
        Some(StartRequest { until: self.until, timeout_ms, ..start })
    }

    /// Terminates the process tree. A later call can move KILL to an earlier time. The first reason wins, and no reason
    /// is recorded if the command has already exited.
    pub fn stop(&mut self, reason: Option<FailureReason>, kill_at: Boottime) {
        let reason = reason.filter(|_| self.main_end.is_none());
        let stop = self.stop.get_or_insert(Termination { reason, kill_at, is_signaled: false });
        stop.kill_at = stop.kill_at.min(kill_at);
        stop.reason = stop.reason.or(reason);
        if self.main_end.is_none() && self.start_killed_at.is_none() && self.start_status.is_pending() {
            // No grace period: there is nothing to clean up, and the command must not begin to run now. The child is
            // not reaped yet, so its process ID is still valid.
            let _may_have_exited = kill(Pid::from_raw(self.pid), Signal::SIGKILL);
            self.start_killed_at = Some(Boottime::now());
        }
    }

    /// Whether the child is still stuck in its start long after it was killed.
    pub fn is_start_unkillable(&mut self, now: Boottime) -> bool {
        self.start_killed_at.is_some_and(|killed_at| now >= killed_at.after_ms(KILLED_START_WAIT_MS))
            && self.start_status.is_pending()
    }

    /// Whether [`Self::check_deadlines`] is about to stop a command that is not known to have exited.
    pub fn is_overdue(&self, now: Boottime, node_deadline: NodeDeadline) -> bool {
        self.stop.is_none()
            && self.main_end.is_none()
            && now >= self.times_out_at.min(node_deadline.expires_at(self.until))
    }

    /// Kills the command to free memory for other commands.
    pub fn kill_for_memory(&mut self, now: Boottime) {
        self.gave_way = true;
        self.stop(Some(FailureReason::Ram), now);
    }

    pub fn is_killed_for_memory(&self) -> bool {
        self.gave_way
    }

    /// Starts watching the pipes when that is due, and stops the command if its permit has expired or it has timed out.
    pub fn check_deadlines(&mut self, now: Boottime, node_deadline: NodeDeadline, poller: &Poller) {
        if !self.is_listened_to && now >= self.watch_pipes_at() {
            self.is_listened_to = true;
            self.stdout.register(poller);
            self.stderr.register(poller);
        }
        let lapses = node_deadline.expires_at(self.until);
        if now >= lapses {
            self.stop(Some(FailureReason::Interrupted), lapses.after_ms(node_deadline.loss_grace_ms));
        }
        if now >= self.times_out_at && self.main_end.is_none() {
            self.times_out_at = Boottime::NEVER;
            self.stop(Some(FailureReason::Time), now.after_ms(self.grace_ms));
        }
    }

    /// Sends short streams to files once the command is old enough.
    pub fn persist_output_if_old(&mut self, now: Boottime, outputs: &mut OutputSocket) {
        if now >= self.started.after_ms(PERSIST_OUTPUT_AFTER_MS) {
            let written =
                [&mut self.stdout, &mut self.stderr].into_iter().filter(|stream| stream.capture().total_bytes() > 0);
            written.for_each(|stream| stream.persist_all(outputs));
        }
    }

    /// When `check_deadlines` or the next signal is due.
    pub fn next_deadline(&self, node_deadline: NodeDeadline, next_kill: Boottime) -> Boottime {
        let lapses = node_deadline.expires_at(self.until);
        if !self.is_listened_to {
            return self.watch_pipes_at().min(lapses);
        }
        match self.stop {
            None => lapses.min(self.times_out_at),
            Some(stop) if !stop.is_signaled => Boottime::ZERO,
            Some(stop) if stop.kill_at <= lapses.after_ms(node_deadline.loss_grace_ms) => stop.kill_at.max(next_kill),
            Some(_) => lapses,
        }
    }

    fn watch_pipes_at(&self) -> Boottime {
        self.started.after_ms(WATCH_PIPES_AFTER_MS)
    }

    /// Records how much memory the whole tree holds.
    pub fn record_memory(&mut self, resident_bytes: u64) {
        self.resident_bytes = resident_bytes;
        self.peak_bytes = self.peak_bytes.max(resident_bytes);
    }

    /// The memory of the whole tree when it was last measured.
    pub fn ram_mb(&self) -> u64 {
        self.resident_bytes.div_ceil(MIB)
    }

    pub fn record_mapped_bytes(&mut self, bytes: u64) {
        self.mapped_bytes = self.mapped_bytes.max(bytes);
    }

    /// Returns how far the tree exceeded its memory request at the last measurement.
    pub fn excess_bytes(&self) -> u64 {
        self.resident_bytes.saturating_sub(self.needs_bytes)
    }

    /// Adds the resource usage of a reaped process of this tree.
    pub fn add_usage(&mut self, usage: &ResourceUsage) {
        self.cpu += usage.cpu;
        // The kernel's peak includes mapped files.
        self.peak_bytes = self.peak_bytes.max(usage.peak_bytes.saturating_sub(self.mapped_bytes));
    }

    pub fn record_main_exit(&mut self, end: ExitKind) {
        self.signal_evidence.ended_at = Some(Boottime::now());
        self.main_end = Some((end, self.started_at.elapsed()));
    }

    pub fn has_main_exited(&self) -> bool {
        self.main_end.is_some()
    }

    /// Reads standard output. Returns the directive lines and the number of dropped lines.
    pub fn read_stdout(&mut self, poller: &mut Poller, outputs: &mut OutputSocket) -> (Vec<String>, u64) {
        let mut lines = self.start_status.take_log();
        let (stdout, directives) = (&mut self.stdout, &mut self.directives);
        stdout.read(poller, outputs, |bytes| directives.push(bytes, &mut |line| lines.push(line)));
        keep_newest_lines(lines)
    }

    pub fn read_stderr(&mut self, poller: &mut Poller, outputs: &mut OutputSocket) {
        self.stderr.read(poller, outputs, |_| ());
    }

    /// Pauses reading if the stream is long and the node cannot accept more output. Returns whether the stream is
    /// paused.
    pub fn pause_if_backlogged(&mut self, stream: Name, poller: &Poller, outputs: &mut OutputSocket) -> bool {
        match stream {
            Name::Stdout => self.stdout.pause_if_backlogged(poller, outputs),
            Name::Stderr => self.stderr.pause_if_backlogged(poller, outputs),
        }
    }

    /// Resumes reading paused streams if possible. Returns whether any stream is still paused.
    pub fn resume_paused_streams(&mut self, poller: &Poller, outputs: &mut OutputSocket) -> bool {
        let is_held_back = self.stdout.is_paused() || self.stderr.is_paused();
        if !is_held_back || outputs.should_pause(self.run) {
            return is_held_back;
        }
        let streams = [&mut self.stdout, &mut self.stderr].into_iter().filter(|stream| stream.is_paused());
        streams.for_each(|stream| stream.register(poller));
        false
    }

    /// Reads what is left in the pipes once no process can write to them.
    pub fn drain(&mut self, poller: &mut Poller, outputs: &mut OutputSocket) -> (Vec<String>, u64) {
        let mut lines = self.start_status.take_log();
        let directives = &mut self.directives;
        self.stdout.drain(poller, outputs, |bytes| directives.push(bytes, &mut |line| lines.push(line)));
        self.stderr.drain(poller, outputs, |_| ());
        directives.finish_line(&mut |line| lines.push(line));
        keep_newest_lines(lines)
    }

    pub fn live_tail(&self) -> (CapturedOutput, CapturedOutput) {
        (self.stdout.capture().live_tail(), self.stderr.capture().live_tail())
    }

    /// Whether the report might omit output that the live tail still holds.
    pub fn has_long_output(&self) -> bool {
        [&self.stdout, &self.stderr].into_iter().any(|stream| stream.capture().is_long())
    }

    pub fn into_exit_report(mut self, outputs: &mut OutputSocket) -> ExitReport {
        let (end, wall) = self.main_end.take().expect("the main process is reaped before its tree is gone");
        if let Some(failure) = self.start_status.take_failure() {
            return ExitReport::without_measurements(self.lease, failure);
        }
        let stopped = self.stop.and_then(|stop| stop.reason);
        let note = match stopped {
            Some(FailureReason::Ram) if self.gave_way => Some(LOW_MEMORY_MESSAGE),
            _ if self.start_killed_at.is_some() && end == ExitKind::Signaled(libc::SIGKILL) => {
                Some(STOPPED_DURING_START)
            }
            _ => None,
        };
        let succeeded = end == ExitKind::Exited(0) && stopped.is_none();
        let keeps_one_end = succeeded && !self.keep_output;
        self.persist_unreported_output(keeps_one_end, outputs);
        let output = |stream: &OutputPipe| match keeps_one_end {
            true => stream.capture().report_tail(),
            false => stream.capture().head_and_tail(),
        };
        ExitReport {
            lease: self.lease,
            stopped,
            note: note.map(str::to_owned),
            pid: Some(self.pid),
            stdout: output(&self.stdout),
            stderr: output(&self.stderr),
            wall_ms: wall.as_millis() as u64,
            cpu_ms: self.cpu.as_millis() as u64,
            // At least 1 MB, because every process uses memory, however short its life is.
            peak_ram_mb: self.peak_bytes.div_ceil(MIB).max(1),
            signal_evidence: self.signal_evidence,
            end,
        }
    }
}

impl RunningCommand {
    /// Sends a stream to a file if the report cannot reproduce it exactly. A stream that already has a file is complete
    /// there.
    fn persist_unreported_output(&mut self, keeps_one_end: bool, outputs: &mut OutputSocket) {
        let streams = [&mut self.stdout, &mut self.stderr];
        for stream in streams {
            let capture = stream.capture();
            if !stream.is_long() && !(if keeps_one_end { capture.fits_in_tail() } else { capture.is_text() }) {
                stream.persist_all(outputs);
            }
        }
        if self.stdout.is_long() || self.stderr.is_long() {
            outputs.send_end(self.run);
        }
    }
}

fn keep_newest_lines(mut lines: Vec<String>) -> (Vec<String>, u64) {
    let dropped = lines.len().saturating_sub(LINES_MAX);
    lines.drain(..dropped);
    (lines, dropped as u64)
}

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
use raftq_output::{AttemptId, Stream};
use raftq_types::ids::{JobId, LeaseId};

use super::{
    super::{
        protocol::{ExitKind, ExitReport, StartRequest, capture::DirectiveParser, failure_reason::FailureReason},
        runner::{shutdown_detection::SignalEvidence, task_state::LiveTail},
    },
    child::ChildSettings,
    leftovers::Leftovers,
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
/// The error of a command that was killed because the machine ran short of memory.
/// The error of a command that was stopped before `execve` completed.
const STOPPED_DURING_START: &str =
    "stopped while starting; check that the file systems with the command's program, directory and files respond";

pub struct RunningCommand {
    attempt: AttemptId,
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
    are_pipes_watched: bool,
    main_exit: Option<MainExit>,
    pub leftovers: Leftovers,
    pub start_status: StartStatus,
    /// When the child was killed, if it had not yet become the command.
    start_killed_at: Option<Boottime>,
    /// Why the command was killed to free memory, if it was.
    memory_shortage: Option<&'static str>,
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

/// The directives from one read of a command's output.
pub struct DirectiveLines {
    pub lines: Vec<String>,
    /// How many earlier lines were dropped.
    pub dropped: u64,
}

/// How the main process ended. Other processes of its tree may still be alive.
struct MainExit {
    end: ExitKind,
    wall_time: Duration,
}

/// The part of each stream that an exit report contains.
#[derive(Clone, Copy)]
enum ReportedOutput {
    Tail,
    HeadAndTail,
}

impl RunningCommand {
    /// Starts the command's process.
    pub fn spawn(settings: &Rc<ChildSettings>, start: StartRequest, method: SpawnMethod) -> Result<Self, ExitKind> {
        let StartRequest { job, lease, max_ram_mb, needs_ram_mb, grace_ms, until, timeout_ms, keep_output, .. } = start;
        let user = start.account.as_ref().map(|account| account.uid);
        let attempt = AttemptId { job: JobId(job), lease: LeaseId(lease) };

        let child = spawn(settings, start, method)?;
        let now = Boottime::now();

        Ok(Self {
            attempt,
            lease,
            pid: child.pid,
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
            are_pipes_watched: false,
            main_exit: None,
            leftovers: Leftovers::default(),
            start_status: child.status,
            start_killed_at: None,
            memory_shortage: None,
            signal_evidence: SignalEvidence::default(),
            stdout: OutputPipe::new(child.stdout, attempt, Stream::Stdout),
            stderr: OutputPipe::new(child.stderr, attempt, Stream::Stderr),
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
    /// is recorded if the command has already done its work.
    pub fn stop(&mut self, reason: Option<FailureReason>, kill_at: Boottime) {
        let reason = reason.filter(|_| self.is_working());
        let stop = self.stop.get_or_insert(Termination { reason, kill_at, is_signaled: false });
        stop.kill_at = stop.kill_at.min(kill_at);
        stop.reason = stop.reason.or(reason);

        if self.main_exit.is_none() && self.start_killed_at.is_none() && self.start_status.is_pending() {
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
        self.stop.is_none() && self.is_working() && now >= self.times_out_at.min(node_deadline.expires_at(self.until))
    }

    /// Kills the command to free memory for other commands.
    pub fn kill_for_memory(&mut self, cause: &'static str, now: Boottime) {
        self.memory_shortage = Some(cause);
        self.stop(Some(FailureReason::Ram), now);
    }

    pub fn is_killed_for_memory(&self) -> bool {
        self.memory_shortage.is_some()
    }

    /// Starts watching the pipes when that is due, and stops the command if its permit has expired or it has timed out.
    pub fn check_deadlines(&mut self, now: Boottime, node_deadline: NodeDeadline, poller: &Poller) {
        if !self.are_pipes_watched && now >= self.watch_pipes_at() {
            self.are_pipes_watched = true;
            self.stdout.register(poller);
            self.stderr.register(poller);
        }

        // The grace period counts from the expiry and not from now, because the cluster does not wait for a stalled
        // supervisor before it reruns the job.
        let permit_expires_at = node_deadline.expires_at(self.until);
        if now >= permit_expires_at {
            self.stop(Some(FailureReason::Interrupted), permit_expires_at.after_ms(node_deadline.loss_grace_ms));
        }

        if now >= self.times_out_at && self.is_working() {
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
    pub fn next_deadline(&self, node_deadline: NodeDeadline, next_kill_at: Boottime) -> Boottime {
        let permit_expires_at = node_deadline.expires_at(self.until);
        if !self.are_pipes_watched {
            return self.watch_pipes_at().min(permit_expires_at);
        }

        match self.stop {
            None => permit_expires_at.min(self.times_out_at),
            Some(stop) if !stop.is_signaled => Boottime::ZERO,
            Some(stop) if stop.kill_at <= permit_expires_at.after_ms(node_deadline.loss_grace_ms) => {
                stop.kill_at.max(next_kill_at)
            }
            // The expiry of the permit will shorten the grace period.
            Some(_) => permit_expires_at,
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
        self.main_exit = Some(MainExit { end, wall_time: self.started_at.elapsed() });
    }

    /// Records that an orphan has exited, and the signal that killed it, if any. A filter that was killed from outside,
    /// for example by a shutdown, has left the work incomplete, so the command cannot succeed.
    pub fn record_orphan_exit(&mut self, pid: i32, signal: Option<i32>) {
        let Some(exit) = self.main_exit.as_mut().filter(|_| self.leftovers.is_filter(pid)) else { return };
        exit.wall_time = self.started_at.elapsed();

        let has_succeeded = exit.end == ExitKind::Exited(0) && self.stop.is_none();
        if let Some(signal @ (libc::SIGTERM | libc::SIGKILL)) = signal.filter(|_| has_succeeded) {
            self.record_main_exit(ExitKind::Signaled(signal));
        }
    }

    /// Whether the main process or a filter is still running.
    fn is_working(&self) -> bool {
        self.main_exit.is_none() || self.leftovers.is_working()
    }

    pub fn has_main_exited(&self) -> bool {
        self.main_exit.is_some()
    }

    /// Reads standard output, and returns the directives in it.
    pub fn read_stdout(&mut self, poller: &mut Poller, outputs: &mut OutputSocket) -> DirectiveLines {
        let mut lines = Vec::new();
        let directives = &mut self.directives;
        self.stdout.read(poller, outputs, |bytes| directives.push(bytes, &mut |line| lines.push(line)));
        keep_newest_lines(lines)
    }

    pub fn read_stderr(&mut self, poller: &mut Poller, outputs: &mut OutputSocket) {
        self.stderr.read(poller, outputs, |_| ());
    }

    /// Pauses reading if the stream is long and the node cannot accept more output. Returns whether the stream is
    /// paused.
    pub fn pause_if_backlogged(&mut self, stream: Stream, poller: &Poller, outputs: &mut OutputSocket) -> bool {
        match stream {
            Stream::Stdout => self.stdout.pause_if_backlogged(poller, outputs),
            Stream::Stderr => self.stderr.pause_if_backlogged(poller, outputs),
        }
    }

    /// Resumes reading paused streams if possible. Returns whether any stream is still paused.
    pub fn resume_paused_streams(&mut self, poller: &Poller, outputs: &mut OutputSocket) -> bool {
        let is_paused = self.stdout.is_paused() || self.stderr.is_paused();
        if !is_paused || outputs.should_pause(self.attempt) {
            return is_paused;
        }

        let streams = [&mut self.stdout, &mut self.stderr].into_iter().filter(|stream| stream.is_paused());
        streams.for_each(|stream| stream.register(poller));
        false
    }

    /// Reads what is left in the pipes once no process can write to them.
    pub fn drain(&mut self, poller: &mut Poller, outputs: &mut OutputSocket) -> DirectiveLines {
        let mut lines = Vec::new();
        let directives = &mut self.directives;
        self.stdout.drain(poller, outputs, |bytes| directives.push(bytes, &mut |line| lines.push(line)));
        self.stderr.drain(poller, outputs, |_| ());
        directives.finish_line(&mut |line| lines.push(line));
        keep_newest_lines(lines)
    }

    pub fn live_tail(&self) -> LiveTail {
        LiveTail {
            stdout: self.stdout.capture().live_tail(),
            stderr: self.stderr.capture().live_tail(),
            ram_mb: self.resident_bytes.div_ceil(MIB),
        }
    }

    /// Whether the report might omit output that the live tail still holds.
    pub fn has_long_output(&self) -> bool {
        [&self.stdout, &self.stderr].into_iter().any(|stream| stream.capture().is_long())
    }

    pub fn into_exit_report(mut self, outputs: &mut OutputSocket) -> ExitReport {
        let MainExit { end, wall_time } =
            self.main_exit.take().expect("the main process is reaped before its tree is gone");
        if let Some(failure) = self.start_status.take_failure() {
            return ExitReport::without_measurements(self.lease, failure);
        }

        let stopped = self.stop.and_then(|stop| stop.reason);
        let note = match stopped {
            Some(FailureReason::Ram) if self.is_killed_for_memory() => self.memory_shortage,
            _ if self.start_killed_at.is_some() && end == ExitKind::Signaled(libc::SIGKILL) => {
                Some(STOPPED_DURING_START)
            }
            _ => None,
        };

        let succeeded = end == ExitKind::Exited(0) && stopped.is_none();
        let reported = if succeeded && !self.keep_output { ReportedOutput::Tail } else { ReportedOutput::HeadAndTail };
        self.persist_unreported_output(reported, outputs);
        let output = |stream: &OutputPipe| match reported {
            ReportedOutput::Tail => stream.capture().report_tail(),
            ReportedOutput::HeadAndTail => stream.capture().head_and_tail(),
        };

        ExitReport {
            lease: self.lease,
            stopped,
            note: note.map(str::to_owned),
            pid: Some(self.pid),
            stdout: output(&self.stdout),
            stderr: output(&self.stderr),
            wall_ms: wall_time.as_millis() as u64,
            cpu_ms: self.cpu.as_millis() as u64,
            // At least 1 MB, because every process uses memory, however short its life is.
            peak_ram_mb: self.peak_bytes.div_ceil(MIB).max(1),
            signal_evidence: self.signal_evidence,
            end,
        }
    }

    /// Sends a stream to a file if the report cannot reproduce it exactly. A stream that already has a file is complete
    /// there.
    fn persist_unreported_output(&mut self, reported: ReportedOutput, outputs: &mut OutputSocket) {
        for stream in [&mut self.stdout, &mut self.stderr] {
            if stream.is_long() {
                continue;
            }
            let fits_in_report = match reported {
                ReportedOutput::Tail => stream.capture().fits_in_tail(),
                ReportedOutput::HeadAndTail => stream.capture().is_text(),
            };
            if !fits_in_report {
                stream.persist_all(outputs);
            }
        }

        if self.stdout.is_long() || self.stderr.is_long() {
            outputs.send_end(self.attempt);
        }
    }
}

fn keep_newest_lines(mut lines: Vec<String>) -> DirectiveLines {
    let dropped = lines.len().saturating_sub(LINES_MAX);
    lines.drain(..dropped);
    DirectiveLines { lines, dropped: dropped as u64 }
}

//! The supervisor's event loop. It handles messages from the node, command output, child exits and deadlines.

use std::{
    collections::{BTreeMap, HashMap},
    io,
    os::{fd::OwnedFd, unix::net::UnixStream},
    rc::Rc,
};

use nix::sys::{epoll::EpollTimeout, signal::Signal, signalfd::SignalFd};
use raftq_common::clock::boottime::Boottime;
use raftq_output::Stream;

use super::{
    super::{
        protocol::{
            AllocationMemory, ExitKind, ExitReport, FromSupervisor, StartRequest, ToSupervisor,
            failure_reason::FailureReason,
        },
        runner::task_state::LiveTail,
        sys::{cgroup::Cgroup, memory_pressure::PressureMonitor},
    },
    SupervisorArgs,
    child::ChildSettings,
    command::{DirectiveLines, NodeDeadline, RunningCommand},
    control_socket::ControlSocket,
    monitor::oom_kills,
    output_socket::OutputSocket,
    poller::{LEASE_MAX, PollToken, Poller},
    spawn::SpawnMethod,
};

/// The longest sleep of the loop while commands run. epoll's timeout does not count suspend, but deadlines do.
const WAIT_MS_MAX: u64 = 200;

/// How long after the loss grace period the supervisor keeps killing individual trees once the node is gone. The
/// supervisor then kills the cgroup, which includes the supervisor itself.
const TREE_KILL_WINDOW_MS: u64 = 500;

/// The supervisor's ends of its connections to the node.
pub struct NodeSockets {
    pub control: UnixStream,
    /// Carries long outputs, if the node stores them.
    pub outputs: Option<UnixStream>,
}

pub struct EventLoop {
    pub marker: String,
    pub memory: PressureMonitor,
    pub allocation_memory: Option<AllocationMemory>,
    pub node_deadline: NodeDeadline,
    /// The serial number of the last `Alive` message, which each `Pong` acknowledges.
    alive_serial: u64,
    child_settings: Rc<ChildSettings>,
    pub node: ControlSocket,
    outputs: OutputSocket,
    /// Whether reading is paused for any long stream.
    has_paused_streams: bool,
    /// Whether epoll reports when the output socket becomes writable.
    polls_output_writes: bool,
    child_signal: SignalFd,
    pub poller: Poller,
    /// Whether epoll reports when the control socket becomes writable.
    polls_node_writes: bool,
    /// The commands whose process trees may be alive, by lease.
    pub jobs: BTreeMap<u64, RunningCommand>,
    /// Main processes that are not reaped yet, with their leases.
    pub main_processes: HashMap<i32, u64>,
    /// Other children whose job is known, with its lease.
    pub orphans: HashMap<i32, u64>,
    /// Other children whose job is unknown, and when to kill each.
    pub strays: HashMap<i32, Boottime>,
    /// All descendants found by the last scan of /proc, with their leases. This can be stale, because the loop scans
    /// only while there is a job to measure or signal.
    pub scanned_processes: HashMap<i32, u64>,
    pub next_scan_at: Boottime,
    /// The earliest time for the next round of KILL.
    pub next_kill_at: Boottime,
    /// When the supervisor gives up on trees that outlive the node, and kills the cgroup.
    cgroup_kill_at: Boottime,
    /// The kernel's count of out-of-memory kills at the last read.
    pub oom_kills: u64,
}

impl EventLoop {
    pub fn new(
        args: SupervisorArgs,
        dev_null: OwnedFd,
        sockets: NodeSockets,
        child_signal: SignalFd,
    ) -> io::Result<Self> {
        let SupervisorArgs { marker, loss_grace_ms, meminfo, open_files, .. } = args;
        let poller = Poller::new()?;
        poller.register(&sockets.control, PollToken::Node)?;
        poller.register(&child_signal, PollToken::Children)?;

        Ok(Self {
            marker,
            memory: PressureMonitor::new(meminfo),
            allocation_memory: None,
            node_deadline: NodeDeadline { alive_until: Boottime::ZERO, loss_grace_ms },
            alive_serial: 0,
            child_settings: Rc::new(ChildSettings::new(dev_null, open_files)),
            node: ControlSocket::new(sockets.control),
            outputs: OutputSocket::new(sockets.outputs),
            has_paused_streams: false,
            polls_output_writes: false,
            child_signal,
            poller,
            polls_node_writes: false,
            jobs: BTreeMap::new(),
            main_processes: HashMap::new(),
            orphans: HashMap::new(),
            strays: HashMap::new(),
            scanned_processes: HashMap::new(),
            next_scan_at: Boottime::ZERO,
            next_kill_at: Boottime::ZERO,
            cgroup_kill_at: Boottime::NEVER,
            oom_kills: oom_kills(),
        })
    }

    /// Runs until the node and all processes of its commands are gone.
    pub fn run(mut self, cgroup: Option<&Cgroup>) -> io::Result<()> {
        while self.node.is_open() || !self.jobs.is_empty() {
            for source in self.poller.wait(self.poll_timeout())? {
                self.handle(source);
            }

            // Timers follow events, because an exit or an extension that has already arrived makes a deadline moot.
            let now = Boottime::now();
            self.run_due_timers(now);
            self.jobs.values_mut().for_each(|job| job.persist_output_if_old(now, &mut self.outputs));

            // One write carries all messages of this iteration.
            self.flush()?;
            if let Some(cgroup) = cgroup.filter(|_| Boottime::now() >= self.cgroup_kill_at) {
                cgroup.kill();
            }
        }

        self.kill_all_strays();
        Ok(())
    }

    fn poll_timeout(&self) -> EpollTimeout {
        // If epoll cannot watch the output socket, the loop must wake up to retry the write.
        let is_unwatched = self.outputs.has_unsent() && !self.polls_output_writes;
        if self.jobs.is_empty() && self.strays.is_empty() && !is_unwatched {
            return EpollTimeout::NONE;
        }

        let deadlines = self.jobs.values().map(|job| job.next_deadline(self.node_deadline, self.next_kill_at));
        let wake_at = deadlines.chain(self.strays.values().copied()).min().unwrap_or(Boottime::NEVER);
        let next_sample_at = if self.jobs.is_empty() { Boottime::NEVER } else { self.memory.next_sample_at() };
        let wake_at = wake_at.min(self.next_scan_at()).min(next_sample_at);

        let wait_ms = wake_at.ms_since(Boottime::now()).min(WAIT_MS_MAX);
        EpollTimeout::try_from(wait_ms).expect("at most WAIT_MS_MAX")
    }

    fn handle(&mut self, source: PollToken) {
        match source {
            PollToken::Node => self.handle_messages(),
            PollToken::Children => self.collect_exits(),
            PollToken::Stdout { lease } => self.read_output(lease, Stream::Stdout),
            PollToken::Stderr { lease } => self.read_output(lease, Stream::Stderr),
            // The loop flushes after all events.
            PollToken::Outputs => {}
        }
    }

    /// Reads all pending signals and reaps the children that have exited. Call this before stopping a job: after a
    /// stall of this process, its command may have finished long ago, and must not be reported as stopped.
    pub fn collect_exits(&mut self) {
        while let Ok(Some(signal)) = self.child_signal.read_signal() {
            if signal.ssi_signo != Signal::SIGCHLD as u32 {
                self.node.send(&FromSupervisor::Signaled { at: Boottime::now() });
            }
        }
        self.reap();
    }

    pub fn handle_messages(&mut self) {
        if !self.node.is_open() {
            return;
        }

        for message in self.node.receive() {
            self.handle_message(message);
        }

        // The node is gone, so its jobs will be rerun elsewhere and must not keep running here.
        if !self.node.is_open() {
            self.poller.deregister(&self.node);
            self.stop_all(FailureReason::Interrupted, self.node_deadline.loss_grace_ms);
            self.cgroup_kill_at = Boottime::now().after_ms(self.node_deadline.loss_grace_ms + TREE_KILL_WINDOW_MS);
        }
    }

    fn handle_message(&mut self, message: ToSupervisor) {
        match message {
            ToSupervisor::Start(start) => self.start(*start, SpawnMethod::PreferDirect),
            ToSupervisor::Stop { lease, reason, grace_ms } => {
                self.collect_exits();
                if let Some(job) = self.jobs.get_mut(&lease) {
                    job.stop(Some(reason), Boottime::now().after_ms(grace_ms));
                }
            }
            ToSupervisor::StopAll { reason, grace_ms } => self.stop_all(reason, grace_ms),
            ToSupervisor::Alive { until, serial } => {
                self.node_deadline.alive_until = until;
                self.alive_serial = serial;
            }
            ToSupervisor::Extend { lease, until } => {
                if let Some(job) = self.jobs.get_mut(&lease) {
                    job.until = job.until.max(Some(until));
                }
            }
            ToSupervisor::Tail { lease } => self.send_tail(lease),
            ToSupervisor::Ping => {
                self.node.send(&FromSupervisor::Pong { alive_serial: self.alive_serial });
            }
        }
    }

    fn stop_all(&mut self, reason: FailureReason, grace_ms: u64) {
        self.collect_exits();
        let kill_at = Boottime::now().after_ms(grace_ms);
        self.jobs.values_mut().for_each(|job| job.stop(Some(reason), kill_at));
    }

    fn start(&mut self, start: StartRequest, method: SpawnMethod) {
        let lease = start.lease;
        self.allocation_memory = start.allocation_memory;
        match self.try_start(start, method) {
            Ok(pid) => self.node.send(&FromSupervisor::Started { lease, pid }),
            Err(end) => self.node.send(&FromSupervisor::Ended(Box::new(ExitReport::without_measurements(lease, end)))),
        }
    }

    /// Replaces a job whose direct start gave up.
    pub fn restart_with_fork(&mut self, start: StartRequest) {
        if let Some(mut job) = self.jobs.remove(&start.lease) {
            job.drain(&mut self.poller, &mut self.outputs);
        }
        self.start(start, SpawnMethod::Fork);
    }

    fn try_start(&mut self, start: StartRequest, method: SpawnMethod) -> Result<i32, ExitKind> {
        let refuse = |reason, error: &str| Err(ExitKind::Refused { reason, error: error.into() });
        // The lease or the leadership may have expired while the request waited in the socket.
        if Boottime::now() >= self.node_deadline.expires_at(start.until) || !self.node.is_open() {
            return refuse(FailureReason::Interrupted, "the worker's lease or leadership expired");
        }
        if start.lease == 0 || start.lease > LEASE_MAX || self.jobs.contains_key(&start.lease) {
            return refuse(FailureReason::StartFailed, "the lease is invalid or already in use");
        }

        let job = RunningCommand::spawn(&self.child_settings, start, method)?;
        let pid = job.pid;
        self.main_processes.insert(pid, job.lease);
        self.jobs.insert(job.lease, job);
        Ok(pid)
    }

    fn read_output(&mut self, lease: u64, stream: Stream) {
        let Some(job) = self.jobs.get_mut(&lease) else { return };
        if job.pause_if_backlogged(stream, &self.poller, &mut self.outputs) {
            self.has_paused_streams = true;
            return;
        }

        match stream {
            Stream::Stdout => {
                let directives = job.read_stdout(&mut self.poller, &mut self.outputs);
                self.send_lines(lease, directives);
            }
            Stream::Stderr => job.read_stderr(&mut self.poller, &mut self.outputs),
        }
    }

    pub fn send_lines(&mut self, lease: u64, DirectiveLines { mut lines, mut dropped }: DirectiveLines) {
        // A node that has stopped reading must not make this process grow.
        if self.node.is_full() {
            dropped += lines.len() as u64;
            lines.clear();
        }
        if dropped > 0 || !lines.is_empty() {
            self.node.send(&FromSupervisor::Lines { lease, lines, dropped });
        }
    }

    fn send_tail(&mut self, lease: u64) {
        let Some(job) = self.jobs.get(&lease).filter(|_| !self.node.is_full()) else { return };
        let LiveTail { stdout, stderr, ram_mb } = job.live_tail();
        self.node.send(&FromSupervisor::Tail { lease, stdout, stderr, ram_mb, is_last: false });
    }

    /// Sends the report for a job whose process tree is gone, including the output that remained in the pipes.
    pub fn finish(&mut self, lease: u64) {
        let Some(mut job) = self.jobs.remove(&lease) else { return };

        let directives = job.drain(&mut self.poller, &mut self.outputs);
        self.send_lines(lease, directives);
        if job.has_long_output() && !self.node.is_full() {
            let LiveTail { stdout, stderr, ram_mb } = job.live_tail();
            self.node.send(&FromSupervisor::Tail { lease, stdout, stderr, ram_mb, is_last: true });
        }

        let exit = job.into_exit_report(&mut self.outputs);
        // This must precede `Ended`, after which the node discards the run.
        self.send_dropped();
        self.node.send(&FromSupervisor::Ended(Box::new(exit)));
    }

    /// Tells the node how many bytes of each output were discarded.
    fn send_dropped(&mut self) {
        for (attempt, bytes) in self.outputs.take_dropped() {
            self.node.send(&FromSupervisor::Dropped { lease: attempt.lease.0, bytes });
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.flush_outputs();
        if !self.node.is_full() {
            self.send_dropped();
        }
        self.node.flush();

        // A socket is almost always writable, so permanent interest would make the loop spin.
        if self.node.is_open() && self.node.has_unsent() != self.polls_node_writes {
            self.polls_node_writes = self.node.has_unsent();
            self.poller.set_write_interest(&self.node, PollToken::Node, self.polls_node_writes)?;
        }
        Ok(())
    }

    fn flush_outputs(&mut self) {
        self.outputs.flush();
        if let Some(socket) = self.outputs.socket()
            && self.outputs.has_unsent() != self.polls_output_writes
        {
            // An output problem must not terminate commands. If the watch fails, the next iteration retries the write.
            self.polls_output_writes =
                self.outputs.has_unsent() && self.poller.register_writable(socket, PollToken::Outputs).is_ok();
            if !self.polls_output_writes {
                self.poller.deregister(socket);
            }
        }

        // The write may have made room for the streams that were paused.
        if self.has_paused_streams {
            self.has_paused_streams = false;
            for job in self.jobs.values_mut() {
                self.has_paused_streams |= job.resume_paused_streams(&self.poller, &mut self.outputs);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs::File, io::Read};

    use nix::sys::{signal::SigSet, signalfd::SfdFlags};
    use raftq_output::AttemptId;
    use raftq_types::ids::{JobId, LeaseId};

    use super::{super::super::protocol::output_frame::HEADER_BYTES, *};

    /// Simulates a kernel that has run out of epoll watches.
    #[test]
    fn output_is_sent_when_epoll_registration_fails() {
        let pair = || {
            let (own, of_node) = UnixStream::pair().unwrap();
            own.set_nonblocking(true).unwrap();
            (own, of_node)
        };
        let (node, _of_node) = pair();
        let (outputs, mut files) = pair();

        let meminfo = "/proc/meminfo".into();
        let args = SupervisorArgs {
            marker: String::new(),
            loss_grace_ms: 0,
            meminfo,
            state_file: "".into(),
            umask: None,
            open_files: 1024,
        };

        let dev_null = File::open("/dev/null").expect("the file exists").into();
        let signals = SignalFd::with_flags(&SigSet::empty(), SfdFlags::SFD_NONBLOCK).unwrap();
        let mut event_loop =
            EventLoop::new(args, dev_null, NodeSockets { control: node, outputs: Some(outputs) }, signals).unwrap();

        let bytes = vec![b'x'; 1 << 20];
        event_loop.outputs.send(AttemptId { job: JobId(1), lease: LeaseId(2) }, Stream::Stdout, 0, &bytes);
        let socket = event_loop.outputs.socket().unwrap();
        // A second watch of the same socket fails.
        event_loop.poller.register_writable(socket, PollToken::Outputs).expect("the first one");
        event_loop.flush().expect("commands go on");
        assert!(event_loop.outputs.has_unsent());
        assert!(!event_loop.polls_output_writes);
        assert!(event_loop.poll_timeout().is_some(), "it is tried again");

        let mut left = HEADER_BYTES + bytes.len();
        let mut chunk = vec![0; 1 << 20];
        while left > 0 {
            left -= files.read(&mut chunk).expect("the rest comes");
            event_loop.flush().expect("commands go on");
        }
        assert!(!event_loop.outputs.has_unsent());
        assert!(!event_loop.polls_output_writes);
    }
}

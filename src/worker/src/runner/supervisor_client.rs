//! The node's link to the supervisor. Starts the supervisor, exchanges messages with it, and replaces it if it dies.

use std::{
    collections::HashSet,
    io::{self, Read, Write},
    os::{
        fd::OwnedFd,
        unix::{net::UnixStream, process::CommandExt},
    },
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use nix::sys::resource::{Resource, getrlimit};
use raftq_output::{OutputLimits, OutputStore};
use raftq_types::job::GRACE_MS_DEFAULT;
use tokio::{
    io::{Interest, unix::AsyncFd},
    sync::Notify,
};

use super::{
    RunnerInner,
    exec_args::Shell,
    orphans::{become_subreaper, reap_supervisor},
    output_writer,
    scratch_root::{SUPERVISOR_STATE, ScratchRoot},
    watchdog::{MISSED_PINGS_MAX, wait_until_unresponsive},
};
use crate::{
    protocol::{AllocationMemory, ToSupervisor, decode, encode, failure_reason::FailureReason},
    supervisor::ARGUMENT,
    sys::{meminfo::MEMINFO, procfs, user::RunAsPolicy},
};

/// A backlog above this size means that the supervisor is not reading, so new messages are rejected.
const OUTBOX_BYTES: usize = 32 * 1024 * 1024;
const INBOX_BYTES: usize = 64 * 1024;
/// The delay before retrying a write to a full socket. The socket holds a few hundred kilobytes, so this is rare.
const WRITE_RETRY_DELAY: Duration = Duration::from_millis(1);
/// How long to wait for a supervisor to exit after it has closed its socket.
const CRASH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the supervisor can take to exit after the node closes the socket, in addition to the commands' grace
/// period.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
const RESTART_WAIT_MIN: Duration = Duration::from_millis(50);
const RESTART_WAIT_MAX: Duration = Duration::from_secs(5);
/// The restart backoff is reset after a supervisor has run for this long.
const HEALTHY_AFTER: Duration = Duration::from_secs(10);

/// The soft limit of nearly every system.
const DEFAULT_OPEN_FILE_LIMIT: u64 = 1024;

#[derive(Clone, Debug)]
pub struct SupervisorOptions {
    /// The raftq binary. Its `main` must call [`crate::supervisor::run_if_supervisor`] first.
    pub program: PathBuf,
    /// The directory for the files of attempts, which is created if missing. Each process uses a separate subdirectory.
    pub scratch: PathBuf,
    pub shell: Shell,
    /// From TERM to KILL for timeouts, cancellations, and processes that commands leave behind. A job can set its
    /// own grace period.
    pub grace_ms: u64,
    /// The time from TERM to KILL after the permit expires. All commands must be dead before the new leader reruns
    /// their jobs.
    pub loss_grace_ms: u64,
    /// The supervisor is replaced if it neither responds nor runs during this many pings. Pings are sent twice per
    /// second.
    pub unanswered_max: u32,
    /// The file that reports the machine's total and available memory.
    pub meminfo: PathBuf,
    pub allocation_memory: Option<AllocationMemory>,
    /// The umask of the commands, in octal digits. A node sets a stricter one for itself once it has started the first
    /// supervisor.
    pub umask: String,
    /// How many files a command may have open, unless it raises the limit. This is the limit that this process had
    /// before it raised its own, because programs that call `select` can't use more.
    pub open_files: u64,
    pub users: RunAsPolicy,
    /// The names of additional variables that commands inherit from this process.
    pub pass_env: Vec<String>,
    /// Where to store command output that does not fit into reports.
    pub outputs: OutputSink,
}

/// Where long outputs go.
#[derive(Clone, Debug)]
pub enum OutputSink {
    Discard,
    Store(Arc<OutputStore>),
    /// In this process's scratch directory, which is removed when the process exits.
    Scratch(OutputLimits),
}

impl OutputSink {
    pub fn store(&self) -> Option<&Arc<OutputStore>> {
        match self {
            Self::Store(outputs) => Some(outputs),
            Self::Discard | Self::Scratch(_) => None,
        }
    }
}

impl SupervisorOptions {
    pub fn new(scratch: impl Into<PathBuf>) -> Self {
        Self {
            // The file that this process was started from, even if it was replaced on disk since.
            program: "/proc/self/exe".into(),
            scratch: scratch.into(),
            shell: Shell::detect(),
            grace_ms: GRACE_MS_DEFAULT,
            loss_grace_ms: 500,
            unanswered_max: MISSED_PINGS_MAX,
            meminfo: MEMINFO.into(),
            allocation_memory: None,
            umask: own_umask().unwrap_or_default(),
            open_files: getrlimit(Resource::RLIMIT_NOFILE).map_or(DEFAULT_OPEN_FILE_LIMIT, |(soft, _)| soft),
            users: RunAsPolicy::default(),
            pass_env: Vec::new(),
            outputs: OutputSink::Discard,
        }
    }
}

/// Reads the umask from `/proc`, because the system call can only read it by changing it.
fn own_umask() -> Option<String> {
    let status = procfs::read("/proc/self/status").ok()?;
    Some(status.lines().find_map(|line| line.strip_prefix("Umask:"))?.trim().to_owned())
}

/// A handle for the process that owns the commands. Start the supervisor before any thread, so that it inherits as
/// little as possible, and then pass the handle to a [`crate::Runner`]. Dropping the handle makes the process exit.
pub struct SupervisorHandle {
    pub(crate) options: SupervisorOptions,
    pub(crate) marker: String,
    pub(crate) directory: Arc<ScratchRoot>,
    process: Child,
    socket: UnixStream,
    /// Long outputs arrive here.
    outputs: Option<UnixStream>,
}

impl SupervisorHandle {
    /// A directory that every command can traverse, and that lasts as long as the supervisor.
    pub fn scratch_root(&self) -> &std::path::Path {
        self.directory.path()
    }

    pub fn start(mut options: SupervisorOptions) -> io::Result<Self> {
        // An absolute path, because the supervisor and its commands run in other directories.
        options.scratch = std::path::absolute(&options.scratch)?;
        let directory = Arc::new(ScratchRoot::create_in(&options.scratch)?);
        if options.users.always_switches_user() {
            directory.allow_traversal()?;
        }
        if let OutputSink::Scratch(limits) = options.outputs {
            let outputs = OutputStore::new(directory.path().join("output"), limits);
            options.outputs = OutputSink::Store(Arc::new(outputs));
        }

        // If the supervisor dies, this process inherits its commands and can still kill them.
        become_subreaper()?;
        let marker = format!("{}-{:016x}", std::process::id(), rand::random::<u64>());
        Self::spawn(options, marker, directory)
    }

    fn spawn(options: SupervisorOptions, marker: String, directory: Arc<ScratchRoot>) -> io::Result<Self> {
        let (socket, supervisor_end) = UnixStream::pair()?;
        let (outputs, stdout) = match options.outputs.store() {
            Some(_) => UnixStream::pair()
                .map(|(node_end, supervisor_end)| (Some(node_end), OwnedFd::from(supervisor_end).into()))?,
            None => (None, Stdio::null()),
        };

        // The sockets travel as standard input and output, so no other descriptor has to survive `execve`.
        let process = Command::new(&options.program)
            .arg0("raftq")
            .args([ARGUMENT, &marker, &options.loss_grace_ms.to_string()])
            .arg(&options.meminfo)
            .arg(directory.path().join(SUPERVISOR_STATE))
            .arg(options.open_files.to_string())
            .arg(&options.umask)
            .current_dir("/")
            .stdin(OwnedFd::from(supervisor_end))
            .stdout(stdout)
            .spawn()?;

        socket.set_nonblocking(true)?;
        Ok(Self { options, marker, directory, process, socket, outputs })
    }

    pub fn pid(&self) -> u32 {
        self.process.id()
    }
}

/// Messages to the supervisor. Messages that are queued during a write go out with the next write.
pub(crate) struct Outbox {
    state: Mutex<OutboxState>,
    message_queued: Notify,
    connected: Notify,
}

struct OutboxState {
    bytes: Vec<u8>,
    is_connected: bool,
}

impl Outbox {
    pub(crate) fn new() -> Self {
        Self {
            state: Mutex::new(OutboxState { bytes: Vec::new(), is_connected: true }),
            message_queued: Notify::new(),
            connected: Notify::new(),
        }
    }

    /// Returns false if there is no supervisor to take the message.
    pub(crate) fn send(&self, message: &ToSupervisor) -> bool {
        let mut state = self.state.lock().expect("no holder of this lock panics");
        if !state.is_connected || state.bytes.len() > OUTBOX_BYTES {
            return false;
        }
        encode(message, &mut state.bytes);
        self.message_queued.notify_one();
        true
    }

    fn set_connected(&self, is_connected: bool) {
        // Unsent messages are discarded, because they concern commands that the next supervisor does not have.
        let bytes = Vec::new();
        *self.state.lock().expect("no holder of this lock panics") = OutboxState { bytes, is_connected };
        if is_connected {
            self.connected.notify_waiters();
        }
    }

    /// Whether a supervisor accepts messages. If none is running, waits for its replacement.
    pub(crate) async fn wait_until_connected(&self) -> bool {
        // Subscribe before the check, so that a connection in between is not missed.
        let connected = self.connected.notified();
        {
            let state = self.state.lock().expect("no holder of this lock panics");
            // A new supervisor may have connected since the last message was rejected.
            if state.is_connected {
                return state.bytes.len() <= OUTBOX_BYTES;
            }
        }

        tokio::time::timeout(RESTART_WAIT_MAX, connected).await.is_ok()
    }

    async fn wait_for_messages(&self) {
        while self.state.lock().expect("no holder of this lock panics").bytes.is_empty() {
            self.message_queued.notified().await;
        }
    }

    fn take(&self) -> Vec<u8> {
        std::mem::take(&mut self.state.lock().expect("no holder of this lock panics").bytes)
    }
}

/// Keeps a supervisor running as long as the runner lives.
pub(crate) async fn keep_running(shared: Arc<RunnerInner>, mut supervisor: SupervisorHandle) {
    let mut restart_delay = RESTART_WAIT_MIN;
    loop {
        let started = Instant::now();
        tracing::info!(pid = supervisor.pid(), "supervisor started");
        if let (Some(socket), Some(outputs)) = (supervisor.outputs.take(), shared.options.outputs.store()) {
            output_writer::spawn_writer(&shared, socket, Arc::clone(outputs));
        }
        exchange_messages(&shared, supervisor.process.id(), supervisor.socket).await;

        // Reject new starts first, so that the cleanup covers every run that was sent to this supervisor.
        shared.outbox.set_connected(false);
        handle_supervisor_loss(&shared, supervisor.process).await;
        if shared.shutdown.is_cancelled() {
            return;
        }

        restart_delay = if started.elapsed() > HEALTHY_AFTER {
            RESTART_WAIT_MIN
        } else {
            (restart_delay * 2).min(RESTART_WAIT_MAX)
        };
        let Some(next) = restart(&shared, restart_delay).await else { return };
        supervisor = next;

        // A new supervisor rejects the leader's commands until it has a deadline.
        shared.outbox.set_connected(true);
        shared.resend_deadline();
    }
}

/// Exchanges messages with the supervisor until either side stops.
async fn exchange_messages(shared: &RunnerInner, pid: u32, socket: UnixStream) {
    // Do not register for writability: the kernel would wake this process whenever the supervisor reads a message.
    // SAFETY: the stream owns its descriptor, and nothing replaces or closes it while it is in there.
    let socket = match unsafe { AsyncFd::register_with_interest(socket, Interest::READABLE) } {
        Ok(socket) => socket,
        Err(error) => {
            tracing::error!(%error, "supervisor unreachable");
            return;
        }
    };

    tokio::select! {
        () = receive(shared, &socket) => {}
        error = send(shared, socket.get_ref()) => tracing::warn!(%error, "supervisor unreachable"),
        () = wait_until_unresponsive(shared, pid) => tracing::error!("supervisor does not respond; replacing it"),
        () = shared.shutdown.cancelled() => {}
    }
}

async fn receive(shared: &RunnerInner, socket: &AsyncFd<UnixStream>) {
    let mut inbox = Vec::new();
    let mut chunk = vec![0; INBOX_BYTES];
    loop {
        match socket.async_io(Interest::READABLE, |mut socket| socket.read(&mut chunk)).await {
            Ok(count @ 1..) => inbox.extend_from_slice(&chunk[..count]),
            Ok(0) => return,
            Err(error) => {
                tracing::warn!(%error, "supervisor unreachable");
                return;
            }
        }

        match decode(&mut inbox) {
            Ok(messages) => messages.into_iter().for_each(|message| shared.deliver(message)),
            Err(error) => {
                tracing::warn!(%error, "cannot decode a message from the supervisor");
                return;
            }
        }
    }
}

async fn send(shared: &RunnerInner, socket: &UnixStream) -> io::Error {
    loop {
        shared.outbox.wait_for_messages().await;
        // Lets other tasks add their messages to this write: one claim starts many commands.
        tokio::task::yield_now().await;
        let bytes = shared.outbox.take();
        if let Err(error) = write_all(socket, &bytes).await {
            return error;
        }
    }
}

async fn write_all(mut socket: &UnixStream, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match socket.write(bytes) {
            Ok(written) => bytes = &bytes[written..],
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => tokio::time::sleep(WRITE_RETRY_DELAY).await,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Waits until the supervisor and all its processes are gone, and then finishes their runs.
async fn handle_supervisor_loss(shared: &Arc<RunnerInner>, process: Child) {
    let (time_limit, reason) = if shared.shutdown.is_cancelled() {
        (STOP_TIMEOUT + Duration::from_millis(shared.options.loss_grace_ms), FailureReason::Interrupted)
    } else {
        // `interrupted` would be a release, which is not counted. A command that kills its supervisor every time must
        // eventually fail.
        (CRASH_TIMEOUT, FailureReason::LostContact)
    };

    let groups: HashSet<i32> = shared.tasks().iter().filter_map(|(_, state)| state.pid()).collect();
    let marker = shared.marker.clone();
    let reap_result = tokio::task::spawn_blocking(move || reap_supervisor(process, time_limit, &marker, groups)).await;
    match reap_result {
        Ok(Ok(())) => tracing::info!("supervisor ended"),
        Ok(Err(error)) => tracing::error!(%error, "cannot reap the supervisor"),
        Err(error) => tracing::error!(%error, "cannot reap the supervisor"),
    }

    // A report lets the queue rerun the job, so it must wait until the old processes have been killed.
    for (lease, state) in shared.tasks() {
        state.handle_supervisor_loss(lease, reason);
    }
}

/// Starts a new supervisor. Returns `None` if the runner is stopped first.
async fn restart(shared: &Arc<RunnerInner>, mut restart_delay: Duration) -> Option<SupervisorHandle> {
    loop {
        tokio::select! {
            () = tokio::time::sleep(restart_delay) => {}
            () = shared.shutdown.cancelled() => return None,
        }
        let directory = Arc::clone(&shared.scratch_pool.root);
        match SupervisorHandle::spawn(shared.options.clone(), shared.marker.clone(), directory) {
            Ok(supervisor) => return Some(supervisor),
            Err(error) => tracing::error!(%error, "cannot start the supervisor"),
        }
        restart_delay = (restart_delay * 2).min(RESTART_WAIT_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn message_larger_than_socket_buffer_arrives_intact() {
        let (node_end, mut supervisor_end) = UnixStream::pair().unwrap();
        node_end.set_nonblocking(true).unwrap();
        let bytes: Vec<u8> = (0..1_000_000_u32).flat_map(u32::to_le_bytes).collect();

        let mut writing = Box::pin(write_all(&node_end, &bytes));
        assert!(futures::poll!(&mut writing).is_pending(), "nobody reads yet");

        let reader = std::thread::spawn(move || {
            let mut read = Vec::new();
            supervisor_end.read_to_end(&mut read).map(|_| read)
        });
        writing.await.unwrap();
        drop(node_end);

        assert!(reader.join().unwrap().unwrap() == bytes);
    }
}

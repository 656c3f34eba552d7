//! Runs a real node as a child process of a test.

use std::{
    env,
    ffi::{OsStr, OsString},
    fs::{self, DirBuilder, File},
    io,
    net::TcpListener,
    os::unix::fs::DirBuilderExt,
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use raftq_api::endpoints::{AdvanceClock, AdvanceClockRequest, ListQueues, ShowIdle};
use tokio::time::Instant;

use crate::{Client, ClientError, Options, request::millis};

/// Generous, because a loaded machine should not fail a test.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Another process can take a free port before the node binds it.
const STARTS_MAX: usize = 3;
const DATA_DIRECTORY: &str = "data";
const LOG_FILE: &str = "node.log";

/// A real, empty single-node cluster on a free loopback port. Dropping it kills the node and deletes its data.
pub struct TestNode {
    // The fields are dropped in this order, so the node has stopped before its directory is removed.
    process: Process,
    directory: Directory,
    address: String,
}

struct Process {
    child: Child,
    /// Keeps the thread that started the child alive.
    _parent_thread: mpsc::Sender<()>,
}

struct Directory(PathBuf);

impl TestNode {
    /// Starts the binary in `RAFTQ_BIN`, or else the `raftq` on the `PATH`, and waits until the node is the leader.
    ///
    /// # Errors
    /// If the binary is missing or the node does not start. The message includes the node's log.
    pub async fn start() -> io::Result<Self> {
        let binary = env::var_os("RAFTQ_BIN").filter(|path| !path.is_empty());
        Self::start_binary(binary.unwrap_or_else(|| OsString::from("raftq"))).await
    }

    /// Like [`TestNode::start`], with this binary.
    pub async fn start_binary(binary: impl AsRef<OsStr>) -> io::Result<Self> {
        let mut log = String::new();
        for _ in 0..STARTS_MAX {
            let mut node = Self::spawn(binary.as_ref())?;
            let deadline = Instant::now() + TIMEOUT;
            while node.process.child.try_wait()?.is_none() {
                if node.is_ready().await {
                    return Ok(node);
                }
                if Instant::now() >= deadline {
                    let message = format!("cannot start a test node in time; its log is:\n{}", node.log());
                    return Err(io::Error::new(io::ErrorKind::TimedOut, message));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            log = node.log();
        }
        Err(io::Error::other(format!("cannot start a test node: it exited; its log is:\n{log}")))
    }

    /// Creates a client of this node. The client ignores the environment.
    pub fn client(&self) -> Client {
        self.client_with_timeout(TIMEOUT)
    }

    /// Returns the node's URL, for `RAFTQ_SERVER` or [`ClientBuilder::servers`](crate::ClientBuilder::servers).
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Skips time, and returns once the delays, retries, sleeps and schedules in that time are due. Running jobs keep
    /// their leases.
    ///
    /// A sleep begins when its workflow reaches it, so call [`TestNode::wait_until_idle`] first.
    pub async fn advance(&self, duration: Duration) -> Result<(), ClientError> {
        let request = AdvanceClockRequest { advance_ms: millis(duration) };
        self.client().endpoint(AdvanceClock).body(&request).send().await?;
        Ok(())
    }

    /// Waits until no job is running or ready to run.
    ///
    /// # Errors
    /// If that takes more than a minute, for example because no worker serves a job.
    pub async fn wait_until_idle(&self) -> Result<(), ClientError> {
        let client = self.client();
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let activity = client.endpoint(ShowIdle).send().await?;
            if activity.idle {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(ClientError::Usage(format!(
                    "the node is not idle: {} running and {} ready jobs remain; check that a worker serves them",
                    activity.running, activity.ready
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn spawn(binary: &OsStr) -> io::Result<Self> {
        let directory = Directory::create()?;
        let [api, peer] = free_addresses()?;
        let log = File::create(directory.0.join(LOG_FILE))?;
        let mut command = Command::new(binary);
        command.args(["node", "--test-clock", "--api", &api, "--peer", &peer, "--data-dir"]);
        command.arg(directory.0.join(DATA_DIRECTORY)).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        for (name, _) in env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"RAFTQ_")) {
            command.env_remove(name);
        }
        let process = Process::spawn(command).map_err(|error| {
            let message = format!("cannot run {}: {error}; install raftq or set RAFTQ_BIN", binary.display());
            io::Error::new(error.kind(), message)
        })?;
        Ok(Self { process, directory, address: format!("http://{api}") })
    }

    /// The node creates its data directory after it has bound its ports. Until then, another server might respond.
    async fn is_ready(&self) -> bool {
        self.directory.0.join(DATA_DIRECTORY).exists()
            && self.client_with_timeout(Duration::from_secs(1)).endpoint(ListQueues).execute().await.is_ok()
    }

    fn client_with_timeout(&self, timeout: Duration) -> Client {
        let options = Options { timeout, patience: Duration::MAX, ..Options::new(vec![self.address.clone()]) };
        Client::new(options).expect("a valid address")
    }

    fn log(&self) -> String {
        fs::read_to_string(self.directory.0.join(LOG_FILE)).unwrap_or_default()
    }
}

impl Process {
    /// Linux kills the child when the thread that started it exits, even if the test is killed. A node can outlive the
    /// calling thread, so it gets a thread of its own.
    fn spawn(mut command: Command) -> io::Result<Self> {
        #[cfg(target_os = "linux")]
        // SAFETY: the closure makes one system call, which is safe between fork and exec.
        unsafe {
            std::os::unix::process::CommandExt::pre_exec(&mut command, || {
                libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
                Ok(())
            });
        }
        let (sender, spawned) = mpsc::channel();
        let (parent_thread, dropped) = mpsc::channel::<()>();
        thread::Builder::new().name("raftq-test-node".into()).spawn(move || {
            if sender.send(command.spawn()).is_ok() {
                // Nothing is ever sent, so this returns when the process is dropped.
                let _ = dropped.recv();
            }
        })?;
        Ok(Self { child: spawned.recv().map_err(io::Error::other)??, _parent_thread: parent_thread })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The node might have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Directory {
    fn create() -> io::Result<Self> {
        let path = env::temp_dir().join(format!("raftq-{:016x}", rand::random::<u64>()));
        DirBuilder::new().mode(0o700).create(&path)?;
        Ok(Self(path))
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        // Leftover temporary files are no reason to fail a test.
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn free_addresses() -> io::Result<[String; 2]> {
    let first = TcpListener::bind("127.0.0.1:0")?;
    let second = TcpListener::bind("127.0.0.1:0")?;
    Ok([first.local_addr()?.to_string(), second.local_addr()?.to_string()])
}

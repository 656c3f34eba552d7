//! One node: a child process, its configuration, its data and its log.

use std::{
    collections::BTreeSet,
    fs::{self, File, OpenOptions},
    net::{Ipv4Addr, TcpListener},
    os::unix::{fs::PermissionsExt, process::ExitStatusExt},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::Mutex,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::{wait::eventually, wires::Wires};

/// Ports are chosen below the range that the kernel gives to outgoing connections. A port from `bind(0)` would be in
/// that range, and any client could take it while its node restarts.
const PORTS: std::ops::Range<u16> = 10_000..32_000;

pub struct Node {
    pub id: u64,
    pub api: String,
    pub peer: String,
    directory: PathBuf,
    /// A library that is loaded before the C library.
    preload: Option<PathBuf>,
    /// The number of threads that serve requests, if it is not the default for this machine.
    pub runtime_threads: Option<u32>,
    wall_offset_ms: Mutex<Option<i64>>,
    /// The binary of another version of the product.
    program: Mutex<Option<PathBuf>>,
    /// The wires between this node and its peers, and the address at which peers reach the node through them.
    wires: Option<(Wires, String)>,
    child: Mutex<Option<Child>>,
}

impl Node {
    /// A node with free ports. The cluster writes its configuration, because it knows all members.
    pub fn new(id: u64, directory: &Path) -> Self {
        Self::at(id, free_address(), free_address(), directory)
    }

    /// A node at given addresses.
    pub fn at(id: u64, api: String, peer: String, directory: &Path) -> Self {
        Self {
            id,
            api,
            peer,
            directory: directory.to_owned(),
            preload: None,
            runtime_threads: None,
            wires: None,
            wall_offset_ms: Mutex::new(None),
            program: Mutex::new(None),
            child: Mutex::new(None),
        }
    }

    /// Loads this library from the next start on.
    pub fn preload(&mut self, library: &Path) {
        self.preload = Some(library.to_owned());
    }

    /// Runs this binary from the next start on. `None` is the one under test.
    pub fn runs(&self, program: Option<&Path>) {
        *self.program.lock().expect("no test panics while it holds this") = program.map(Path::to_owned);
    }

    /// Runs the binary under test from the next start on, after this line of shell.
    pub fn runs_after(&self, line: &str) {
        let program = self.directory.join(format!("node{}.sh", self.id));
        let script = format!("#!/bin/sh\n{line}\nexec {} \"$@\"\n", env!("CARGO_BIN_EXE_raftq"));
        fs::write(&program, script).expect("a file can be written");
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).expect("its owner may change it");
        self.runs(Some(&program));
    }

    /// Makes the node's wall clock wrong by `ms`, from the next start on.
    pub fn wall_clock_off_by(&self, ms: i64) {
        *self.wall_offset_ms.lock().expect("no test panics while it holds this") = Some(ms);
    }

    /// Puts a wire before the listener for peers.
    pub fn wire(&mut self, wires: &Wires) {
        self.wires = Some((wires.clone(), wires.lay(self.id, &self.peer)));
    }

    /// The address at which other nodes reach this one.
    pub fn advertised_peer(&self) -> &str {
        self.wires.as_ref().map_or(&self.peer, |(_, address)| address)
    }

    /// The directory of the files that cause faults of this node's machine.
    pub fn faults(&self) -> PathBuf {
        self.directory.join("faults").join(format!("node{}", self.id))
    }

    pub fn config_path(&self) -> PathBuf {
        self.directory.join(format!("node{}.toml", self.id))
    }

    pub fn data_dir(&self) -> PathBuf {
        self.directory.join("data").join(format!("node{}", self.id))
    }

    pub fn log_path(&self) -> PathBuf {
        self.directory.join(format!("node{}.log", self.id))
    }

    /// Starts the process. Does not wait until it is ready, and it may refuse to start.
    pub fn start(&self) {
        self.start_with(&["--init-if-new"]);
    }

    pub fn start_with(&self, arguments: &[&str]) {
        let mut child = self.child.lock().expect("no test panics while it holds this");
        assert!(child.is_none(), "node {} is running already", self.id);
        let process = self.spawn(arguments);
        if let Some((wires, _)) = &self.wires {
            wires.belongs(process.id(), self.id);
        }
        *child = Some(process);
    }

    fn spawn(&self, arguments: &[&str]) -> Child {
        // A sole founder would listen for two seconds whether members look for it. At its first start nobody does.
        let is_unknown = !self.log_path().exists();
        let log = append(&self.log_path());
        let offset = *self.wall_offset_ms.lock().expect("no test panics while it holds this");
        let program = self.program.lock().expect("no test panics while it holds this").clone();
        Command::new(program.unwrap_or_else(|| env!("CARGO_BIN_EXE_raftq").into()))
            .arg("node")
            .arg("--config")
            .arg(self.config_path())
            .args(arguments)
            .current_dir(&self.directory)
            .env_remove("RAFTQ_SERVER")
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a descriptor can be duplicated"))
            .stderr(log)
            .envs(is_unknown.then_some(("RAFTQ_TEST_UNKNOWN_TO_ALL", "yes")))
            .envs(self.preload.iter().map(|library| ("LD_PRELOAD", library)))
            .envs(self.runtime_threads.map(|threads| ("TOKIO_WORKER_THREADS", threads.to_string())))
            .envs(offset.iter().map(|ms| ("RAFTQ_TEST_WALL_OFFSET_MS", ms.to_string())))
            .envs(self.preload.iter().flat_map(|library| [("LD_PRELOAD", library.clone()), ("FAULTS", self.faults())]))
            .spawn()
            .expect("the binary can be started")
    }

    pub fn is_running(&self) -> bool {
        self.child.lock().expect("no test panics while it holds this").is_some()
    }

    pub fn pid(&self) -> Option<u32> {
        self.child.lock().expect("no test panics while it holds this").as_ref().map(Child::id)
    }

    /// Kills the process with SIGKILL and reaps it. Does nothing if the node is down.
    pub fn kill(&self) {
        if let Some(mut child) = self.child.lock().expect("no test panics while it holds this").take() {
            end(&mut child);
        }
    }

    /// Stops the process with SIGSTOP, as if its host froze.
    pub fn pause(&self) {
        self.signal(Signal::SIGSTOP);
    }

    pub fn resume(&self) {
        self.signal(Signal::SIGCONT);
    }

    /// Asks the node to stop, and waits until it has.
    pub fn terminate(&self, limit: Duration) -> ExitStatus {
        self.signal(Signal::SIGTERM);
        self.wait_exit(limit)
    }

    /// Waits until the process has ended by itself.
    pub fn wait_exit(&self, limit: Duration) -> ExitStatus {
        let status = eventually(&format!("node {} ends", self.id), limit, || {
            let mut child = self.child.lock().expect("no test panics while it holds this");
            child.as_mut().expect("the node was started").try_wait().expect("a child can be waited for")
        });
        self.child.lock().expect("no test panics while it holds this").take();
        status
    }

    /// The exit code if the process has ended by itself.
    pub fn exited(&self) -> Option<i32> {
        let mut child = self.child.lock().expect("no test panics while it holds this");
        let status = child.as_mut()?.try_wait().expect("a child can be waited for")?;
        Some(status.code().unwrap_or_else(|| -status.signal().unwrap_or(0)))
    }

    fn signal(&self, signal: Signal) {
        let pid = self.pid().unwrap_or_else(|| panic!("node {} is not running", self.id));
        kill(Pid::from_raw(pid as i32), signal).expect("a child that was not reaped can be signalled");
    }

    /// Deletes the data directory, as if the disk were lost.
    pub fn wipe(&self) {
        assert!(!self.is_running(), "wiping the data of a running node tests nothing");
        fs::remove_dir_all(self.data_dir()).expect("the data directory can be removed");
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}

/// SIGKILL ends a stopped process too.
fn end(child: &mut Child) {
    // The process may have ended by itself. It still has to be reaped.
    let _ = child.kill();
    child.wait().expect("a child can be waited for");
}

fn append(path: &Path) -> File {
    OpenOptions::new().create(true).append(true).open(path).expect("the log can be opened")
}

/// An address whose port is free and that this test process has not used yet. The nodes bind theirs only later.
fn free_address() -> String {
    static GIVEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    let (mut given, host) = (GIVEN.lock().expect("no holder of this lock panics"), own_host());
    let free = (0..1000)
        .map(|_| rand::random_range(PORTS))
        .find(|port| given.insert(*port) && TcpListener::bind((host, *port)).is_ok());
    format!("{host}:{}", free.expect("one of a thousand ports is free"))
}

/// Each test process has its own loopback address. With a shared one, another test's cluster could take the port of a
/// killed node and answer in its place.
fn own_host() -> Ipv4Addr {
    let [high, middle, low] = [16, 8, 0].map(|shift| (std::process::id() >> shift) as u8);
    Ipv4Addr::new(127, high | 128, middle, low)
}

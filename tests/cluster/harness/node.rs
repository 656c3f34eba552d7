//! Manages a node's process, configuration, data and log.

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

use super::{
    cli::BINARY,
    wait::{await_stopped, eventually},
    wires::{Plug, Wires},
};

/// These ports are below the kernel's ephemeral range. A port from `bind(0)` would be in that range, so an outgoing
/// connection could take the port while its node restarts.
const PORTS: std::ops::Range<u16> = 10_000..32_000;

pub struct Node {
    pub id: u64,
    pub api: String,
    pub peer: String,
    directory: PathBuf,
    /// The library for `LD_PRELOAD`.
    preload: Option<PathBuf>,
    /// Overrides the default number of runtime threads.
    pub runtime_threads: Option<u32>,
    wall_offset_ms: Mutex<Option<i64>>,
    /// Overrides the binary under test.
    program: Mutex<Option<PathBuf>>,
    /// What identifies this node to the proxies, and the proxy address at which peers reach this node.
    wires: Option<(Plug, String)>,
    child: Mutex<Option<Child>>,
}

impl Node {
    /// Creates a node on free ports. The cluster writes the configuration, which lists all members.
    pub fn new(id: u64, directory: &Path) -> Self {
        Self::at(id, free_address(), free_address(), directory)
    }

    /// Creates a node at fixed addresses.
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

    /// Preloads `library` on subsequent starts.
    pub fn preload(&mut self, library: &Path) {
        self.preload = Some(library.to_owned());
    }

    /// Selects the binary for subsequent starts. `None` selects the binary under test.
    pub fn set_program(&self, program: Option<&Path>) {
        *self.program.lock().expect("no holder of this lock panics") = program.map(Path::to_owned);
    }

    /// On subsequent starts, runs a shell command and then executes the binary under test in the same process.
    pub fn set_shell_prelude(&self, line: &str) {
        let program = self.directory.join(format!("node{}.sh", self.id));
        let script = format!("#!/bin/sh\n{line}\nexec {BINARY} \"$@\"\n");
        fs::write(&program, script).expect("a file can be written");
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).expect("its owner may change it");
        self.set_program(Some(&program));
    }

    /// Offsets the node's wall clock by `ms` on subsequent starts.
    pub fn set_wall_clock_offset(&self, ms: i64) {
        *self.wall_offset_ms.lock().expect("no holder of this lock panics") = Some(ms);
    }

    /// Places a proxy in front of the peer listener.
    pub fn wire(&mut self, wires: &Wires) {
        self.wires = Some((Plug::new(self.id, &self.directory), wires.start_proxy(self.id, &self.peer)));
    }

    /// Returns the address that peers connect to.
    pub fn advertised_peer(&self) -> &str {
        self.wires.as_ref().map_or(&self.peer, |(_, address)| address)
    }

    /// Returns the directory of the control files for fault injection.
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

    /// Starts the process without waiting for readiness. The node can still fail to start.
    pub fn start(&self) {
        self.start_with(&["--init-if-new"]);
    }

    pub fn start_with(&self, arguments: &[&str]) {
        let mut child = self.child.lock().expect("no holder of this lock panics");
        assert!(child.is_none(), "node {} is already running", self.id);
        *child = Some(self.spawn(arguments));
    }

    fn spawn(&self, arguments: &[&str]) -> Child {
        // A single initial member normally waits two seconds for peers of an existing cluster. Skip that wait on the
        // first start, when no peers can exist.
        let is_unknown = !self.log_path().exists();
        let log = append(&self.log_path());
        let offset = *self.wall_offset_ms.lock().expect("no holder of this lock panics");
        let program = self.program.lock().expect("no holder of this lock panics").clone();
        let plug = self.wires.as_ref().map(|(plug, _)| plug);
        let faults = self.preload.iter().map(|library| library.display().to_string());
        let libraries: Vec<String> = faults.chain(plug.map(|plug| plug.library.clone())).collect();

        Command::new(program.unwrap_or_else(|| BINARY.into()))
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
            .envs((!libraries.is_empty()).then(|| ("LD_PRELOAD", libraries.join(":"))))
            .envs(plug.map(|plug| ("WIRE_SOURCE", &plug.source)))
            .envs(self.runtime_threads.map(|threads| ("TOKIO_WORKER_THREADS", threads.to_string())))
            .envs(offset.iter().map(|ms| ("RAFTQ_TEST_WALL_OFFSET_MS", ms.to_string())))
            .envs(self.preload.is_some().then(|| ("FAULTS", self.faults())))
            .spawn()
            .expect("the binary can be started")
    }

    pub fn is_running(&self) -> bool {
        self.child.lock().expect("no holder of this lock panics").is_some()
    }

    pub fn pid(&self) -> Option<u32> {
        self.child.lock().expect("no holder of this lock panics").as_ref().map(Child::id)
    }

    /// Kills the process with SIGKILL and reaps it. Does nothing if the node is down.
    pub fn kill(&self) {
        if let Some(mut child) = self.child.lock().expect("no holder of this lock panics").take() {
            end(&mut child);
        }
    }

    /// Stops the process with SIGSTOP, as if its host froze.
    pub fn pause(&self) {
        self.signal(Signal::SIGSTOP);
        await_stopped(self.running_pid());
    }

    pub fn resume(&self) {
        self.signal(Signal::SIGCONT);
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub fn terminate(&self, limit: Duration) -> ExitStatus {
        self.signal(Signal::SIGTERM);
        self.wait_exit(limit)
    }

    /// Waits for the process to exit.
    pub fn wait_exit(&self, limit: Duration) -> ExitStatus {
        let status = eventually(&format!("node {} ends", self.id), limit, || {
            let mut child = self.child.lock().expect("no holder of this lock panics");
            child.as_mut().expect("the node was started").try_wait().expect("a child can be waited for")
        });
        self.child.lock().expect("no holder of this lock panics").take();
        status
    }

    /// Returns the exit code, or the negated signal number, if the process has exited.
    pub fn exited(&self) -> Option<i32> {
        let mut child = self.child.lock().expect("no holder of this lock panics");
        let status = child.as_mut()?.try_wait().expect("a child can be waited for")?;
        Some(status.code().unwrap_or_else(|| -status.signal().unwrap_or(0)))
    }

    fn signal(&self, signal: Signal) {
        kill(self.running_pid(), signal).expect("an unreaped child can be signaled");
    }

    fn running_pid(&self) -> Pid {
        Pid::from_raw(self.pid().unwrap_or_else(|| panic!("node {} is not running", self.id)) as i32)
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

/// Kills and reaps a process. SIGKILL also terminates a suspended process.
fn end(child: &mut Child) {
    // The process may have exited already, but must still be reaped.
    let _ = child.kill();
    child.wait().expect("a child can be waited for");
}

fn append(path: &Path) -> File {
    OpenOptions::new().create(true).append(true).open(path).expect("the log can be opened")
}

/// Returns a free address. Nodes bind their ports later, so no port is returned twice in this process.
fn free_address() -> String {
    static GIVEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    let mut given = GIVEN.lock().expect("no holder of this lock panics");
    let host = own_host();
    let free = (0..1000)
        .map(|_| rand::random_range(PORTS))
        .find(|port| given.insert(*port) && TcpListener::bind((host, *port)).is_ok());
    format!("{host}:{}", free.expect("one of a thousand ports is free"))
}

/// Returns a loopback address that is unique to this test process. With a shared address, another test's cluster could
/// take the port of a killed node and respond in its place.
fn own_host() -> Ipv4Addr {
    let [high, middle, low] = [16, 8, 0].map(|shift| (std::process::id() >> shift) as u8);
    Ipv4Addr::new(127, high | 128, middle, low)
}

//! A `raftq` process that is not a node, for example a remote worker.

use std::{
    fs::File,
    path::Path,
    process::{Child, Stdio},
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::{
    cli::{BINARY, Cli},
    cluster::Cluster,
    wait::{await_stopped, eventually},
};

/// A running `raftq` command, which is killed on drop.
pub struct Process(Child);

impl Process {
    /// Starts the command as a client of the whole cluster. Its output goes to `NAME.log` in the cluster's directory.
    pub fn start(cluster: &Cluster, name: &str, arguments: &[&str]) -> Self {
        Self::start_version(Path::new(BINARY), cluster, name, arguments)
    }

    /// Starts the command with another version of raftq.
    pub fn start_version(program: &Path, cluster: &Cluster, name: &str, arguments: &[&str]) -> Self {
        Self::spawn(program, cluster, name, &[], arguments)
    }

    /// Starts the command with additional environment variables.
    pub fn start_with(cluster: &Cluster, name: &str, environment: &[(&str, &str)], arguments: &[&str]) -> Self {
        Self::spawn(Path::new(BINARY), cluster, name, environment, arguments)
    }

    fn spawn(program: &Path, cluster: &Cluster, name: &str, environment: &[(&str, &str)], arguments: &[&str]) -> Self {
        let log = File::create(cluster.directory().join(format!("{name}.log"))).expect("the log can be created");
        let child = Cli::of_program(program, arguments)
            .client_of(cluster)
            .envs(environment)
            .into_command()
            .stdout(log.try_clone().expect("a descriptor can be duplicated"))
            .stderr(log)
            .spawn();
        Self(child.expect("the binary can be started"))
    }

    /// Runs the command to completion as a client of the whole cluster. Returns the exit code and standard output.
    pub fn output(cluster: &Cluster, arguments: &[&str]) -> (Option<i32>, String) {
        Self::output_with(cluster, &[], arguments)
    }

    /// Runs the command to completion. Returns the exit code and standard error.
    pub fn stderr(cluster: &Cluster, arguments: &[&str]) -> (Option<i32>, String) {
        let log = cluster.directory().join(format!("said-{:08x}.log", rand::random::<u32>()));
        let file = File::create(&log).expect("the log can be created");
        let status = Cli::new(arguments)
            .servers(&cluster.servers().join(","))
            .into_command()
            .stdout(Stdio::null())
            .stderr(file)
            .status()
            .expect("the binary can be started");
        (status.code(), std::fs::read_to_string(log).expect("the text is readable"))
    }

    /// Like [`Self::output`], with additional environment variables.
    pub fn output_with(cluster: &Cluster, environment: &[(&str, &str)], arguments: &[&str]) -> (Option<i32>, String) {
        let output = Cli::new(arguments)
            .client_of(cluster)
            .envs(environment)
            .into_command()
            .stderr(Stdio::inherit())
            .output()
            .expect("the binary can be started");
        (output.status.code(), String::from_utf8(output.stdout).expect("the bytes are UTF-8"))
    }

    pub fn pid(&self) -> u32 {
        self.0.id()
    }

    pub fn hang_up(&self) {
        self.signal(Signal::SIGHUP);
    }

    pub fn interrupt(&self) {
        self.signal(Signal::SIGINT);
    }

    pub fn terminate(&self) {
        self.signal(Signal::SIGTERM);
    }

    pub fn pause(&self) {
        self.signal(Signal::SIGSTOP);
        await_stopped(Pid::from_raw(self.pid() as i32));
    }

    pub fn resume(&self) {
        self.signal(Signal::SIGCONT);
    }

    /// Waits until the process has installed a handler for `signal`.
    pub fn await_handler(&self, signal: Signal) {
        eventually("it catches the signal", Duration::from_secs(30), || {
            let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).ok()?;
            let caught = u64::from_str_radix(status.lines().find_map(|line| line.strip_prefix("SigCgt:"))?.trim(), 16);
            (caught.ok()? & (1 << (signal as i32 - 1)) != 0).then_some(())
        });
    }

    /// Sends `signal`, waits up to `limit` for the process to exit, and returns the exit code.
    pub fn end_with(self, signal: Signal, limit: Duration) -> Option<i32> {
        self.signal(signal);
        self.ended(limit)
    }

    /// Waits for the process to exit. Returns `None` if a signal terminated the process.
    pub fn ended(mut self, limit: Duration) -> Option<i32> {
        let child = &mut self.0;
        let ended = eventually("the process ends", limit, || child.try_wait().expect("a child can be waited for"));
        ended.code()
    }

    fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.0.id() as i32), signal).expect("an unreaped child can be signaled");
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have exited already, but must still be reaped.
        let _ = self.0.kill();
        self.0.wait().expect("a child can be waited for");
    }
}

//! A cluster on loopback addresses that `raftq cluster init --host` and `raftq join` have set up with `--dir`.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;

use super::{Cli, Cluster, Load, SETTLE, eventually};

/// Kills the background processes whose directories are in this directory when it is dropped.
pub struct BackgroundProcesses(pub PathBuf);

pub struct JoinedCluster {
    _processes: BackgroundProcesses,
    /// Is never started, and provides only a directory and free addresses.
    pub layout: Cluster,
}

impl Drop for BackgroundProcesses {
    fn drop(&mut self) {
        for machine in fs::read_dir(&self.0).into_iter().flatten().flatten() {
            for name in ["worker", "node"] {
                kill_background(&machine.path().join(name).with_extension("pid"));
                if let Ok(log) = fs::read_to_string(machine.path().join(name).with_extension("log")) {
                    let last: Vec<&str> = log.lines().rev().take(25).collect();
                    println!("--- {}", machine.path().display());
                    last.iter().rev().for_each(|line| println!("{line}"));
                }
            }
        }
    }
}

/// A background process locks its PID file, so an ID is used only while it still belongs to that process.
fn kill_background(pid_file: &Path) {
    let Ok(file) = File::open(pid_file) else { return };
    let pid = fs::read_to_string(pid_file).ok().and_then(|text| text.trim().parse().ok());
    if let Some(pid) = pid.filter(|_| file.try_lock().is_err()) {
        // The process may have exited in the meantime.
        let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
        super::within(SETTLE, || file.try_lock().ok());
    }
}

impl JoinedCluster {
    /// Creates a cluster with one node, in the directory `m1`. There are addresses for six machines.
    pub fn init(lifetime: &str) -> Self {
        let mut layout = Cluster::builder().configure();
        (4..=6).for_each(|id| {
            layout.configure_new_node(id);
        });
        let cluster = Self { _processes: BackgroundProcesses(layout.directory().to_owned()), layout };
        cluster
            .shell(&format!("raftq cluster init --host 127.0.0.1 --lifetime {lifetime} {}", cluster.node_flags(1)))
            .run_ok();
        cluster
    }

    /// Prepares a shell line that runs in the cluster's directory, as its administrator.
    pub fn shell(&self, line: &str) -> Cli {
        administrator_shell(self.layout.directory(), line)
    }

    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        self.shell(line).run_ok().stdout.trim().to_owned()
    }

    #[track_caller]
    pub fn json(&self, line: &str) -> Value {
        self.shell(line).run_ok().json()
    }

    pub fn path(&self, below: &str) -> PathBuf {
        self.layout.directory().join(below)
    }

    /// The flags that place a node on a machine.
    pub fn node_flags(&self, machine: u64) -> String {
        let node = self.layout.node(machine);
        format!("--dir m{machine} --api {} --peer {}", node.api, node.peer)
    }

    /// Adds the nodes `m2` and `m3`, and the worker `w1`.
    pub fn grow(&self) {
        for machine in [2, 3] {
            self.run(&format!("$(raftq cluster join-command) {}", self.node_flags(machine)));
        }
        self.run("$(raftq cluster join-command --worker) --dir w1");
    }

    /// Kills the node or the worker in this directory.
    pub fn kill(&self, machine: &str) {
        for name in ["worker.pid", "node.pid"] {
            kill_background(&self.path(machine).join(name));
        }
    }

    /// Starts a node again as `raftq join` does, with the lock on its PID file.
    pub fn start_node(&self, machine: &str, flags: &str) {
        let node = format!("raftq node --config {machine}/node.toml {flags}");
        self.run(&format!(
            "exec 3<{machine}/node.pid; flock 3; {node} <&3 >>{machine}/node.log 2>&1 & echo $! >{machine}/node.pid"
        ));
    }

    /// Waits until there are `count` members, and all are reachable voters. Returns the status.
    #[track_caller]
    pub fn await_voters(&self, count: usize) -> Value {
        eventually("all members are reachable voters", SETTLE, || {
            let status: Value = serde_json::from_str(&self.shell("raftq --json cluster status").run().stdout).ok()?;
            let members = status["members"].as_array()?;
            let is_ready = |member: &Value| member["role"] == "voter" && member["reachable"] == true;
            (members.len() == count && members.iter().all(is_ready)).then(|| status.clone())
        })
    }

    /// Starts a load that opens a new connection for each job, and waits for the job.
    pub fn load(&self) -> Load {
        let directory = self.layout.directory().to_owned();
        Load::start(move || drop(administrator_shell(&directory, "raftq --timeout 60s submit --wait -- true").run_ok()))
    }
}

fn administrator_shell(directory: &Path, line: &str) -> Cli {
    let shell = Cli::in_shell("sh", line).current_dir(directory).env("RAFTQ_PROFILE", "test");
    shell.env("RAFTQ_CREDENTIALS", directory.join("m1/admin"))
}

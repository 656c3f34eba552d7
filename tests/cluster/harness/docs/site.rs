//! Simulates the machines of docs/operations/ with the test harness.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use nix::sys::signal::Signal;

use super::examples::run_example;
use crate::harness::{Call, Cluster, Node, Process, SETTLE, eventually};

/// The arguments that the worker's systemd unit uses.
const WORKER: [&str; 5] = ["worker", "--queue", "remote", "--slots", "4"];
/// The maximum lag of a node that has caught up under load.
const NEAR_0: u64 = 20;

pub struct Site {
    /// `raftq-worker.service` on machine 1.
    worker: RefCell<Option<Process>>,
    /// Maps each machine to the ID of its node. In the documentation, machine N has the address 10.0.0.N.
    machines: BTreeMap<u64, u64>,
    /// The variables that the operator has exported.
    exports: Vec<(&'static str, String)>,
    pub cluster: Cluster,
}

impl Site {
    pub fn new(cluster: Cluster) -> Self {
        let site = Self::without_worker(cluster);
        site.start_worker();
        site
    }

    pub fn without_worker(cluster: Cluster) -> Self {
        let machines = cluster.nodes.iter().map(|node| (node.id, node.id)).collect();
        Self { worker: RefCell::default(), machines, exports: Vec::new(), cluster }
    }

    /// Records that `node` now runs on `machine`.
    pub fn place(&mut self, node: u64, machine: u64) {
        self.machines.insert(machine, node);
    }

    pub fn export(&mut self, variable: &'static str, value: &Path) {
        self.exports.push((variable, value.display().to_string()));
    }

    pub fn node(&self, machine: u64) -> &Node {
        self.cluster.node(self.machines[&machine])
    }

    /// Returns the documented paths and addresses, each with its replacement for the test.
    fn translations(&self, machine: u64) -> Vec<(String, String)> {
        let directory = self.cluster.directory();
        let mut table: Vec<(String, String)> = [
            ("sudo ", String::new()),
            ("-o raftq ", String::new()),
            ("/etc/raftq/", format!("{}/etc-", directory.display())),
            ("/usr/bin/", String::new()),
            ("/var/lib/raftq-backup", self.backups().display().to_string()),
            ("/var/lib/raftq", self.node(machine).data_dir().display().to_string()),
        ]
        .map(|(documented, actual)| (documented.to_owned(), actual))
        .into();
        for (&machine, &id) in &self.machines {
            let node = self.cluster.node(id);
            table.push((format!("10.0.0.{machine}:7401"), node.api.clone()));
            table.push((format!("10.0.0.{machine}:7501"), node.peer.clone()));
            let (host, _) = node.api.split_once(':').expect("host and port");
            table.push((format!("--host 10.0.0.{machine} "), format!("--host {host} ")));
        }
        table
    }

    fn translated(&self, machine: u64, typed: &str) -> String {
        let typed = typed.split_once(" #").map_or(typed, |(command, _)| command).trim();
        let table = self.translations(machine);
        table.iter().fold(typed.to_owned(), |command, (documented, actual)| command.replace(documented, actual))
    }

    /// Runs a documented command on a machine, and returns its output. Panics if the command fails.
    pub fn run(&self, machine: u64, typed: &str) -> String {
        let command = self.translated(machine, typed);
        match command.split(' ').collect::<Vec<_>>()[..] {
            ["systemctl", "stop", ref units @ ..] => units.iter().for_each(|unit| self.stop(machine, unit)),
            ["systemctl", "restart", "raftq"] => {
                self.stop(machine, "raftq");
                self.start(machine);
            }
            ["systemctl", "enable", "--now", "raftq-backup.timer"] | ["systemctl", "start", "raftq-backup"] => {
                self.back_up();
            }
            ["raftq" | "mv" | "install" | "(umask", ..] => return self.shell(&command),
            _ => panic!("`{typed}`: tests/cluster/harness/docs/site.rs does not know what this means here"),
        }
        String::new()
    }

    fn shell(&self, command: &str) -> String {
        let exports = self.exports.iter().map(|(variable, value)| format!("export {variable}='{value}'; "));
        let output = run_example(&self.cluster, &format!("{}{command}", exports.collect::<String>()));
        output.combined()
    }

    pub fn stop(&self, machine: u64, unit: &str) {
        match unit {
            "raftq" => {
                let node = self.node(machine);
                let ended = self.node(machine).terminate(SETTLE);
                assert!(ended.success(), "node {} ended with {ended}", node.id);
            }
            "raftq-worker" if machine == 1 => {
                let ended = self.worker.take().map(|worker| worker.end_with(Signal::SIGTERM, SETTLE));
                assert_eq!(ended, Some(Some(0)), "the worker did not exit cleanly");
            }
            "raftq-worker" => {}
            _ => panic!("there is no unit {unit}"),
        }
    }

    /// Starts the node as its systemd unit does, and waits until the node is listening.
    pub fn start(&self, machine: u64) {
        let node = self.node(machine);
        node.start_with(&[]);
        let client = self.cluster.client_of(node);
        eventually(&format!("node {} has started", node.id), SETTLE, || {
            client.once(&node.api, &Call::get("/healthz")).ok().map(drop)
        });
    }

    pub fn start_worker(&self) {
        self.worker.replace(Some(Process::start(&self.cluster, "worker", &WORKER)));
    }

    /// Returns the directory that `raftq-backup.service` writes to.
    pub fn backups(&self) -> PathBuf {
        self.cluster.directory().join("backups")
    }

    /// Runs the command of `raftq-backup.service` with the unit's environment.
    fn back_up(&self) {
        let unit = Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging/raftq-backup.service");
        let unit = fs::read_to_string(unit).expect("the unit exists");
        let setting = |name: &str| {
            let line = unit.lines().find_map(|line| line.strip_prefix(name)).expect("the unit says so");
            self.translated(1, line)
        };
        fs::create_dir_all(self.backups()).expect("a directory can be created");
        run_example(&self.cluster, &format!("export {}; {}", setting("Environment="), setting("ExecStart=")));
    }

    /// Runs `raftq cluster status` until it shows this machine's node as reachable with a lag near 0.
    pub fn wait_for_catch_up(&self, machine: u64, status: &str) {
        let id = self.node(machine).id.to_string();
        let words = status.split(' ').skip(1).collect::<Vec<_>>();
        eventually(&format!("`{status}` shows node {id} without a lag"), SETTLE, || {
            let exports: Vec<_> = self.exports.iter().map(|(variable, value)| (*variable, value.as_str())).collect();
            let (_, shown) = Process::output_with(&self.cluster, &exports, &words);
            let rows = shown.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
            let row = rows.into_iter().find(|row| row.first() == Some(&id.as_str()) && row.len() == 8)?;
            (row[4] == "true" && row[6].parse::<u64>().is_ok_and(|lag| lag <= NEAR_0)).then_some(())
        });
    }
}

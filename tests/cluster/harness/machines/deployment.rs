//! The cluster of the deployment guide: nodes on machines 1 to 3, and a worker on machine 4.

use serde_json::Value;
use tempfile::TempDir;

use super::Machines;
use crate::harness::{
    CliOutput, Fault, SETTLE, compile_library, docs::examples::console_blocks, eventually, faults::SOURCE,
};

pub struct Deployment {
    machines: Machines,
    /// Root can use this directory on every machine.
    shared: TempDir,
}

impl Deployment {
    /// Starts machines that have only the package.
    pub fn install(count: usize) -> Self {
        Self { machines: Machines::start(count), shared: tempfile::tempdir().expect("a directory") }
    }

    /// Returns the output of `raftq cluster init`.
    pub fn follow_guide(&self) -> String {
        let blocks = console_blocks("docs/operations/deployment.md", "\n## Three machines from scratch\n");
        let guide: Vec<String> = blocks.into_iter().flatten().map(|example| example.command).collect();
        let [_install, init, join_node, join_worker, ..] = &guide[..] else { panic!("steps are missing") };

        let printed = self.run(1, init).stdout;
        for (machine, join) in [(2, join_node), (3, join_node), (4, join_worker)] {
            let start = join.strip_suffix("TOKEN").expect("a placeholder");
            self.run(
                machine,
                printed.lines().map(str::trim).find(|line| line.starts_with(start)).expect("the line was printed"),
            );
        }
        printed
    }

    /// Runs a line as root if any part of it uses `sudo`.
    pub fn attempt(&self, machine: usize, line: &str) -> CliOutput {
        println!("machine{machine}$ {line}");
        if line.contains("sudo ") {
            self.machines.shell(machine, &format!("sudo {}", line.replace("sudo ", ""))).run()
        } else {
            self.machines.shell(machine, line).run()
        }
    }

    #[track_caller]
    pub fn run(&self, machine: usize, line: &str) -> CliOutput {
        let output = self.attempt(machine, line);
        assert_eq!(output.code, 0, "{line}: {output:?}");
        output
    }

    #[track_caller]
    pub fn assert_fails(&self, machine: usize, line: &str, message: &str) {
        let output = self.attempt(machine, line);
        assert_ne!(output.code, 0, "{line}: {output:?}");
        assert!(output.stderr.contains(message), "{line}: {output:?}");
    }

    /// Repeats a command until it prints `text`.
    #[track_caller]
    pub fn await_output(&self, machine: usize, line: &str, text: &str) {
        let prints = || self.attempt(machine, line).combined().contains(text).then_some(());
        eventually(&format!("`{line}` prints `{text}`"), SETTLE, prints);
    }

    #[track_caller]
    pub fn await_log(&self, machine: usize, text: &str) {
        self.await_output(machine, "sudo cat /run/raftq.log", text);
    }

    /// Waits until the members are reachable voters on exactly these machines, and then runs a job on the worker.
    #[track_caller]
    pub fn assert_serves(&self, nodes: &[usize]) {
        eventually(&format!("the voters are on the machines {nodes:?}"), SETTLE, || {
            let status: Value =
                serde_json::from_str(&self.attempt(nodes[0], "sudo raftq --json cluster status").stdout).ok()?;
            let members = status["members"].as_array()?;
            let votes = |machine: &usize| {
                let member = members.iter().find(|member| member["api"] == format!("10.0.0.{machine}:7401"));
                member.is_some_and(|member| member["role"] == "voter" && member["reachable"] == true)
            };
            (members.len() == nodes.len() && nodes.iter().all(votes)).then_some(())
        });
        self.run(nodes[0], "sudo raftq --timeout 60s submit --cwd / --wait -- true");
    }

    /// Copies files with their owners. Relative paths are in root's home directory.
    pub fn copy(&self, from: usize, to: usize, paths: &str) {
        let archive = self.shared.path().join("copy.tar");
        self.run(from, &format!("sudo tar -cSPf {} {paths}", archive.display()));
        self.run(to, &format!("sudo tar -xPf {}", archive.display()));
    }

    /// Kills a machine's node, and deletes its data and every login.
    pub fn destroy(&self, machine: usize) {
        self.run(machine, "sudo systemctl kill raftq && rm -rf /var/lib/raftq /run/ann/.config /run/root/.config");
    }

    /// Sets variables for the services that start on a machine from now on.
    pub fn set_variables(&self, machine: usize, assignments: &str) {
        self.run(machine, &format!("sudo echo '{assignments}' >>/run/variables"));
    }

    /// Call this before the nodes start.
    pub fn enable_faults(&self, machines: &[usize]) {
        let library = compile_library("faults", SOURCE, self.shared.path());
        for &machine in machines {
            self.run(machine, &format!("sudo install -D {} /run/faults/library.so", library.display()));
            self.set_variables(machine, "FAULTS=/run/faults LD_PRELOAD=/run/faults/library.so");
        }
    }

    pub fn fail(&self, machine: usize, fault: Fault) {
        let (name, number) = fault.file();
        self.run(machine, &format!("sudo cd /run/faults && echo {number} >new && chmod 644 new && mv new {name}"));
    }

    pub fn clear_fault(&self, machine: usize, fault: Fault) {
        self.run(machine, &format!("sudo rm /run/faults/{}", fault.file().0));
    }
}

//! Runs the numbered steps of the manual security procedures command by command, as an operator would.
//!
//! Each node simulates a machine with separate directories. The test replaces the documented addresses and paths with
//! its own. The harness takes the role of systemd, and everything runs as one user.

use std::{
    fs::{self, OpenOptions},
    io::Write,
    path::{Path, PathBuf},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::examples::run_example;
use crate::harness::{Cluster, Node, Process, SETTLE, eventually};

const PAGES: [&str; 2] = ["docs/operations/security.md", "docs/reference/manual-setup.md"];
pub const NEW_CLUSTER: &str = "\n## A new secure cluster\n";
pub const RUNNING_CLUSTER: &str = "\n## From a running cluster to a secure one\n";

/// A numbered step, with its text and its code blocks as `(language, code)`.
#[derive(Default)]
pub struct Step {
    pub text: String,
    blocks: Vec<(String, String)>,
}

impl Step {
    /// Returns a copy of this step without `command`.
    pub fn without(&self, command: &str) -> Self {
        let left = |(language, text): &(String, String)| {
            assert!(text.contains(command), "{text}");
            (language.clone(), text.replace(&format!("$ {command}\n"), ""))
        };
        Self { text: self.text.clone(), blocks: self.blocks.iter().map(left).collect() }
    }
}

/// Returns the steps in the section `heading`.
pub fn steps(heading: &str) -> Vec<Step> {
    let page = PAGES.map(super::operations::read_page).concat();
    let (_, below) = page.split_once(heading).expect("the heading exists");
    let mut steps = Vec::<Step>::new();
    let mut is_code = false;
    for line in below.split("\n## ").next().expect("a part").lines() {
        if !is_code && line.split_once(". ").is_some_and(|(number, _)| number.parse::<u8>().is_ok()) {
            steps.push(Step::default());
        }
        let Some(step) = steps.last_mut() else { continue };
        match line.strip_prefix("```") {
            Some(language) if !is_code => step.blocks.push((language.to_owned(), String::new())),
            Some(_) => {}
            None if is_code => step.blocks.last_mut().expect("it has begun").1 += &format!("{line}\n"),
            None => step.text += &format!("{} ", line.trim()),
        }
        is_code ^= line.starts_with("```");
    }
    steps
}

/// Returns a loopback address in a form that only the C library parses as an address. raftq treats that form as a
/// hostname, and therefore considers the cluster reachable from other machines.
pub fn as_name(address: &str) -> String {
    let (host, port) = address.split_once(':').expect("host and port");
    let host: std::net::Ipv4Addr = host.parse().expect("an address");
    format!("0x{:08x}:{port}", host.to_bits())
}

/// A simulated operator who follows the documentation.
pub struct Operator<'c> {
    cluster: &'c Cluster,
    /// The shell commands that restore the first machine's session state before each command.
    shell: String,
    /// The worker that the simulated systemd has started.
    worker: Option<Process>,
}

impl<'c> Operator<'c> {
    pub fn new(cluster: &'c Cluster) -> Self {
        Self { cluster, shell: String::new(), worker: None }
    }

    pub fn follow(&mut self, step: &Step) {
        println!("{}", step.text);
        let everywhere = step.text.contains("each machine");
        let is_restart = step.blocks.iter().any(|(_, text)| text.contains("systemctl restart"));
        let last = if is_restart { self.cluster.leader().id } else { 0 };
        let mut nodes: Vec<&Node> = self.cluster.nodes.iter().filter(|node| everywhere || node.id == 1).collect();
        nodes.sort_by_key(|node| (node.id == last, node.id));
        for node in nodes {
            change_settings(node, &step.text);
            for (language, text) in &step.blocks {
                let text = self.ours(node, text);
                match language.as_str() {
                    "toml" => configure(node, &text),
                    "sh" => fs::write(self.etc(node).join("default"), text).expect("the file is writable"),
                    _ => commands(&text).for_each(|command| self.command(node, command)),
                }
            }
        }
    }

    /// Runs a command on the first machine.
    pub fn run(&self, command: &str) -> String {
        let output = run_example(self.cluster, &format!("{}{command}", self.shell));
        output.combined()
    }

    /// Changes the TLS mode of a port on every machine.
    pub fn set(&self, port: &str, from: &str, to: &str) {
        for node in &self.cluster.nodes {
            change(node, &format!("{port} = \"{from}\""), &format!("{port} = \"{to}\""));
            reload(node);
        }
    }

    /// Installs the certificates on each machine, and waits until the nodes use them.
    pub fn install_certificates(&mut self) {
        let used = |node: &Node| node.log().matches("certificates reloaded").count();
        self.follow(&steps(NEW_CLUSTER)[1]);
        let before: Vec<usize> = self.cluster.nodes.iter().map(used).collect();
        self.cluster.nodes.iter().for_each(reload);
        eventually("the nodes use them", SETTLE, || {
            self.cluster.nodes.iter().zip(&before).all(|(node, before)| used(node) > *before).then_some(())
        });
    }

    fn command(&mut self, node: &Node, command: &str) {
        match command {
            "systemctl enable --now raftq" => {
                node.start_with(&[]);
                eventually("systemd hears that the node serves", SETTLE, || {
                    node.log().contains("node serves").then_some(())
                });
            }
            "systemctl restart raftq" => {
                node.terminate(SETTLE);
                node.start_with(&[]);
                self.cluster.settle();
            }
            "systemctl reload raftq" => reload(node),
            "systemctl enable --now raftq-worker" => self.start_worker(&self.etc(node).join("default")),
            setting if setting.starts_with("export ") || setting.starts_with("umask ") => {
                self.shell += &format!("{setting}\n");
            }
            command => drop(self.run(command)),
        }
    }

    /// Starts a worker as its systemd unit does, with the variables in the file `defaults`.
    pub fn start_worker(&mut self, defaults: &Path) {
        let text = fs::read_to_string(defaults).expect("the page has written it");
        let variables: Vec<(&str, &str)> = text.lines().filter_map(|line| line.split_once('=')).collect();
        let flags = variables
            .iter()
            .find(|(name, _)| *name == "RAFTQ_WORKER_FLAGS")
            .expect("the worker flags are set")
            .1
            .trim_matches('"');
        let arguments: Vec<&str> = ["worker"].into_iter().chain(flags.split(' ')).collect();
        self.worker = Some(Process::start_with(self.cluster, "worker", &variables, &arguments));
    }

    /// Returns the directory that replaces `/etc/raftq`.
    pub fn etc(&self, node: &Node) -> PathBuf {
        self.cluster.directory().join(format!("etc{}", node.id))
    }

    fn ours(&self, node: &Node, text: &str) -> String {
        let mut text = text.replace("id = 1\n", &format!("id = {}\n", node.id));
        if node.id != 1 {
            text = text.replace("node1/", &format!("node{}/", node.id));
        }
        for member in &self.cluster.nodes {
            let (host, _) = member.api.split_once(':').expect("host and port");
            let documented_host = format!("10.0.0.{}", member.id);
            text = text.replace(&format!("{documented_host}:7401"), &member.api);
            text = text.replace(&format!("{documented_host}:7501"), &as_name(&member.peer));
            text = text.replace(&documented_host, host);
        }

        let etc = self.etc(node);
        let data = node.data_dir();
        text = text.replace("/etc/raftq", &etc.display().to_string());
        text = text.replace("/var/lib/raftq", &data.display().to_string());
        ["sudo -u raftq ", "sudo ", "-o raftq-worker ", "-o raftq "]
            .iter()
            .fold(text, |text, one| text.replace(one, ""))
    }
}

/// Writes a complete configuration, or appends a section to the existing configuration.
pub fn configure(node: &Node, text: &str) {
    if text.starts_with("id = ") {
        return fs::write(node.config_path(), format!("{text}\n[raft]\nprofile = \"test\"\n"))
            .expect("the file is writable");
    }
    let file = OpenOptions::new().append(true).open(node.config_path());
    file.and_then(|mut file| write!(file, "\n{text}")).expect("the file is writable");
}

/// Returns the commands of a console block, without their output.
fn commands(block: &str) -> impl Iterator<Item = &str> {
    assert!(block.starts_with("$ "), "a command comes first: {block}");
    block.lines().filter_map(|line| line.strip_prefix("$ "))
}

/// Applies the configuration changes that a step describes only in prose.
fn change_settings(node: &Node, changes: &str) {
    for port in ["peer_mode", "api_mode"] {
        if changes.to_lowercase().contains(&format!("set `{port} = \"require\"`")) {
            change(node, &format!("{port} = \"optional\""), &format!("{port} = \"require\""));
        }
    }
    if changes.contains("remove `insecure = true`") {
        change(node, "insecure = true\n", "");
    }
}

fn change(node: &Node, from: &str, to: &str) {
    let text = fs::read_to_string(node.config_path()).expect("the file exists");
    assert!(text.contains(from), "{text}");
    fs::write(node.config_path(), text.replace(from, to)).expect("the file is writable");
}

fn reload(node: &Node) {
    kill(Pid::from_raw(node.pid().expect("it runs") as i32), Signal::SIGHUP).expect("it runs");
}

//! Simulates machines on which the package is installed. This needs root.
//!
//! Each machine has its own namespaces for the network, mounts, processes and the hostname. A bridge in another
//! namespace connects them, and nothing else. Machine N has the address 10.0.0.N. All of its processes end with it.

mod deployment;

use std::{
    io::{BufRead, BufReader},
    process::{Child, Command, Stdio},
};

pub use self::deployment::Deployment;
use super::{BINARY, Cli};

/// Replaces the directories that the package uses with empty ones.
const INSTALL: &str = r#"
mount -t tmpfs -o mode=755 tmpfs /mnt
mkdir -p /mnt/bin /mnt/units /mnt/systemd/system /mnt/root /mnt/etc/default /mnt/etc/raftq
touch /mnt/bin/raftq
mount --bind "$BINARY" /mnt/bin/raftq
cp "$REPOSITORY/tests/cluster/harness/machines/systemctl" /mnt/bin/
cp "$REPOSITORY"/packaging/*.service /mnt/units/
cp "$REPOSITORY/packaging/default" /mnt/etc/default/raftq
cp "$REPOSITORY/packaging/node.toml" /mnt/etc/raftq/
cp /etc/ld.so.cache /mnt/etc/
for account in root:0 raftq:901 raftq-worker:902 ann:1000; do
  name=${account%:*} id=${account#*:}
  echo "$name:x:$id:$id::/run/$name:/bin/sh" >>/mnt/etc/passwd
  echo "$name:x:$id:" >>/mnt/etc/group
done
mkdir /mnt/ann
chown 1000:1000 /mnt/ann
mount --rbind /mnt /run
mount --bind /mnt/etc /etc
mount -t tmpfs -o mode=755 tmpfs /var/lib
hostname "$NAME"
ip link set lo up
"#;
const BRIDGE: &str = "ip link add switch type bridge; ip link set switch up";
const PATH: &str = "/run/bin:/usr/sbin:/usr/bin:/sbin:/bin";

pub struct Machines {
    /// The first one has the bridge.
    namespaces: Vec<Child>,
}

impl Machines {
    pub fn start(count: usize) -> Self {
        super::slots::reserve_slot();

        let mut machines = Self { namespaces: Vec::new() };
        machines.add_namespace(BRIDGE);
        for machine in 1..=count {
            machines.add_namespace(INSTALL);
            let pid = machines.namespaces[machine].id();
            let switch = format!("--net=/proc/{}/ns/net", machines.namespaces[0].id());
            let link = format!(
                "ip link add port{machine} type veth peer name eth0 netns {pid} && ip link set port{machine} master switch up"
            );
            Cli::of_program("nsenter", &[&switch, "sh", "-c", &link]).env("PATH", PATH).run_ok();
            machines.shell(machine, &format!("sudo ip address add 10.0.0.{machine}/24 dev eth0")).run_ok();
            machines.shell(machine, "sudo ip link set eth0 up").run_ok();
        }
        machines
    }

    /// Prepares a command that the user `ann` types on a machine. The command can start with `sudo`.
    pub fn shell(&self, machine: usize, line: &str) -> Cli {
        let pid = self.namespaces[machine].id().to_string();
        let processes = format!("--pid=/proc/{pid}/ns/pid_for_children");
        let path = format!("PATH={PATH}");

        let mut arguments = vec!["--target", &pid, "--net", "--mount", "--uts", &processes];
        arguments.extend(["env", "-i", &path, "RAFTQ_PROFILE=test"]);
        let script = format!("cd; {}", line.strip_prefix("sudo ").unwrap_or(line));
        if line.starts_with("sudo ") {
            arguments.extend(["HOME=/run/root", "SUDO_UID=1000"]);
        } else {
            arguments.extend(["HOME=/run/ann", "setpriv", "--reuid=1000", "--regid=1000", "--clear-groups"]);
        }
        arguments.extend(["sh", "-c", &script]);
        Cli::of_program("nsenter", &arguments)
    }

    /// The first process of the namespace reaps orphans, and ends when the test closes its input.
    fn add_namespace(&mut self, setup: &str) {
        let script = format!("set -e; umask 022; {setup}\necho ready; exec 3<&0; cat <&3 & wait $!");
        let child = Command::new("unshare")
            .args(["--net", "--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c", &script])
            .env("PATH", PATH)
            .env("BINARY", BINARY)
            .env("REPOSITORY", env!("CARGO_MANIFEST_DIR"))
            .env("NAME", format!("machine{}", self.namespaces.len()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn();
        self.namespaces.push(child.expect("unshare from util-linux is installed"));
        let output = self.namespaces.last_mut().and_then(|child| child.stdout.as_mut()).expect("it is piped");
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line).expect("the text is readable");
        assert_eq!(line, "ready\n", "cannot set up a namespace");
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for machine in 1..self.namespaces.len() {
                let logs = self.shell(machine, "sudo tail -n 25 /run/*.log").into_command().output();
                println!(
                    "--- machine {machine}\n{}",
                    String::from_utf8_lossy(&logs.map_or_default(|logs| logs.stdout))
                );
            }
        }
        for child in &mut self.namespaces {
            // This closes the input first.
            child.wait().expect("a child can be waited for");
        }
    }
}

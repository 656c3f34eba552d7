//! Starts a node or a worker, through systemd or as a background process.

use std::{
    fs::File,
    io::Write,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use raftq_api::endpoints::{IsAlive, MachineKind};
use raftq_client::{Client, Options};
use raftq_common::small_file::{self, PUBLIC_MODE};
use raftq_server::http::ADMIN_SOCKET;
use tokio::time::{Instant, sleep};

use super::{
    join_marker::JoinMarker,
    layout::{Layout, create_public_directories, private_file, service_name},
};
use crate::{
    error::CliError,
    requests::credentials::{CredentialsDir, file_error},
};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const UNIT_DIRECTORY: &str = "/etc/systemd/system";
/// These variables would override a worker's credentials.
const CLIENT_VARIABLES: [&str; 5] =
    ["RAFTQ_SERVER", "RAFTQ_CA", "RAFTQ_TOKEN", "RAFTQ_TOKEN_FILE", "RAFTQ_CREDENTIALS"];

pub struct Service<'a> {
    pub layout: &'a Layout,
    pub kind: MachineKind,
    pub deadline: Instant,
}

impl Service<'_> {
    /// Starts the service unless it is running. Waits until a node responds on its admin socket, or until a worker has
    /// registered with the cluster.
    pub async fn start(&self) -> Result<(), CliError> {
        if self.kind == MachineKind::Node {
            let client = self.admin_client()?;
            let responds = async || client.endpoint(IsAlive).send_raw().await.is_ok();
            return self.launch_until(responds, "the node does not respond").await;
        }

        let marker = JoinMarker::beside(&CredentialsDir::new(&self.layout.worker_credentials()).token_path());
        self.layout.owner.run(|| marker.create())?;
        self.launch_until(async || !marker.exists(), "the worker has not connected to the cluster").await
    }

    async fn launch_until(&self, is_ready: impl AsyncFn() -> bool, problem: &str) -> Result<(), CliError> {
        let mut child = None;
        if self.layout.is_packaged {
            match self.kind {
                MachineKind::Node => self.write_unit_drop_ins()?,
                MachineKind::Worker => self.write_worker_environment()?,
            }
            self.systemctl(&["enable", "--now"])?;
        } else {
            child = self.spawn()?;
        }

        while !is_ready().await {
            if child.as_mut().is_some_and(|child| !matches!(child.try_wait(), Ok(None))) {
                let log = std::fs::read_to_string(self.path("log")).unwrap_or_default();
                let last = log.lines().last().unwrap_or_default().trim_start_matches("raftq: ");
                return Err(CliError::usage(format!("the {} did not start: {last}", self.name())));
            }
            self.pause(problem).await?;
        }
        Ok(())
    }

    /// Stops the service if it is running, so that the next start reads the new files.
    pub async fn stop(&self) -> Result<(), CliError> {
        if self.layout.is_packaged {
            return self.systemctl(&["stop"]);
        }
        if self.lock_pid_file()?.is_some() {
            return Ok(());
        }
        let pid = std::fs::read_to_string(self.path("pid")).ok().and_then(|text| text.trim().parse().ok());
        if let Some(pid) = pid.filter(|pid: &i32| *pid > 1) {
            // The process may have exited in the meantime.
            _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
        }
        while self.lock_pid_file()?.is_none() {
            self.pause("the previous process does not stop").await?;
        }
        Ok(())
    }

    /// Returns a client that is an administrator of this machine's node.
    pub fn admin_client(&self) -> Result<Client, CliError> {
        let socket = format!("unix:{}", self.layout.state_dir.join(ADMIN_SOCKET).display());
        Ok(Client::new(Options { patience: Duration::ZERO, ..Options::new(vec![socket]) })?)
    }

    /// Where the operator finds the service's messages.
    pub fn log_location(&self) -> String {
        if self.layout.is_packaged {
            format!("`journalctl -u {}`", service_name(self.kind))
        } else {
            self.path("log").display().to_string()
        }
    }

    async fn pause(&self, problem: &str) -> Result<(), CliError> {
        if Instant::now() >= self.deadline {
            return Err(CliError::TimedOut(format!("{problem}; see {}", self.log_location())));
        }
        sleep(POLL_INTERVAL).await;
        Ok(())
    }

    /// The packaged units assume the default data directory. `systemctl enable` loads the drop-ins.
    fn write_unit_drop_ins(&self) -> Result<(), CliError> {
        let data_dir = self.layout.state_dir.display().to_string().replace('%', "%%");
        let node = format!("[Unit]\nRequiresMountsFor=\"{data_dir}\"\n\n[Service]\nReadWritePaths=\"{data_dir}\"\n");
        let backup = format!("[Service]\nEnvironment=\"RAFTQ_SERVER=unix:{data_dir}/{ADMIN_SOCKET}\"\n");

        for (unit, settings) in [("raftq", node), ("raftq-backup", backup)] {
            let directory = Path::new(UNIT_DIRECTORY).join(format!("{unit}.service.d"));
            let path = directory.join("00-data-dir.conf");
            if self.layout.state_dir != self.layout.default_state_dir || path.exists() {
                create_public_directories(&directory)?;
                let text = format!("# Written by raftq for the `data_dir` setting.\n{settings}");
                small_file::replace(&path, &text, PUBLIC_MODE).map_err(|error| file_error("write", &path, &error))?;
            }
        }
        Ok(())
    }

    /// The unit reads this file after `/etc/default/raftq`, and an empty variable counts as unset.
    fn write_worker_environment(&self) -> Result<(), CliError> {
        let credentials = self.layout.worker_credentials();
        let value =
            |name: &str| if name == "RAFTQ_CREDENTIALS" { credentials.display().to_string() } else { String::new() };
        let lines: String = CLIENT_VARIABLES.iter().map(|name| format!("{name}={}\n", value(name))).collect();
        let text = format!("# Written by `raftq join`. Set the worker's flags in /etc/default/raftq.\n{lines}");
        self.layout.write_config("worker.env", &text).map(drop)
    }

    fn systemctl(&self, arguments: &[&str]) -> Result<(), CliError> {
        let unit = service_name(self.kind);
        let mut command = Command::new("systemctl");
        command.arg("--quiet").args(arguments).arg(unit).stdin(Stdio::null());
        let cause = match command.status() {
            Ok(status) if status.success() => return Ok(()),
            Ok(_) => format!("see {}", self.log_location()),
            Err(error) => error.to_string(),
        };
        Err(anyhow::anyhow!("`systemctl {} {unit}` failed: {cause}", arguments.join(" ")).into())
    }

    fn path(&self, extension: &str) -> PathBuf {
        self.layout.config_dir.join(self.name()).with_extension(extension)
    }

    fn name(&self) -> &'static str {
        if self.kind == MachineKind::Node { "node" } else { "worker" }
    }

    /// Returns `None` while a background process runs. That process inherits the lock as its standard input, so a
    /// reused process ID is never mistaken for it.
    fn lock_pid_file(&self) -> Result<Option<File>, CliError> {
        let path = self.path("pid");
        let file = private_file(&path).map_err(|error| file_error("open", &path, &error))?;
        Ok(file.try_lock().is_ok().then_some(file))
    }

    fn spawn(&self) -> Result<Option<Child>, CliError> {
        let Some(mut pid_file) = self.lock_pid_file()? else { return Ok(None) };
        let log = private_file(&self.path("log")).map_err(|error| file_error("open", &self.path("log"), &error))?;

        let mut command = Command::new(std::env::current_exe()?);
        match self.kind {
            MachineKind::Node => command.arg("node").arg("--config").arg(self.layout.node_config()),
            MachineKind::Worker => command.arg("worker").arg("--credentials").arg(self.layout.worker_credentials()),
        };
        for name in CLIENT_VARIABLES {
            command.env_remove(name);
        }

        pid_file.set_len(0)?;
        // A separate process group does not receive the terminal's signals.
        command.stdin(pid_file.try_clone()?).stdout(log.try_clone()?).stderr(log).process_group(0);
        let child = command.spawn()?;
        writeln!(pid_file, "{}", child.id())?;
        Ok(Some(child))
    }
}

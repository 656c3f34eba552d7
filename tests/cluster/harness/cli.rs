//! Runs the CLI to completion, directly or from a shell. [`Process`](super::Process) runs it in the background.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    path::Path,
    process::{Command, Stdio},
};

use serde_json::Value;

use super::cluster::Cluster;

/// The binary under test.
pub const BINARY: &str = env!("CARGO_BIN_EXE_raftq");

/// An invocation of the CLI. By default, it has no configured server and no input.
pub struct Cli(Command);

/// The exit code and output of a command. Bytes that are not UTF-8 are replaced.
#[derive(Debug)]
pub struct CliOutput {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl Cli {
    pub fn new(arguments: &[&str]) -> Self {
        Self::of_program(BINARY, arguments)
    }

    /// Invokes another version of raftq, or a program that starts raftq.
    pub fn of_program(program: impl AsRef<OsStr>, arguments: &[&str]) -> Self {
        let mut command = Command::new(program);
        command.args(arguments).env_remove("RAFTQ_SERVER").stdin(Stdio::null());
        Self(command)
    }

    /// Invokes `line` in `shell`, where `raftq` names the binary under test.
    pub fn in_shell(shell: &str, line: &str) -> Self {
        let directory = Path::new(BINARY).parent().expect("the binary is in a directory");
        let path = format!("{}:{}", directory.display(), std::env::var("PATH").expect("PATH is set"));
        Self::of_program(shell, &["-c", line]).env("PATH", path)
    }

    /// Makes the command a client of the whole cluster, in the cluster's directory.
    pub fn client_of(self, cluster: &Cluster) -> Self {
        self.servers(&cluster.servers().join(",")).current_dir(cluster.directory())
    }

    /// Configures a comma-separated list of servers.
    pub fn servers(self, servers: &str) -> Self {
        self.env("RAFTQ_SERVER", servers)
    }

    pub fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.0.env(name, value);
        self
    }

    pub fn envs(mut self, variables: &[(&str, impl AsRef<OsStr>)]) -> Self {
        for (name, value) in variables {
            self.0.env(name, value);
        }
        self
    }

    /// Replaces the whole environment.
    pub fn only_env(mut self, variables: &BTreeMap<String, String>) -> Self {
        self.0.env_clear().envs(variables);
        self
    }

    pub fn current_dir(mut self, directory: &Path) -> Self {
        self.0.current_dir(directory);
        self
    }

    pub fn stdin(mut self, input: Stdio) -> Self {
        self.0.stdin(input);
        self
    }

    /// Returns the command, for a caller that redirects its output or does not wait for it.
    pub fn into_command(self) -> Command {
        self.0
    }

    /// Runs the command to completion. Panics if a signal terminates it.
    #[track_caller]
    pub fn run(mut self) -> CliOutput {
        let output = self.0.output().expect("the program can be started");
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        let Some(code) = output.status.code() else { panic!("{:?}: {}: {stderr}", self.0, output.status) };
        CliOutput { code, stdout, stderr }
    }

    /// Runs the command to completion, and asserts that it succeeds.
    #[track_caller]
    pub fn run_ok(self) -> CliOutput {
        let arguments = format!("{:?}", self.0.get_args().collect::<Vec<_>>());
        let output = self.run();
        assert_eq!(output.code, 0, "{arguments}: {}", output.combined());
        output
    }
}

impl CliOutput {
    /// Returns standard output, followed by standard error.
    pub fn combined(&self) -> String {
        format!("{}{}", self.stdout, self.stderr)
    }

    /// Parses standard output.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).expect("one JSON document")
    }
}

/// Runs `raftq ARGUMENTS` as a client of the cluster.
#[track_caller]
pub fn raftq(cluster: &Cluster, arguments: &[&str]) -> CliOutput {
    Cli::new(arguments).client_of(cluster).run()
}

/// Like [`raftq`], but asserts that the command succeeds.
#[track_caller]
pub fn raftq_ok(cluster: &Cluster, arguments: &[&str]) -> CliOutput {
    Cli::new(arguments).client_of(cluster).run_ok()
}

/// Runs `line` in bash, and asserts that nothing panics. If the line ends with a pipeline, the exit code comes from the
/// pipeline's first command.
#[track_caller]
pub fn bash(cluster: &Cluster, line: &str) -> CliOutput {
    let output = Cli::in_shell("bash", &format!("{line}; exit ${{PIPESTATUS[0]}}")).client_of(cluster).run();
    assert!(!output.combined().contains("panicked"), "{line}: {}", output.stderr);
    output
}

/// Like [`bash`], but asserts that the line succeeds, and returns its standard output.
#[track_caller]
pub fn bash_ok(cluster: &Cluster, line: &str) -> String {
    let output = bash(cluster, line);
    assert_eq!(output.code, 0, "{line}: {}", output.stderr);
    output.stdout
}

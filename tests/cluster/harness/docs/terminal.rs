//! Runs a page's examples in one shell with a terminal, and compares the transcript with the page.

use std::{
    fs::{self, File},
    process::{Command, Stdio},
    time::Duration,
};

use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use regex::Regex;

use super::examples::Example;
use crate::harness::{BINARY, Cluster, within};

/// A page takes about ten seconds. This deadline expires before the test runner's, so that a failure shows the output.
const PAGE_DEADLINE: Duration = Duration::from_secs(140);

/// Printed after each successful command, to separate its output from the output of the next command.
pub const SEPARATOR: &str = "--- command succeeded ---";

/// Runs the commands in one shell until one fails, and returns everything that the terminal received. `adapt` returns
/// the shell code for a command. The terminal matters because raftq prints a different format to a pipe.
pub fn run_in_terminal(cluster: &Cluster, examples: &[Example], adapt: impl Fn(&str) -> String) -> String {
    let directory = cluster.directory();
    let steps: String =
        examples.iter().map(|example| format!("{}\necho '{SEPARATOR}'\n", adapt(&example.command))).collect();
    let script = format!("set -e\necho $$ >shell.pid\nstty columns 200 rows 50\nexec </dev/null\n{steps}");
    fs::write(directory.join("steps.sh"), script).expect("a file can be written");
    let transcript = File::create(directory.join("transcript")).expect("a file can be created");
    let mut terminal = Command::new("script")
        .args(["-qfc", "exec sh steps.sh", "/dev/null"])
        .current_dir(directory)
        .env("RAFTQ_BIN", BINARY)
        .env("RAFTQ_SERVER", cluster.servers().join(","))
        .env("SHELL", "/bin/sh")
        .env("LC_ALL", "C")
        .env_remove("RAFTQ_DATA")
        .stdin(Stdio::null())
        .stdout(transcript)
        .spawn()
        .expect("script from util-linux is installed");

    within(PAGE_DEADLINE, || terminal.try_wait().expect("a child can be waited for"));
    // The shell's process group includes its background jobs. After a successful run, the group is gone.
    let shell = fs::read_to_string(directory.join("shell.pid")).expect("the shell has started");
    let _ = killpg(Pid::from_raw(shell.trim().parse().expect("a process ID")), Signal::SIGKILL);
    let _ = terminal.kill();
    terminal.wait().expect("a child can be waited for");

    let transcript = fs::read(directory.join("transcript")).expect("the transcript exists");
    let escape_sequence = Regex::new(r"\x1b\[[0-9;?]*[A-Za-z]").expect("the pattern is valid");
    escape_sequence.replace_all(&String::from_utf8_lossy(&transcript), "").into_owned()
}

/// Checks that every command succeeded and printed the lines that the page shows, in order. Additional lines are allowed,
/// because progress bars and background jobs write to the same terminal.
pub fn assert_documented_output(examples: &[Example], transcript: &str) {
    let outputs: Vec<&str> = transcript.split(SEPARATOR).collect();
    if let Some(failed) = examples.get(outputs.len() - 1) {
        panic!("`{}` failed or timed out:\n{transcript}", failed.command);
    }
    for (example, output) in examples.iter().zip(outputs) {
        let mut lines = output.split(['\r', '\n']);
        for expected in example.printed.iter().filter(|line| *line != "...") {
            let is_printed = lines.any(|line| line.split_whitespace().eq(expected.split_whitespace()));
            assert!(is_printed, "`{}` did not print `{expected}`:\n{output}", example.command);
        }
    }
}

//! Runs batch system commands and summarizes their failures in one sentence.

use std::{io, process::Stdio, time::Duration};

use nix::sys::{prctl::set_pdeathsig, signal::Signal};
use tokio::{io::AsyncWriteExt, process::Command};

/// Batch system commands can otherwise block for minutes while waiting for their server.
const TIME_LIMIT: Duration = Duration::from_secs(30);

/// A command failure, described in one sentence for operators.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackendError {
    /// The program rejected the request, so the request had no effect.
    #[error("{0}")]
    Rejected(String),
    /// The outcome is unknown.
    #[error("{0}")]
    OutcomeUnknown(String),
}

/// Runs a program to completion with `input` on standard input, and returns its standard output.
pub async fn run(program: &str, arguments: &[String], input: &str) -> Result<String, BackendError> {
    match tokio::time::timeout(TIME_LIMIT, output(program, arguments, input)).await {
        Err(_) => {
            Err(BackendError::OutcomeUnknown(format!("{program} did not respond within {} s", TIME_LIMIT.as_secs())))
        }
        Ok(Err(error)) => Err(BackendError::OutcomeUnknown(format!("cannot run {program}: {error}"))),
        Ok(Ok(output)) if output.status.success() => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        Ok(Ok(output)) => Err(BackendError::Rejected(error_summary(program, &output))),
    }
}

async fn output(program: &str, arguments: &[String], input: &str) -> io::Result<std::process::Output> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    // The systemd notification socket is only for this process.
    command.env_remove("NOTIFY_SOCKET");
    for (name, _) in std::env::vars_os().filter(|(name, _)| is_option_variable(program, &name.to_string_lossy())) {
        command.env_remove(name);
    }
    // SAFETY: prctl is a system call, and allocates nothing.
    unsafe { command.pre_exec(kill_on_parent_exit) };

    let mut child = command.spawn()?;
    let mut stdin = child.stdin.take().expect("it is a pipe");
    let write = async move {
        // Ignore write errors, because a program may not need its input.
        drop(stdin.write_all(input.as_bytes()).await);
    };
    let ((), output) = tokio::join!(write, child.wait_with_output());
    output
}

/// Returns whether an environment variable changes the program's behavior like an option. Such variables are meant for
/// interactive use. For example, `SQUEUE_STATES=RUNNING` hides pending workers, which would then be resubmitted.
/// `sbatch` retains its variables because they may specify the account.
fn is_option_variable(program: &str, variable: &str) -> bool {
    match program {
        // With this variable, `sbatch` would block until the workers exit.
        "sbatch" => variable == "SBATCH_WAIT",
        _ => variable.strip_prefix(&program.to_uppercase()).is_some_and(|rest| rest.starts_with('_')),
    }
}

/// Kills the command if this process dies. An orphaned command could otherwise submit workers after a successor takes
/// over.
fn kill_on_parent_exit() -> io::Result<()> {
    set_pdeathsig(Signal::SIGKILL).map_err(io::Error::from)
}

/// Returns the error output, such as `sbatch: error: Memory specification can not be satisfied`, or else the exit
/// status.
fn error_summary(program: &str, output: &std::process::Output) -> String {
    let stderr = String::from_utf8_lossy(&output.stderr);
    let stderr = stderr.lines().map(str::trim).filter(|line| !line.is_empty());
    // Use the last two lines, because the final line often reports only the failure and not the cause.
    let lines: Vec<&str> = stderr.collect();
    match lines[lines.len().saturating_sub(2)..].join("; ") {
        text if text.is_empty() => format!("{program} failed with {}", output.status),
        text if text.starts_with(program) => text,
        text => format!("{program}: {text}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn shell(line: &str) -> Result<String, BackendError> {
        run("sh", &["-c".to_owned(), line.to_owned()], "given").await
    }

    #[tokio::test]
    async fn failure_includes_program_output() {
        assert_eq!(shell("cat").await, Ok("given".to_owned()));
        for (line, sentence) in [
            ("echo a >&2; echo b >&2; echo c >&2; exit 1", "sh: b; c"),
            ("echo sh: no >&2; exit 1", "sh: no"),
            ("exit 3", "sh failed with exit status: 3"),
        ] {
            assert_eq!(shell(line).await, Err(BackendError::Rejected(sentence.to_owned())));
        }
        let missing = run("no-such-program", &[], "").await.expect_err("it is not there");
        assert!(missing.to_string().starts_with("cannot run no-such-program: "), "{missing}");
    }

    #[test]
    fn option_variables_are_excluded() {
        for (program, variable, expected) in [
            ("squeue", "SQUEUE_STATES", true),
            ("squeue", "SLURM_CONF", false),
            ("squeue", "SQUEUES", false),
            ("sinfo", "SINFO_PARTITION", true),
            ("scancel", "SCANCEL_QOS", true),
            ("sbatch", "SBATCH_ACCOUNT", false),
            ("sbatch", "SBATCH_WAIT", true),
        ] {
            assert_eq!(is_option_variable(program, variable), expected, "{program} {variable}");
        }
    }
}

//! Finds the files or directories that a failed command needed but that are missing on this machine. Another machine
//! may have them.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use raftq_api::spec::exec_args::{expand_file_name, is_shell_builtin};

use super::{
    Task,
    environment::search_path,
    exec_args::{BuiltinOp, CommandLine, ExecOp},
};
use crate::protocol::failure_reason::FailureReason;

/// Returns the missing paths, which are alternatives: any one of them might have helped. This accesses the disk and can
/// block.
pub fn missing_paths(task: &Task, reason: FailureReason) -> Vec<String> {
    let Ok(BuiltinOp::Exec(exec)) = BuiltinOp::parse(&task.kind, &task.args) else { return Vec::new() };
    let wanted = match reason {
        // A missing directory takes precedence over missing files inside it.
        _ if !exec.cwd.is_dir() => vec![exec.cwd.clone()],
        FailureReason::NotFound | FailureReason::NotExecutable => missing_program_paths(task, &exec),
        FailureReason::EnvInvalid => required_paths(task, &exec),
        _ => Vec::new(),
    };
    let missing = wanted.into_iter().filter(|path| !path.exists());
    missing.filter_map(|path| path.into_os_string().into_string().ok()).collect()
}

/// The maximum number of words of a command to look up.
const WORDS_MAX: usize = 32;

/// Returns the candidate paths of missing programs, and the missing paths among their arguments. A wrong guess either
/// yields a file that no other machine has, or delays the failure of a mistyped command by a few minutes.
fn missing_program_paths(task: &Task, exec: &ExecOp) -> Vec<PathBuf> {
    let inherited: BTreeMap<String, String> =
        task.environment.as_deref().and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let default_path = search_path();
    let path = exec.env.get("PATH").or_else(|| inherited.get("PATH")).unwrap_or(&default_path);

    let (programs, words) = programs_and_words(&exec.command_line);
    // Programs such as `bash` and `timeout` run one of their arguments, and `PATH=/share/bin:...` contains a directory.
    let path_arguments = words
        .into_iter()
        .flat_map(|word| word.split(['=', ':']))
        .filter_map(literal_word)
        .filter(|word| word.contains('/'));
    let names = programs.into_iter().chain(path_arguments).take(WORDS_MAX);

    let mut seen = BTreeSet::new();
    names
        .map(|name| candidate_paths(name, &exec.cwd, path))
        .filter(|candidates| !candidates.iter().any(|candidate| candidate.exists()))
        .flatten()
        .filter(|candidate| seen.insert(candidate.clone()))
        .collect()
}

/// Returns the programs that the command line starts, and the words that could be paths.
fn programs_and_words(command_line: &CommandLine) -> (Vec<&str>, Vec<&str>) {
    match command_line {
        CommandLine::Argv(argv) => {
            let programs = argv.iter().take(1).map(|word| &**word).collect();
            let words = argv.iter().skip(1).map(|word| &**word).collect();
            (programs, words)
        }
        CommandLine::Shell(line) => {
            let commands = first_commands(line);
            let programs = commands.iter().filter_map(|command| program(command)).collect();
            let words = commands.iter().flat_map(|command| command.split_whitespace()).collect();
            (programs, words)
        }
    }
}

/// Returns where `name` could be. As in a shell, a name with a slash is not looked up in `PATH`.
fn candidate_paths(name: &str, cwd: &Path, path_variable: &str) -> Vec<PathBuf> {
    if name.contains('/') {
        return vec![cwd.join(name)];
    }
    path_variable.split(':').map(|directory| cwd.join(directory).join(name)).collect()
}

/// Returns the commands of a shell line up to the first that runs a program. If a later program is missing, the line
/// has already had side effects, and would repeat them every minute while waiting for another leader.
fn first_commands(line: &str) -> Vec<&str> {
    let mut commands: Vec<&str> = line.split([';', '&', '|', '(', ')', '\n']).collect();
    if let Some(first) = commands.iter().position(|command| program(command).is_some()) {
        commands.truncate(first + 1);
    }
    commands
}

/// Returns the program that a shell command starts with, or `None` for a shell builtin.
fn program(command: &str) -> Option<&str> {
    let is_before = |word: &&str| word.contains('=') || ["!", "{", "if", "time", "exec"].contains(word);
    let first = command.split_whitespace().find(|word| !is_before(word))?;
    (!is_shell_builtin(first)).then(|| literal_word(first).unwrap_or(first))
}

/// Returns the word without its quotes, or `None` if it contains an expansion or a redirection.
fn literal_word(word: &str) -> Option<&str> {
    Some(word.trim_matches(['"', '\''])).filter(|word| !word.contains(['$', '`', '<', '>']))
}

/// Returns the input files and the directories of the output files.
fn required_paths(task: &Task, exec: &ExecOp) -> Vec<PathBuf> {
    let read = [&exec.stdin_file, &exec.env_file].into_iter().flatten().cloned();
    let written = [&exec.stdout_file, &exec.stderr_file].into_iter().flatten();
    let written = written.filter_map(|name| expand_file_name(name, task.job.0)).map(PathBuf::from);
    let directories = written.filter_map(|file| file.parent().map(PathBuf::from));
    read.chain(directories).map(|file| exec.cwd.join(file)).collect()
}

#[cfg(test)]
mod tests {
    use raftq_types::ids::{JobId, LeaseId};

    use super::*;
    use crate::{ClusterAccess, RunPermit};

    #[test]
    fn missing_paths_are_reported() {
        let task = |args: &str| Task {
            job: JobId(7),
            op: 0,
            attempt: 1,
            lease: LeaseId(1),
            kind: "exec".into(),
            args: args.into(),
            environment: Some(r#"{"PATH": "/no/bin:/bin"}"#.into()),
            cluster: ClusterAccess::default(),
            needs_credential: false,
            checkpoint: None,
            results: None,
            keep_output: false,
            replaces_stdout: false,
            declared_outputs: Vec::new(),
            needs_ram_mb: 0,
            scheduled_at: None,
            grace_ms: None,
            permit: RunPermit::Leadership,
        };
        for (args, reason, missing) in [
            (r#"{"argv": ["x"], "cwd": "/no/where"}"#, FailureReason::CwdMissing, &["/no/where"][..]),
            (r#"{"argv": ["no-such"]}"#, FailureReason::NotFound, &["/no/bin/no-such", "/bin/no-such"]),
            (r#"{"argv": ["./no-such"], "cwd": "/tmp"}"#, FailureReason::NotFound, &["/tmp/./no-such"]),
            (r#"{"argv": ["sh", "/no/script"]}"#, FailureReason::NotFound, &["/no/script"]),
            (r#"{"shell": "timeout 10 /no/run"}"#, FailureReason::NotFound, &["/no/run"]),
            (
                r#"{"shell": "export PATH=/no/tools:$PATH; x-y"}"#,
                FailureReason::NotFound,
                &["/no/bin/x-y", "/bin/x-y", "/no/tools"],
            ),
            (r#"{"shell": "sh -c effect | /no/run"}"#, FailureReason::NotFound, &[]),
            (r#"{"shell": "echo ran >> ledger; /no/run"}"#, FailureReason::NotFound, &[]),
            (r#"{"shell": "no-such"}"#, FailureReason::NotFound, &["/no/bin/no-such", "/bin/no-such"]),
            (
                r#"{"shell": "cd / && A=1 '/no/run' a >log 2>/dev/null && $NEXT"}"#,
                FailureReason::NotFound,
                &["/no/run"],
            ),
            (
                r#"{"argv": ["cat"], "stdin_file": "/no/in", "stdout_file": "/tmp/out"}"#,
                FailureReason::EnvInvalid,
                &["/no/in"],
            ),
            (r#"{"argv": ["cat"], "stdout_file": "/no/%j/out"}"#, FailureReason::EnvInvalid, &["/no/7"]),
        ] {
            assert_eq!(missing_paths(&task(args), reason), missing, "{args}");
        }
    }
}

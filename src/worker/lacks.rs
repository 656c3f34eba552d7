//! Which files or directories a command lacked on this machine, after a failure that may be the machine's fault. Another
//! machine may have them.

use std::{collections::BTreeMap, path::PathBuf};

use super::{
    attempt::base_env,
    reason::Reason,
    runner::Task,
    spec::{Exec, What, Work},
};
use crate::args::{in_file_name, is_of_shell};

/// Looks at the disk, so call it where that may take time. The paths are alternatives: one of them would have helped.
pub fn lacks(task: &Task, reason: Reason) -> Vec<String> {
    let Ok(Work::Exec(exec)) = Work::parse(&task.kind, &task.args) else { return Vec::new() };
    let wanted = match reason {
        // The directory is missing before anything in it is.
        _ if !exec.cwd.path().is_dir() => vec![exec.cwd.path().to_owned()],
        Reason::NotFound | Reason::NotExecutable => programs(task, &exec),
        Reason::EnvInvalid => files(task, &exec),
        _ => Vec::new(),
    };
    let missing = wanted.into_iter().filter(|path| !path.exists());
    missing.filter_map(|path| path.into_os_string().into_string().ok()).collect()
}

/// How many programs of a shell line are looked for.
const PROGRAMS_MAX: usize = 16;

/// Where the program would be, or those of a shell line that are nowhere here.
fn programs(task: &Task, exec: &Exec) -> Vec<PathBuf> {
    let inherited: BTreeMap<String, String> =
        task.environment.as_deref().and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let (own, cwd) = (base_env(), exec.cwd.path());
    let path = [&exec.env, &inherited, &own].into_iter().find_map(|variables| variables.get("PATH"));
    let places = |name: &str| match name.contains('/') {
        true => vec![cwd.join(name)],
        false => {
            path.into_iter().flat_map(|path| path.split(':')).map(|directory| cwd.join(directory).join(name)).collect()
        }
    };
    match &exec.what {
        What::Argv(argv) => argv.first().map(|name| places(name)).unwrap_or_default(),
        What::Shell(line) => {
            let each = first_words(line).take(PROGRAMS_MAX).map(places);
            each.filter(|places| !places.iter().any(|place| place.exists())).flatten().collect()
        }
    }
}

/// The words with which the commands of a line begin, as far as they stand there plainly. A wrong guess only names a file
/// that no other machine has.
fn first_words(line: &str) -> impl Iterator<Item = &str> {
    let is_before =
        |word: &&str| word.contains('=') || ["!", "if", "then", "else", "do", "time", "exec"].contains(word);
    let commands = line.split([';', '&', '|', '(', ')', '\n']);
    let words = commands.filter_map(move |command| command.split_whitespace().find(|word| !is_before(word)));
    let words = words.map(|word| word.trim_matches(['"', '\'']));
    words.filter(|word| !word.is_empty() && !word.contains(['$', '`', '<', '>', '#']) && !is_of_shell(word))
}

/// The files that are read, and the directories of those that are written.
fn files(task: &Task, exec: &Exec) -> Vec<PathBuf> {
    let read = [&exec.stdin_file, &exec.env_file].into_iter().flatten().cloned();
    let written = [&exec.stdout_file, &exec.stderr_file].into_iter().flatten();
    let written = written.filter_map(|name| in_file_name(name, task.job.0)).map(PathBuf::from);
    let directories = written.filter_map(|file| file.parent().map(PathBuf::from));
    read.chain(directories).map(|file| exec.cwd.path().join(file)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        queue::ids::{JobId, LeaseId},
        worker::{ClusterAccess, RunPermit},
    };

    #[test]
    fn what_is_missing_here_is_named() {
        let task = |args: &str| Task {
            job: JobId(7),
            op: 0,
            attempt: 1,
            lease: LeaseId(1),
            kind: "exec".into(),
            args: args.into(),
            environment: Some(r#"{"PATH": "/no/bin:/bin"}"#.into()),
            cluster: ClusterAccess::default(),
            checkpoint: None,
            results: None,
            keep_output: false,
            needs_ram_mb: 0,
            permit: RunPermit::Leadership,
        };
        for (args, reason, missing) in [
            (r#"{"argv": ["x"], "cwd": "/no/where"}"#, Reason::CwdMissing, &["/no/where"][..]),
            (r#"{"argv": ["no-such"]}"#, Reason::NotFound, &["/no/bin/no-such", "/bin/no-such"]),
            (r#"{"argv": ["./no-such"], "cwd": "/tmp"}"#, Reason::NotFound, &["/tmp/./no-such"]),
            (r#"{"argv": ["sh", "/no/script"]}"#, Reason::NotFound, &["/no/bin/sh"]),
            (r#"{"shell": "no-such"}"#, Reason::NotFound, &["/no/bin/no-such", "/bin/no-such"]),
            (
                r#"{"shell": "cd /; A=1 sh -c x | '/no/run' a >log 2>/dev/null && $NEXT"}"#,
                Reason::NotFound,
                &["/no/run"],
            ),
            (
                r#"{"argv": ["cat"], "stdin_file": "/no/in", "stdout_file": "/tmp/out"}"#,
                Reason::EnvInvalid,
                &["/no/in"],
            ),
            (r#"{"argv": ["cat"], "stdout_file": "/no/%j/out"}"#, Reason::EnvInvalid, &["/no/7"]),
        ] {
            assert_eq!(lacks(&task(args), reason), missing, "{args}");
        }
    }
}

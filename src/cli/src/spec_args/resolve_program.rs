//! Resolves the program to run. `job.sh` refers to the local script, even if the script is not in `PATH` and is not
//! executable.
//!
//! Batch systems accept any script in this way.

use std::{fs::File, io::Read, os::unix::fs::PermissionsExt, path::Path};

/// Linux reads at most this many bytes of a `#!` line.
const HEAD_BYTES: usize = 256;

/// Resolves the command relative to `directory`. A program that is not found is left unchanged, because the worker's
/// machine may have the program.
pub fn resolve_program(command: Vec<String>, directory: &str) -> Vec<String> {
    let Some((name, arguments)) = command.split_first() else { return command };
    let path = Path::new(directory).join(name);
    if !name.contains('/') && is_installed(name) || !path.is_file() {
        return command;
    }
    let name = if name.contains('/') { name.clone() } else { format!("./{name}") };
    let interpreter = if is_executable(&path) { Some(Vec::new()) } else { interpreter(&path) };
    match interpreter {
        Some(interpreter) => interpreter.into_iter().chain([name]).chain(arguments.iter().cloned()).collect(),
        None => command,
    }
}

fn is_installed(name: &str) -> bool {
    let paths = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&paths).any(|directory| is_executable(&directory.join(name)))
}

fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
}

/// Returns the `#!` interpreter and its argument, falling back to Python or a shell. Returns `None` for a binary file.
fn interpreter(path: &Path) -> Option<Vec<String>> {
    let mut head = Vec::new();
    File::open(path).ok()?.take(HEAD_BYTES as u64).read_to_end(&mut head).ok()?;
    if head.contains(&0) {
        return None;
    }
    let head = String::from_utf8_lossy(&head);
    let Some(line) = head.lines().next().and_then(|line| line.strip_prefix("#!")) else {
        let is_python = path.extension().is_some_and(|extension| extension == "py");
        return Some(vec![if is_python { "python3" } else { "sh" }.to_owned()]);
    };
    let (program, argument) = line.trim().split_once(char::is_whitespace).unwrap_or((line.trim(), ""));
    Some([program, argument.trim()].into_iter().filter(|word| !word.is_empty()).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn local_script_resolves_to_runnable_command() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str, mode: u32| {
            let path = directory.path().join(name);
            fs::write(&path, text).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        };
        write("job.sh", "#!/bin/bash -e\n#SBATCH --mem=4G\ntrue\n", 0o644);
        write("plain", "true\n", 0o644);
        write("train.py", "print(1)\n", 0o644);
        write("done.sh", "#!/bin/bash\n", 0o755);
        write("ls", "true\n", 0o755);
        write("data.bin", "\0\0", 0o644);

        let run = |command: &str| {
            let words = command.split(' ').map(str::to_owned).collect();
            resolve_program(words, directory.path().to_str().unwrap()).join(" ")
        };
        for (typed, runs) in [
            ("job.sh a b", "/bin/bash -e ./job.sh a b"),
            ("./job.sh", "/bin/bash -e ./job.sh"),
            ("plain", "sh ./plain"),
            ("train.py", "python3 ./train.py"),
            ("done.sh -v", "./done.sh -v"),
            ("ls -l", "ls -l"),
            ("./ls", "./ls"),
            ("data.bin", "data.bin"),
            ("only-on-the-worker", "only-on-the-worker"),
            ("./not-here", "./not-here"),
        ] {
            assert_eq!(run(typed), runs, "{typed}");
        }
    }
}

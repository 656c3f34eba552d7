//! Runs the user's setup commands, such as `module load cuda`, in the shell that then becomes the worker.

use raftq_api::spec::exec_args::format_command_line;

/// Commands inherit few of the worker's variables, so the script adds `--pass-env` for each variable that the setup has
/// changed. It also clears the arguments, which a sourced file would take for its own.
const BEFORE_SETUP: &str = r#"raftq_command=("$@"); set --
declare -A raftq_before
for raftq_name in $(compgen -e); do raftq_before[$raftq_name]="=${!raftq_name}"; done"#;
const ON_FAILURE: &str = r#"{ echo "raftq: cannot start the worker: the setup exited with code $?" >&2; exit 1; }"#;
const AFTER_SETUP: &str = r#"for raftq_name in $(compgen -e); do
  case $raftq_name in RAFTQ_* | PWD | OLDPWD | SHLVL | _) continue ;; esac
  [[ ${raftq_before[$raftq_name]-} == "=${!raftq_name}" ]] || raftq_command+=("--pass-env=$raftq_name")
done
exec "${raftq_command[@]}""#;

/// The name of the shell, and the last word before the worker's command line.
pub const SHELL_NAME: &str = "raftq-setup";

/// Returns the words that precede the worker's command line. There are none without setup commands.
pub fn command_prefix(commands: &[&str]) -> Vec<String> {
    if commands.is_empty() {
        return Vec::new();
    }
    let run = |command: &&str| format!("{} || {ON_FAILURE}\n", format_command_line(["eval", *command]));
    let script = format!("{BEFORE_SETUP}\n{}{AFTER_SETUP}", commands.iter().map(run).collect::<String>());
    ["bash", "-c", &script, SHELL_NAME].map(str::to_owned).to_vec()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn run(commands: &[&str]) -> (bool, String) {
        let words = command_prefix(commands);
        let output =
            Command::new(&words[0]).args(&words[1..]).args(["echo", "worker"]).env("KEPT", "1").output().unwrap();
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    #[test]
    fn setup_passes_only_the_variables_that_it_changed() {
        let commands = ["export KEPT=1 A=\"it's $#\" RAFTQ_TOKEN=secret # comment", "cd /; test $# = 0 && export B="];
        assert_eq!(run(&commands), (true, "worker --pass-env=A --pass-env=B\n".to_owned()));
    }

    #[test]
    fn failed_setup_starts_no_worker() {
        let message = "raftq: cannot start the worker: the setup exited with code 3\n";
        assert_eq!(run(&["(exit 3)", "true"]), (false, message.to_owned()));
    }
}

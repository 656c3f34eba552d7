//! Parses the args of `exec` and `sleep`, the kinds that the built-in runner supports. All other kinds are opaque here
//! and need a custom worker. [`raftq_api::spec::exec_args`] defines the format, both here and at submission.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use nix::{libc::SIGPIPE, sys::signal::Signal};
use raftq_api::spec::exec_args::{ExecArgs, STRING_BYTES_MAX, SUBMIT_DIR, SleepArgs, format_command_line};
use raftq_types::job::{KIND_EXEC, KIND_EXEC_AS, KIND_EXEC_TO_FILES, KIND_SLEEP, is_command};
use serde::Deserialize;

/// The kinds that the pool and `raftq worker` claim.
pub const KINDS: [&str; 4] = [KIND_EXEC, KIND_EXEC_TO_FILES, KIND_EXEC_AS, KIND_SLEEP];

/// Returns the kinds to claim for a runner that is restricted to `allowed`. `exec` includes all command kinds.
pub fn claimable_kinds(allowed: &[String]) -> Vec<&'static str> {
    let is_allowed = |kind: &str| {
        allowed.iter().any(|allowed_kind| allowed_kind == kind || (allowed_kind == KIND_EXEC && is_command(kind)))
    };
    KINDS.into_iter().filter(|kind| is_allowed(kind)).collect()
}

#[derive(Debug, PartialEq)]
pub(crate) enum BuiltinOp {
    Exec(Box<ExecOp>),
    Sleep(Duration),
}

#[derive(Debug, PartialEq)]
pub(crate) struct ExecOp {
    pub command_line: CommandLine,
    pub cwd: PathBuf,
    pub env: BTreeMap<String, String>,
    pub stdin_file: Option<PathBuf>,
    /// Names with `%j` for the job's id.
    pub stdout_file: Option<String>,
    pub stderr_file: Option<String>,
    pub timeout: Option<Duration>,
    pub max_ram_mb: Option<u64>,
    pub env_file: Option<PathBuf>,
    pub run_as: Option<String>,
    /// Whether the command may act for its submitter, with a credential or through its jobs file.
    pub is_trusted: bool,
}

/// Returns the job's directory, or else its submitter's, or else `/`. The node's own directory means nothing to a job.
fn working_dir(explicit: Option<&str>, env: Option<&BTreeMap<String, String>>) -> PathBuf {
    let submit_dir = env.and_then(|env| env.get(SUBMIT_DIR)).filter(|directory| directory.starts_with('/'));
    explicit.or(submit_dir.map(String::as_str)).unwrap_or("/").into()
}

#[derive(Debug, PartialEq)]
pub(crate) enum CommandLine {
    Argv(Vec<String>),
    Shell(String),
}

impl ExecOp {
    /// A `shell` line that is too long for an argument. It is written to a file and run from there.
    pub(crate) fn script(&self) -> Option<&str> {
        match &self.command_line {
            CommandLine::Shell(line) if line.len() >= STRING_BYTES_MAX => Some(line),
            _ => None,
        }
    }
}

impl BuiltinOp {
    pub(crate) fn parse(kind: &str, args: &str) -> Result<Self, String> {
        match kind {
            kind if is_command(kind) => {
                let args: ExecArgs = parse_json(kind, args)?;
                args.check().map_err(format_field_error)?;
                Ok(Self::Exec(Box::new(args.into())))
            }
            KIND_SLEEP => {
                let args: SleepArgs = parse_json(kind, args)?;
                args.check().map_err(format_field_error)?;
                Ok(Self::Sleep(args.time()))
            }
            _ => Err(format!("invalid kind '{kind}': expected exec or sleep")),
        }
    }
}

fn parse_json<'a, T: Deserialize<'a>>(kind: &str, args: &'a str) -> Result<T, String> {
    serde_json::from_str(args).map_err(|error| format!("invalid arguments of {kind}: {error}"))
}

fn format_field_error((field, message): (&str, &str)) -> String {
    format!("{field}: {message}")
}

impl From<ExecArgs> for ExecOp {
    /// Requires args that have been checked.
    fn from(args: ExecArgs) -> Self {
        let timeout = args.timeout();
        Self {
            command_line: match args.argv {
                Some(argv) => CommandLine::Argv(argv),
                None => CommandLine::Shell(args.shell.unwrap_or_default()),
            },
            cwd: working_dir(args.cwd.as_deref(), args.env.as_ref()),
            env: args.env.unwrap_or_default(),
            stdin_file: args.stdin_file.map(PathBuf::from),
            stdout_file: args.stdout_file,
            stderr_file: args.stderr_file,
            timeout,
            max_ram_mb: args.max_ram_mb,
            is_trusted: args.credential != Some(false),
            env_file: args.env_file.map(PathBuf::from),
            run_as: args.run_as,
        }
    }
}

const BROKEN_PIPE: &str = "exit code 141 indicates SIGPIPE: a command in a pipeline was still writing when the \
                           next command exited, as in `yes | head -1`, which fails the pipeline under pipefail; if that is \
                           intended, put `set +o pipefail` before the pipeline";

/// The shell that runs `shell` lines on this machine. Bash is preferred for `pipefail`, with which `false | true`
/// fails, as most readers expect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shell {
    program: PathBuf,
    pipefail: bool,
}

impl Shell {
    /// Bash if it is installed, otherwise `/bin/sh`.
    pub fn detect() -> Self {
        let bash =
            ["/bin/bash", "/usr/bin/bash", "/usr/local/bin/bash"].into_iter().find(|path| Path::new(path).exists());
        Self::from_path(bash.unwrap_or("/bin/sh"))
    }

    /// A shell that the operator chose. `pipefail` is enabled if the file name identifies a shell that supports it.
    pub fn from_path(program: impl Into<PathBuf>) -> Self {
        let program = program.into();
        let pipefail =
            program.file_name().is_some_and(|name| ["bash", "zsh", "ksh"].iter().any(|known| name == *known));
        Self { program, pipefail }
    }

    pub(crate) fn argv(&self, line: &str) -> Vec<String> {
        let program = self.program.to_string_lossy().into_owned();
        let options: &[&str] = if self.pipefail { &["-o", "pipefail", "-c"] } else { &["-c"] };
        // Add `--` only when needed, because the operator's shell may not support it and would run it as the command.
        let end_of_options = line.starts_with(['-', '+']).then_some("--");
        let words = options.iter().copied().chain(end_of_options).chain([line]);
        std::iter::once(program).chain(words.map(str::to_owned)).collect()
    }

    /// A line that runs the script in a file within the same shell, so that `$0` and the options are the same as for a
    /// line.
    pub(crate) fn source_line(script: &Path) -> String {
        format!(". {}", format_command_line([&*script.to_string_lossy()]))
    }

    /// Explains an exit code above 128 with which a shell reports a signal.
    pub(crate) fn explain_exit_code(&self, exit_code: i32) -> Option<String> {
        if exit_code == 128 + SIGPIPE && self.pipefail {
            return Some(BROKEN_PIPE.to_owned());
        }
        let signal = Signal::try_from(exit_code.checked_sub(128)?).ok()?;
        Some(format!("exit code {exit_code} indicates that {signal} terminated a command in the shell"))
    }
}

impl std::fmt::Display for Shell {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}{}", self.program.display(), if self.pipefail { " -o pipefail" } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_accepts_documented_forms() {
        for (kind, args) in [
            ("exec", r#"{"argv": ["./extract", "--day", "2026-11-20"], "cwd": "/srv/etl", "env": {"LANG": "C"}}"#),
            ("exec", r#"{"shell": "sort out.csv | uniq > clean.csv", "timeout_s": 0.5, "max_ram_mb": 100}"#),
            ("exec", r#"{"argv": ["true"], "stdin_file": "/etc/passwd"}"#),
            ("sleep", r#"{"seconds": 0}"#),
        ] {
            BuiltinOp::parse(kind, args).unwrap();
        }
        assert_eq!(BuiltinOp::parse("sleep", r#"{"seconds": 0.25}"#), Ok(BuiltinOp::Sleep(Duration::from_millis(250))));
    }

    #[test]
    fn parse_error_identifies_problem() {
        for (kind, args, because) in [
            ("exec", r#"{"argv": ["a"], "shel": "x"}"#, "shel"),
            ("exec", r#"{"argv": ["a"], "env": {"A": 1}}"#, "expected a string"),
            ("exec", r#"{"argv": ["a"], "cwd": "srv"}"#, "cwd: "),
            ("sleep", r#"{"seconds": 1e300}"#, "seconds: "),
            ("sleep", "{}", "seconds"),
            ("exec", "[", "exec"),
            ("other", "{}", "other"),
        ] {
            let error = BuiltinOp::parse(kind, args).unwrap_err();
            assert!(error.contains(because), "{args}: {error}");
        }
    }

    #[test]
    fn directory_comes_from_job_or_submitter() {
        let cwd = |args: &str| match BuiltinOp::parse("exec", args) {
            Ok(BuiltinOp::Exec(exec)) => exec.cwd,
            other => panic!("{other:?}"),
        };
        assert_eq!(cwd(r#"{"shell": "x"}"#), Path::new("/"));
        assert_eq!(cwd(r#"{"shell": "x", "env": {"RAFTQ_SUBMIT_DIR": "/srv"}}"#), Path::new("/srv"));
        assert_eq!(cwd(r#"{"shell": "x", "env": {"RAFTQ_SUBMIT_DIR": "srv"}}"#), Path::new("/"));
        assert_eq!(cwd(r#"{"shell": "x", "cwd": "/a", "env": {"RAFTQ_SUBMIT_DIR": "/srv"}}"#), Path::new("/a"));
    }

    #[test]
    fn exit_codes_of_signals_are_explained() {
        let explained = |shell: &str, code| Shell::from_path(shell).explain_exit_code(code).unwrap_or_default();
        assert!(explained("/bin/bash", 141).contains("SIGPIPE"));
        assert!(explained("/bin/bash", 141).contains("pipefail"));
        assert!(explained("/bin/sh", 141).contains("SIGPIPE"));
        assert!(!explained("/bin/sh", 141).contains("pipefail"));
        assert!(explained("/bin/bash", 137).contains("SIGKILL"));
        for code in [0, 1, 127, 128, 255] {
            assert_eq!(explained("/bin/bash", code), "");
        }
    }

    #[test]
    fn shell_uses_pipefail_where_supported() {
        assert_eq!(Shell::from_path("/bin/bash").argv("a | b"), ["/bin/bash", "-o", "pipefail", "-c", "a | b"]);
        assert_eq!(Shell::from_path("/bin/sh").argv("a | b"), ["/bin/sh", "-c", "a | b"]);
        assert_eq!(Shell::from_path("/bin/sh").argv("-x/run"), ["/bin/sh", "-c", "--", "-x/run"]);
        assert_eq!(Shell::from_path("/bin/bash").argv("+x"), ["/bin/bash", "-o", "pipefail", "-c", "--", "+x"]);
        assert_eq!(Shell::from_path("/bin/bash").to_string(), "/bin/bash -o pipefail");
    }
}

//! Arguments and validation for `exec` and `sleep`, the two op kinds that raftq runs itself.
//!
//! The API validates the arguments at submission. The worker validates them again, because a job may have been
//! submitted by another route.

use std::{borrow::Cow, collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};
use serde_json::{Number, Value};

/// The arguments of `exec`. Exactly one of `argv` and `shell` must be set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ExecArgs {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub argv: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shell: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cwd: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub env: Option<BTreeMap<String, String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stdin_file: Option<String>,
    /// `%j` expands to the job ID. See [`expand_file_name`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stdout_file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stderr_file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_s: Option<Number>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_ram_mb: Option<u64>,
    /// A file with additional environment variables, on the machine that runs the command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub env_file: Option<String>,
    /// The user under which the command runs, if the machine allows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run_as: Option<String>,
    /// False withholds the job's credential from the command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credential: Option<bool>,
}

/// The arguments of `sleep`. Fractional seconds are allowed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SleepArgs {
    pub seconds: Number,
}

/// One year. Longer delays should use `run_at_ms`.
pub(super) const SLEEP_S_MAX: f64 = 31_536_000.0;
/// Shorter timeouts are rejected because they would round to 0 ms, which most readers interpret as "no timeout".
pub(super) const TIMEOUT_S_MIN: f64 = 0.001;
/// Ten years. A longer timeout indicates the wrong unit.
pub(super) const TIMEOUT_S_MAX: f64 = 316_224_000.0;

/// The longest string that Linux passes to a command, including the terminating NUL byte (`MAX_ARG_STRLEN`).
pub const STRING_BYTES_MAX: usize = 128 << 10;
/// The environment variable that holds the directory from which a job was submitted. The command runs there if `cwd` is
/// unset and the directory exists. This is a variable rather than a field because workers from the first release reject
/// unknown fields.
pub const SUBMIT_DIR: &str = "RAFTQ_SUBMIT_DIR";

type Fault = (&'static str, &'static str);

/// Checks the length of each environment variable that a command sets or inherits.
pub fn check_lengths(env: &BTreeMap<String, String>) -> Result<(), &'static str> {
    // The two extra bytes are the `=` and the terminating NUL.
    if env.iter().any(|(name, value)| name.len() + value.len() + 2 > STRING_BYTES_MAX) {
        return Err("Linux limits a variable to 128 KiB, including its name; put the text in a file");
    }
    Ok(())
}

/// Expands `%j` in a file name to the job ID. Returns `None` if a `%` is followed by anything other than `j` or `%`.
pub fn expand_file_name(name: &str, job: u64) -> Option<String> {
    let mut written = String::new();
    let mut rest = name.chars();
    while let Some(char) = rest.next() {
        match (char, (char == '%').then(|| rest.next())) {
            (_, Some(Some('j'))) => written += &job.to_string(),
            (_, Some(Some('%'))) => written.push('%'),
            (_, Some(_)) => return None,
            (char, None) => written.push(char),
        }
    }
    Some(written)
}

/// Formats a command's arguments as a shell command line.
pub fn format_command_line<'w>(words: impl IntoIterator<Item = &'w str>) -> String {
    words.into_iter().map(shell_quote).collect::<Vec<_>>().join(" ")
}

/// Quotes a word for the shell. The quoting avoids backslashes, because piped list output doubles them.
fn shell_quote(word: &str) -> Cow<'_, str> {
    let is_plain = |char: char| char.is_alphanumeric() || "_@%+=:,./-".contains(char);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.into();
    }
    format!("'{}'", word.replace('\'', r#"'"'"'"#)).into()
}

/// Shell builtins and keywords that users may mistake for programs.
const SHELL_WORDS: &[&str] = &[
    "cd", "export", "source", ".", "alias", "set", "unset", "ulimit", "umask", "eval", "exec", "exit", "if", "for",
    "while", "until", "case", "function", "{", "[[", "!",
];

/// Returns whether `program` is a known shell builtin or keyword.
pub fn is_shell_builtin(program: &str) -> bool {
    SHELL_WORDS.contains(&program)
}

/// Returns the field name and path of each output file, with the path resolved for the machine that runs the command.
pub fn output_files(args: &Value, job: u64) -> Vec<(&'static str, String)> {
    let directory = args["cwd"].as_str().or_else(|| args["env"][SUBMIT_DIR].as_str());
    let directory = directory.filter(|directory| directory.starts_with('/'));
    let file = |name: &str| {
        let name = expand_file_name(name, job)?;
        Some(match directory.filter(|_| !name.starts_with('/')) {
            Some(directory) => format!("{}/{name}", directory.trim_end_matches('/')),
            None => name,
        })
    };
    ["stdout_file", "stderr_file"].into_iter().filter_map(|field| Some((field, file(args[field].as_str()?)?))).collect()
}

impl ExecArgs {
    /// Whether the output goes to a file.
    pub fn writes_files(&self) -> bool {
        self.stdout_file.is_some() || self.stderr_file.is_some()
    }

    /// Whether the command depends on the users and files of the machine that runs it.
    pub fn has_user(&self) -> bool {
        self.run_as.is_some() || self.env_file.is_some()
    }

    /// Validates the arguments. The error contains the invalid field and a message.
    pub fn check(&self) -> Result<(), Fault> {
        match (&self.argv, &self.shell) {
            (Some(_), Some(_)) => return Err(("shell", "expected argv or shell, not both")),
            (None, None) => return Err(("argv", "an exec op needs argv or shell")),
            (Some(argv), None) if argv.is_empty() => return Err(("argv", "argv must contain at least the program")),
            (Some(argv), None) if argv[0].is_empty() => return Err(("argv", "the program's name is empty")),
            (None, Some(shell)) if shell.trim().is_empty() => return Err(("shell", "the shell command is empty")),
            _ => {}
        }
        self.check_lengths()?;
        self.check_texts()
    }

    /// `shell` is exempt from the length limit, because a long shell command runs from a file.
    fn check_lengths(&self) -> Result<(), Fault> {
        if self.argv.iter().flatten().any(|argument| argument.len() >= STRING_BYTES_MAX) {
            return Err(("argv", "Linux limits an argument to less than 128 KiB; put the text in a file"));
        }
        self.env.as_ref().map_or(Ok(()), check_lengths).map_err(|message| ("env", message))
    }

    /// Rejects NUL bytes, because the operating system would truncate the string there.
    fn check_nul_bytes(&self) -> Result<(), Fault> {
        let has_nul = |text: &String| text.contains('\0');
        let message = "cannot pass a NUL byte to a command";
        if self.argv.iter().flatten().any(has_nul) {
            return Err(("argv", message));
        }

        let texts = [
            ("shell", &self.shell),
            ("cwd", &self.cwd),
            ("stdin_file", &self.stdin_file),
            ("stdout_file", &self.stdout_file),
            ("stderr_file", &self.stderr_file),
        ];
        for (field, text) in texts {
            if text.as_ref().is_some_and(has_nul) {
                return Err((field, message));
            }
        }
        Ok(())
    }

    /// Checks the files that replace the standard streams.
    fn check_stream_files(&self) -> Result<(), Fault> {
        for (field, name) in [("stdout_file", &self.stdout_file), ("stderr_file", &self.stderr_file)] {
            let Some(name) = name else { continue };
            if name.is_empty() || name.ends_with('/') {
                return Err((field, "expected a file name; omit this field to store the output with the job"));
            }
            if expand_file_name(name, 0).is_none() {
                return Err((field, "invalid placeholder: expected %j for the job ID, or %% for a percent sign"));
            }
        }

        if self.stdin_file.as_deref() == Some("") {
            return Err(("stdin_file", "expected a file name; omit this field for an empty standard input"));
        }
        Ok(())
    }

    /// Validates the field values.
    fn check_texts(&self) -> Result<(), Fault> {
        self.check_nul_bytes()?;
        self.check_stream_files()?;

        let is_name = |user: &String| !user.is_empty() && !user.contains(|char: char| char.is_control() || char == ':');
        if !self.run_as.as_ref().is_none_or(is_name) {
            return Err(("run_as", "expected the name of a user on the machine that runs the command"));
        }

        if self.env_file.as_deref().is_some_and(|file| file.is_empty() || file.contains('\0')) {
            return Err(("env_file", "expected the name of a file with NAME=VALUE lines"));
        }
        for (name, value) in self.env.iter().flatten() {
            if name.is_empty() || name.contains(['=', '\0']) || value.contains('\0') {
                return Err((
                    "env",
                    "a name must be nonempty and must not contain `=`, and names and values must not contain NUL bytes",
                ));
            }
        }

        if self.cwd.as_ref().is_some_and(|cwd| !cwd.starts_with('/')) {
            return Err((
                "cwd",
                "expected an absolute path, because the worker does not know the submitter's directory",
            ));
        }

        if self.max_ram_mb == Some(0) {
            return Err(("max_ram_mb", "must be at least 1"));
        }
        let timeout_s = self.timeout_s.as_ref().map(|seconds| seconds.as_f64().unwrap_or(f64::NAN));
        if timeout_s.is_some_and(|seconds| !(TIMEOUT_S_MIN..=TIMEOUT_S_MAX).contains(&seconds)) {
            return Err(("timeout_s", "must be from 0.001 to 316224000"));
        }
        Ok(())
    }

    /// Returns the timeout. The arguments must have been validated.
    pub fn timeout(&self) -> Option<Duration> {
        self.timeout_s.as_ref().and_then(duration)
    }
}

impl SleepArgs {
    pub fn check(&self) -> Result<(), Fault> {
        match self.seconds.as_f64() {
            Some(seconds) if (0.0..=SLEEP_S_MAX).contains(&seconds) => Ok(()),
            _ => Err(("seconds", "must be from 0 to 31536000")),
        }
    }

    /// Returns the sleep duration. The arguments must have been validated.
    pub fn time(&self) -> Duration {
        duration(&self.seconds).unwrap_or_default()
    }
}

fn duration(seconds: &Number) -> Option<Duration> {
    Duration::try_from_secs_f64(seconds.as_f64()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn args_are_rejected_by_field() {
        for (args, field) in [
            ("{}", "argv"),
            (r#"{"argv": ["a"], "shell": "x"}"#, "shell"),
            (r#"{"argv": []}"#, "argv"),
            (r#"{"argv": [""]}"#, "argv"),
            (r#"{"argv": ["a\u0000b"]}"#, "argv"),
            (r#"{"shell": " "}"#, "shell"),
            (r#"{"argv": ["a"], "env": {"A=B": "c"}}"#, "env"),
            (r#"{"argv": ["a"], "cwd": "srv"}"#, "cwd"),
            (r#"{"argv": ["a"], "stdin_file": ""}"#, "stdin_file"),
            (r#"{"argv": ["a"], "stdout_file": "logs/"}"#, "stdout_file"),
            (r#"{"argv": ["a"], "stderr_file": "50%.txt"}"#, "stderr_file"),
            (r#"{"argv": ["a"], "env_file": ""}"#, "env_file"),
            (r#"{"argv": ["a"], "run_as": "a:b"}"#, "run_as"),
            (r#"{"argv": ["a"], "timeout_s": 0}"#, "timeout_s"),
            (r#"{"argv": ["a"], "timeout_s": 0.0009}"#, "timeout_s"),
            (r#"{"argv": ["a"], "timeout_s": -1}"#, "timeout_s"),
            (r#"{"argv": ["a"], "timeout_s": 1e300}"#, "timeout_s"),
            (r#"{"argv": ["a"], "max_ram_mb": 0}"#, "max_ram_mb"),
        ] {
            let read: ExecArgs = serde_json::from_str(args).expect(args);
            assert_eq!(read.check().map_err(|(field, _)| field), Err(field), "{args}");
        }

        let sleep = |seconds: &str| SleepArgs { seconds: seconds.parse().unwrap() };
        for wrong in ["-1", "31536001", "1e300"] {
            assert!(sleep(wrong).check().is_err(), "{wrong}");
        }
        assert_eq!(sleep("0.25").check(), Ok(()));
        assert_eq!(sleep("0.25").time(), Duration::from_millis(250));
    }

    #[test]
    fn displayed_commands_are_valid_shell_input() {
        assert_eq!(
            format_command_line(["rm", "my report.txt", "", "--day=2026-11-20"]),
            "rm 'my report.txt' '' --day=2026-11-20"
        );
        for word in ["it's", "$HOME", "a\nb", "*", "~", "\\", "#x", "été", "a;b"] {
            let line = format_command_line(["printf", "%s", word]);
            let printed = std::process::Command::new("sh").args(["-c", &line]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&printed.stdout), word, "{line}");
        }
    }

    #[test]
    fn output_file_names_match_actual_paths() {
        for (args, files) in [
            (r#"{"cwd": "/srv/", "stderr_file": "e-%j"}"#, vec![("stderr_file", "/srv/e-17")]),
            (r#"{"env": {"RAFTQ_SUBMIT_DIR": "/srv"}, "stdout_file": "o"}"#, vec![("stdout_file", "/srv/o")]),
            (r#"{"env": {"RAFTQ_SUBMIT_DIR": "(hidden)"}, "stdout_file": "o"}"#, vec![("stdout_file", "o")]),
            (r#"{"cwd": "/srv", "stdout_file": "/o", "stderr_file": null}"#, vec![("stdout_file", "/o")]),
            (r#"{"cwd": "/srv"}"#, vec![]),
        ] {
            let found = output_files(&serde_json::from_str(args).expect(args), 17);
            assert_eq!(found.iter().map(|(field, file)| (*field, &**file)).collect::<Vec<_>>(), files, "{args}");
        }
    }

    #[test]
    fn string_length_limit_matches_linux() {
        let text_of_length = |bytes: usize| "x".repeat(bytes);
        let argument =
            |bytes| ExecArgs { argv: Some(vec!["echo".into(), text_of_length(bytes)]), ..ExecArgs::default() };
        let env = |bytes| Some([("A".to_owned(), text_of_length(bytes))].into());
        let variable = |bytes| ExecArgs { shell: Some("true".into()), env: env(bytes), ..ExecArgs::default() };
        let longest = STRING_BYTES_MAX - 1;

        assert_eq!(argument(longest).check(), Ok(()));
        assert_eq!(variable(longest - 2).check(), Ok(()));

        assert_eq!(argument(longest + 1).check().map_err(|(field, _)| field), Err("argv"));
        assert_eq!(variable(longest - 1).check().map_err(|(field, _)| field), Err("env"));

        let script = ExecArgs { shell: Some(text_of_length(4 * longest)), ..ExecArgs::default() };
        assert_eq!(script.check(), Ok(()));
    }

    #[test]
    fn timeout_accepts_integer_and_fractional_seconds() {
        for (text, milliseconds) in [("30", 30_000), ("0.5", 500), ("0.001", 1)] {
            let args: ExecArgs = serde_json::from_str(&format!(r#"{{"shell": "x", "timeout_s": {text}}}"#)).unwrap();
            assert_eq!(args.check(), Ok(()));
            assert_eq!(args.timeout(), Some(Duration::from_millis(milliseconds)));
        }
    }
}

//! Rejects flags with which a job would run, but not as its author meant.

use std::sync::LazyLock;

use raftq_api::spec::exec_args::format_command_line;
use regex::Regex;

use super::{JobArgs, placeholders::shell_text_position, row_requests::fixed, shell_text::check_last_command};
use crate::error::CliError;

/// A quoted format of `date` with cron's escape. Outside quotes, the shell removes the backslash, and other programs
/// give `\%` a meaning.
static CRON_ESCAPE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"\bdate\s[^|;&)\n]*?(\+['"]|['"]\+)[^'"]*\\%"#).expect("the expression is valid"));

impl JobArgs {
    pub(super) fn check_mistakes(&self) -> Result<(), CliError> {
        let line = self.shell.clone().unwrap_or_else(|| format_command_line(self.command.iter().map(String::as_str)));
        if line.contains("\\%") && CRON_ESCAPE.is_match(&line) {
            return Err(CliError::usage(
                r"`date` would print the backslash of `\%`, which only cron removes; write `%`, or to keep the backslash, use --shell with '+\''%F'",
            ));
        }
        if let Some(text) = self.shell.as_ref().or_else(|| self.command.get(shell_text_position(&self.command)?)) {
            check_last_command(text).map_err(CliError::usage)?;
        }
        if let Some(argument) = unexpanded_variable(&self.command) {
            return Err(CliError::usage(format!(
                "the program would receive `{argument}` as it is, because only a shell expands variables; use --shell"
            )));
        }
        if let Some(path) = self.stdout.iter().chain(&self.stderr).find(|path| names_raftq_variable(path)) {
            return Err(CliError::usage(format!(
                "cannot write to `{path}`: only a shell expands variables; write %j for the job ID or %a for the \
                 index, or redirect with `>` in --shell"
            )));
        }
        if self.body.as_deref() == Some("-") {
            return Err(CliError::usage("invalid --body: for standard input, use --body @-; for the text, --text -"));
        }
        if self.time_limit.is_none() && fixed(self.time.as_ref()).is_some_and(|time| time.is_slurm_syntax) {
            return Err(CliError::usage(
                "unlike in Slurm, --time sets no limit; add --time-limit, or write an estimate with units, as in 1h30m",
            ));
        }
        self.script().map_or(Ok(()), |script| script.check().map_err(CliError::usage))
    }
}

/// Returns an argument that names one of raftq's variables in a command without a shell. An argument with spaces can be
/// code for a program that starts its own shell.
fn unexpanded_variable(command: &[String]) -> Option<&String> {
    if shell_text_position(command).is_some() {
        return None;
    }
    let mut words = command.iter().filter(|argument| !argument.contains(char::is_whitespace));
    words.find(|word| names_raftq_variable(word))
}

fn names_raftq_variable(text: &str) -> bool {
    text.contains("$RAFTQ_") || text.contains("${RAFTQ_")
}

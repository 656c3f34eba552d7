//! Replaces unhelpful clap errors with more specific advice.

use std::ffi::OsString;

use clap::{
    CommandFactory, Parser,
    error::{ContextKind, ContextValue, ErrorKind},
};
use raftq_api::{Field, spec::exec_args::format_command_line};

use crate::Cli;

/// The message that replaces clap's, if there is a better one.
#[allow(clippy::unnecessary_debug_formatting, reason = "it shows the bytes that are no UTF-8")]
pub fn suggest(error: &clap::Error, words: &[OsString]) -> Option<String> {
    let is_operand = matches!(error.kind(), ErrorKind::InvalidSubcommand | ErrorKind::ValueValidation);
    if is_operand && let Some(hint) = missing_verb_hint(words) {
        return Some(hint);
    }

    match error.kind() {
        ErrorKind::InvalidUtf8 => {
            let word = words.iter().find(|word| word.to_str().is_none())?;
            Some(format!(
                "invalid argument {word:?}: expected UTF-8; rename the file, or use a pattern that matches it in a \
                 --shell line"
            ))
        }
        ErrorKind::InvalidSubcommand => {
            let word = context_text(error, ContextKind::InvalidSubcommand)?;
            foreign_command_hint(word, args_after_command(word, words)?)
        }
        ErrorKind::UnknownArgument => unknown_argument_hint(error, words),
        _ => None,
    }
}

/// Returns the word of the command line that the error is about.
fn context_text(error: &clap::Error, kind: ContextKind) -> Option<&str> {
    match error.get(kind)? {
        ContextValue::String(word) => Some(word.as_str()),
        _ => None,
    }
}

fn unknown_argument_hint(error: &clap::Error, words: &[OsString]) -> Option<String> {
    let argument = context_text(error, ContextKind::InvalidArg)?;
    if !argument.starts_with('-') {
        return job_status_hint(argument, words).or_else(|| command_before_dashes(argument, words));
    }
    if words.first().is_some_and(|word| word == "kill") {
        return Some(
            "`raftq kill ID...` takes no signal: it sends SIGTERM, and SIGKILL after 5 s; run it again to kill \
             immediately"
                .into(),
        );
    }
    unknown_flag_hint(argument, error, words)
        .or_else(|| concurrency_hint(argument, words))
        .or_else(|| field_flag_hint(argument, words))
}

/// Commands of other tools that have no single counterpart here, or one with a different name.
const FOREIGN_COMMANDS: [(&str, &str); 22] = [
    ("sbatch", "use `raftq submit job.sh`"),
    ("srun", "use `raftq submit --follow -- COMMAND`"),
    ("squeue", "use `raftq list`, and `raftq list --waiting` shows only waiting jobs"),
    ("scancel", "use `raftq cancel ID...`, and `raftq cancel --kill ID...` for running jobs"),
    ("sacct", "use `raftq list --since today`"),
    ("sinfo", "use `raftq worker list`"),
    ("scontrol", "`raftq show ID...` shows a job, and `raftq edit ID...` changes it"),
    ("follow", "use `raftq watch ID...`"),
    ("restart", "use `raftq retry ID...`"),
    ("stop", "`raftq cancel --kill ID...` stops a job, `raftq pause QUEUE` a queue"),
    ("start", "`raftq retry ID...` starts a job again, `raftq resume QUEUE` a queue"),
    ("top", "use `raftq status --watch`"),
    ("clean", "`raftq archive --state succeeded` hides successful jobs, `raftq delete --state succeeded` deletes them"),
    ("get", "`raftq list` shows jobs, `raftq show ID` one of them"),
    ("describe", "use `raftq show ID`"),
    ("version", "use `raftq --version`, and `raftq cluster status` for the nodes"),
    ("purge", "`raftq cancel -q QUEUE` cancels a queue's waiting jobs, `raftq delete -q QUEUE` deletes its jobs"),
    ("update", "use `raftq edit ID...`"),
    ("backup", "use `raftq cluster backup`"),
    ("restore", "use `raftq cluster restore`"),
    ("cron", "use `raftq schedule`"),
    ("exec", "use `raftq submit --follow -- COMMAND`"),
];

/// Likely verbs that a noun lacks. clap would suggest a verb with similar letters, such as `reset` for `delete`.
const MISSING_VERBS: [(&str, &[&str], &str); 10] = [
    ("group", &["create", "add"], "a group appears with its first job, from `raftq submit -g NAME`"),
    ("queue", &["create", "add"], "a queue appears with its first job, from `raftq submit -q NAME`"),
    ("group", &["delete", "remove", "rm"], "to delete its jobs, use `raftq delete -g NAME`"),
    ("queue", &["delete", "remove", "rm"], "to delete its jobs, use `raftq delete -q NAME`"),
    ("group", &["cancel", "retry", "rerun", "wait", "results"], "use `raftq VERB -g NAME`"),
    ("job", &["cancel", "retry", "rerun", "wait", "result", "logs"], "use `raftq VERB ID`"),
    ("limit", &["remove", "rm"], "use `raftq limit delete NAME`"),
    ("schedule", &["set", "edit", "update"], "use `raftq schedule create NAME --replace` with all of its settings"),
    ("worker", &["delete", "remove", "rm"], "for a worker that is permanently gone, use `raftq worker evict ID`"),
    ("worker", &["pause", "resume"], "use `raftq VERB --worker ID`"),
];

/// Handles `raftq group delete nightly`.
fn missing_verb_hint(words: &[OsString]) -> Option<String> {
    MISSING_VERBS.iter().find_map(|(noun, verbs, suggestion)| {
        let verb = args_after_command(noun, words)?.first()?.to_str()?;
        verbs.contains(&verb).then(|| format!("unknown command `{noun} {verb}`: {}", suggestion.replace("VERB", verb)))
    })
}

/// Returns the arguments after `word` if `word` is the top-level command, unlike `stop` in `raftq cluster stop`.
fn args_after_command<'w>(word: &str, words: &'w [OsString]) -> Option<&'w [OsString]> {
    let at = words.iter().position(|candidate| candidate.to_str() == Some(word))?;
    let tree = Cli::command();
    let is_first = words[..at].iter().all(|candidate| tree.find_subcommand(candidate).is_none());
    is_first.then(|| &words[at + 1..])
}

/// Suggests the equivalent raftq command, including the user's IDs so that the suggestion can be run as is.
fn foreign_command_hint(word: &str, words: &[OsString]) -> Option<String> {
    let (_, suggestion) = FOREIGN_COMMANDS.iter().find(|(name, _)| *name == word)?;
    let ids = words.iter().filter_map(|word| word.to_str()).filter(|word| word.parse::<u64>().is_ok());
    let ids = ids.collect::<Vec<_>>().join(" ");
    let suggestion = if ids.is_empty() { (*suggestion).to_owned() } else { suggestion.replace("ID...", &ids) };
    Some(format!("unknown command `{word}`: {suggestion}"))
}

/// Handles `raftq status 17`.
fn job_status_hint(word: &str, words: &[OsString]) -> Option<String> {
    args_after_command("status", words)?;
    let id: u64 = word.parse().ok()?;
    Some(format!("`raftq status` describes the cluster; for job {id}, use `raftq show {id}` or `raftq why {id}`"))
}

/// Handles `raftq list --kind mail`, in which the flag is a field that only a filter can select by.
fn field_flag_hint(flag: &str, words: &[OsString]) -> Option<String> {
    let name = flag.strip_prefix("--")?.split('=').next()?;
    // For `--groups`, clap suggests the flag in the singular.
    let field = Field::parse(&name.replace('-', "_")).filter(|field| *field != Field::Groups)?;

    let tree = Cli::command();
    let command = words.iter().find_map(|word| tree.find_subcommand(word))?;
    let has_filter = command.get_arguments().any(|argument| argument.get_long() == Some("filter"));
    // A filter on the status would select other jobs than the state of the same name.
    let selection = if field == Field::Status {
        "to select by state, use `--state`".to_owned()
    } else {
        format!("to select by this field, use `--filter '{} = VALUE'`", field.name())
    };
    has_filter.then(|| format!("unknown flag `--{name}`: {selection}"))
}

/// What `--concurrency` means for each command. For a worker, clap would suggest `--cores`.
const CONCURRENCY_HINTS: [(&str, &str); 2] = [
    ("worker", "use `raftq worker --slots N`"),
    ("queue", "create a limit group with `raftq limit set NAME MAX`, and submit the jobs with `--limit NAME`"),
];

/// Handles `raftq worker --concurrency 4`.
fn concurrency_hint(flag: &str, words: &[OsString]) -> Option<String> {
    let name = flag.split('=').next().filter(|name| *name == "--concurrency")?;
    let (_, suggestion) = CONCURRENCY_HINTS.iter().find(|(command, _)| args_after_command(command, words).is_some())?;
    Some(format!("unknown flag `{name}`: {suggestion}"))
}

/// Flags of Slurm and other tools for which clap would suggest the wrong flag or nothing.
const FOREIGN_FLAGS: [(&[&str], &str); 13] = [
    (&["--force"], "to repeat jobs that have succeeded, use `raftq rerun`"),
    (&["--mem", "--memory"], "`--ram SIZE` reserves memory, and `--ram-limit SIZE` kills a job that uses more"),
    (&["--cpus", "-c"], "use `--cores N`"),
    (&["--output", "-o"], "use `--stdout FILE`; without it, `raftq show ID --output` has the end of the output"),
    (&["--error"], "use `--stderr FILE`"),
    (&["--after", "--dependency"], "use `--depends ID`, or `--depends ID:any` for any outcome"),
    (&["--nice"], "use `--priority N`, and lower runs first"),
    (&["--begin"], "use `--delay TIME` or `--run-at TIME`"),
    (&["--array", "-a"], "use `raftq submit --array INDEXES`"),
    (&["--gres", "--gpus-per-task", "-G"], "use `--gpus N` for GPUs, and `--resource NAME=AMOUNT` for other resources"),
    (&["--cron", "--every"], "to repeat a job, use `raftq schedule create NAME` with --cron or --every"),
    (&["-J"], "use `--name NAME`"),
    (&["-D"], "use `--cwd DIR`"),
];

/// Handles `raftq submit --priorty high -- ./load`. clap would suggest passing the flag after `--`, where the flag
/// would become the program.
fn unknown_flag_hint(flag: &str, error: &clap::Error, words: &[OsString]) -> Option<String> {
    let command = submit_command(words)?;
    let name = flag.split('=').next().unwrap_or(flag);
    // A long flag after a shell command is probably intended for raftq.
    let line = if flag.starts_with("--") { None } else { unquoted_line(&arg_context(flag, words)) };
    if let Some(line) = line {
        return Some(quote(command, &line));
    }
    let foreign =
        FOREIGN_FLAGS.iter().find(|(names, _)| names.contains(&name)).map(|(_, suggestion)| format!(": {suggestion}"));
    let near = match error.get(ContextKind::SuggestedArg) {
        Some(ContextValue::String(near)) if !is_alias(near) => format!("; did you mean `{near}`?"),
        _ => format!("; see `raftq {command} --help`"),
    };
    Some(format!("unknown flag `{name}`{}", foreign.unwrap_or(near)))
}

/// Returns whether the flag is only an alias in `raftq submit`. Aliases resemble many unrelated flags.
fn is_alias(flag: &str) -> bool {
    let tree = Cli::command();
    let submit = tree.find_subcommand("submit").expect("the command exists");
    let mut aliases = submit.get_arguments().filter_map(|argument| argument.get_all_aliases()).flatten();
    aliases.any(|alias| flag.strip_prefix("--") == Some(alias))
}

/// Returns the name of the subcommand if that subcommand submits jobs.
pub fn submit_command(words: &[OsString]) -> Option<&'static str> {
    let tree = Cli::command();
    let mut words = words.iter().take_while(|word| *word != "--");
    // Flags and their values can precede the subcommand.
    match words.find(|word| tree.find_subcommand(word).is_some())?.to_str()? {
        "submit" => Some("submit"),
        "run" => Some("run"),
        "add" => Some("add"),
        "schedule" | "schedules" => words.any(|word| word == "create" || word == "add").then_some("schedule create"),
        _ => None,
    }
}

/// The arguments around the word that clap rejected.
#[derive(Default)]
pub struct ArgContext {
    /// The index of the word.
    pub at: Option<usize>,
    /// The two preceding words.
    before: Vec<String>,
    /// The word itself and the following words up to the next long flag.
    rest: Vec<String>,
}

pub fn arg_context(word: &str, words: &[OsString]) -> ArgContext {
    let words: Vec<String> = words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    // The same word can also be the value of an earlier flag, so find the first occurrence that clap rejects.
    let stops = |end: &usize| {
        let line = std::iter::once("raftq").chain(words[..=*end].iter().map(String::as_str));
        Cli::try_parse_from(line).is_err_and(|error| error.kind() == ErrorKind::UnknownArgument)
    };
    let Some(at) = (0..words.len()).filter(|at| words[*at].starts_with(word)).find(stops) else {
        return ArgContext::default();
    };
    let more = words[at + 1..].iter().take_while(|word| !word.starts_with("--"));
    ArgContext {
        at: Some(at),
        before: words[at.saturating_sub(2)..at].to_vec(),
        rest: words[at..=at].iter().chain(more).cloned().collect(),
    }
}

/// Returns the intended shell command if its quotes are missing, as in `--shell sort nums`.
pub fn unquoted_line(ArgContext { before, rest, .. }: &ArgContext) -> Option<String> {
    let first = match &before[..] {
        [flag, first] if flag == "--shell" || flag == "--wrap" => first,
        [.., flag] => flag.strip_prefix("--shell=").or_else(|| flag.strip_prefix("--wrap="))?,
        [] => return None,
    };
    let has_quotes = first.contains(char::is_whitespace);
    (!has_quotes).then(|| format!("{first} {}", rest.join(" ")))
}

fn quote(command: &str, line: &str) -> String {
    format!("quote the command line to make it one argument: `raftq {command} ... --shell {}`", shell_quote(line))
}

pub fn is_shell_command(word: &str) -> bool {
    word.contains(|letter: char| letter.is_whitespace() || "|&;<>$`*".contains(letter))
}

/// Handles `raftq submit ls -l --wait`.
fn command_before_dashes(word: &str, words: &[OsString]) -> Option<String> {
    let command = submit_command(words)?;
    let around = arg_context(word, words);
    if let Some(line) = unquoted_line(&around) {
        return Some(quote(command, &line));
    }

    let command = if command == "schedule create" { "schedule create NAME" } else { command };
    Some(if is_shell_command(word) {
        format!("`{word}` is a shell command line; use `raftq {command} ... --shell {}`", shell_quote(word))
    } else {
        let at = around.at?;
        let (flags, rest) = trailing_flags(words, at);
        let before = words[..at].iter().map(|word| word.to_string_lossy().into_owned());
        let line = before.chain(flags).chain(["--".to_owned()]).chain(rest);
        let line: Vec<String> =
            line.map(|word| if is_shell_command(&word) { shell_quote(&word) } else { word }).collect();
        format!("put `--` before the command: raftq {}. All arguments after `--` go to the command", line.join(" "))
    })
}

/// Flags that the releases did not have. After a job's command, they remain arguments of that command, so that a script
/// with `raftq submit ./train --gpus 2` keeps its meaning.
const NEWER_FLAGS: &[&str] = &[
    "array",
    "debounce",
    "expire",
    "gpus",
    "human",
    "input",
    "key",
    "max-fails",
    "no-credential",
    "on-conflict",
    "output",
    "per-request",
    "prune",
    "resource",
    "strict",
    "table",
    "tenant",
];

/// Splits the words of a job's command into long `raftq submit` flags with their values, and the remaining command.
pub fn trailing_flags(words: &[OsString], at: usize) -> (Vec<String>, Vec<String>) {
    let tree = Cli::command();
    let submit = tree.find_subcommand("submit").expect("the command exists");
    let find_flag = |word: &str| {
        let name = word.strip_prefix("--")?.split('=').next().filter(|name| !NEWER_FLAGS.contains(name))?;
        submit.get_arguments().chain(tree.get_arguments()).find(|flag| flag.get_long() == Some(name))
    };

    let mut flags = Vec::new();
    let mut command = Vec::new();
    let mut rest = words[at..].iter().map(|word| word.to_string_lossy().into_owned());
    while let Some(word) = rest.next() {
        match find_flag(&word) {
            Some(flag) => {
                let has_separate_value = flag.get_action().takes_values() && !word.contains('=');
                flags.push(word);
                flags.extend(rest.by_ref().take(has_separate_value.into()));
            }
            None if word == "--" => command.extend(std::iter::once(word).chain(rest.by_ref())),
            None => command.push(word),
        }
    }
    (flags, command)
}

/// Quotes the text as a single shell word.
fn shell_quote(text: &str) -> String {
    format_command_line([text])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::words;

    #[test]
    fn foreign_commands_get_a_suggestion() {
        for (line, expected) in [
            ("stop 17", "raftq cancel --kill 17"),
            (
                "submit python3 train.py --name run1 --epochs 5",
                "raftq submit --name run1 -- python3 train.py --epochs 5.",
            ),
            ("top", "raftq status --watch"),
            ("group delete nightly", "`raftq delete -g NAME`"),
            ("--json queue create mail", "`raftq submit -q NAME`"),
            ("job result 17", "`raftq result ID`"),
            ("limit rm db", "`raftq limit delete NAME`"),
            ("schedule set poll --every 2h", "--replace"),
            ("worker pause w1", "`raftq pause --worker ID`"),
            ("version", "raftq --version"),
            ("purge mail", "`raftq delete -q QUEUE`"),
            ("update 17", "`raftq edit 17`"),
            ("backup", "`raftq cluster backup`"),
            ("restore", "`raftq cluster restore`"),
            ("worker --concurrency=4", "--slots N"),
            ("queue set worker --concurrency 4", "`raftq limit set NAME MAX`"),
            ("status 2", "`raftq show 2`"),
            ("list --kind mail", "--filter 'kind = VALUE'"),
            ("cancel --status waiting", "use `--state`"),
            ("retry --exit-code=3", "--filter 'exit_code = VALUE'"),
            ("submit --cron @daily -- true", "raftq schedule create"),
            ("submit --memory 4G -- true", "`--ram SIZE`"),
            ("kill -9 17", "takes no signal"),
            ("sbatch job.sh", "raftq submit job.sh"),
            ("squeue -u ann", "raftq list"),
            ("--server a:1 squeue", "raftq list"),
            ("scancel 17 18", "`raftq cancel 17 18`"),
            ("sacct", "raftq list --since today"),
            ("follow 17", "`raftq watch 17`"),
            ("restart 17", "`raftq retry 17`"),
            ("submit echo hello --follow", "raftq submit --follow -- echo hello"),
            ("submit -n echo echo -n hello --wait", "raftq submit -n echo --wait -- echo -n hello"),
            (
                "submit --shell sort nums --wait",
                "quote the command line to make it one argument: `raftq submit ... --shell 'sort nums'`",
            ),
            ("run --shell=ls -l", "raftq run ... --shell 'ls -l'`"),
            ("submit --wrap sort nums --wait", "`raftq submit ... --shell 'sort nums'`"),
            ("submit --shell 'sort a' --priorty high", "unknown flag `--priorty`; did you mean `--priority`?"),
            ("--server a:1 submit --priorty high -- true", "unknown flag `--priorty`"),
            ("submit --force -- true", "use `raftq rerun`"),
            ("submit --priorty high -- true", "unknown flag `--priorty`; did you mean `--priority`?"),
            ("submit --frobnicate -- true", "unknown flag `--frobnicate`; see `raftq submit --help`"),
            ("submit --mem=4G -- true", "unknown flag `--mem`: `--ram SIZE`"),
            ("submit -o f -- true", "--stdout FILE"),
            ("submit --after 17 -- true", "--depends ID"),
            ("submit --nice 5 -- true", "--priority N"),
            ("submit --begin now -- true", "--run-at TIME"),
            ("submit --cpus 2 -- true", "--cores N"),
            ("schedule add n --every 5m --array 1-9 -- true", "raftq submit --array"),
            ("submit --gres=gpu:1 -- true", "--gpus N"),
        ] {
            let words: Vec<OsString> = words(line).into_iter().map(OsString::from).collect();
            let line = std::iter::once("raftq".into()).chain(words.clone());
            let error = Cli::try_parse_from(line).expect_err("it is misread");
            let message = suggest(&error, &words).unwrap_or_else(|| panic!("{error}"));
            assert!(message.contains(expected), "{message}");
        }
    }

    #[test]
    fn flags_of_non_submit_commands_are_left_to_clap() {
        for line in
            ["bench submit --mem 4G", "list --name submit --mem 4G", "schedule pause n --mem 4G", "cluster stop"]
        {
            let words: Vec<OsString> = words(line).into_iter().map(OsString::from).collect();
            let error = Cli::try_parse_from(std::iter::once("raftq".into()).chain(words.clone())).expect_err(line);
            assert_eq!(suggest(&error, &words), None, "{line}");
        }
    }
}

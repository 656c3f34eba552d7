//! Groups the commands of `raftq --help` under headings, and abridges the `-h` of commands with many flags.
//!
//! clap supports only one heading for subcommands, so this module lets clap render each group separately and places
//! the results in the help template. The template is built only when help is requested, to keep startup fast.

use clap::{Arg, Command, CommandFactory, error::ErrorKind};

use crate::Cli;

/// The maximum width of the help, which keeps lines readable on wide terminals.
pub const WIDTH_MAX: usize = 110;

/// The headings and their commands, in display order. Every visible command belongs to exactly one group.
pub const GROUPS: [(&str, &[&str]); 6] = [
    ("Run jobs", &["submit", "wait", "watch", "schedule"]),
    (
        "Inspect jobs",
        &[
            "status", "list", "show", "logs", "result", "results", "inputs", "why", "failures", "group", "events",
            "stats",
        ],
    ),
    ("Change jobs", &["retry", "rerun", "hold", "unhold", "cancel", "signal", "edit", "archive", "delete"]),
    ("Queues and workers", &["queue", "pause", "resume", "limit", "worker", "pool", "runners"]),
    ("Cluster and security", &["node", "cluster", "join", "policy", "drain", "login", "token", "auth", "certs"]),
    ("Tools", &["relay", "beanstalkd", "bench", "drill", "completions", "man"]),
];

/// The flags that an abridged help shows, with descriptions that fit on one line.
/// `raftq submit -h` must fit on a screen of 80 by 24 characters.
const COMMON_FLAGS: [(&str, &str); 16] = [
    ("shell", "Run this command line in a shell"),
    ("queue", "Queue to submit the job to"),
    ("group", "Group for selecting or awaiting jobs together"),
    ("priority", "Lower numbers run first"),
    ("depends", "Wait for another job to succeed"),
    ("retries", "Number of automatic retries after a failure"),
    ("time-limit", "Stop each attempt after this time"),
    ("cores", "CPU cores to reserve"),
    ("gpus", "GPUs to reserve"),
    ("ram", "Memory to reserve"),
    ("table", "Submit one job per row of a table"),
    ("follow", "Print the job's output until the job finishes"),
    ("set", "Set any field of the job"),
    ("output", "Fields to show, such as `id,state,exit_code`"),
    ("format", "Export a table"),
    ("sort", "Sort jobs by a field"),
];
/// The headings that `-h` shows with all of their flags. The common flags form one list.
const COMMON_HEADINGS: [&str; 2] = ["Schedule", "Job selection"];
/// The number of examples that an abridged help keeps.
const ABRIDGED_EXAMPLES_MAX: usize = 2;

/// The text below the options of `raftq --help`.
pub const NOTES: &str = "\
Examples:
  raftq node
  raftq submit --follow -- echo hello
  raftq list --state failed
  raftq retry 17

Run `raftq help COMMAND` for the flags and examples of a command. Queues, groups, limits, schedules, workers, nodes \
and tokens all have `list` and `show`, as in `raftq worker list`.

Exit codes: 0 success, 1 a job failed or could not be changed, 2 invalid usage, 3 cluster unreachable or no leader, \
4 request rejected, 5 outcome unknown, 6 timeout. For a job with one command, `submit --wait`, `submit --follow` and \
`watch` exit with that command's exit code.";

/// Returns the command tree with the grouped help.
pub fn grouped_command() -> Command {
    let tree = Cli::command();
    let groups: String = GROUPS.iter().map(|(heading, names)| render_group(&tree, heading, names) + "\n").collect();
    let header = *tree.get_styles().get_header();
    tree.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{groups}{header}Global options:{header:#}\n\
         {{options}}{{after-help}}"
    ))
}

/// If `error` carries help text, parses the process's arguments again to get the grouped help.
pub fn with_groups(error: clap::Error) -> clap::Error {
    if error.kind() != ErrorKind::DisplayHelp {
        return error;
    }
    let mut tree = grouped_command();
    // clap stops at the first request for help. Its own short help would switch `--help` to a layout twice as long.
    if std::env::args_os().find(|word| word == "-h" || word == "--help").is_some_and(|word| word == "-h") {
        // Building copies the global flags into each command.
        tree.build();
        tree = abridge(tree);
    }
    tree.try_get_matches().err().unwrap_or(error)
}

/// Reduces the help of `list`, and of each command that takes the flags of a job, to the common flags and a few examples.
pub fn abridge(command: Command) -> Command {
    if !command.get_arguments().any(|flag| matches!(flag.get_long(), Some("shell" | "by-priority"))) {
        return command.mut_subcommands(abridge);
    }
    let notes = command.get_after_help().map_or_default(ToString::to_string);
    let examples: Vec<&str> = notes.lines().filter(|line| line.starts_with("  ")).take(ABRIDGED_EXAMPLES_MAX).collect();
    let notes = format!("Examples:\n{}\n\nUse --help to see all flags and their defaults.", examples.join("\n"));

    // The usage line explains the job's command, and would lose it once that argument is hidden.
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage: ").to_owned();
    command.override_usage(usage).mut_args(abridge_flag).after_help(notes)
}

/// Hides an uncommon flag, and shortens the description of a common flag.
fn abridge_flag(flag: Arg) -> Arg {
    if flag.get_help_heading().is_some_and(|heading| COMMON_HEADINGS.contains(&heading)) {
        let help = flag.get_help().map_or_default(ToString::to_string);
        let end = [". ", " [default: "].iter().filter_map(|mark| help.find(mark)).min().unwrap_or(help.len());
        return flag.help(help[..end].to_owned());
    }

    // The `--output` of `submit` names a file, and is uncommon.
    let is_common = |(name, _): &(&str, &str)| flag.get_long() == Some(*name) && flag.get_id() != "outputs";
    let Some(position) = COMMON_FLAGS.iter().position(is_common) else { return flag.hide(true) };
    let (name, summary) = COMMON_FLAGS[position];

    // The full syntax of a dependency would push each description onto a line of its own.
    let flag = if name == "depends" { flag.value_name("ID") } else { flag };
    flag.help(summary).help_heading(None::<&str>).display_order(position)
}

/// Renders one heading with its commands. clap removes the styles later if the output does not support them.
fn render_group(tree: &Command, heading: &'static str, names: &[&str]) -> String {
    let commands = names.iter().filter_map(|name| tree.find_subcommand(name)).cloned();
    let mut group = Command::new("raftq")
        .max_term_width(WIDTH_MAX)
        .disable_help_flag(true)
        .disable_help_subcommand(true)
        .subcommand_help_heading(heading)
        .help_template("{all-args}")
        .subcommands(commands.enumerate().map(|(position, command)| command.display_order(position)));
    group.render_help().ansi().to_string()
}

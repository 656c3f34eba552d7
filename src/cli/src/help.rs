//! Groups the commands of `raftq --help` under headings.
//!
//! clap supports only one heading for subcommands, so this module lets clap render each group separately and places
//! the results in the help template. The template is built only when help is requested, to keep startup fast.

use clap::{Command, CommandFactory, error::ErrorKind};

use crate::Cli;

/// The maximum width of the help, which keeps lines readable on wide terminals.
pub const WIDTH_MAX: usize = 110;

/// The headings and their commands, in display order. Every visible command belongs to exactly one group.
pub const GROUPS: [(&str, &[&str]); 6] = [
    ("Run jobs", &["submit", "wait", "watch", "schedule"]),
    ("Inspect jobs", &["status", "list", "show", "logs", "results", "why", "failures", "groups", "events", "stats"]),
    (
        "Change jobs",
        &[
            "retry",
            "rerun",
            "hold",
            "unhold",
            "cancel",
            "signal",
            "edit",
            "priority",
            "archive",
            "autoarchive",
            "delete",
        ],
    ),
    ("Queues and workers", &["queues", "pause", "resume", "limit", "worker", "workers", "pool", "runners"]),
    ("Cluster and security", &["node", "cluster", "policy", "drain", "login", "token", "auth", "certs"]),
    ("Tools", &["beanstalkd", "bench", "drill", "completions", "man"]),
];

/// The text below the options of `raftq --help`.
pub const NOTES: &str = "\
Examples:
  raftq node
  raftq submit --follow -- echo hello
  raftq list --status failed
  raftq retry 17

Run `raftq help COMMAND` for the flags and examples of a command. You can list jobs, queues, workers, schedules, \
tokens and nodes in two forms, such as `raftq workers` and `raftq worker list`.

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
    match error.kind() {
        ErrorKind::DisplayHelp => grouped_command().try_get_matches().err().unwrap_or(error),
        _ => error,
    }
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

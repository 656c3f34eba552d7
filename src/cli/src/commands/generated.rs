//! Generates shell completions and man pages from the command tree.

use std::path::PathBuf;

use clap::{Command, CommandFactory};
use clap_mangen::{
    Man,
    roff::{Roff, roman},
};

use crate::{
    Cli,
    error::{CliError, CliResult, ExitKind},
    output::Console,
    parse::{completion, units},
};

#[derive(Debug, clap::Args)]
pub struct CompletionsArgs {
    /// Shell to generate the script for
    shell: clap_complete::Shell,
}

#[derive(Debug, clap::Args)]
pub struct ManArgs {
    /// Output directory, which is created if necessary
    #[arg(value_name = "DIR", value_parser = units::parse_path())]
    directory: PathBuf,
}

pub fn completions(output: Console, args: CompletionsArgs) -> CliResult {
    output.raw(&completion::script(args.shell)?)?;
    Ok(ExitKind::Ok)
}

/// Writes `raftq.1`, and a page such as `raftq-cluster-status.1` for each command below it.
pub fn man(args: ManArgs) -> CliResult {
    let directory = &args.directory;
    let unwritable = |error| CliError::usage(format!("{} cannot be written: {error}", directory.display()));
    std::fs::create_dir_all(directory).map_err(unwritable)?;
    for command in visible_commands(command_tree()) {
        let man = Man::new(command.clone()).source(concat!("raftq ", env!("CARGO_PKG_VERSION")));
        std::fs::write(directory.join(man.get_filename()), render_man_page(&man, &command)).map_err(unwritable)?;
    }
    Ok(ExitKind::Ok)
}

fn command_tree() -> Command {
    let mut tree = Cli::command().disable_help_subcommand(true);
    tree.build();
    tree
}

/// Returns the command and all of its visible subcommands, recursively.
fn visible_commands(command: Command) -> Vec<Command> {
    let below: Vec<_> = command.get_subcommands().filter(|below| !below.is_hide_set()).cloned().collect();
    std::iter::once(command).chain(below.into_iter().flat_map(visible_commands)).collect()
}

/// Renders a page with clap_mangen's sections where they are suitable. Its synopsis lists every flag, and its last
/// section joins the lines of examples.
fn render_man_page(man: &Man, command: &Command) -> Vec<u8> {
    let mut page = Vec::new();
    let written = man.render_title(&mut page).and_then(|()| man.render_name_section(&mut page));
    written.expect("memory can be written to");

    let mut text = Roff::new();
    text.control("SH", ["SYNOPSIS"]);
    let usage = command.clone().render_usage().to_string();
    preformatted(&mut text, usage.trim_start_matches("Usage:").trim_start());
    text.control("SH", ["DESCRIPTION"]);
    text.text([roman(command.get_about().map_or_default(ToString::to_string))]);
    text.to_writer(&mut page).expect("memory can be written to");

    man.render_options_section(&mut page).expect("memory can be written to");
    if command.get_subcommands().any(|below| !below.is_hide_set()) {
        man.render_subcommands_section(&mut page).expect("memory can be written to");
    }
    if let Some(after) = command.get_after_help() {
        notes(&after.to_string()).to_writer(&mut page).expect("memory can be written to");
    }
    page
}

/// Keeps the line breaks.
fn preformatted(roff: &mut Roff, text: &str) {
    roff.control("nf", []);
    for line in text.lines() {
        roff.text([roman(line)]);
    }
    roff.control("fi", []);
}

/// Renders paragraphs and indented examples.
fn notes(text: &str) -> Roff {
    let mut roff = Roff::new();
    roff.control("SH", ["NOTES"]);
    for line in text.lines() {
        if line.is_empty() {
            roff.control("PP", []);
        } else if line.starts_with("  ") {
            preformatted(&mut roff, line);
        } else {
            roff.text([roman(line)]);
        }
    }
    roff
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_visible_command_has_a_page_with_its_flags() {
        let commands = visible_commands(command_tree());
        assert!(commands.len() > 40, "{}", commands.len());
        for command in commands {
            let page = render_man_page(&Man::new(command.clone()), &command);
            let page = String::from_utf8(page).unwrap().replace("\\-", "-");
            for flag in command.get_arguments().filter(|flag| !flag.is_hide_set()).filter_map(clap::Arg::get_long) {
                let is_listed = page.contains(&format!("--{flag}")) || flag == "help" || flag == "version";
                assert!(is_listed, "{}: --{flag} is not in: {page}", command.get_name());
            }
        }
    }
}

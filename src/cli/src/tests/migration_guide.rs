//! Tests that the CLI accepts the commands in the migration guides.

use clap::Parser;

use super::words;
use crate::Cli;

#[test]
fn migration_guide_commands_parse() {
    let pages = [
        include_str!("../../../../docs/about/migrating-from-batch-tools.md"),
        include_str!("../../../../docs/about/migrating-from-job-queues.md"),
    ];
    let page = pages.concat().replace("\\|", "|");
    // Code is enclosed in backticks and can be a pipeline. Skip lines with `$(...)`, which require a shell.
    let code = page.split('`').skip(1).step_by(2).flat_map(|code| code.split(" | "));
    let lines: Vec<&str> = code.filter(|line| line.starts_with("raftq ") && !line.contains("$(")).collect();
    assert!(lines.len() > 50, "{lines:?}");
    for line in lines {
        let words = words(line).into_iter().map(|word| if word == "ID" { "17".to_owned() } else { word });
        Cli::try_parse_from(words).unwrap_or_else(|error| panic!("{line}: {error}"));
    }
}

#[test]
fn slurm_options_parse() {
    let line = "raftq submit --partition etl --job-name load --chdir /srv --cpus-per-task 2 --wrap ls";
    Cli::try_parse_from(words(line)).unwrap_or_else(|error| panic!("{error}"));
}

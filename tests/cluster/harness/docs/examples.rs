//! Extracts the console examples from a page, and runs them.

use std::{fs, path::Path};

use crate::harness::{Cli, CliOutput, Cluster};

/// A command from a page, and the output that the page shows for it.
pub struct Example {
    pub command: String,
    pub printed: Vec<String>,
}

/// Returns the console blocks of a page in order, starting after `heading`.
pub fn console_blocks(page: &str, heading: &str) -> Vec<Vec<Example>> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(page);
    let text = fs::read_to_string(path).unwrap_or_else(|error| panic!("{page}: {error}"));
    let (_, text) = text.split_once(heading).unwrap_or_else(|| panic!("{page} has no `{heading}`"));
    let blocks = text.split("```console\n").skip(1);
    blocks.map(|block| examples(block.split_once("```").expect("a block ends").0)).collect()
}

fn examples(block: &str) -> Vec<Example> {
    let mut examples: Vec<Example> = Vec::new();
    for line in block.replace("\\\n", " ").lines() {
        match line.strip_prefix("$ ") {
            Some(command) => examples.push(Example { command: command.to_owned(), printed: Vec::new() }),
            None => examples.last_mut().expect("a command comes first").printed.push(line.to_owned()),
        }
    }
    examples
}

/// Runs a command as a client of the cluster, in the cluster's directory, and asserts that it succeeds.
pub fn run_example(cluster: &Cluster, command: &str) -> CliOutput {
    let output = Cli::in_shell("sh", command).client_of(cluster).run_ok();
    println!("$ {command}\n{}", output.combined());
    output
}

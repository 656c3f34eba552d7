//! Runs the examples in README.md and in the pages under `docs/` exactly as they are written.

mod walkthroughs;
mod workers;

use std::{
    fs,
    process::{Command, Stdio},
};

use serde_json::Value;

use crate::harness::{
    Cluster, Tier,
    docs::{
        examples::{Example, console_blocks, run_example},
        terminal::{assert_documented_output, run_in_terminal},
    },
    skip,
};

#[test]
fn command_line_examples_print_the_documented_output() {
    let pages = ["docs/guides/submitting-jobs.md", "docs/guides/managing-jobs.md"];
    let examples: Vec<Example> = pages.into_iter().flat_map(|page| console_blocks(page, "")).flatten().collect();
    assert!(examples.len() > 50, "{} are left", examples.len());
    check_terminal_output(&examples);
}

#[test]
fn command_and_schedule_examples_run_as_written() {
    let cluster = Cluster::of_one();
    for page in ["docs/reference/job-environment.md", "docs/guides/schedules.md"] {
        let blocks = console_blocks(page, "");
        assert!(!blocks.is_empty(), "{page} has none");
        for block in blocks {
            // Run the block in one shell, because a command can set a variable for the next command.
            let commands: Vec<String> = block.into_iter().map(|example| example.command).collect();
            run_example(&cluster, &format!("set -ex\n{}", commands.join("\n")));
        }
    }
}

#[test]
fn pipeline_examples_print_the_documented_output() {
    check_documented_output("docs/guides/pipelines.md");
}

#[test]
fn retry_examples_print_the_documented_output() {
    check_documented_output("docs/guides/retries.md");
}

#[test]
fn resource_examples_print_the_documented_output() {
    check_documented_output("docs/guides/resources.md");
}

#[test]
fn deduplication_examples_print_the_documented_output() {
    check_documented_output("docs/guides/deduplication.md");
}

#[test]
fn retention_examples_print_the_documented_output() {
    check_documented_output("docs/guides/retention.md");
}

#[test]
fn batch_examples_print_the_documented_output() {
    check_documented_output("docs/guides/batches.md");
}

#[test]
fn sweep_examples_print_the_documented_output() {
    check_documented_output("docs/guides/sweeps.md");
}

#[test]
fn gpu_examples_print_the_documented_output() {
    check_documented_output("docs/guides/gpus.md");
}

#[test]
fn limit_examples_print_the_documented_output() {
    check_documented_output("docs/guides/limits-and-fairness.md");
}

#[test]
fn pattern_examples_print_the_documented_output() {
    check_documented_output("docs/guides/patterns.md");
}

#[test]
fn reference_examples_print_the_documented_output() {
    for page in ["batches", "tables", "files", "jobs"] {
        check_documented_output(&format!("docs/reference/{page}.md"));
    }
}

fn check_documented_output(page: &str) {
    let examples: Vec<Example> = console_blocks(page, "").into_iter().flatten().collect();
    assert!(!examples.is_empty(), "{page} has no examples");
    check_terminal_output(&examples);
}

/// Runs commands in a terminal on a new cluster, and checks that each command prints the documented lines in order.
fn check_terminal_output(examples: &[Example]) {
    let cluster = Cluster::of_one();
    let with_path = |command: &str| format!("PATH=$(dirname \"$RAFTQ_BIN\"):$PATH\n{command}");
    assert_documented_output(examples, &run_in_terminal(&cluster, examples, with_path));
}

/// Checks the documented outcome of the jobs, in addition to the exit codes of the commands.
#[test]
fn failure_examples_have_documented_outcomes() {
    let cluster = Cluster::of_one();
    let examples: Vec<Example> = console_blocks("docs/guides/failed-jobs.md", "").into_iter().flatten().collect();
    assert!(examples.len() >= 15, "{} are left", examples.len());

    for example in examples {
        let printed = run_example(&cluster, &example.command).stdout;
        let (_, echoed) = example.command.split_once("echo '").unwrap_or_default();
        let echoed = echoed.split('\'').next().filter(|_| example.command.contains("raftq wait")).unwrap_or_default();
        assert!(printed.contains(echoed), "{}: {printed}", example.command);
    }

    let ended = run_example(&cluster, "raftq list 1-4 -o status; cat slow").stdout;
    assert_eq!(ended, "success\nsuccess\nsuccess\nsuccess\ndone\n");
}

#[test]
fn backup_examples_restore_the_jobs_on_a_new_node() {
    let page = "docs/operations/backup.md";
    let mut examples: Vec<Example> = console_blocks(page, "\n## Create a backup\n").remove(0);
    examples.extend(console_blocks(page, "\n## Restore\n").into_iter().flatten());
    let [backup, restore, resume] = &examples[..] else { panic!("expected 3 commands, found {}", examples.len()) };

    let old = Cluster::of_one();
    let new = Cluster::of_one();
    run_example(&old, "raftq submit -q later -- true");

    run_example(&old, &backup.command);
    fs::copy(old.directory().join("queue.raftq"), new.directory().join("queue.raftq")).expect("the backup exists");
    run_example(&new, &restore.command);
    run_example(&new, &resume.command);

    let status = run_example(&new, "raftq list 1 -o status").stdout;
    assert_eq!(status, "queued\n");
}

#[test]
fn http_examples_run_as_written() {
    if Command::new("curl").arg("--version").stdout(Stdio::null()).status().is_err() {
        return skip(Tier::Quick, "curl is not installed");
    }

    let cluster = Cluster::start();
    let examples = console_blocks("docs/clients/http.md", "## Quick start with curl").swap_remove(0);
    assert!(examples.len() > 5, "{} are left", examples.len());

    for Example { command, printed } in examples {
        let servers = ["127.0.0.1:7401", "127.0.0.1:7402", "127.0.0.1:7403"].into_iter().zip(cluster.servers());
        let command = servers.fold(command, |command, (documented, actual)| command.replace(documented, &actual));
        let response = run_example(&cluster, &command).stdout;

        if !printed.is_empty() {
            let expected = printed.join("\n");
            match expected.split_once("...") {
                Some((start, end)) => {
                    assert!(response.starts_with(start), "{response}");
                    assert!(response.trim_end().ends_with(end), "{response}");
                }
                None => assert_eq!(response.trim_end(), expected, "{command}"),
            }
        }
        check_answer(&command, &response);
    }
}

/// Checks that the response contains no error for the request or for any of its items.
fn check_answer(command: &str, response: &str) {
    if command.contains("/v1/events") {
        return assert!(response.contains("event: posted"), "{response}");
    }
    let json: Value = serde_json::from_str(response).unwrap_or_else(|error| panic!("{command}: {error}: {response}"));
    assert!(json["error"].is_null(), "{command}: {response}");
    let results = json["results"].as_array().into_iter().flatten();
    assert!(results.into_iter().all(|result| result["ok"] == true), "{command}: {response}");
    let gives_jobs = command.contains("filter=");
    assert!(!gives_jobs || json["jobs"][0].is_object(), "{command} found no job: {response}");
}

//! Tests of the CLI in terminals and scripts: exit codes, followed output and closed pipes.

use std::{process::Command, time::Duration};

use serde_json::json;

use crate::harness::{Cli, Cluster, Process, bash};

#[test]
fn submit_with_wait_returns_exit_code_of_command() {
    let cluster = Cluster::of_one();
    for (command, code) in [
        ("--shell 'exit 3'", 3),
        ("--shell 'kill -9 $$'", 137),
        ("--shell 'kill -TERM $$'", 143),
        ("--time-limit 1s -- sleep 30", 124),
        ("-- true", 0),
    ] {
        for how in ["--wait", "--follow"] {
            let result = bash(&cluster, &format!("raftq submit {how} {command}"));
            assert_eq!(result.code, code, "{how} {command}: {}", result.stderr);
        }
    }
}

/// `script` runs the command in a terminal, as in interactive use.
#[test]
fn empty_list_on_terminal_mentions_archived_jobs() {
    let cluster = Cluster::of_one();
    assert_eq!(bash(&cluster, "raftq submit --wait --name nightly -- true").code, 0);

    let hint = "older jobs match: add --archived to see them";
    let shows_hint = |flags: &str| {
        let result = bash(&cluster, &format!("script -qec 'raftq list {flags}' /dev/null"));
        assert_eq!(result.code, 0, "{flags}: {}", result.stdout);
        result.stdout.contains(hint)
    };
    assert!(!shows_hint("--name nightly"), "it is in the current list");

    assert_eq!(bash(&cluster, "raftq archive --state succeeded").code, 0);
    for (flags, expected) in
        [("", true), ("--name nightly", true), ("--error", false), ("-o id", true), ("--archived", false)]
    {
        assert_eq!(shows_hint(flags), expected, "{flags}");
    }

    let piped = bash(&cluster, "raftq list --name nightly");
    assert_eq!(piped.code, 0);
    assert_eq!(piped.stdout, "");
    assert!(!piped.stderr.contains(hint));
}

#[test]
fn note_on_terminal_starts_on_new_line() {
    let cluster = Cluster::of_one();
    let follow = r#"raftq submit --follow --shell "printf abc""#;
    let on_terminal = bash(&cluster, &format!("script -qec '{follow}' /dev/null")).stdout;
    assert!(on_terminal.contains("abc\r\nraftq: job 1: succeeded"), "{on_terminal}");
    let piped = bash(&cluster, &format!("{follow} 2>&1")).stdout;
    assert!(piped.contains("abcraftq: job 2: succeeded"), "not a byte is added to what programs read: {piped}");
}

#[test]
fn status_reports_queue_without_free_slot() {
    let cluster = Cluster::of_one();
    let client = cluster.client();
    let entry = json!({"slots": 1, "ttl_ms": 60_000, "metadata": {"queues": ["mail"]}});
    client.put("/v1/workers/w", &entry).ok();
    for _ in 0..2 {
        client.post("/v1/jobs", &json!({"queue": "mail", "body": "x"})).ok();
    }

    let busy = "the only slot is busy";
    assert!(!bash(&cluster, "raftq status --json").stdout.contains(busy));

    let claim = json!({"worker": {"id": "w"}, "queues": ["mail"], "start": true});
    assert_eq!(client.post("/v1/claim", &claim).ok()["jobs"].as_array().map(Vec::len), Some(1));
    let status_json = bash(&cluster, "raftq status --json").stdout;
    assert!(status_json.contains(busy), "{status_json}");
}

#[test]
fn shell_completion_offers_job_ids_and_queue_names() {
    let cluster = Cluster::of_one();
    assert_eq!(bash(&cluster, "raftq submit -q nightly-load --delay 1h -- ./extract").code, 0);
    let completed = |words: &str| {
        let line = format!(
            "true; . <(raftq completions bash); COMP_WORDS=({words}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1)); \
             _clap_complete_raftq raftq \"${{COMP_WORDS[$COMP_CWORD]}}\"; printf '%s\\n' \"${{COMPREPLY[@]}}\""
        );
        bash(&cluster, &line).stdout
    };
    assert_eq!(completed("raftq show ''").lines().next(), Some("1"));
    assert_eq!(completed("raftq list -q nig").trim(), "nightly-load");
    assert!(completed("raftq stat").contains("status"));
}

/// Returns the exit code of a command whose standard output and standard error have no reader.
fn unread(cluster: &Cluster, arguments: &str) -> Option<i32> {
    // The first write to a pipe without a reader fails.
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let status = Cli::new(&arguments.split(' ').collect::<Vec<_>>())
        .client_of(cluster)
        .into_command()
        .stderr(writer.try_clone().expect("a second end"))
        .stdout(writer)
        .status();
    status.expect("it runs").code()
}

/// Job 1 has failed, and there is no job 99.
#[test]
fn closed_output_preserves_exit_code() {
    let cluster = Cluster::of_one();
    assert_eq!(bash(&cluster, "raftq submit --wait --shell 'echo a; echo b >&2; exit 3'").code, 3);

    for (arguments, code) in [
        ("wait 1", 1),
        ("wait 1 1", 1),
        ("wait 99", 1),
        ("submit --wait -- false", 1),
        ("submit --follow -- false", 1),
        ("submit --wait -- cat /nowhere /never", 1),
        ("watch 1", 3),
        ("show 1", 0),
        ("show 1 --output", 0),
        ("why 1", 0),
        ("list", 0),
        ("events --from 0.0", 0),
        ("retry 99", 1),
        ("cluster status", 0),
        ("nonsense", 2),
        ("completions bash", 0),
        ("--help", 0),
        ("submit --help", 0),
    ] {
        assert_eq!(unread(&cluster, arguments), Some(code), "{arguments}");
    }

    for command in ["list", "wait 1", "--help", "completions fish"] {
        let full = bash(&cluster, &format!("raftq {command} > /dev/full"));
        assert_eq!(full.code, 1, "{}", full.stderr);
        assert_eq!(full.stderr.lines().count(), 1, "{}", full.stderr);
        assert!(full.stderr.contains("cannot write to standard output"), "{}", full.stderr);
    }
}

/// A bulk command applies to all jobs, even if its output is closed early.
#[test]
fn closed_output_does_not_interrupt_bulk_command() {
    let cluster = Cluster::of_one();
    bash(&cluster, "for i in $(seq 300); do echo '{\"queue\": \"q\", \"kind\": \"x\"}'; done > jobs.jsonl");
    assert_eq!(bash(&cluster, "raftq submit --per-request 10 --file jobs.jsonl | head -1").code, 0);
    assert_eq!(bash(&cluster, "raftq cancel 1-300 | head -1").code, 0);
    assert_eq!(bash(&cluster, "raftq --json list --state canceled | grep -o '\"id\":' | wc -l").stdout.trim(), "300");
}

#[test]
fn follow_prints_all_output_or_marks_omissions() {
    let cluster = Cluster::of_one();
    check_commands(&cluster, "default");
}

#[test]
fn follow_on_remote_worker_prints_all_output_or_marks_omissions() {
    let cluster = Cluster::of_one();
    let _worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "1"]);
    check_commands(&cluster, "remote");
}

fn check_commands(cluster: &Cluster, queue: &str) {
    for command in [
        "seq 1 5000",
        "seq 1 100000",
        "yes | head -c 10000000",
        "for i in $(seq 20000); do echo the same line; done",
        "seq 1 3000; sleep 1.2; seq 1 3000; sleep 0.7; seq 1 3000",
        "seq 1 3000; exit 1",
        "seq 1 30000; exit 1",
        "printf 'caf\\351\\n%.0s' $(seq 3000)",
    ] {
        let line = format!("raftq submit -q {queue} --follow --shell \"{}\"", command.replace('$', "\\$"));
        let result = bash(cluster, &line);
        let expected = Command::new("bash").args(["-c", command]).output().expect("bash is installed").stdout;
        check_followed(command, &result.stdout, &expected);
    }
}

/// Checks that each part between omission markers matches the written bytes at the offset that the markers imply.
fn check_followed(description: &str, followed: &str, written: &[u8]) {
    let mut position = 0;
    let mut rest = followed;
    loop {
        let part = rest.find("... omitting ").map_or(rest, |at| &rest[..at]);
        let marked = part.len() < rest.len();
        // The marker starts on a new line.
        let part = if marked { part.strip_suffix('\n').unwrap_or(part) } else { part };

        if written[position..].starts_with(part.as_bytes()) {
            position += part.len();
        } else {
            position = after_unclear(description, part, written, position);
        }
        if !marked {
            break;
        }

        let (_, mark) = rest.split_once("... omitting ").expect("a mark begins here");
        let (count, behind) = mark.split_once(" bytes ...\n").expect("a mark is a line");
        position += count.parse::<usize>().expect("a number");
        rest = behind;
    }

    assert_eq!(position, written.len(), "{description}");
    assert!(written.len() > 32_000 || !followed.contains("omitting"), "{description}: so little is shown whole");
}

/// Compares a part in which each invalid UTF-8 byte appears as a replacement character. Returns the part's end offset.
fn after_unclear(description: &str, part: &str, written: &[u8], mut position: usize) -> usize {
    for char in part.chars() {
        let length = if char == char::REPLACEMENT_CHARACTER { 1 } else { char.len_utf8() };
        let there = &written[position..(position + length).min(written.len())];
        assert!(
            char == char::REPLACEMENT_CHARACTER || there == char.to_string().as_bytes(),
            "{description}: byte {position} is not as written"
        );
        position += length;
    }
    position
}

#[test]
fn list_unknown_job_prints_error_and_no_row() {
    let cluster = Cluster::of_one();
    bash(&cluster, "raftq submit -q idle --kind x --args 1");
    let result = bash(&cluster, "raftq list -o id,status 1 1000");
    assert_eq!(result.code, 1);
    assert_eq!(result.stdout, "1\tqueued\n");
    assert_eq!(result.stderr, "raftq: job 1000: there is no job 1000\n");
}

#[test]
fn errors_are_printed_once_with_hint() {
    let cluster = Cluster::of_one();

    let result = bash(&cluster, "raftq worker -q 'a b'");
    assert_eq!(result.code, 2, "{}", result.stderr);
    assert_eq!(result.stderr.lines().count(), 1, "{}", result.stderr);

    bash(&cluster, "raftq drain on");
    let result = bash(&cluster, "raftq submit -- true");
    assert_eq!(result.code, 4, "{}", result.stderr);
    assert!(result.stderr.ends_with("reopen them with `raftq drain off`\n"), "{}", result.stderr);
}

#[test]
fn events_missing_on_one_node_are_read_from_another() {
    let cluster = Cluster::start();
    bash(&cluster, "raftq submit -q idle --kind x --args 1");
    let first = &cluster.nodes[0];
    first.terminate(Duration::from_secs(30));
    first.start();
    cluster.wait_ready(first);

    let alone = bash(&cluster, "raftq events --server ${RAFTQ_SERVER%%,*} --from 0.0 --count 1 --timeout 5s");
    assert_eq!(alone.code, 1, "{}{}", alone.stdout, alone.stderr);
    assert!(alone.stderr.contains("no longer kept here"), "{}{}", alone.stdout, alone.stderr);

    let all = bash(&cluster, "raftq events --from 0.0 --kind posted --count 1 --timeout 5s");
    assert_eq!(all.code, 0, "{}{}", all.stdout, all.stderr);
    assert!(all.stdout.contains("\"job\":1"), "{}{}", all.stdout, all.stderr);
}

//! Tests of groups as batches: arrays, `--follow` for lists, `wait --group`, and selectors in `logs` and `edit`.

use crate::harness::{BINARY, Cluster, bash, bash_ok, jobs::listed_statuses};

fn sorted_lines(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    lines
}

#[test]
fn submit_array_with_follow_prints_output_of_each_index() {
    let cluster = Cluster::of_one();
    let output = bash_ok(&cluster, "raftq submit --array 0-4:2,7 --follow --shell 'echo index $RAFTQ_INDEX'");
    assert_eq!(sorted_lines(&output), ["index 0", "index 2", "index 4", "index 7"]);

    let groups = bash_ok(&cluster, "raftq list -o groups");
    let first = groups.lines().next().unwrap();
    assert!(first.starts_with("array-"), "{groups}");
    assert!(groups.lines().all(|group| group == first), "{groups}");
}

#[test]
fn submit_array_again_with_once_adds_only_new_indexes() {
    let cluster = Cluster::of_one();
    assert_eq!(bash_ok(&cluster, "raftq submit --once -q idle --array 1-2 -- true"), "1\n2\n");
    assert_eq!(bash_ok(&cluster, "raftq submit --once -q idle --array 1-3 -- true"), "1\n2\n3\n");
}

#[test]
fn submit_invalid_array_submits_nothing() {
    let cluster = Cluster::of_one();
    for flags in ["--array 1-99999999999", "--array 3-1", "--array 1-3 --gpus 1.5", "--array 1-3 --unique key"] {
        assert_eq!(bash(&cluster, &format!("raftq submit {flags} -- true")).code, 2, "{flags}");
    }
    assert_eq!(listed_statuses(&cluster), "");
}

#[test]
fn submit_array_with_max_fails_holds_the_remaining_jobs() {
    let cluster = Cluster::of_one();
    let line = "raftq submit -g sweep --array 1-4 --limit serial:1 --max-fails 2 --wait -- false";
    assert_eq!(bash(&cluster, line).code, 1);
    let wait = bash(&cluster, "raftq wait -g sweep");
    assert_eq!(wait.code, 1, "{}", wait.stderr);
    assert!(wait.stderr.contains("4 jobs: 0 succeeded, 2 failed, 2 on hold"), "{}", wait.stderr);
}

#[test]
fn follow_commands_with_carriage_returns_runs_each_line() {
    let cluster = Cluster::of_one();
    let line = r"printf '# list\recho a\recho b; false\r' > list; raftq submit --follow --commands list";
    let output = bash(&cluster, line);
    assert_eq!(output.code, 1, "{}", output.stderr);
    assert_eq!(sorted_lines(&output.stdout), vec!["a", "b"], "{}", output.stderr);
}

#[test]
fn wait_for_group_after_cancel_fails_and_reports_totals() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "raftq submit -g night --delay 1d -- true");
    bash_ok(&cluster, "raftq submit -g night --array 1-2 --wait -- true");
    bash_ok(&cluster, "raftq cancel 1");

    let wait = bash(&cluster, "raftq wait -g night");
    assert_eq!(wait.code, 1, "{}", wait.stderr);
    assert!(wait.stderr.contains("3 jobs: 2 succeeded, 1 canceled"), "{}", wait.stderr);

    assert_eq!(bash(&cluster, "raftq delete 1 && raftq wait -g night").code, 1);
    bash_ok(&cluster, "raftq group new-batch night && raftq submit -g night -- true && raftq wait -g night");
}

#[test]
fn submit_after_deletion_but_not_cancellation_of_whole_group_starts_new_batch() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "raftq submit -g s -q idle --array 1-2 -- true && raftq cancel -g s");
    bash_ok(&cluster, "raftq submit -g s --wait -- true");
    assert!(bash_ok(&cluster, "raftq group show s").starts_with("s\t3\t"));

    bash_ok(&cluster, "raftq delete -g s");
    assert_ne!(bash(&cluster, "raftq group show s").code, 0);
    bash_ok(&cluster, "raftq submit -g s --array 1-2 -- true && raftq submit -d group:s:success --wait -- true");
    assert!(bash_ok(&cluster, "raftq group show s").starts_with("s\t2\t"));
}

#[test]
fn submit_script_with_callback_twice_names_both_meanings() {
    let cluster = Cluster::of_one();
    let script = |flags: &str| {
        format!("raftq submit -g s {flags} --array 1-2 -- true; raftq submit -d group:s:success --wait -- true")
    };
    bash_ok(&cluster, &script(""));

    let again = bash(&cluster, &script(""));
    assert_ne!(again.code, 0);
    assert!(again.stderr.contains("--new-batch") && again.stderr.contains("`raftq rerun 3`"), "{}", again.stderr);
    assert_eq!(bash_ok(&cluster, "raftq rerun 3 >&2 && raftq wait 6 >&2 && raftq inputs 6").lines().count(), 4);

    bash_ok(&cluster, &script("--new-batch"));
    assert_eq!(bash_ok(&cluster, "raftq inputs 9").lines().count(), 2);
}

#[test]
fn select_group_of_several_runs_covers_all_or_the_named_one() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "raftq schedule create nightly --cron @yearly -g night -- test -e fixed");
    assert_eq!(bash(&cluster, "raftq schedule run nightly && raftq wait 1").code, 1);
    bash_ok(&cluster, "touch fixed && raftq schedule run nightly && raftq wait 2");

    assert_eq!(bash(&cluster, "raftq wait -g night").code, 1);
    bash_ok(&cluster, "raftq wait -g night@2");

    bash_ok(&cluster, "raftq submit -g night -q idle -- true && raftq cancel -g night");
    assert_eq!(listed_statuses(&cluster).split_whitespace().collect::<Vec<_>>(), ["buried", "success", "canceled"]);
    assert_eq!(bash_ok(&cluster, "raftq list -g night@nightly -o id"), "1\n2\n");
    bash_ok(&cluster, "raftq retry -g night@1 && raftq wait -g night@nightly");
}

#[test]
fn submit_member_from_running_member_is_awaited_until_its_rerun_succeeds() {
    let cluster = Cluster::of_one();
    let crawl = format!("{BINARY} submit -g crawl -- test -e fixed");
    bash_ok(&cluster, &format!("raftq submit -g crawl --delay 1d -- {crawl}"));
    bash_ok(&cluster, "raftq submit -d group:crawl:success -- true && raftq submit -d group:crawl:error -- true");
    bash_ok(&cluster, "raftq retry 1 && raftq wait 3");
    assert_eq!(
        listed_statuses(&cluster).split_whitespace().collect::<Vec<_>>(),
        ["success", "blocked", "success", "buried"]
    );
    bash_ok(&cluster, "touch fixed && raftq rerun 4 && raftq wait 2 && raftq wait -g crawl");
}

#[test]
fn retry_group_skips_failure_that_rerun_superseded() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "raftq submit -g db --array 1-2 -- test -e fixed");
    assert_eq!(bash(&cluster, "raftq wait -g db").code, 1);
    bash_ok(&cluster, "touch fixed && raftq rerun 1 && raftq retry -g db && raftq wait 2 3");
    assert_eq!(listed_statuses(&cluster).split_whitespace().collect::<Vec<_>>(), ["buried", "success", "success"]);
}

#[test]
fn wait_for_group_blocked_by_outside_job_keeps_waiting() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "raftq submit -q idle -- true && raftq submit -g night -d 1:success -- true");
    assert_eq!(bash(&cluster, "raftq wait -g night --timeout 2s").code, 6);
}

#[test]
fn logs_with_selector_skips_jobs_that_never_ran() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "raftq submit -g night --wait -- echo ran && raftq submit -g night -q idle --array 1-2 -- true");

    let output = bash(&cluster, "raftq logs -g night");

    assert_eq!(output.code, 0, "{}", output.stderr);
    assert_eq!(output.stdout, "ran\n");
    assert!(output.stderr.contains("skipped 2 jobs that never ran"), "{}", output.stderr);
    assert!(!output.stderr.contains("has not run yet"), "{}", output.stderr);
}

#[test]
fn logs_with_selector_in_pipe_prints_every_byte_of_matching_jobs() {
    let cluster = Cluster::of_one();
    let command = r#"--shell 'echo $RAFTQ_INDEX; echo "::raftq progress 1"'"#;
    bash_ok(&cluster, &format!("raftq submit -g night --name part --array 1-2 --wait {command}"));
    bash_ok(&cluster, "raftq submit --wait -- echo other");

    assert_eq!(bash_ok(&cluster, "raftq logs -g night"), "1\n::raftq progress 1\n2\n::raftq progress 1\n");
    assert_eq!(bash_ok(&cluster, "raftq logs --name part -n 1"), "::raftq progress 1\n".repeat(2));
    assert_eq!(bash(&cluster, "raftq logs").code, 2);
    let on_terminal = bash_ok(&cluster, "script -qec 'raftq logs 1 -n 1' /dev/null");
    assert_eq!(on_terminal.trim(), "1");
}

#[test]
fn edit_with_selector_changes_only_unfinished_matching_jobs() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "raftq submit -g night --tenant old --wait -- true");
    bash_ok(&cluster, "raftq submit -g night --tenant old -q idle --array 1-2 -- true");
    bash_ok(&cluster, "raftq submit --tenant old -q idle -- true");

    assert!(
        bash_ok(&cluster, "raftq edit -g night --set tenant=new --dry-run").starts_with("matched\t2\nchanged\t0\n")
    );
    bash_ok(&cluster, "raftq edit -g night --set tenant=new");
    assert_eq!(bash_ok(&cluster, "raftq list -o tenant"), "old\nnew\nnew\nold\n");

    assert_eq!(bash(&cluster, "raftq edit -q idle --tenant new").code, 2);
    bash_ok(&cluster, "raftq edit -q idle --tenant new --retries 3");
    assert_eq!(bash_ok(&cluster, "raftq list -q idle -o tenant,retries"), "new\t3\nnew\t3\nold\t0\n");
}

//! Tests of what a command says about its selection: the prompt, the dry run and the jobs that it skips.

use serde_json::json;

use crate::harness::{
    Cluster, Session, bash,
    views::{piped, piped_with_note},
};

/// Runs a command on a terminal, declines its prompt, and returns what the terminal showed.
fn declined(cluster: &Cluster, arguments: &str) -> String {
    bash(cluster, &format!(r#"echo n | script -qec "exec raftq {arguments}" /dev/null"#)).stdout
}

#[test]
fn confirm_change_states_the_selection_and_the_values() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    session.submit_each(&[session.task(1), session.task(1), session.task(1)]);

    let edit = declined(&cluster, "edit -q q --set tenant=acme");
    assert!(edit.contains("set tenant=acme on 3 jobs (queue q)? [y/N]"), "{edit}");

    let delete = declined(&cluster, "delete --filter 'received_at > 7d'");
    assert!(delete.contains("delete 3 jobs (received_at > 7d, where 7d means "), "{delete}");
}

#[test]
fn select_by_period_covers_the_jobs_that_a_list_shows() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    session.submit(&session.task(1));

    for (period, count) in [("--until 7d", 0), ("--since 7d", 1)] {
        assert_eq!(piped(&cluster, &format!("list {period}")).lines().count(), count);
        for verb in ["delete", "cancel", "hold"] {
            let forecast = piped(&cluster, &format!("{verb} {period} --dry-run"));
            assert!(forecast.contains(&format!("would_change\t{count}\n")), "{verb} {period}: {forecast}");
        }
    }
}

#[test]
fn filter_by_local_time_in_zone_without_name_never_assumes_utc() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    session.submit(&session.task(1));
    let list = |zone: &str, filter: &str| {
        bash(&cluster, &format!(r#"export TZ={zone}; raftq list -o id --filter "received_at {filter}""#))
    };

    assert_eq!(list("JST-9", "> $(date -d '-1 hour' +%FT%R)").stdout, "1\n");
    assert_eq!(list("ODD-3:17", "> 1h").stdout, "1\n");
    let unknown = list("ODD-3:17", "> yesterday");
    assert!(unknown.code != 0 && unknown.stderr.contains("TZ="), "{}", unknown.stderr);
}

#[test]
fn select_queue_reports_the_skipped_jobs_and_their_flag() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    session.submit_each(&[session.task(1), session.task(1), session.task(1)]);
    piped(&cluster, "cancel 1 2");
    piped(&cluster, "archive 1");

    let archived = "skipped 1 archived job; to include them, add --archived";
    for command in ["rerun --dry-run", "retry --state canceled --dry-run", "show"] {
        piped_with_note(&cluster, &format!("{command} -q q"), archived);
    }
    piped_with_note(&cluster, "rerun -q q --dry-run", "skipped 1 unfinished job");
    piped_with_note(&cluster, "retry -q q --dry-run", "skipped 1 job that finished as failed or canceled");

    assert_eq!(piped_with_note(&cluster, "rerun -q q --archived --dry-run", "unfinished"), "matched\t2\n");
}

#[test]
fn export_and_delete_include_archived_jobs() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    for result in 1..=2 {
        session.submit(&session.task(1));
        session.succeed(&session.take(), json!(result));
    }
    piped(&cluster, "archive 1");

    for flags in ["", "-q q", "--limit 5", "--sort id"] {
        assert_eq!(piped(&cluster, &format!("list --format csv -o id {flags}")).lines().count(), 3, "{flags}");
    }
    assert_eq!(piped(&cluster, "results -q q").lines().count(), 2);

    assert!(piped(&cluster, "delete -q q --filter 'archived = false' --dry-run").contains("would_change\t1\n"));
    assert!(piped(&cluster, "delete -q q").contains("changed\t2\n"));
}

#[test]
fn retry_chain_of_dependents_across_chunks_matches_its_dry_run() {
    const JOBS: usize = 1_100;
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let mut specs = vec![session.task(1)];
    specs.resize(JOBS, json!({"queue": "q", "kind": "task", "depends": [[-1, ["success"]]]}));
    session.submit_all(&specs);
    piped_with_note(&cluster, "cancel 1", "also cancels");

    let without_first =
        piped_with_note(&cluster, "retry -q q --state canceled --filter 'id > 1' --dry-run", "jobs would be rejected");
    let forecast = piped(&cluster, "retry -q q --state canceled --dry-run");
    let outcome = piped(&cluster, "retry -q q --state canceled");

    assert!(without_first.ends_with("would_change\t0\n"), "{without_first}");
    assert!(forecast.contains(&format!("would_change\t{JOBS}\n")), "{forecast}");
    assert!(outcome.contains(&format!("\nchanged\t{JOBS}\n")), "{outcome}");
}

#[test]
fn resume_all_names_the_queues_that_stay_paused() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    session.submit(&session.task(1));
    piped(&cluster, "pause q");
    piped(&cluster, "pause --all");

    piped_with_note(&cluster, "resume --all", "still paused by name: q;");
}

#[test]
fn rerun_more_jobs_than_fit_in_a_request_changes_nothing() {
    let cluster = Cluster::of_one();
    piped(&cluster, "submit -q idle -g night --array 1-10001 -- true");

    for flags in ["--dry-run", "--yes"] {
        let output = bash(&cluster, &format!("raftq rerun -g night --state waiting {flags}"));
        assert_eq!(output.code, 2, "{}", output.stderr);
        assert!(
            output.stderr.contains("cannot rerun 10001 jobs: the limit is 10000; rerun smaller"),
            "{}",
            output.stderr
        );
    }

    assert_eq!(piped(&cluster, "submit -q idle -- true"), "10002\n");
}

#[test]
fn shorten_retention_on_terminal_counts_the_jobs_and_asks() {
    let cluster = Cluster::of_one();
    bash(&cluster, "for queue in a a b; do raftq cancel $(raftq submit -q $queue --delay 1h -- true); done");

    for (command, question) in [("policy", "delete 3 jobs?"), ("queue set a", "delete 2 jobs?")] {
        let shown = declined(&cluster, &format!("{command} --delete-after 0s"));
        assert!(shown.contains(question) && shown.contains("nothing was changed"), "{shown}");
    }
    assert_eq!(piped(&cluster, "list --state canceled -o id").lines().count(), 3);
}

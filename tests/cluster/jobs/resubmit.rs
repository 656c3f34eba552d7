//! Tests of recovery after failures: resubmitting a list, possibly with different limits, and submitting the next
//! nightly job.

use crate::harness::{Cluster, bash};

#[test]
fn submit_once_distinguishes_jobs_by_env_files_and_directory() {
    let cluster = Cluster::of_one();
    let lines = [
        // These jobs differ in their environment, their files or their submission directory.
        r#"for s in 1 2 3; do echo '{"shell": "echo $SEED >> seeds", "env": {"SEED": "'$s'"}}'; done > seeds.jsonl"#,
        r#"for f in 1 2; do echo '{"argv": ["cat"], "stdin_file": "in'$f'", "stdout_file": "out'$f'"}'; echo $f > in$f; done > files.jsonl"#,
        "for run in 1 2; do raftq submit --once --file seeds.jsonl --wait && raftq submit --once --file files.jsonl --wait || exit 1; done",
        r#"for d in p1 p2; do mkdir -p $d; (cd $d; echo '{"shell": "pwd > where"}' | raftq submit --once --file - --wait) || exit 1; done"#,
        "for s in 1 2 1; do raftq submit --once -e SEED=$s --wait --shell 'echo $SEED >> flags' || exit 1; done",
        "for s in 1 2 1; do SEED=$s TERM=x$RANDOM raftq submit --once --env-inherit --wait --shell 'echo $SEED >> inherited' || exit 1; done",
        // A different limit does not create a different job.
        r#"for t in 5 6; do echo '{"ops": [{"shell": "echo ran >> ops", "timeout_s": '$t'}, {"sleep": 0}]}' | raftq submit --once --file - --wait || exit 1; done"#,
    ];
    for line in lines {
        assert_eq!(bash(&cluster, line).code, 0, "{line}");
    }
    let found = bash(&cluster, "sort seeds; cat out1 out2; ls p1 p2; cat flags inherited ops").stdout;
    assert_eq!(found, "1\n2\n3\n1\n2\np1:\nwhere\n\np2:\nwhere\n1\n2\n1\n2\nran\n");
}

#[test]
fn resubmit_list_applies_new_limits() {
    let cluster = Cluster::of_one();
    let list = "submit --once --commands list --wait";
    assert_eq!(
        bash(&cluster, "echo 'test $RAFTQ_ATTEMPT = 2 && sleep 1 || sleep 600; echo $RAFTQ_ATTEMPT > done' > list")
            .code,
        0
    );

    assert_ne!(bash(&cluster, &format!("raftq {list} --time-limit 100ms")).code, 0);
    assert_eq!(bash(&cluster, &format!("raftq {list} --time-limit 20s")).code, 0);
    assert_eq!(bash(&cluster, "cat done; raftq list -o id,status").stdout, "2\n1\tsuccess\n");

    // Resubmitting also updates a job that no worker can run.
    bash(&cluster, "echo 'echo big' > list; raftq submit --once --commands list --ram 900T -q nowhere");
    assert_eq!(bash(&cluster, &format!("raftq {list} --ram 1M -r 2")).code, 0);

    // A running job retains its settings.
    bash(&cluster, "raftq submit --once --shell 'sleep 600'; raftq list --wait --running");
    let printed = bash(&cluster, "raftq submit --once -r 3 --time-limit 5s --shell 'sleep 600' 2>&1").stdout;
    assert!(printed.contains("job 3 already exists and keeps its own retries, timeout_s"), "{printed}");
}

/// Simulates a crontab entry whose previous job has failed.
#[test]
fn submit_with_unique_key_of_failed_job_reruns_it() {
    let cluster = Cluster::of_one();
    let nightly = "raftq submit --unique nightly --wait --shell 'echo ran >> nights; test -e mended' 2>&1";
    assert_eq!(bash(&cluster, nightly).code, 1);

    let again = bash(&cluster, &format!("touch mended; {nightly}"));
    assert_eq!(again.code, 0, "{}", again.stdout);
    assert!(again.stdout.contains("job 1 has this unique key and had failed; it runs again"), "{}", again.stdout);
    assert_eq!(bash(&cluster, "cat nights").stdout, "ran\nran\n");

    let once = "raftq submit --unique pay --no-rerun-on-loss --wait --shell 'echo paid >> paid; false' 2>&1";
    bash(&cluster, once);
    let printed = bash(&cluster, once).stdout;
    assert!(printed.contains("cannot use the unique key: job 2 has it and has failed"), "{printed}");
    assert_eq!(bash(&cluster, "cat paid").stdout, "paid\n");
}

#[test]
fn rerun_archived_job_creates_new_job() {
    let cluster = Cluster::of_one();
    let line = "raftq submit --wait --shell 'echo ran >> runs' > /dev/null && raftq archive 1 > /dev/null && \
                new=$(raftq rerun 1) && raftq wait $new > /dev/null && echo $new && cat runs";
    assert_eq!(bash(&cluster, line).stdout, "2\nran\nran\n");
    let partial = bash(&cluster, "raftq rerun 4711 1");
    assert_eq!(partial.code, 1, "one that does not exist keeps no other back");
    assert_eq!(partial.stdout.as_str(), "3\n", "one that does not exist keeps no other back");
}

#[test]
fn rerun_several_jobs_preserves_dependencies() {
    let cluster = Cluster::of_one();
    let lines = [
        r#"{"shell": "echo report >> ran", "depends": [["@load", ["success"]]], "groups": ["g"]}"#,
        r#"{"shell": "until test -e go; do sleep 0.1; done; echo load >> ran", "as": "load", "unique": "load"}"#,
    ];
    let merge = "raftq submit -d group:g:any --wait --shell 'echo merge >> ran'";
    let first = format!(
        "touch go; printf '%s\\n' '{}' '{}' | raftq submit --file -; {merge}; raftq archive 1-3; rm go ran",
        lines[0], lines[1]
    );
    assert_eq!(bash(&cluster, &first).code, 0);

    assert_eq!(bash(&cluster, "raftq rerun 3 1 2").stdout, "6\n5\n4\n", "each id stands where its job was named");
    let refused = bash(&cluster, "raftq rerun 1 2 2>&1");
    assert_eq!(refused.code, 1, "{}", refused.stdout);
    assert!(["job 1: ", "job 2: "].iter().all(|job| refused.stdout.contains(job)), "{}", refused.stdout);

    assert_eq!(
        bash(&cluster, "raftq list 5 6 -o status; touch go; raftq wait 6 >&2; cat ran").stdout,
        "blocked\nblocked\nload\nreport\nmerge\n"
    );
    assert_eq!(bash(&cluster, "raftq rerun 1 1 && raftq wait 7 8 >&2").stdout, "7\n8\n", "alone it waits for nothing");
}

#[test]
fn rerun_ignores_old_dependencies_and_reports_partial_progress() {
    let cluster = Cluster::of_one();
    bash(&cluster, "raftq submit -g parts --wait -- test -e ok; raftq submit -d group:parts:any -- true; touch ok");
    assert_eq!(
        bash(&cluster, "raftq rerun 1 2 && raftq wait 2 4 >&2 && raftq list 4 -o status").stdout,
        "3\n4\nsuccess\n"
    );
    let printed =
        bash(&cluster, "raftq pause default; raftq policy --live-jobs-max 2; raftq --json rerun 1 2 2>&1").stdout;
    assert!(printed.contains(r#""id":5"#), "{printed}");
    assert!(printed.contains("queue_full"), "{printed}");
}

#[test]
fn retry_group_retries_archived_failures_of_its_batch() {
    let cluster = Cluster::of_one();
    bash(&cluster, "raftq submit -g night --on-failure finish --wait -- false; raftq archive 1");
    for (group, is_retried) in [("day", false), ("night", true)] {
        let printed = bash(&cluster, &format!("raftq retry -g {group} --state failed 2>&1")).stdout;
        assert_eq!(printed.contains("\nchanged\t1\n"), is_retried, "{printed}");
    }
}

/// For example, a page that changes while it is being indexed must be indexed exactly once more.
#[test]
fn submit_with_until_start_key_while_running_queues_one_job() {
    let cluster = Cluster::of_one();
    let submit =
        "raftq submit --unique page --until-start --shell 'until test -e go; do sleep 0.1; done; echo ran >> runs'";
    assert_eq!(bash(&cluster, &format!("{submit}; raftq list --wait --running -o id")).stdout, "1\n1\n");
    assert_eq!(
        bash(&cluster, &format!("raftq pool resize 1 > /dev/null; {submit}; {submit}; {submit}")).stdout,
        "2\n2\n2\n"
    );
    assert_eq!(bash(&cluster, "touch go; raftq wait 1 2 > /dev/null; cat runs").stdout, "ran\nran\n");
}

#[test]
fn list_to_pipe_prints_all_jobs() {
    let cluster = Cluster::of_one();
    bash(&cluster, "seq 2500 | sed 's/.*/true/' | raftq submit -q hold -n part --commands - > ids");
    for (line, count) in [
        ("raftq list -n part --pending | wc -l", "2500"),
        ("raftq list --json -o id | grep -o '\"id\"' | wc -l", "2500"),
        ("raftq list --json -o id | python3 -c 'import json, sys; print(len(json.load(sys.stdin)[\"jobs\"]))'", "2500"),
        ("raftq list 1-2500 -o id | cmp - ids && echo same", "same"),
        ("raftq list $(cat ids) -o id | wc -l", "2500"),
        ("raftq list --limit 1200 2> more | wc -l; grep -c 'more jobs match' more", "1200\n1"),
        ("raftq list --limit 1000 | wc -l", "1000"),
        ("raftq list | head -1 | cut -f 1", "1"),
        ("raftq list --json -q none", r#"{"jobs":[],"next":null}"#),
        ("raftq list --json -o id --limit 2", r#"{"jobs":[{"id":1},{"id":2}],"next":"2"}"#),
    ] {
        let printed = bash(&cluster, line).stdout;
        assert_eq!(printed.trim(), count, "{line}");
    }
}

/// The list was previously submitted with a different group.
#[test]
fn resubmit_list_with_new_group_includes_successful_jobs() {
    let cluster = Cluster::of_one();
    assert_eq!(bash(&cluster, "printf 'true\ntest -e mended\n' > list").code, 0);
    assert_eq!(bash(&cluster, "raftq submit --once -g monday --commands list --wait").code, 1);
    assert_eq!(bash(&cluster, "raftq archive 1 > /dev/null; touch mended").code, 0);
    assert_eq!(bash(&cluster, "raftq submit --once -g tuesday --commands list --wait").code, 0);
    assert_eq!(bash(&cluster, "raftq list --archived -g tuesday -o id,status").stdout, "1\tsuccess\n2\tsuccess\n");
}

#[test]
fn cleanup_job_runs_after_dependency_fails() {
    let cluster = Cluster::of_one();
    let line = "id=$(raftq submit --shell 'sleep 0.3; false'); raftq submit --wait -d $id:error -- touch early; \
                raftq submit --wait -d $id:error -- touch late; raftq submit -d $id -- touch never; ls early late never";
    assert_eq!(bash(&cluster, line).stdout, "2\n3\n4\nearly\nlate\n");
}

#[test]
fn resubmit_list_does_not_rerun_lost_job_without_rerun_on_loss() {
    let cluster = Cluster::of_one();
    let submit = "raftq submit --once --no-rerun-on-loss -q far --shell 'echo paid >> paid; sleep 600'";
    let lose = "raftq worker -q far & until test -s paid; do sleep 0.1; done; kill $!; wait";
    bash(&cluster, &format!("{submit}; {lose}"));
    let again = bash(
        &cluster,
        &format!("{submit} -r 1; raftq list -o status,fail_reason; raftq retry 1 >&2; raftq list -o status"),
    );
    assert_eq!(again.stdout, "1\nburied\tlost_contact\nqueued\n");
}

#[test]
fn resubmit_fixed_line_makes_dependents_wait_for_new_job() {
    let cluster = Cluster::of_one();
    correct_failed_line(&cluster);
    for (old, new) in [(2, 5), (3, 6)] {
        let printed = bash(&cluster, &format!("raftq why {old}")).stdout;
        assert!(printed.contains(&format!("job {new} takes its place")), "{printed}");
        assert!(!printed.contains("kick"), "{printed}");
    }
    // Simulate a user who retries every unsuccessful job.
    let requeued = bash(&cluster, "raftq retry 1-6 2>&1");
    assert_eq!(requeued.code, 1, "{}", requeued.stdout);
    assert!(requeued.stdout.contains("job 5 has replaced this job"), "{}", requeued.stdout);
    assert_eq!(bash(&cluster, "raftq list 2-3 -o status").stdout, "canceled\ncanceled\n");
}

fn correct_failed_line(cluster: &Cluster) {
    let list = |first: &str| {
        let behind = |name| format!(r#"'{{"shell": "echo {name} >> ran", "depends": [[-1, ["success"]]]}}'"#);
        format!(
            r#"printf '%s\n' '{{"shell": "{first}"}}' {} {} | raftq submit --once --file -"#,
            behind("b"),
            behind("c")
        )
    };

    assert_eq!(
        bash(cluster, &format!("{}; raftq wait 1 >&2; {}", list("false"), list("false"))).stdout,
        "1\n2\n3\n".repeat(2)
    );

    let refused = format!("raftq drain on >&2; {}; raftq drain off >&2; raftq list -o status", list("echo a >> ran"));
    assert_eq!(bash(cluster, &refused).stdout, "buried\nblocked\nblocked\n", "a refused list changes nothing");

    let faulty = format!("{} >&2; raftq list -o status", list(r#"echo a >> ran", "name": ""#));
    assert_eq!(bash(cluster, &faulty).stdout, "buried\nblocked\nblocked\n", "nor does a refused line");

    let typo = r#"echo a >> ran"}' '{"shell": "echo b >> ran", "depends": [[-1, []]]}' '{"depends": [["@typo", []]], "shell": "x"#;
    let aborted = format!("{} --atomic >&2; raftq list -o status", list(typo));
    assert_eq!(bash(cluster, &aborted).stdout, "buried\nblocked\nblocked\n", "nor a list that is refused as a whole");

    let corrected = format!("{} && raftq wait 4-6 >&2; cat ran", list("echo a >> ran"));
    for _ in 0..2 {
        assert_eq!(bash(cluster, &corrected).stdout, "4\n5\n6\na\nb\nc\n");
    }
    assert_eq!(bash(cluster, "raftq list 1-3 -o status").stdout, "buried\ncanceled\ncanceled\n");
}

/// A retry processes 1,000 jobs per batch.
#[test]
fn retry_large_group_skips_jobs_on_hold() {
    let cluster = Cluster::of_one();
    let submit_held =
        "seq 1100 | sed 's/.*/true/' | raftq submit -q hold -g big --commands - >&2; raftq hold -g big >&2";
    let requeue = "raftq retry -g big --state failed >&2; raftq list -q hold --state waiting | wc -l";
    let line = format!("{submit_held}; raftq submit -g big --wait -- false >&2; {submit_held}; {requeue}");
    assert_eq!(bash(&cluster, &line).stdout, "0\n");
    let nothing_else = format!("raftq wait 1101 >&2; raftq delete 1101 >&2; {requeue}");
    assert_eq!(bash(&cluster, &nothing_else).stdout, "0\n");
}

#[test]
fn resubmit_failed_job_with_successful_dependency_reuses_its_id() {
    let cluster = Cluster::of_one();
    let list =
        r#"printf '%s\n' '{"shell": "true"}' '{"shell": "test -e mended", "depends": [[-1, ["success"]]]}' > list"#;
    let again = "raftq submit --once --file list --wait >&2";
    let line = format!("{list}; {again}; {again}; touch mended; {again}; raftq list -o id,status,attempts");
    assert_eq!(bash(&cluster, &line).stdout, "1\tsuccess\t1\n2\tsuccess\t3\n");
}

#[test]
fn resubmit_list_skips_job_that_failed_by_loss() {
    let cluster = Cluster::of_one();
    let submit =
        "raftq submit --once --no-rerun-on-loss --on-failure finish -q far --shell 'echo paid >> paid; sleep 600'";
    let lose = "raftq worker -q far & until test -s paid; do sleep 0.1; done; kill $!; wait";
    bash(&cluster, &format!("{submit}; {lose}; raftq wait 1"));
    let again = bash(&cluster, &format!("{submit} 2>&1; raftq retry 1 >&2; raftq list -o id,status")).stdout;
    assert!(again.contains("so nothing runs"), "{again}");
    assert!(again.ends_with("\n1\n1\tqueued\n"), "{again}");
}

#[test]
fn resubmit_merge_waits_for_new_parts_of_group() {
    let cluster = Cluster::of_one();
    let part = r#"{"groups": ["p"], "shell": "test -e ok && sleep 0.5 && echo part >> ran", "on_failure": "error"}"#;
    let merge = r#"{"groups": ["p"], "shell": "test -e ok && echo merge >> ran", "depends": [["group:p", []]]}"#;
    bash(&cluster, &format!("printf '%s\\n' '{part}' '{merge}' > list"));
    let list = "raftq submit --once --file list";
    let line = format!("{list}; raftq wait 2 >&2; touch ok; {list}; raftq wait 3 4 >&2; cat ran");
    assert_eq!(bash(&cluster, &line).stdout, "1\n2\n3\n4\npart\nmerge\n");
}

#[test]
fn resubmit_unchanged_or_invalid_list_cancels_nothing() {
    let cluster = Cluster::of_one();
    let list = |first: &str, flags: &str| {
        let merge = r#"{"shell": "echo merge", "depends": [["group:p", []], [-1, []]]}"#;
        let post = r#"{"groups": ["p"], "shell": "echo post", "depends": [[-1, []]]}"#;
        format!(
            r#"printf '%s\n' '{{"groups": ["p"], {first}}}' '{merge}' '{post}' | raftq submit --once {flags} --file - >&2"#
        )
    };
    let same = r#""shell": "true", "queue": "far""#;
    let unknown = r#""shell": "echo", "depends": [[99, []]]"#;

    for given in
        [list(same, ""), list(same, ""), list(same, "--per-request 1"), list(unknown, ""), list(unknown, "--atomic")]
    {
        let line = format!("{given}; raftq list -o id,status");
        assert_eq!(bash(&cluster, &line).stdout, "1\tqueued\n2\tblocked\n3\tblocked\n", "{given}");
    }
}

#[test]
fn resubmit_failed_job_with_dependents_warns_of_ignored_depends() {
    let cluster = Cluster::of_one();
    bash(&cluster, "raftq submit --unique k --wait -- false; raftq submit -d 1 -- true; raftq submit -q far -- true");
    let printed =
        bash(&cluster, "raftq submit --unique k -d 3 -- true 2>&1; raftq wait 2 >&2; raftq list 2 -o status").stdout;
    assert!(printed.contains("keeps its own depends"), "{printed}");
    assert!(printed.ends_with("\n1\nsuccess\n"), "{printed}");
}

#[test]
fn resubmit_waits_for_fixed_line_in_earlier_batch() {
    let cluster = Cluster::of_one();
    let list = |first: &str| {
        let behind = r#"{"shell": "echo b >> ran", "depends": [[-1, ["success"]]]}"#;
        format!(r#"printf '%s\n' '{{"shell": "{first}"}}' '{behind}' | raftq submit --once --per-request 1 --file -"#)
    };
    let line = format!("{}; raftq wait 1 >&2; {}; raftq wait 3 4 >&2; cat ran", list("false"), list("echo a >> ran"));
    assert_eq!(bash(&cluster, &line).stdout, "1\n2\n3\n4\na\nb\n");
}

#[test]
fn resubmit_failed_job_uses_new_dependencies() {
    let cluster = Cluster::of_one();
    let nights =
        "raftq submit --unique k --wait -- true; raftq submit --unique k --wait -- false; raftq submit -q far -- true";
    let again = "raftq submit --unique k -d 99 -- true; raftq submit --unique k -d 3 -- true; raftq list -o status";
    assert_eq!(
        bash(&cluster, &format!("{nights}; {again}")).stdout,
        "1\n2\n3\n4\nsuccess\ncanceled\nqueued\nblocked\n"
    );
}

#[test]
fn retry_chain_preserves_delay_of_dependent_job() {
    let cluster = Cluster::of_one();
    let chain =
        "raftq submit -g g --on-failure finish -- test -e ok; raftq submit -g g --delay 1d -d 1:success -- true";
    let requeue =
        "raftq wait 1 2 >&2; touch ok; raftq retry -g g --state failed >&2; raftq wait 1 >&2; raftq retry -g g >&2";
    let line = format!(
        "{chain}; {requeue}; raftq list -o status; raftq retry 2 >&2; raftq wait 2 >&2; raftq list 2 -o status"
    );
    assert_eq!(bash(&cluster, &line).stdout, "1\n2\nsuccess\ndelayed\nsuccess\n");
}

#[test]
fn resubmit_and_retry_skip_failed_job_on_hold() {
    let cluster = Cluster::of_one();
    let list = "printf 'test -e ok # %s\\n' 1 2 | raftq submit --once -g g --commands - >&2";
    let again =
        format!("touch ok; raftq retry -g g --state failed >&2; {list}; raftq wait 2 >&2; raftq list -o status");
    let line = format!("{list}; raftq wait 1 2 >&2; raftq hold 1 --reason Monday >&2; {again}");
    assert_eq!(bash(&cluster, &line).stdout, "buried\nsuccess\n");
}

#[test]
fn edit_resource_request_resets_automatic_increase() {
    let cluster = Cluster::of_one();
    bash(&cluster, "raftq submit --time 10s --time-limit 100ms --wait -- sleep 60");
    let needs = || cluster.client().get("/v1/jobs/1").ok()["effective_needs"]["time_s"].clone();
    assert!(needs().as_u64() > Some(10), "{}", needs());
    assert_eq!(bash(&cluster, "raftq edit 1 --set needs.time_s=10").code, 0);
    assert_eq!(needs(), 10);
}

#[test]
fn edit_resource_request_with_other_fields_resets_increase() {
    let cluster = Cluster::of_one();
    bash(&cluster, "raftq submit --time 10s --time-limit 100ms --wait -- sleep 60");
    let needs = || cluster.client().get("/v1/jobs/1").ok()["effective_needs"]["time_s"].clone();
    assert_eq!(bash(&cluster, "raftq edit 1 --set retries=1").code, 0);
    assert!(needs().as_u64() > Some(10), "{}", needs());
    assert_eq!(bash(&cluster, "raftq edit 1 --set needs.time_s=10 --set retries=2").code, 0);
    assert_eq!(needs(), 10);
}

/// Submits a part and the merge job that depends on it in separate requests.
const PART_AND_MERGE: &str = r#"printf '%s\n' \
    '{"groups": ["p"], "shell": "test -e ok || exit 1; until test -e go; do sleep 0.1; done; echo part >> ran", "on_failure": "error"}' \
    '{"shell": "test -e ok && echo merge >> ran", "depends": [["group:p", []]]}' \
    | raftq submit --once --per-request 1 --file -"#;

#[test]
fn resubmit_merge_waits_for_new_parts_in_earlier_batches() {
    let cluster = Cluster::of_one();
    let list = PART_AND_MERGE;
    let line = format!("{list}; raftq wait 2 >&2; touch ok; {list}; {list}; touch go; raftq wait 3 4 >&2; cat ran");
    assert_eq!(bash(&cluster, &line).stdout, "1\n2\n3\n4\n3\n4\npart\nmerge\n");
}

#[test]
fn resubmit_at_job_limit_changes_nothing_and_excludes_replaced_jobs() {
    let cluster = Cluster::of_one();
    let list = |first: &str, retries: u32, flags: &str| {
        let behind = format!(r#"{{"shell": "echo b", "retries": {retries}, "depends": [[-1, ["success"]]]}}"#);
        let first = format!(r#"{{"shell": "{first}", "queue": "far"}}"#);
        format!(
            "printf '%s\\n' '{first}' '{behind}' | raftq submit --once {flags} --file - >&2; raftq list -o id,status,retries"
        )
    };

    let before = "1\tqueued\t0\n2\tblocked\t0\n";
    assert_eq!(bash(&cluster, &format!("raftq policy --live-jobs-max 2 >&2; {}", list("false", 0, ""))).stdout, before);
    assert_eq!(bash(&cluster, &list("true", 1, "--atomic")).stdout, before);
    assert_eq!(bash(&cluster, &list("true", 0, "")).stdout, before);

    let printed = bash(&cluster, &format!("({}) 2>&1", list("true", 0, "--per-request 1"))).stdout;
    assert!(printed.contains("line 2: depends: a line that this job depends on was rejected"), "{printed}");
    assert!(printed.ends_with(before), "{printed}");

    let corrected = bash(&cluster, &format!("raftq policy --live-jobs-max 3 >&2; {}", list("true", 1, "")));
    assert_eq!(corrected.stdout, "1\tqueued\t0\n2\tcanceled\t0\n3\tqueued\t0\n4\tblocked\t1\n");
}

#[test]
fn resubmit_delayed_job_waits_for_fixed_line() {
    let cluster = Cluster::of_one();
    let list = |first: &str| {
        let behind = r#"{"shell": "echo b", "delay_ms": 86400000, "depends": [[-1, ["success"]]]}"#;
        format!(r#"printf '%s\n' '{{"shell": "{first}"}}' '{behind}' | raftq submit --once --file - >&2"#)
    };
    let line = format!("{}; raftq wait 1 >&2; {}; raftq wait 3 >&2; raftq list -o status", list("false"), list("true"));
    assert_eq!(bash(&cluster, &line).stdout, "buried\ncanceled\nsuccess\ndelayed\n");
}

#[test]
fn resubmit_with_removed_dependency_survives_its_replacement() {
    let cluster = Cluster::of_one();
    let list = |first: &str, last: &str| {
        let waits = r#""depends": [[-1, ["success"]]]"#;
        let lines = format!(
            r#"'{{"shell": "{first}"}}' '{{"shell": "echo b", {waits}}}' '{{"shell": "echo c", "depends": [{last}]}}'"#
        );
        format!("printf '%s\\n' {lines} | raftq submit --once --file -")
    };
    let line = format!(
        "{} >&2; raftq wait 1 >&2; {} --wait >&2 && raftq list -o status",
        list("false", "[-1, []]"),
        list("true", "")
    );
    assert_eq!(bash(&cluster, &line).stdout, "buried\ncanceled\ncanceled\nsuccess\nsuccess\nsuccess\n");
}

/// Submits a list whose first line fails, runs `between`, and resubmits the list. `behind` contains the remaining lines
/// for each of the two submissions.
fn give_again(behind: [&[&str]; 2], flags: &str, between: &str) -> (Cluster, String) {
    let cluster = Cluster::of_one();
    let [first, second] = behind.map(|lines| {
        let lines: Vec<String> = lines.iter().map(|line| format!("'{{{line}}}'")).collect();
        let first = r#"'{"shell": "test -e ok", "groups": ["g"]}'"#;
        format!("printf '%s\\n' {first} {} | raftq submit --once {flags} --file -", lines.join(" "))
    });
    let printed = bash(&cluster, &format!("({first}; raftq wait 1; {between}) >&2; {second} 2>&1")).stdout;
    (cluster, printed)
}

#[test]
fn resubmit_with_removed_dependency_does_not_wait_for_failed_job() {
    let success = r#""shell": "echo b", "depends": [[-1, ["success"]]]"#;
    let group = r#""shell": "echo b", "depends": [["group:g", []]]"#;
    let free = r#""shell": "echo b""#;
    let error = r#""shell": "echo b", "depends": [[-1, ["error"]]]"#;

    for (before, now) in [(success, free), (success, error), (group, free)] {
        let (cluster, printed) = give_again([&[before], &[now]], "", "true");
        let summary = "raftq: jobs: 0 kept, 0 new, 1 replaced (line 2), 1 retried (line 1)";
        assert_eq!(printed, format!("1\n3\n{summary}\n"), "{before}, then {now}");
        assert_eq!(bash(&cluster, "raftq wait 3").code, 0, "{before}, then {now}");
    }
}

#[test]
fn resubmit_with_inserted_line_makes_next_batch_wait_for_it() {
    let [b, x, c] = ["b", "x", "c"].map(|name| format!(r#""shell": "echo {name}", "depends": [[-1, ["success"]]]"#));
    assert_eq!(
        give_again([&[&b, &c], &[&b, &x, &c]], "--per-request 1", "true").1,
        "1\n2\n4\n5\nraftq: jobs: 1 kept, 1 new, 1 replaced (line 4), 1 retried (line 1)\n"
    );
}

#[test]
fn resubmit_job_on_hold_warns_of_ignored_depends() {
    let b = r#""shell": "echo b", "depends": [[-1, ["success"]]]"#;
    let (_, printed) = give_again([&[b], &[r#""shell": "true""#, b]], "", "raftq hold 2");
    assert!(printed.starts_with("1\n3\n2\n"), "{printed}");
    assert!(printed.contains("keeps its own depends"), "{printed}");
}

#[test]
fn resubmit_with_fewer_dependencies_prints_warning() {
    let far = r#""shell": "true", "queue": "far", "groups": ["h"]"#;
    let free = r#""shell": "echo b", "queue": "far""#;
    let [behind, group] = ["-1", r#""group:h""#].map(|on| format!(r#"{free}, "depends": [[{on}, []]]"#));
    for (before, now, differs) in
        [(&*behind, free, true), (&group, free, true), (&behind, &behind, false), (&group, &group, false)]
    {
        let (_, printed) = give_again([&[far, before], &[far, now]], "", "true");
        assert_eq!(
            printed.contains("job 3 already exists and keeps its own depends"),
            differs,
            "{before}, then {now}: {printed}"
        );
    }
}

#[test]
fn resubmit_changed_line_leaves_failed_job_that_blocks_merge() {
    let cluster = Cluster::of_one();
    let list = |part: &str| {
        let merge = r#"{"shell": "echo merge >> ran", "depends": [["group:p", []]]}"#;
        format!(
            r#"printf '%s\n' '{{"groups": ["p"], "shell": "{part}"}}' '{merge}' | raftq submit --once --file - 2>&1"#
        )
    };

    let unchanged = format!("{0}; raftq wait 1 >&2; {0}; raftq wait 1 >&2", list("false"));
    assert_eq!(
        bash(&cluster, &unchanged).stdout,
        "1\n2\nraftq: jobs: 0 kept, 2 new, 0 replaced\n\
         1\n2\nraftq: jobs: 1 kept, 0 new, 0 replaced, 1 retried (line 1)\n"
    );

    let printed = bash(&cluster, &list("echo part >> ran")).stdout;
    assert!(printed.starts_with("3\n4\n"), "{printed}");
    let live = bash(&cluster, "raftq retry 2 2>&1");
    assert_ne!(live.code, 0, "{}", live.stdout);
    assert!(live.stdout.contains("job 4 has replaced this job"), "{}", live.stdout);

    assert_eq!(
        bash(&cluster, &format!("raftq hold 1 >&2; {}", list("echo part >> ran"))).stdout,
        "3\n4\nraftq: jobs: 2 kept, 0 new, 0 replaced\n",
        "it is set aside"
    );
    assert_eq!(
        bash(&cluster, "raftq delete 1 >&2; raftq wait -g p >&2; raftq wait 4 >&2; cat ran").stdout,
        "part\nmerge\n"
    );

    let again = format!("raftq group new-batch p; {}; raftq wait -g p", list("echo part >> ran"));
    assert_eq!(bash(&cluster, &again).code, 0);
}

#[test]
fn submit_once_for_two_tenants_runs_each_table_once() {
    let cluster = Cluster::of_one();
    bash(&cluster, r"printf 'month\nmay\njune\n' > months.csv");
    let submit = |tenant: &str, flag: &str| {
        let command = "--shell 'echo {month} >> ran'";
        let output =
            bash(&cluster, &format!("raftq submit --once --table months.csv --tenant {tenant} {flag} {command}"));
        assert_eq!(output.code, 0, "{}", output.stderr);
        output.stderr
    };

    for expected in ["2 new", "0 new"] {
        for tenant in ["acme", "globex"] {
            for flag in ["--dry-run", "--wait"] {
                let notes = submit(tenant, flag);
                assert!(notes.contains(expected) && !notes.contains("lacks"), "{tenant} {flag}: {notes}");
            }
        }
    }
    let jobs = bash(&cluster, "raftq list -o tenant,index; raftq list -o groups | sort -u | wc -l; wc -l < ran").stdout;
    assert_eq!(jobs, "acme\t1\nacme\t2\nglobex\t1\nglobex\t2\n2\n4\n");
}

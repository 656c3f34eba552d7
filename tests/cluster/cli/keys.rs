//! `--key`: whose work a key is, which submissions are rejected, and how other commands find a key.

use crate::harness::{Cluster, bash, bash_ok};

/// No worker serves the queue, so the jobs wait.
const SUBMIT: &str = "raftq submit -q idle";

fn table(rows: &str, flags: &str) -> String {
    format!("printf '%s\\n' s {rows} | {SUBMIT} --table - --key s {flags}")
}

/// Asserts that the line and its dry run fail with this advice, and change no job.
#[track_caller]
fn assert_rejected(cluster: &Cluster, line: &str, advice: &str) {
    let jobs = || bash_ok(cluster, "raftq list -o id,status,version");
    let before = jobs();
    for line in [line.replace(SUBMIT, &format!("{SUBMIT} --dry-run")), line.to_owned()] {
        let output = bash(cluster, &format!("({line})"));
        assert_eq!(output.code, 2, "{line}: {}", output.stderr);
        assert!(output.stderr.contains(advice), "{line}: {}", output.stderr);
    }
    assert_eq!(jobs(), before, "{line}");
}

#[test]
fn submit_from_second_project_is_rejected_until_it_takes_the_name() {
    let cluster = Cluster::of_one();
    let submit = |directory: &str, flags: &str| {
        format!("cd {directory} && {}", table("a b", &format!("-g sweep --prune --cwd / {flags} -- echo {{s}}")))
    };
    bash_ok(&cluster, &format!("mkdir mouse human && ln -s mouse link && {}", submit("mouse", "")));
    bash_ok(&cluster, &format!("{SUBMIT} -d group:sweep:succeeded -- true"));

    assert_rejected(&cluster, &submit("human", "-e ORGANISM=human"), "mouse; submit from there");
    assert_rejected(&cluster, &format!("cd human && {SUBMIT} -g sweep --key merge -- true"), "--new-batch");
    assert_eq!(bash_ok(&cluster, &submit("link", "")), "1\n2\n");

    assert_eq!(bash_ok(&cluster, &submit("human", "--new-batch")), "4\n5\n");
    assert_eq!(bash_ok(&cluster, &submit("human", "")), "4\n5\n");
    assert_eq!(bash_ok(&cluster, "raftq list 1-3 -o status"), "queued\nqueued\nblocked\n");
    assert_rejected(&cluster, &submit("mouse", ""), "human; submit from there");
    assert_eq!(bash_ok(&cluster, &submit("mouse", "--new-batch")), "1\n2\n");
}

#[test]
fn submit_same_key_for_another_directory_without_plan_replaces_nothing() {
    let cluster = Cluster::of_one();
    let submit = |directory: &str| {
        let job = serde_json::json!({"queue": "idle", "shell": "true", "unique": "row", "groups": ["g"]});
        let body = serde_json::json!({
            "jobs": [job], "once": true, "revisions": [directory], "keys": [{"name": "a", "group": "g"}], "directory": directory,
        });
        cluster.client().post("/v1/jobs", &body).ok()["results"][0].clone()
    };

    assert_eq!(submit("/mouse")["id"], 1);
    assert_eq!(submit("/human")["error"]["code"], "conflict");
    assert_eq!(bash_ok(&cluster, "raftq list -o key,status"), "a\tqueued\n");
}

#[test]
fn submit_partial_or_unrelated_table_is_rejected() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, &table("a bb", "-g g -g study -- echo {s}"));

    assert_rejected(&cluster, &table("a b", "-g g -- echo {s}"), "lacks 1 job of group `g` (`bb`)");
    for rows in ["c d", ""] {
        assert_rejected(&cluster, &table(rows, "-g g --prune -- echo {s}"), "--new-batch");
    }

    bash_ok(&cluster, &table("a b", "-g g -g study --prune -- echo {s}"));
    bash_ok(&cluster, &table("c", "-g h -g study --prune -- echo {s}"));
    assert_eq!(bash_ok(&cluster, "raftq list -g study -o key"), "a\nb\nc\n");
    bash_ok(&cluster, &table("c d", "-g g --new-batch -- echo {s}"));
}

#[test]
fn submit_file_per_sample_needs_its_own_first_group() {
    let cluster = Cluster::of_one();
    let file = |groups: &str, flags: &str| {
        let line = format!(r#"{{"as": "align", "queue": "idle", "shell": "true", "groups": [{groups}]}}"#);
        format!("echo '{line}' | raftq submit --file - --key as {flags}")
    };
    bash_ok(&cluster, &file(r#""study", "a""#, ""));
    assert_rejected(&cluster, &file(r#""study", "b""#, ""), "its own first group");
    assert_rejected(&cluster, &file(r#""study", "b""#, "--prune"), "none of the keys");

    for sample in ["c", "d", "c"] {
        bash_ok(&cluster, &file(&format!(r#""{sample}", "all""#), "--prune"));
    }
    assert_eq!(bash_ok(&cluster, "raftq list -o status"), "queued\n".repeat(3));
}

#[test]
fn prune_single_job_that_would_remove_other_keys_is_rejected() {
    let cluster = Cluster::of_one();
    let job = |flags: &str| format!("{SUBMIT} -g g {flags} -- true");
    bash_ok(&cluster, &format!("{} && {}", table("a", "-g g -- true"), job("--key first --prune")));
    assert_rejected(&cluster, &job("--key second --prune"), "the other keys in group `g` (`first`)");

    bash_ok(&cluster, &job("--key second"));
    assert_rejected(&cluster, &job("--key first --prune"), "the other keys in group `g` (`second`)");
}

#[test]
fn prune_renamed_merge_removes_the_old_one() {
    let cluster = Cluster::of_one();
    let merge = |key: &str| format!("{SUBMIT} -g g --key {key} --prune -d group:g:succeeded -- true");
    bash_ok(&cluster, &format!("{} && {} && {}", table("a", "-g g -- true"), merge("first"), merge("second")));
    assert_eq!(bash_ok(&cluster, "raftq list -g g -o key"), "a\nsecond\n");
}

#[test]
fn submit_that_would_remove_its_dependencies_is_rejected() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, &format!("{} && {SUBMIT} -g one --key a -- true", table("a", "-g st -- echo trim")));

    for line in [
        table("a", "-g st -d group:st:succeeded -- echo align"),
        table("b", "-g st --prune -d group:st:succeeded -- echo align"),
        format!("{SUBMIT} -g one --key a -d 2:succeeded -- echo align"),
    ] {
        assert_rejected(&cluster, &line, "that it depends on (`a`)");
    }

    for version in [1, 2] {
        bash_ok(&cluster, &format!("{SUBMIT} -g st --key merge -d group:st:succeeded -- echo {version}"));
    }
    assert_eq!(bash_ok(&cluster, "raftq list --key merge -o status"), "canceled\nblocked\n");
}

#[test]
fn submit_from_jobs_inherits_their_directory_and_compares_their_rows() {
    let cluster = Cluster::of_one();
    let parts = |rows: &str| table(rows, "-g parts -- true");
    for (name, flags) in [("keyed", "--key s --cwd {s}"), ("plain", "")] {
        let script = format!(
            "set -e; cd /; {0}; if {1}; then exit 1; fi",
            parts("$RAFTQ_JOB_ID.1 $RAFTQ_JOB_ID.2"),
            parts("$RAFTQ_JOB_ID.1")
        );
        std::fs::write(cluster.directory().join(name), script).expect("the directory is writable");
        let jobs = if flags.is_empty() { "--array 1-2" } else { "--table -" };
        let submit = format!("raftq submit -g {name} {jobs} {flags} --env-inherit --wait -- sh $PWD/{name}");
        bash_ok(&cluster, &format!("mkdir -p a b; printf '%s\\n' s a b | {submit}"));
    }
    assert_eq!(bash_ok(&cluster, "raftq list -g parts -o id").lines().count(), 8);

    let merge = format!("{SUBMIT} -g parts --key merge -- true");
    assert_rejected(&cluster, &format!("cd / && {merge}"), "submit from there");
    bash_ok(&cluster, &merge);
}

#[test]
fn select_by_key_finds_rows_lines_and_single_jobs() {
    let cluster = Cluster::of_one();
    let rows = "printf '%s\\n' s,lane liver,1 liver,2 | raftq submit -g g --table - --key s,lane --wait -- echo {lane}";
    let line = r#"echo '{"as": "trim-s1", "groups": ["g"], "shell": "false"}' | raftq submit --file - --key as --wait"#;
    bash(&cluster, &format!("{rows}; raftq submit -g g --key summary --wait -- true; {line}"));

    assert_eq!(bash_ok(&cluster, "raftq list -o key"), "liver,1\nliver,2\nsummary\ntrim-s1\n");
    assert_eq!(bash_ok(&cluster, "raftq logs --key liver,2"), "2\n");
    assert_eq!(bash_ok(&cluster, "raftq list --search summary -o id"), "3\n");
    assert!(bash_ok(&cluster, "raftq show --key summary").contains("key\tsummary\n"));
    assert!(bash_ok(&cluster, "raftq --human list").contains("trim-s1"));
    assert_eq!(bash(&cluster, "raftq wait --key trim-s1").code, 1);
    assert!(bash_ok(&cluster, "raftq delete --key trim-s1 --dry-run").contains("matched\t1\n"));

    assert_eq!(bash_ok(&cluster, "raftq rerun --key summary"), "5\n");
    assert_eq!(bash_ok(&cluster, "raftq list 5 -o key"), "summary\n");
}

#[test]
fn submit_keyed_table_gives_no_row_number() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "echo 'echo \"[$RAFTQ_INDEX]\"' > row.sh");
    for command in ["-- sh row.sh", "--shell 'echo $RAFTQ_INDEX'"] {
        assert_rejected(&cluster, &table("a", &format!("-g g {command}")), "use a column");
    }

    let run = "printf 's\\na\\n' | raftq submit -g g --table - --key s --wait";
    bash_ok(&cluster, &format!("{run} -- env && {run} -e 'RAFTQ_INDEX={{s}}' -- sh row.sh"));
    assert!(!bash_ok(&cluster, "raftq logs 1").contains("RAFTQ_INDEX"));
    assert_eq!(bash_ok(&cluster, "raftq logs 2"), "[a]\n");
}

//! Second runs: reruns, corrected tables and recurring batches.

use crate::harness::{BINARY, Cluster, bash, bash_ok};

#[test]
fn rerun_row_repeatedly_keeps_one_result_per_index() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "raftq submit -g r --once --array 1-3 --wait --shell 'echo $RAFTQ_JOB_ID > $RAFTQ_RESULT_FILE'");

    for copy in ["4\n", "5\n"] {
        assert_eq!(bash_ok(&cluster, "raftq rerun -g r --index 2 && raftq wait -g r >&2"), copy);
    }

    let export = bash_ok(&cluster, "raftq list -g r --format csv -o index,result --sort -result");
    assert_eq!(export, "index,result\n2,5\n3,3\n1,1\n");
    assert_eq!(bash_ok(&cluster, "raftq list -g r -o id"), "1\n3\n5\n");
    assert_eq!(bash_ok(&cluster, "raftq list -g r -o id --history").lines().count(), 5);

    let inputs = bash_ok(&cluster, &format!("raftq submit -d group:r:success --follow -- {BINARY} inputs"));
    assert_eq!(inputs.lines().count(), 3, "{inputs}");

    assert!(bash_ok(&cluster, "raftq delete -g r --index 9 --dry-run").contains("would_change\t0"));
}

#[test]
fn resubmit_corrected_table_repairs_the_batch_and_runs_its_callback() {
    let cluster = Cluster::of_one();
    let table = |rows: &str| format!(r#"printf '{{"file": "%s", "lr": 1e-3}}\n' {rows} > t.jsonl"#);
    let submit = "raftq submit -g s --key file --prune --table t.jsonl --stdout logs/{file}.log -- cat {file}";
    bash_ok(&cluster, &format!("touch a b c new && {} && {submit}", table("a typo c")));
    assert_eq!(bash_ok(&cluster, "raftq submit -d group:s:success -- true"), "4\n");
    assert_eq!(bash(&cluster, "raftq wait -g s").code, 1);
    let forecast = bash_ok(&cluster, "raftq retry -g s --state failed,succeeded --dry-run");
    assert!(forecast.contains("matched\t3"), "{forecast}");
    assert!(forecast.contains("would_change\t1"), "{forecast}");

    let output = bash(&cluster, &format!("{} && {submit}", table("a b new c")));
    assert!(output.stderr.contains("1 removed (job 2)"), "{}", output.stderr);
    bash_ok(&cluster, "raftq wait 4 && raftq wait -g s && test -e logs/new.log");
    let export = bash_ok(&cluster, "raftq list -g s --format csv -o index,params.file --sort index");
    assert_eq!(export, "index,file\n1,a\n3,c\n4,b\n5,new\n");
}

#[test]
fn resubmit_with_once_never_takes_a_line_for_a_correction() {
    let cluster = Cluster::of_one();
    for (group, list) in [("lines", "--commands -"), ("rows", "--table rows -- {pwd}")] {
        let submit = |last: &str| {
            format!("printf '%s\\n' pwd true {last} > rows; raftq submit -g {group} --once --wait {list} < rows")
        };
        assert_eq!(bash(&cluster, &submit("false")).code, 1);
        bash_ok(&cluster, &submit("echo"));
        assert_eq!(bash(&cluster, &format!("raftq wait -g {group}")).code, 1, "{group}");
    }
}

#[test]
fn edit_and_export_table_keep_each_rows_values() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, r"printf 'flag,ram\n--fast,1\n=2,2\n' > t.csv");
    assert_eq!(bash_ok(&cluster, "raftq submit --dry-run --table t.csv -- echo {flag}"), "echo --fast\necho =2\n");
    assert_eq!(bash(&cluster, "raftq submit -g s --wait --table t.csv -- false {flag}").code, 1);
    assert_eq!(bash(&cluster, "raftq edit -g s --state failed -- echo {flg}").code, 2);
    bash_ok(
        &cluster,
        "raftq edit -g s --state failed --ram {ram}MiB -- echo {flag} && raftq retry -g s && raftq wait -g s",
    );
    assert_eq!(bash_ok(&cluster, "raftq logs -g s --filter 'needs.ram_mb = 2'"), "=2\n");
    let again = "raftq list -g s --format csv -o params | raftq submit --dry-run --table - -- echo {flag}";
    assert!(bash(&cluster, again).stderr.contains("`'--fast` has an apostrophe that exports add"));

    let diverged = r#"raftq submit -g nan --wait --shell 'echo "{\"loss\": NaN}" > $RAFTQ_RESULT_FILE'"#;
    bash_ok(&cluster, diverged);
    assert!(bash_ok(&cluster, "raftq results -g nan").contains(r#"{"loss":null}"#));
    assert!(
        bash_ok(&cluster, "raftq submit --follow --shell 'echo NaN > $RAFTQ_RESULT_FILE' 2>&1").contains("stored null")
    );
}

#[test]
fn backfill_schedule_gives_each_run_its_time_and_its_batch() {
    let cluster = Cluster::of_one();
    // The first day fails, the second succeeds, and the third has no input.
    let script = format!(
        r#"day=$(date -ud "$RAFTQ_SCHEDULED_AT" +%d)
        case $day in 01) echo false;; 02) echo true;; esac | {BINARY} submit -g night --commands - >&2
        {BINARY} wait -g night >&2; echo "$day $? $({BINARY} results -g night | wc -l)" >> days"#
    );
    std::fs::write(cluster.directory().join("night.sh"), script).expect("the directory is writable");
    bash_ok(&cluster, "raftq pool resize 4 && raftq schedule add nightly --cron @daily --paused -- sh night.sh");
    let range = "--from 2020-01-01T00:00:00Z --to 2020-01-03T00:00:00Z";
    assert_eq!(bash_ok(&cluster, &format!("raftq schedule backfill nightly {range} --dry-run")).lines().count(), 3);
    bash_ok(&cluster, &format!("raftq wait $(raftq schedule backfill nightly {range})"));
    assert_eq!(bash_ok(&cluster, "sort days"), "01 1 1\n02 0 1\n03 0 0\n");
    assert_eq!(bash(&cluster, "raftq schedule backfill nightly --from 2001-01-01T00:00:00Z").code, 2);

    bash_ok(&cluster, "raftq submit -g night -q idle -- true && raftq submit -g night --new-batch -- true");
    assert!(bash(&cluster, "raftq wait -g night").stderr.contains("has 1 job: 1 succeeded"));
}

#[test]
fn submit_with_time_but_no_job_is_refused() {
    let cluster = Cluster::of_one();
    let is_refused = |variables: &str, job: &str| {
        let line = format!("printf 'id\\na\\n' | {variables} raftq submit -q idle {job} 2>&1; echo exit $?");
        let output = bash_ok(&cluster, &line);
        assert_eq!(output.contains("belong to no run"), !output.ends_with("exit 0\n"), "{output}");
        output.contains("belong to no run")
    };
    let time = "RAFTQ_SCHEDULED_AT=2020-01-01T00:00:00Z";

    for job in ["-g convert --table - --key id -- echo {id}", "-g publish --key publish -- true", "-- true"] {
        assert!(is_refused(time, job), "{job}");
        assert!(!is_refused("", job), "{job}");
        assert!(!is_refused(&format!("{time} RAFTQ_JOB_ID=4711"), job), "{job}");
    }
}

//! Arrays and tables of parameters, from the submission to the exported results.

use std::fs;

use crate::harness::{Cluster, Process, SETTLE, bash, bash_ok, jobs::listed_statuses};

fn write(cluster: &Cluster, name: &str, content: impl AsRef<[u8]>) {
    fs::write(cluster.directory().join(name), content).expect("the directory is writable");
}

#[test]
fn sweep_from_spreadsheet_is_repaired_and_exported_without_ids() {
    let cluster = Cluster::of_one();
    let table = "\u{feff}sep=;\r\nlr;model;\r\n1e-3;small;\r\n0.10;\"big; slow\";\r\n;;\r\n";
    write(&cluster, "params.csv", table.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>());
    write(&cluster, "train.sh", "cat \"$1\" && echo \"{\\\"loss\\\": $RAFTQ_INDEX}\" > $RAFTQ_RESULT_FILE\n");
    let submit = "touch small && raftq submit -g sweep --wait --table params.csv -- sh train.sh {model}";
    assert_eq!(bash(&cluster, submit).code, 1);

    let failed = bash_ok(&cluster, "raftq list -g sweep --state failed --format tsv -o index,params");
    assert_eq!(failed.lines().collect::<Vec<_>>(), ["index\tlr\tmodel", "2\t0.10\tbig; slow"]);
    bash_ok(&cluster, "touch 'big; slow' && raftq rerun -g sweep --state failed && raftq wait -g sweep");
    let results = bash_ok(&cluster, "raftq list -g sweep --state succeeded --format csv -o index,params,result");
    assert_eq!(results.lines().collect::<Vec<_>>(), ["index,lr,model,loss", "1,1e-3,small,1", "2,0.10,big; slow,2"]);
}

#[test]
fn submit_table_with_shell_syntax_in_values_passes_them_as_text() {
    let cluster = Cluster::of_one();
    write(&cluster, "rows.jsonl", r#"{"PATH": "/none", "v": "$(touch ran) '50%j'", "seed": 12345678901234567890123}"#);
    let shell =
        bash(&cluster, "raftq submit --follow --table rows.jsonl --shell 'echo {v}; printenv RAFTQ_PARAM_seed'");
    assert_eq!(shell.stdout, "$(touch ran) '50%j'\n12345678901234567890123\n", "{}", shell.stderr);

    bash_ok(&cluster, "cat rows.jsonl | raftq submit --wait --table - --stdout '%a {v}' -- echo {seed} {PATH}");
    let output = fs::read_to_string(cluster.directory().join("1 $(touch ran) '50%j'")).expect("the output file");
    assert_eq!(output, "12345678901234567890123 /none\n");
    assert!(!cluster.directory().join("ran").exists());
    assert_eq!(bash_ok(&cluster, "raftq submit --follow --array 7 -- echo {seed}"), "{seed}\n");
}

#[test]
fn submit_table_with_a_bad_row_submits_nothing() {
    let cluster = Cluster::of_one();
    let long = format!("a\n1\n{}\n", "x".repeat(20_000));
    for table in [&b"a\n1\ncaf\xe9\n"[..], b"a\n1\n\"2\n3\n", b"{\"a\":1}\n\n{\"b\":2}\n", long.as_bytes()] {
        write(&cluster, "table", table);
        let output = bash(&cluster, "raftq submit --per-request 1 --table table -- echo {a}");
        assert_eq!(output.code, 2, "{}", output.stderr);
        assert!(output.stderr.contains("line 3"), "{}", output.stderr);
    }
    assert_eq!(listed_statuses(&cluster), "");
}

#[test]
fn submit_reordered_table_with_once_runs_only_new_and_failed_rows() {
    let cluster = Cluster::of_one();
    let submit = "raftq submit --once --table t.csv -- cat {file}";
    write(&cluster, "t.csv", "file\na\nb\na\n");
    assert_eq!(bash_ok(&cluster, &format!("touch a && {submit}")), "1\n2\n3\n");
    assert_eq!(bash(&cluster, "raftq wait 1-3").code, 1);

    write(&cluster, "t.csv", "file\nc\nb\na\na\n");
    assert_eq!(bash_ok(&cluster, &format!("touch b c && {submit}")), "4\n2\n1\n3\n");
    bash_ok(&cluster, "raftq wait 1-4");
}

#[test]
fn submit_with_misleading_flags_fails() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "raftq limit set smtp --rate 1000/day");

    let flags = "-q idle --limit smtp --limit smpt --limit api:100/min";
    let output = bash(&cluster, &format!("raftq submit {flags} -- true"));

    assert_eq!(output.code, 2, "{}", output.stderr);
    assert!(output.stderr.contains("there is no limit group `smpt`"), "{}", output.stderr);
    assert_eq!(bash_ok(&cluster, "raftq list -o id"), "");

    assert_eq!(bash(&cluster, "raftq submit --ram 512B -- true").code, 2);
    assert_eq!(bash(&cluster, "raftq submit --array 1:100 -- true").code, 2);
}

#[test]
fn edit_with_submit_flags_changes_only_the_named_fields() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "raftq submit -g s --array 1-2 --delay 1h --cores .5 --stdout out-%a -e A=old -- false");
    let edit = "raftq edit -g s --ram 1MiB --delay 1h -e B=new --shell 'echo $RAFTQ_INDEX $A $B'";
    assert_eq!(bash_ok(&cluster, edit), "1\tscheduled\n2\tscheduled\n");
    let edited = "raftq list -o index --filter 'needs.cores = 0.5 and needs.ram_mb = 1'";
    assert_eq!(bash_ok(&cluster, edited), "1\n2\n");
    assert_eq!(bash_ok(&cluster, "raftq edit 1 --delay 1h"), "1\tscheduled\n");

    bash_ok(&cluster, "script -qec 'raftq edit -y -g s --delay 0' /dev/null && raftq wait -g s");
    assert_eq!(bash_ok(&cluster, "cat out-1 out-2"), "1 old new\n2 old new\n");
}

#[test]
fn edit_large_group_uses_few_log_entries() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "raftq submit -q idle -g s --array 1-300 -- true");
    assert_eq!(bash_ok(&cluster, "raftq edit -g s --retries 2").lines().count(), 300);
    // A job's version is the log index of its last change.
    let versions = bash_ok(&cluster, "raftq list -g s -o version | sort -u");
    assert!(versions.lines().count() <= 3, "{versions}");
}

#[test]
fn submit_array_to_starting_node_keeps_the_indexes() {
    let cluster = Cluster::builder().nodes(1).configure();
    let arguments = ["submit", "--timeout", "60s", "-q", "idle", "-g", "s", "--array", "1-3", "--", "true"];
    let submit = Process::start(&cluster, "submit", &arguments);

    cluster.node(1).start();

    assert_eq!(submit.ended(SETTLE), Some(0));
    assert_eq!(bash_ok(&cluster, "raftq list -g s -o index"), "1\n2\n3\n");
}

#[test]
fn print_short_help_of_job_commands_omits_rare_flags() {
    let cluster = Cluster::builder().nodes(1).configure();
    for command in ["submit", "edit", "schedule create"] {
        let [short, long] =
            ["-h", "--help"].map(|flag| bash_ok(&cluster, &format!("COLUMNS=100 raftq {command} {flag}")));
        assert!(short.lines().count() <= 60, "{short}");
        assert!(short.contains("--retries"), "{short}");
        assert!(!short.contains("--lease"), "{short}");
        assert!(long.contains("--lease"), "{long}");
        assert!(long.contains("--server"), "{long}");
    }
}

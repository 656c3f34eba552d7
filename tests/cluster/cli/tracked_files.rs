//! Keyed work that runs again because of its files (docs/reference/files.md).

use std::fs;

use crate::harness::{
    Cluster, LATEST_RELEASE, bash, bash_ok,
    jobs::listed_statuses,
    upgrade::{released_node, upgrade_all},
};

fn write(cluster: &Cluster, name: &str, content: &str) {
    fs::write(cluster.directory().join(name), content).expect("the directory is writable");
}

fn read(cluster: &Cluster, name: &str) -> String {
    fs::read_to_string(cluster.directory().join(name)).expect("the file exists")
}

/// Runs a script, and returns the sorted words that its jobs have appended to `runs`.
#[track_caller]
fn runs(cluster: &Cluster, script: &str) -> String {
    bash_ok(cluster, &format!(": > runs && {{ {script}; }} > /dev/null && sort runs | xargs")).trim().to_owned()
}

/// Returns the plan of a submission that succeeds.
#[track_caller]
fn plan(cluster: &Cluster, submit: &str) -> String {
    bash_ok(cluster, &format!("{submit} 2>&1"))
}

#[test]
fn submit_after_editing_a_script_runs_its_rows_and_their_merge() {
    let cluster = Cluster::of_one();
    write(&cluster, "t.csv", "s\na\nb\n");
    write(&cluster, "a.sh", "echo a >> runs");
    write(&cluster, "b.sh", "echo b >> runs");
    let table = "raftq submit -g fit --table t.csv --key s --prune --shell 'cd . && sh {s}.sh'";
    let merge = "raftq submit -g all --key all -d group:fit:succeeded --wait --shell 'echo merge >> runs'";
    let script = format!("{table} && {merge}");
    assert_eq!(runs(&cluster, &script), "a b merge");
    assert_eq!(runs(&cluster, &format!("touch a.sh && {script}")), "");

    write(&cluster, "b.sh", "echo B >> runs");
    let planned = plan(&cluster, &format!("{table} --dry-run"));

    assert!(planned.contains("tracking 2 inputs (a.sh, b.sh)"), "{planned}");
    assert!(planned.contains("replacing 1 job (line 3): b.sh has changed"), "{planned}");
    assert_eq!(runs(&cluster, &script), "B merge");
    assert_eq!(runs(&cluster, &script), "");
}

#[test]
fn submit_with_changed_input_or_missing_output_runs_only_that_row() {
    let cluster = Cluster::of_one();
    write(&cluster, "t.csv", "s,extra\na,\nb,\nc,t.csv\n");
    bash_ok(&cluster, "mkdir a b c && echo 1 | tee a/in b/in c/in");
    let submit = "raftq submit -g fit --table t.csv --key s --wait --input {s} --input {extra} --output {s}.out \
                  --shell 'echo {s} >> runs; cat {s}/* > {s}.out'";
    assert_eq!(runs(&cluster, submit), "a b c");

    assert_eq!(runs(&cluster, &format!("echo 2 > b/more && {submit}")), "b");
    assert_eq!(runs(&cluster, &format!("rm c.out && {submit}")), "c");
    assert_eq!(runs(&cluster, &format!("rm c.out && {submit}")), "c");
    assert_eq!(runs(&cluster, submit), "");
}

#[test]
fn submit_with_an_output_in_its_input_directory_compares_only_the_other_files() {
    let cluster = Cluster::of_one();
    bash_ok(&cluster, "mkdir results && echo 1 > results/a.csv");
    let submit = "raftq submit -g all --key all --wait --input results --output results/all \
                  --shell 'echo merge >> runs; cat results/*.csv > results/all'";
    assert_eq!(runs(&cluster, submit), "merge");

    assert_eq!(runs(&cluster, submit), "");
    assert_eq!(runs(&cluster, &format!("echo 2 > results/b.csv && {submit}")), "merge");
}

#[test]
fn submit_rows_with_outputs_in_their_shared_input_directory_compares_only_the_other_files() {
    let cluster = Cluster::of_one();
    write(&cluster, "t.csv", "s\na\nb\n");
    bash_ok(&cluster, "mkdir d && echo 1 > d/in");
    let submit = "raftq submit -g fit --table t.csv --key s --wait --input d --output d/{s}.out \
                  --shell 'echo {s} >> runs; cp d/in d/{s}.out'";
    assert_eq!(runs(&cluster, submit), "a b");

    assert_eq!(runs(&cluster, submit), "");
    assert_eq!(runs(&cluster, &format!("rm d/b.out && {submit}")), "b");
    assert_eq!(runs(&cluster, &format!("echo 2 > d/in && {submit}")), "a b");
}

#[test]
fn submit_jobs_that_share_a_directory_or_write_a_file_in_order_runs_them() {
    let cluster = Cluster::of_one();
    write(&cluster, "t.csv", "s\na\nb\n");
    let table = "raftq submit -g fit --table t.csv --key s --wait --shell 'echo {s} >> runs; mkdir -p d'";
    assert_eq!(runs(&cluster, &format!("{table} --output d/")), "a b");
    assert_eq!(runs(&cluster, &format!("{table} --output d")), "");

    let fields = r#""groups": ["p"], "outputs": ["runs"]"#;
    let first = format!(r#"{{"as": "x", "shell": "echo x >> runs", {fields}}}"#);
    let second = format!(r#"{{"as": "y", "shell": "echo y >> runs", "depends": [["@x", ["success"]]], {fields}}}"#);
    write(&cluster, "p.jsonl", &format!("{first}\n{second}"));
    assert_eq!(runs(&cluster, "raftq submit --file p.jsonl --key as --wait"), "x y");
}

#[test]
fn submit_after_editing_a_script_outside_the_directory_runs_the_job_again() {
    let cluster = Cluster::of_one();
    let submit = "(mkdir -p sub && cd sub && raftq submit -g fit --key fit --wait --shell 'sh < ../fit.sh')";
    for word in ["a", "b"] {
        write(&cluster, "fit.sh", &format!("echo {word} >> ../runs"));
        assert_eq!(runs(&cluster, submit), word);
    }
}

#[test]
fn submit_after_editing_a_script_in_the_home_directory_tracks_the_edit() {
    let cluster = Cluster::of_one();
    write(&cluster, "t.csv", "s\na\nb\n");
    bash_ok(&cluster, "mkdir own && touch own/a.sh own/b.sh");
    let submit = "HOME=$PWD/own raftq submit -q hold -g fit --table t.csv --key s --shell 'sh ~/{s}.sh'";
    bash_ok(&cluster, submit);

    write(&cluster, "own/b.sh", "true");

    let planned = plan(&cluster, &format!("{submit} --dry-run"));
    assert!(planned.contains("replacing 1 job (line 3): own/b.sh has changed"), "{planned}");
}

#[test]
fn submit_after_editing_the_table_that_a_command_submits_runs_its_new_rows() {
    let cluster = Cluster::of_one();
    let script = "raftq submit -g driver --key driver --wait -- \
                  raftq submit -g fit --table t.csv --key s --prune --shell 'echo {s} >> runs' && raftq wait -g fit";
    for (table, expected) in [("s\n", ""), ("s\na\n", "a"), ("s\na\n", "")] {
        write(&cluster, "t.csv", table);
        assert_eq!(runs(&cluster, script), expected);
    }
}

#[test]
fn submit_owner_after_undoing_an_edit_runs_the_job_that_another_submitter_replaced() {
    let cluster = Cluster::of_one();
    write(&cluster, "ref.sh", "raftq submit -g ref --key ref --input in --shell 'cat in >> runs'");
    let owner = "raftq submit -g owner --key owner --wait -- sh ref.sh";

    for (content, submit, expected) in [("a", owner, "a"), ("b", "sh ref.sh", "b"), ("a", owner, "a"), ("a", owner, "")]
    {
        write(&cluster, "in", content);
        assert_eq!(runs(&cluster, &format!("{submit} && raftq wait -g ref")), expected);
    }
}

#[test]
fn submit_with_changed_standard_input_runs_the_job_again() {
    let cluster = Cluster::of_one();
    let submit = "raftq submit -g copy --key copy --wait --stdin-file in --shell 'cat >> runs'";
    for (content, expected) in [("a", "a"), ("a", ""), ("b", "b")] {
        write(&cluster, "in", content);
        assert_eq!(runs(&cluster, submit), expected);
    }
}

#[test]
fn submit_after_editing_an_environment_file_runs_only_its_row() {
    let cluster = Cluster::of_one();
    write(&cluster, "t.csv", "s\na\nb\n");
    write(&cluster, "a.env", "WORD=a");
    write(&cluster, "b.env", "WORD=b");
    let submit = "raftq submit -g fit --table t.csv --key s --wait --env-file {s}.env --shell 'echo $WORD >> runs'";
    assert_eq!(runs(&cluster, submit), "a b");

    write(&cluster, "b.env", "WORD=B");

    assert_eq!(runs(&cluster, submit), "B");
}

#[test]
fn submit_while_the_job_waits_keeps_it_despite_its_missing_output() {
    let cluster = Cluster::of_one();
    let submit = "raftq submit -q hold -g fit --key fit --output out -- true";

    assert_eq!(bash_ok(&cluster, submit), bash_ok(&cluster, submit));
}

#[test]
fn submit_with_input_from_an_earlier_submission_counts_it_through_that_job() {
    let cluster = Cluster::of_one();
    write(&cluster, "source", "echo run >> runs\n");
    let script = "id=$(raftq submit -g build --key build --input source --output bin/tool \
                  --shell 'mkdir -p bin; { cat source; echo \"# $RAFTQ_JOB_ID\"; } > bin/tool') && \
                  raftq submit -g test --key test -d $id:succeeded --stdout report -- echo tested && \
                  raftq submit -g run --key run -d group:test:succeeded --input bin --input report --wait -- sh bin/tool";

    assert_eq!(runs(&cluster, script), "run");
    assert_eq!(runs(&cluster, script), "");
    assert_eq!(runs(&cluster, &format!("rm -r bin && {script}")), "run");
    assert_eq!(runs(&cluster, script), "");
}

#[test]
fn submit_at_the_end_of_a_chain_finds_the_writer_of_every_input() {
    let cluster = Cluster::of_one();
    let chain = "a=$(raftq submit -q hold -g a --key a --output a.out -- true) && \
                 raftq submit -q hold -g b --key b -d $a --output b.out -- true";
    let last = bash_ok(&cluster, chain);
    let submit = format!("raftq submit -q hold -g c --key c -d {} --dry-run --input b.out", last.trim());

    for (flags, expected) in [
        ("-- true", "tracking 1 upstream file"),
        ("--input a.out -- true", "tracking 2 upstream files"),
        ("-- sh a.out", "tracking 2 upstream files"),
    ] {
        let planned = plan(&cluster, &format!("{submit} {flags}"));
        assert!(planned.contains(expected), "{planned}");
    }
}

#[test]
fn submit_with_an_added_or_removed_input_runs_the_job_again() {
    let cluster = Cluster::of_one();
    write(&cluster, "source", "");
    bash_ok(&cluster, "raftq submit -g fit --key fit --output upstream -- touch upstream");
    let merge = "raftq submit -g all --key all -d group:fit:succeeded --wait --shell 'echo merge >> runs'";

    for (inputs, expected) in [
        ("--input source --input upstream", "merge"),
        ("--input upstream --input source", ""),
        ("--input upstream", "merge"),
        ("", "merge"),
        ("--input upstream", "merge"),
    ] {
        assert_eq!(runs(&cluster, &format!("{merge} {inputs}")), expected, "{inputs}");
    }
}

#[test]
fn submit_pipeline_with_a_missing_output_runs_everything_downstream() {
    let cluster = Cluster::of_one();
    let line = |name: &str, more: &str| {
        let shell = format!("echo {name} >> runs; echo $RAFTQ_JOB_ID > {name}");
        format!(r#"{{"as": "{name}", "groups": ["p"], "shell": "{shell}", "outputs": ["{name}"]{more}}}"#)
    };
    let lines = [
        line("a", ""),
        line("b", r#", "inputs": ["a"], "depends": [["@a", ["success"]]]"#),
        line("c", r#", "inputs": ["./a", "b"], "depends": [[-1, ["success"]]]"#),
    ];
    write(&cluster, "p.jsonl", &lines.join("\n"));
    let submit = "raftq submit --file p.jsonl --key as --prune --per-request 1";
    assert_eq!(runs(&cluster, &format!("{submit} --wait")), "a b c");
    assert_eq!(runs(&cluster, &format!("{submit} --wait")), "");

    let planned = plan(&cluster, &format!("rm b && {submit} --dry-run"));

    assert!(planned.contains("1 kept, 0 new, 2 replaced"), "{planned}");
    assert!(planned.contains("(line 2): b is missing"), "{planned}");
    assert_eq!(runs(&cluster, &format!("{submit} --wait")), "b c");
}

#[test]
fn submit_with_a_path_that_cannot_be_checked_submits_nothing() {
    let cluster = Cluster::of_one();
    write(&cluster, "t.csv", "s\nt.csv\nabsent\n");
    let reader = r#"{"as": "b", "groups": ["p"], "shell": "true", "inputs": ["t.csv"]}"#;
    let writer = r#"{"as": "a", "groups": ["p"], "shell": "true", "outputs": ["t.csv"]}"#;
    write(&cluster, "p.jsonl", &format!("{writer}\n{reader}"));
    write(&cluster, "chain.csv", "from,to\nt.csv,d/a\nd,b\n");
    bash_ok(&cluster, "mkfifo fifo");

    for (flags, cause) in [
        ("-g g --key s --table t.csv --input {s} -- true", "line 3: cannot check the input absent"),
        ("-g g --key s --table t.csv --output {S}.out -- true", "`{S}` names no column"),
        ("-g g --key k --input fifo -- true", "expected a regular file"),
        ("-g g --key k --input '' -- true", "expected the path"),
        ("-g g --key k --input t.csv --output t.csv -- true", "the job also writes to it"),
        ("-g g --key k --output '*.out' -- true", "name each file"),
        ("-g g --key k --output s3://bucket/out -- true", "expected the path"),
        ("-g g --key k --output /only/on/the/worker -- true", "does not exist on this machine"),
        ("-g g --key s --table t.csv --stdout all --output all -- true", "several commands send a stream to it"),
        ("-g g --key s --table t.csv --output all -- true", "line 3: cannot track the output all: line 2 also writes"),
        ("-g g --key to --table chain.csv --input {from} --output {to} -- true", "line 2 writes to it"),
        ("--output out -- true", "--stdout FILE"),
        ("--file p.jsonl", "requires `--key as`"),
        ("--file p.jsonl --key as", "line 2: cannot track the input t.csv: line 1 writes to it"),
    ] {
        let output = bash(&cluster, &format!("raftq submit {flags}"));
        assert_eq!(output.code, 2, "{flags}: {}", output.stderr);
        assert!(output.stderr.contains(cause), "{flags}: {}", output.stderr);
    }
    assert_eq!(listed_statuses(&cluster), "");
}

#[test]
fn replace_job_starts_only_its_own_stdout_file_afresh() {
    let cluster = Cluster::of_one();
    let submit = |key: &str, text: &str| {
        bash_ok(&cluster, &format!("raftq submit -g {key} --key {key} --wait --stdout {key}.log -- echo {text}"))
    };
    write(&cluster, "own.log", "0\n");
    submit("own", "1");
    submit("shared", "1");
    bash_ok(&cluster, "raftq submit --wait --stderr ./shared.log --shell 'echo other >&2'");
    assert_eq!(read(&cluster, "own.log"), "0\n1\n");

    let id = submit("own", "2");
    submit("shared", "2");
    assert_eq!(read(&cluster, "own.log"), "2\n");
    assert_eq!(read(&cluster, "shared.log"), "1\nother\n2\n");

    bash_ok(&cluster, &format!("raftq rerun {} && raftq wait -g own", id.trim()));
    assert_eq!(read(&cluster, "own.log"), "2\n");

    bash_ok(&cluster, "raftq delete 3");
    submit("shared", "3");
    assert_eq!(read(&cluster, "shared.log"), "3\n");
}

#[test]
fn retry_replacing_job_keeps_the_output_of_its_first_attempt() {
    let cluster = Cluster::of_one();
    let submit = "raftq submit -g g --key k --wait --stdout log";
    bash_ok(&cluster, &format!("{submit} -- echo old"));

    let fails_once = format!("{submit} --shell 'echo new; test -e fixed'");
    bash_ok(&cluster, &format!("! {fails_once} && touch fixed && {fails_once}"));

    assert_eq!(read(&cluster, "log"), "new\nnew\n");
}

#[test]
fn retry_job_whose_streams_are_outputs_keeps_only_the_last_attempt() {
    let cluster = Cluster::of_one();
    write(&cluster, "out", "old\n");
    let submit = "raftq submit -g g --key k --wait --stdout link/out --stderr err --output out --output err \
                  --shell 'echo data; echo summary >&2; test -e fixed'";

    bash_ok(&cluster, &format!("ln -s . link && ! {submit} && touch fixed && {submit}"));

    assert_eq!(read(&cluster, "out"), "data\n");
    assert_eq!(read(&cluster, "err"), "summary\n");
}

#[test]
fn submit_work_from_before_the_upgrade_keeps_it_and_notices_the_next_edit() {
    // Level 15 stores no files.
    let Some((cluster, released)) = released_node(LATEST_RELEASE, &["--feature-level-max", "15"]) else { return };
    write(&cluster, "t.csv", "s\na\nb\n");
    write(&cluster, "fit.sh", "echo $1 >> runs");
    let submit = |flags: &str| format!("raftq submit -g fit --table t.csv --key s --wait {flags} -- sh fit.sh {{s}}");
    assert_eq!(runs(&cluster, &submit("").replacen("raftq", &released.display().to_string(), 1)), "a b");

    upgrade_all(&cluster);
    assert_eq!(runs(&cluster, &submit("--input t.csv")), "");

    write(&cluster, "fit.sh", "echo new-$1 >> runs");
    assert_eq!(runs(&cluster, &submit("--input t.csv")), "new-a new-b");
}

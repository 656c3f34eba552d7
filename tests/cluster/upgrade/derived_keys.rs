//! Work that an earlier release has finished does not run again, although its key was derived differently.

use std::fs;

use crate::harness::{
    BINARY, Cluster, RELEASE_0_13, RELEASE_0_14, bash, bash_ok, released_program, upgrade::restart_with,
};

/// A single job, a list and a table.
const SUBMISSIONS: [&str; 3] =
    ["--shell 'echo job >> runs'", "-g list --commands list", "-g table --table t.csv --shell 'echo row >> runs'"];

#[test]
fn resubmit_after_0_13_with_session_variables_repeats_nothing() {
    let Some(released) = released_program(RELEASE_0_13) else { return };
    let cluster = Cluster::builder().nodes(1).configure();
    cluster.node(1).set_program(Some(&released));
    cluster.start_all();
    cluster.settle();
    bash_ok(&cluster, r"echo 'echo line >> runs' > list; printf 'n\n1\n2\n' > t.csv");
    for arguments in SUBMISSIONS {
        bash_ok(&cluster, &submit(&released.to_string_lossy(), arguments));
    }

    restart_with(&cluster, cluster.node(1), None);
    cluster.wait_for_newest_level();
    for arguments in SUBMISSIONS {
        let dry_run = bash(&cluster, &format!("{} --dry-run", submit(BINARY, arguments)));
        let runs_nothing = dry_run.stderr.contains(" 0 new") || dry_run.stderr.contains("would keep");
        assert!(runs_nothing, "{arguments}: {}", dry_run.combined());
        bash_ok(&cluster, &submit(BINARY, arguments));
    }

    let runs = fs::read_to_string(cluster.directory().join("runs")).expect("the jobs have run");
    assert_eq!(runs, "job\nline\nrow\nrow\n");
}

#[test]
fn resubmit_keys_with_either_cli_before_and_after_upgrade_from_0_14_repeats_only_changes() {
    let Some(released) = released_program(RELEASE_0_14) else { return };
    let cluster = Cluster::builder().nodes(1).configure();
    cluster.node(1).set_program(Some(&released));
    cluster.start_all();
    cluster.settle();
    cluster.wait_for_newest_level();
    let old = released.to_string_lossy();

    // Each call returns what has run since the last one.
    let run_script = |program: &str, version: u32| {
        let east = format!(r#"{{"as": "east", "groups": ["sales", "gpu"], "shell": "echo east{version} >> runs"}}"#);
        let sum = r#"{"as": "sum", "groups": ["sum"], "shell": "echo sum >> runs", "depends": [["group:sales", []]]}"#;
        fs::write(cluster.directory().join("jobs"), format!("{east}\n{sum}\n")).expect("a file can be written");

        bash_ok(&cluster, &format!(": > runs; {program} submit --wait --key as --file jobs"));
        let table = "-g rows --key n --prune --table - --shell 'echo row >> runs'";
        bash_ok(&cluster, &format!(r"printf 'n\n1\n' | {program} submit --wait {table}"));
        bash_ok(&cluster, "cat runs").split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let single = || bash_ok(&cluster, "raftq submit --wait -g single --key job -- true");

    assert_eq!(run_script(&old, 1), "east1 sum row");
    assert_eq!(run_script(BINARY, 1), "");
    assert_eq!(run_script(BINARY, 2), "east2 sum");
    let id = single();

    restart_with(&cluster, cluster.node(1), None);
    cluster.wait_for_newest_level();
    assert_eq!(single(), id);
    assert_eq!(run_script(BINARY, 2), "");
    assert_eq!(run_script(&old, 3), "east3 sum");
    assert_eq!(run_script(BINARY, 1), "east1 sum");
    assert_eq!(run_script(&old, 1), "");
}

fn submit(program: &str, arguments: &str) -> String {
    format!("env CONDA_SHLVL=1 VSCODE_PID=7 {program} submit --once --env-inherit --wait {arguments}")
}

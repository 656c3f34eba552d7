//! Work that an earlier release has finished does not run again, although its key was derived differently.

use std::fs;

use crate::harness::{BINARY, Cluster, RELEASE_0_13, bash, bash_ok, released_program, upgrade::restart_with};

/// A single job, a list and a table.
const SUBMISSIONS: [&str; 3] =
    ["--shell 'echo job >> runs'", "-g list --commands list", "-g table --table t.csv --shell 'echo row >> runs'"];

#[test]
fn resubmit_after_0_13_with_session_variables_repeats_nothing() {
    let Some(released) = released_program(RELEASE_0_13) else { return };
    let cluster = Cluster::builder().nodes(1).lay_out();
    cluster.node(1).runs(Some(&released));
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

fn submit(program: &str, arguments: &str) -> String {
    format!("env CONDA_SHLVL=1 VSCODE_PID=7 {program} submit --once --env-inherit --wait {arguments}")
}

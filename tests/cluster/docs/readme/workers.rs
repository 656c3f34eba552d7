//! Runs the commands in the pages about workers. The Python client's tests run the complete example.

use serde_json::json;

use crate::harness::{
    Cluster, Process, SETTLE, Session,
    docs::examples::{Example, console_blocks, run_example},
    eventually,
};

fn first_block(heading: &str) -> Vec<Example> {
    console_blocks("docs/guides/workers.md", heading).swap_remove(0)
}

/// Returns the command's standard output and standard error.
fn printed_by(cluster: &Cluster, command: &str) -> String {
    let command = command.replace("127.0.0.1:7401", &cluster.node(1).api).replace("curl ", "curl --silent ");
    run_example(cluster, &format!("exec 2>&1\n{command}")).stdout
}

#[test]
fn worker_examples_start_and_drain_a_worker() {
    let cluster = Cluster::of_one();
    let blocks = console_blocks("docs/guides/workers.md", "## `raftq worker`");
    let start = &blocks[0][0].command;
    let list = &blocks[1][0].command;
    let _worker = Process::start(&cluster, "worker", &start.split(' ').skip(1).collect::<Vec<_>>());
    eventually("the worker is listed", SETTLE, || printed_by(&cluster, list).contains("gpu-1").then_some(()));

    let session = Session::new(&cluster, "etl");
    let [pause, resume] = &first_block("### Pausing a worker")[..] else { panic!("expected 2 commands") };
    run_example(&cluster, &pause.command);
    let id = session.submit(&json!({"queue": "etl", "sleep": 0}));
    assert_eq!(session.status(id), "queued");
    run_example(&cluster, &resume.command);
    session.wait_status(id, "success");
}

#[test]
fn protocol_examples_finish_a_job_and_evict_the_worker() {
    let cluster = Cluster::of_one();
    let calls = console_blocks("docs/clients/writing-a-worker.md", "## The calls").swap_remove(0);
    for Example { command, printed } in &calls {
        let output = printed_by(&cluster, command);
        assert!(printed[0].split("...").all(|part| output.contains(part)), "`{command}` printed {output}");
    }

    // Submit and claim again, so that the worker holds a job.
    calls[..2].iter().for_each(|example| drop(printed_by(&cluster, &example.command)));
    let [evict, force] = &first_block("### Evicting a worker")[..] else { panic!("expected 2 commands") };
    let (rejection, _seconds) = evict.printed[0].split_once("retry in").expect("the page shows a hint");
    assert!(printed_by(&cluster, &format!("! {}", evict.command)).contains(rejection));
    assert!(printed_by(&cluster, &force.command).contains(&force.printed[0]));
}

/// The autoscaler's own tests run `raftq runners` with Slurm, and check the explanations that the page shows.
#[test]
fn autoscaler_examples_submit_and_inspect_jobs() {
    let cluster = Cluster::of_one();
    // On the page, job 1 is the autoscaler's.
    run_example(&cluster, "raftq submit -q raftq-runners -- true");
    let examples = console_blocks("docs/guides/slurm-and-lsf.md", "## Starting the autoscaler").into_iter().flatten();
    for Example { command, printed } in examples.filter(|example| !example.command.starts_with("raftq runners ")) {
        let output = printed_by(&cluster, &command);
        assert!(!command.starts_with("raftq submit ") || output.lines().any(|line| line == printed[0]), "{output}");
    }
}

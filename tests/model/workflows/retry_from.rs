//! Retrying a workflow from one of its steps.

use raftq_types::{
    applied::CommandResponse,
    command::{
        Command,
        LeaseAction::{Record, Suspend},
    },
    ids::JobId,
    job::Status,
    limits,
    refusal::StateCause,
    workflow::{NewSteps, StepStatus},
};

use crate::harness::{
    log::{request, spec},
    replica::Replica,
    workflows::{all, child, fail, failed_run, run, signal, sleep, succeed, wait_for},
};

fn retry_from(id: JobId, step: &str) -> Command {
    Command::RetryFrom { id, step: step.into() }
}

/// Fails the job's current attempt, and then every retry.
fn fail_job(replica: &mut Replica, id: JobId) {
    replica.call(id, fail());
    while !replica.job(id).has_failed() {
        replica.end(id, fail());
    }
}

#[test]
fn retry_from_step_keeps_earlier_steps_and_starts_later_ones_afresh() {
    let mut replica = Replica::new();
    let id = replica.begin(spec());
    replica.call(id, Record(run("charge", "1")));
    replica.call(id, Record(failed_run("ship")));
    replica.call(id, Record(all("alert", vec![child(), child()])));
    let old_children = replica.child_ids(id);
    replica.end(old_children[0], succeed("1"));
    replica.accept(signal(id, "ok", "1", None));
    replica.call(id, Record(wait_for("review", "ok", None)));
    // This worker receives the signal only in its next run.
    replica.call(id, Suspend(NewSteps::default()));
    replica.resume(id);
    replica.accept(retry_from(id, "charge"));
    assert_eq!(replica.statuses(id)[0], StepStatus::Success, "a running job is not retried");
    fail_job(&mut replica, id);

    let unknown = replica.run(retry_from(id, "shpi"));
    assert_eq!(unknown, CommandResponse::Jobs(vec![Err(StateCause::NoStep { name: "shpi".into() }.into())]));
    assert!(replica.job(id).has_failed());
    replica.accept(retry_from(id, "ship"));
    assert_eq!(replica.statuses(id)[1..], [StepStatus::Reopened; 3]);
    assert_eq!(replica.status(old_children[1]), Status::Canceled);
    replica.reload();

    replica.resume(id);
    replica.call(id, Record(sleep("ship", 0)));
    replica.call(id, Record(wait_for("review", "ok", None)));
    replica.call(id, Suspend(all("alert", vec![child()])));
    let new_child = replica.child_ids(id)[0];
    assert!(!old_children.contains(&new_child));
    replica.end(new_child, succeed("2"));
    replica.advance(0);
    let success = StepStatus::Success;
    assert_eq!(replica.statuses(id), [success, success, success, StepStatus::Waiting]);
}

#[test]
fn retry_from_beyond_budget_holds_job_until_all_steps_are_discarded_and_frees_their_size() {
    let mut replica = Replica::new();
    replica.checks_every_entry = false;
    let id = replica.begin(spec());
    let result = "1".repeat(limits::STEP_VALUE_BYTES_MAX);
    let count = 2 + limits::ENTRY_BYTES as usize / result.len();
    let steps = (0..count).flat_map(|number| run(&number.to_string(), &result).steps).collect();
    replica.call(id, Record(NewSteps { steps, jobs: Vec::new() }));
    fail_job(&mut replica, id);

    assert!(replica.send(request(retry_from(id, "0"))).is_partial());
    assert!(replica.job(id).is_on_hold());

    replica.accept(retry_from(id, "0"));
    assert_eq!(replica.status(id), Status::Queued);
    assert_eq!(replica.statuses(id), vec![StepStatus::Reopened; count]);
    assert!(replica.job(id).workflow().is_some_and(|workflow| workflow.bytes < 10_000));
}

//! Once the faults stop, polling workers finish every job.
//!
//! The operator does only what `raftq why` would suggest: lifting restrictions, sending the awaited signal, and
//! retrying jobs that have failed or are on hold. In particular, the operator never touches a job that is ready.

use raftq_types::{
    applied::CommandResponse,
    command::{CancelHow, Command, LeaseItem},
    ids::JobId,
    job::{Job, Status},
};

use super::{
    actions::{operator, users, workers},
    checks::{Fault, Violation},
    run::Run,
};
use crate::harness::log::success;

const ROUND_MS: u64 = 120_000;
/// How long no job may finish. This exceeds every wait that the scheduler itself imposes.
const IDLE_ROUNDS_MAX: usize = 40;

pub fn finish_all_jobs(run: &mut Run) -> Option<Violation> {
    let mut idle_rounds = 0;
    let mut fewest_jobs = usize::MAX;
    while idle_rounds < IDLE_ROUNDS_MAX {
        let live_jobs = run.api().live_jobs().count();
        if live_jobs == 0 {
            return None;
        }
        idle_rounds = if live_jobs < fewest_jobs { 0 } else { idle_rounds + 1 };
        fewest_jobs = fewest_jobs.min(live_jobs);

        operator::lift_restrictions(run);
        repair_jobs(run);
        workers::send_heartbeats(run);
        for claim in workers::claims_for_all_jobs() {
            run.send_as_node(Command::Claim(claim));
        }
        finish_leased_jobs(run);
        run.advance(ROUND_MS);
    }

    let remaining: Vec<_> = run.api().live_jobs().map(|job| (job.id, run.replica.state.wait_reasons(job.id))).collect();
    Some(Fault::JobNeverFinishes.because(format!("these jobs remain: {remaining:?}")))
}

fn repair_jobs(run: &mut Run) {
    // A start deadline can be too short for any retry to meet.
    let ids = select(run, |job| job.awaits_retry() && !job.has_steps() && !job.policy.start_deadlines_ms.is_empty());
    if !ids.is_empty() {
        run.send_as_node(Command::Cancel { ids, how: CancelHow::Waiting, reason: None });
    }

    let ids = select(run, |job| matches!(job.status(), Status::Suspended | Status::Delayed));
    if !ids.is_empty()
        && let CommandResponse::Jobs(results) = run.send_as_node(Command::Requeue { ids: ids.clone() })
    {
        // A job cannot be retried if it was replaced, or if one of its dependencies has failed.
        let ids = ids.into_iter().zip(results).filter(|(_, result)| result.is_err()).map(|(id, _)| id).collect();
        run.send_as_node(Command::Cancel { ids, how: CancelHow::Waiting, reason: None });
    }
    for id in select(run, Job::awaits_steps) {
        run.send_as_node(users::approval(id));
    }
}

fn finish_leased_jobs(run: &mut Run) {
    let leases = run.api().live_jobs().filter_map(|job| Some((job.id, job.lease()?.id)));
    let items = leases.map(|(job, lease)| LeaseItem { job, lease, action: success(None) }).collect();
    run.send_as_node(Command::Leases { items, claim: None });
}

fn select(run: &Run, is_selected: impl Fn(&Job) -> bool) -> Vec<JobId> {
    run.api().live_jobs().filter(|job| is_selected(job)).map(|job| job.id).collect()
}

//! Rechecks waiting jobs after the workers have changed.
//!
//! The `hold_impossible` policy suspends jobs that no known worker can run, and resumes them once a worker can. A job
//! is checked when it becomes ready. All ready jobs are rechecked when a worker joins, leaves or offers fewer
//! resources, when needs increase, and when the policy or the pool changes. The next tick performs the recheck in
//! bounded chunks, and examines classes rather than individual jobs. A departed worker is still considered for a few
//! minutes, because workers restart.
//!
//! The recheck also lifts the exclusions of jobs whose other workers have left. Such a job then fails on a remaining
//! worker instead of waiting forever.

use raftq_types::{id_bitmap::PriorityJobSet, ids::JobId, job::Job};

use crate::{
    context::{
        ApplyContext,
        authorized_job::AuthorizedJob,
        unschedulable::{request_recheck, suspend_unschedulable},
    },
    state::State,
};

/// Removes the offers of departed workers whose grace period has expired.
fn expire_departed_offers(context: &mut ApplyContext) {
    let now = context.now();
    if context.state.feasibility_scan.expire_departed(&mut context.state.changes, now) {
        request_recheck(context);
        context.wake_for_workers();
    }
}

/// Requeues jobs that have become schedulable and suspends ready jobs that no worker can run. Changes at most `chunk`
/// jobs, and returns their number.
pub fn recheck_jobs(context: &mut ApplyContext, chunk: usize) -> usize {
    expire_departed_offers(context);
    if !context.state.feasibility_scan.due || chunk == 0 {
        return 0;
    }

    let schedulable = schedulable_suspended_jobs(context.state, chunk);
    for id in &schedulable {
        context.change(AuthorizedJob::system(*id), |job, _| job.wait.suspension = None);
    }

    let stranded = stranded_jobs(context.state, chunk - schedulable.len());
    for id in &stranded {
        context.change(AuthorizedJob::system(*id), |job, _| job.wait.clear_exclusions());
    }

    let left = chunk - schedulable.len() - stranded.len();
    let to_suspend =
        if context.state.settings.hold_impossible { unschedulable_jobs(context.state, left) } else { Vec::new() };
    for id in &to_suspend {
        suspend_unschedulable(context, *id);
    }

    // A scan that has used up its chunk may have more to do, so it stays due.
    if to_suspend.len() < left {
        context.state.feasibility_scan.set_due(&mut context.state.changes, false);
    }
    schedulable.len() + stranded.len() + to_suspend.len()
}

/// Returns the first `max` ready jobs that no worker can run.
fn unschedulable_jobs(state: &State, max: usize) -> Vec<JobId> {
    jobs_of_classes(state, ready_classes(state), |job| state.is_too_large(job)).take(max).collect()
}

/// Returns the first `max` jobs that were suspended as unschedulable and that a worker can now run.
fn schedulable_suspended_jobs(state: &State, max: usize) -> Vec<JobId> {
    let classes = state.indexes.unschedulable().map(|(_, jobs)| jobs);
    jobs_of_classes(state, classes, |job| state.has_large_enough_worker(job)).take(max).collect()
}

/// Returns the first `max` ready jobs that exclude workers although no other worker remains.
fn stranded_jobs(state: &State, max: usize) -> Vec<JobId> {
    if !state.rules().lasting_exclusions || !state.indexes.has_exclusions() {
        return Vec::new();
    }
    let jobs = jobs_of_classes(state, ready_classes(state), |job| state.is_stranded(job));
    jobs.filter(|id| !state.live[id].wait.placement().awaits_peer).take(max).collect()
}

fn ready_classes(state: &State) -> impl Iterator<Item = &PriorityJobSet> {
    state.indexes.queues().flat_map(|(_, queue)| queue.ready().values())
}

/// Returns the jobs of the classes whose first job matches.
fn jobs_of_classes<'a>(
    state: &'a State,
    classes: impl Iterator<Item = &'a PriorityJobSet>,
    matches: impl Fn(&Job) -> bool,
) -> impl Iterator<Item = JobId> {
    let matching = classes.filter(move |jobs| jobs.first().is_some_and(|(_, id)| matches(&state.live[&id])));
    matching.flat_map(PriorityJobSet::iter).map(|(_, id)| id)
}

//! Applies what a `record` or `suspend` call states about its run: the running steps, the progress, and whether the
//! handler compensates on cancellation.

use std::collections::BTreeSet;

use raftq_types::{
    feature_level::Rules,
    ids::JobId,
    job::{Job, Status},
    limits,
    workflow::{AnnouncedStep, Compensation, FinalRun, RunReport, RunningStep, StepAction},
};

use super::{find_step, record::PlannedStep};
use crate::context::ApplyContext;

/// Returns the steps that are running after the call.
pub fn running_steps(
    context: &ApplyContext,
    job: JobId,
    report: &RunReport,
    planned: &[PlannedStep],
) -> Vec<RunningStep> {
    let live_job = &context.state.live[&job];
    let mut running = match &report.running {
        Some(announced) => merge(context, live_job, announced),
        None => live_job.running_steps().to_vec(),
    };
    if running.is_empty() {
        return running;
    }

    // A step stops running once this call stores it or it has an outcome. A repeated name keeps its first entry.
    let mut taken_names: BTreeSet<_> = planned.iter().map(|planned| planned.new.name.clone()).collect();
    let has_outcome =
        |name: &str| find_step(context, job, name).is_some_and(|id| context.read_step(id).order.is_some());
    running.retain(|step| taken_names.insert(step.name.clone()) && !has_outcome(&step.name));
    running.truncate(limits::RUNNING_STEPS_MAX);
    running
}

/// Replaces the list, except that a step of this run with its own limit stays until it has an outcome. A call that
/// arrives late, and for the second time, could otherwise let an at-most-once step run twice.
fn merge(context: &ApplyContext, job: &Job, announced: &[AnnouncedStep]) -> Vec<RunningStep> {
    let lease = job.lease().expect("the caller holds the lease").id;
    let of_this_run = || job.running_steps().iter().filter(move |step| step.lease == lease);
    let new = announced.iter().map(|step| {
        let earlier = of_this_run().find(|earlier| earlier.name == step.name);
        let started_at = earlier.map_or(context.wall(), |earlier| earlier.started_at);
        RunningStep { name: step.name.clone(), retries: step.retries, lease, started_at }
    });
    of_this_run().filter(|step| step.retries.is_some()).cloned().chain(new).collect()
}

/// Updates the job of a call that has a report, or whose worker supports step outcomes.
pub fn apply(job: &mut Job, rules: &Rules, report: &RunReport, planned: &[PlannedStep], running: Vec<RunningStep>) {
    let is_outcome_worker = job.lease().is_some_and(|lease| lease.holder.step_outcomes);
    // A late call must not undo a forced cancellation.
    let adds_compensation = report.compensates_on_cancel && job.status() != Status::Canceling;

    let state = job.step_state_mut();
    state.has_outcome_worker = is_outcome_worker;
    state.running = running;
    state.replay.is_strict |= rules.workflows_keep_history;
    if adds_compensation && state.compensation == Compensation::Off {
        state.compensation = Compensation::OnCancel;
    }
    state.has_closed_steps |= planned.iter().any(PlannedStep::needs_outcome_worker);
    state.backoffs.retain(|backoff| planned.iter().all(|planned| planned.new.name != backoff.name));

    let is_recorded = |cause: &FinalRun| planned.iter().any(|planned| has_cause(rules, &planned.new.action, cause));
    if state.final_run.as_ref().is_some_and(is_recorded) {
        state.final_run = None;
        state.interrupted = None;
        // The steps that were running in the last attempt are over, and their limits must not apply to later steps.
        state.running.retain(|step| report.running.iter().flatten().any(|announced| announced.name == step.name));
    }

    // Progress resets the failure counts, so that a long workflow survives occasional errors and crashes.
    let has_progressed = report.reached.map_or(!planned.is_empty(), |reached| reached > state.reached);
    if has_progressed {
        state.reached = report.reached.unwrap_or(state.reached);
        state.has_used_final_run = false;
        job.reset_failure_counts();
    }
}

/// Returns whether a step has failed with the cause of the final run. A step that a deploy has added can fail on its own.
fn has_cause(rules: &Rules, action: &StepAction, cause: &FinalRun) -> bool {
    let reason = if let StepAction::Close(closed) = action { closed.cause.reason.as_ref() } else { None };
    action.is_failure() && (!rules.final_runs_follow_work || reason.is_none_or(|reason| *reason == cause.reason))
}

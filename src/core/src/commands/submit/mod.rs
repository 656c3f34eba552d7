//! The `submit` command, which validates and creates jobs. Each job has a separate result, unless the batch is atomic.
//!
//! All jobs are planned ([`plan`]) before any job is created ([`execute`]), because apply cannot roll back an atomic
//! batch. The order of the passes determines which error a job receives:
//!
//! 1. [`check_request`] rejects the entire request if its sender has ended, the cluster is draining, there are too
//!    many jobs, or an environment is missing.
//! 2. [`depend::resolve`] checks the fields, then the dependencies, then cycles.
//! 3. The planner checks access to the queue and the unique key, then capacity. A job whose key is in use is not created.
//! 4. Cycles that result from merging jobs with the same unique key are rejected.
//! 5. Callbacks that could mean several sets of jobs are rejected ([`ambiguity`]).
//! 6. Jobs that depend on a rejected job are rejected.

mod ambiguity;
pub mod cardinality;
pub mod changed_inputs;
pub mod children;
mod conflict;
pub mod deferred_children;
pub mod depend;
pub mod environment;
mod execute;
mod files;
pub mod other_work;
mod plan;
pub mod resubmit;
mod revision;

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    applied::{CommandResponse, Submitted},
    command::BatchItem,
    ids::JobId,
    job::{OnConflict, Origin, Spec},
    limits,
    refusal::{Refusal, StateCause},
};

pub use self::plan::with_submitter;
use self::{
    execute::{SubmitResults, execute_plans},
    plan::{JobPlan, JobPlans, Submission, assign_ids, line_outcome},
    resubmit::Replacements,
};
use crate::{
    context::ApplyContext,
    query::resubmitted_list::{self, LineOutcome},
};

/// Whether one rejected job aborts the other jobs of its submission.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Atomicity {
    AllOrNothing,
    PerJob,
}

impl Atomicity {
    pub fn from_flag(atomic: bool) -> Self {
        if atomic { Self::AllOrNothing } else { Self::PerJob }
    }

    fn aborts(self, plans: &JobPlans) -> bool {
        self == Self::AllOrNothing && plans.iter().any(Result::is_err)
    }
}

/// Submits a batch. `default_policy` applies to the jobs that do not specify `on_conflict`.
pub fn submit(
    context: &mut ApplyContext,
    jobs: &[BatchItem],
    atomicity: Atomicity,
    default_policy: OnConflict,
) -> CommandResponse {
    if let Err(refusal) = check_request(context, jobs) {
        return CommandResponse::Refused(refusal);
    }

    let jobs = other_work::separate_keys(context, jobs, default_policy);
    let submission = prepare(context, &jobs, default_policy);
    submit_or_retry(context, &submission, atomicity)
}

/// Submits the spec that came with a signal. The key is the signal's address, so its holder can be any job of the tenant.
pub fn submit_for_signal(context: &mut ApplyContext, job: &Arc<Spec>) -> CommandResponse {
    let jobs = [Ok(job.clone())];
    if let Err(refusal) = check_request(context, &jobs) {
        return CommandResponse::Refused(refusal);
    }

    let submission = Submission { is_for_signal: true, ..prepare(context, &jobs, OnConflict::Keep) };
    submit_or_retry(context, &submission, Atomicity::AllOrNothing)
}

fn submit_or_retry(context: &mut ApplyContext, submission: &Submission, atomicity: Atomicity) -> CommandResponse {
    let Submission { jobs, default_policy, .. } = *submission;
    let mut plans = submission.plan(context);

    // A failed job cannot take new dependencies, so a new job replaces it instead of retrying it.
    let mut replacements = Replacements::default();
    let retried: BTreeSet<JobId> = plans.iter().flatten().filter_map(|plan| retried_job(context, plan)).collect();
    if !retried.is_empty() {
        let lines: Vec<LineOutcome> = plans.iter().map(line_outcome).collect();
        let outdated =
            resubmitted_list::outdated_jobs(context.state, jobs, &lines, JobId(0), |id| retried.contains(&id));
        plans = submission.plan_without(context, &outdated);
        if !atomicity.aborts(&plans) {
            replacements = replace_outdated(context, &plans, &lines, outdated);
        }
    }

    if atomicity.aborts(&plans) {
        return CommandResponse::Submitted(abort(plans));
    }

    let results = execute_plans(context, plans, default_policy);
    replacements.finish(context);
    CommandResponse::Submitted(results)
}

/// Submits a list that may have been submitted before. Only accepted lines change the existing jobs with their keys.
pub fn resubmit(
    context: &mut ApplyContext,
    jobs: &[BatchItem],
    atomicity: Atomicity,
    earlier: JobId,
) -> CommandResponse {
    if let Err(refusal) = check_request(context, jobs) {
        return CommandResponse::Refused(refusal);
    }

    let jobs = &*other_work::separate_keys(context, jobs, OnConflict::SkipSucceeded);

    // The first plan matches the lines with existing jobs. The second plans new jobs for those that are outdated.
    let submission = prepare(context, jobs, OnConflict::SkipSucceeded);
    let mut plans = submission.plan(context);
    let lines: Vec<LineOutcome> = plans.iter().map(line_outcome).collect();
    let outdated = changed_inputs::outdated_jobs(context.view(), jobs, &lines, earlier, &|id| context.can_change(id));
    if !outdated.is_empty() {
        plans = submission.plan_without(context, &outdated);
    }
    if atomicity.aborts(&plans) {
        return CommandResponse::Submitted(abort(plans));
    }

    context.as_one_list(jobs, |context| {
        let replacements = update_or_replace(context, jobs, &plans, &lines, outdated);
        let results = execute_plans(context, plans, submission.default_policy);
        replacements.finish(context);

        let origin = jobs.iter().flatten().next().and_then(|spec| spec.origin);
        context.batches().postpone_earlier_callbacks(origin, results.iter().flatten().map(|job| job.id));
        CommandResponse::Submitted(results)
    })
}

/// Submits jobs on behalf of another command, which has checked its own request.
pub fn submit_batch(context: &mut ApplyContext, jobs: &[BatchItem], atomicity: Atomicity) -> SubmitResults {
    let jobs = other_work::separate_keys(context, jobs, OnConflict::Keep);
    let plans = prepare(context, &jobs, OnConflict::Keep).plan(context);
    if atomicity.aborts(&plans) { abort(plans) } else { execute_plans(context, plans, OnConflict::Keep) }
}

/// Submits a schedule's job. One failure must not stop a schedule, so a failed job does not hold its unique key here.
pub fn submit_scheduled(context: &mut ApplyContext, job: Arc<Spec>) -> Result<Submitted, Refusal> {
    let default_policy =
        if context.state.rules().schedules_ignore_failed_jobs { OnConflict::AddIfFailed } else { OnConflict::Keep };
    let jobs = other_work::separate_keys(context, &[Ok(job)], default_policy).into_owned();
    let plans = prepare(context, &jobs, default_policy).plan(context);
    execute_plans(context, plans, default_policy).remove(0)
}

/// Submits a job that takes the unique key of a job that is about to finish, and with it that job's share of the capacity.
pub fn submit_in_place_of(context: &mut ApplyContext, old: JobId, job: Arc<Spec>) -> Result<Submitted, Refusal> {
    let plans = prepare(context, &[Ok(job)], OnConflict::Keep).plan_without(context, &[old].into());
    execute_plans(context, plans, OnConflict::Keep).remove(0)
}

/// Submits deferred jobs, which can use the capacity that is reserved for them.
pub fn submit_deferred(context: &mut ApplyContext, jobs: &[BatchItem]) -> SubmitResults {
    let jobs = other_work::separate_keys(context, jobs, OnConflict::Keep);
    let submission = Submission { reserved_capacity: 0, ..prepare(context, &jobs, OnConflict::Keep) };
    let plans = submission.plan(context);
    execute_plans(context, plans, submission.default_policy)
}

/// Returns the positions and errors of the jobs in a batch that would be rejected now.
pub fn find_rejections(context: &mut ApplyContext, jobs: &[BatchItem]) -> Vec<(usize, Refusal)> {
    let jobs = other_work::separate_keys(context, jobs, OnConflict::Keep);
    let plans = prepare(context, &jobs, OnConflict::Keep).plan(context);
    plans.into_iter().enumerate().filter_map(|(position, plan)| Some((position, plan.err()?))).collect()
}

fn check_request(context: &ApplyContext, jobs: &[BatchItem]) -> Result<(), Refusal> {
    // All jobs of a request have the same sender.
    let origin = jobs.iter().flatten().next().and_then(|spec| spec.origin);
    let sender = if let Some(Origin::RunningJob(sender)) = origin { Some(sender) } else { None };
    // An ID that this cluster has not issued is that of another cluster's job, such as one that runs a test suite.
    let has_ended = |id: &JobId| *id <= context.state.counters.last_job && context.sender(origin).is_none();
    if let Some(id) = sender.filter(|id| context.state.rules().submissions_keep_work && has_ended(id)) {
        return Err(StateCause::SenderEnded { id }.into());
    }
    if let Some(refusal) = context.drain_refusal(sender) {
        return Err(refusal);
    }
    limits::check_count("jobs", jobs.len(), limits::JOBS_PER_REQUEST_MAX)?;

    // The node stores the environment again and repeats the request, which is safe only if no job was created.
    let lacks_environment = |job: &Arc<Spec>| environment::check(context.state, job).is_err();
    if context.state.rules().missing_environment_rejects_request && jobs.iter().flatten().any(lacks_environment) {
        return Err(Refusal::EnvironmentGone);
    }
    Ok(())
}

/// Makes room for the groups that the jobs name. The planner cannot, because it only reads the state.
fn prepare<'a>(context: &mut ApplyContext, jobs: &'a [BatchItem], default_policy: OnConflict) -> Submission<'a> {
    cardinality::evict_unused_groups(context, jobs);
    Submission::new(context, jobs, default_policy)
}

fn abort(plans: JobPlans) -> SubmitResults {
    plans.into_iter().map(|plan| Err(plan.err().unwrap_or(Refusal::Aborted))).collect()
}

/// Returns the failed job that a plan with `retry_failed` would retry.
fn retried_job(context: &ApplyContext, plan: &JobPlan) -> Option<JobId> {
    let JobPlan::Existing { spec, id } = plan else { return None };
    let policy = spec.on_conflict.filter(|policy| *policy == OnConflict::RetryFailed)?;
    conflict::would_retry(context, context.live_job(*id)?, policy).then_some(*id)
}

/// Pairs each outdated job with the job of the first accepted line that has its key.
fn replace_outdated(
    context: &mut ApplyContext,
    plans: &JobPlans,
    lines: &[LineOutcome],
    mut outdated: BTreeSet<JobId>,
) -> Replacements {
    let mut replacements = Replacements::default();
    for (line, successor) in lines.iter().zip(assign_ids(context, plans)) {
        if let (LineOutcome::Job(id), Some(successor)) = (*line, successor)
            && outdated.remove(&id)
        {
            replacements.add(context, id, successor);
        }
    }
    replacements
}

/// Like [`replace_outdated`], but also gives each job that remains the settings of its first line.
fn update_or_replace(
    context: &mut ApplyContext,
    jobs: &[BatchItem],
    plans: &JobPlans,
    lines: &[LineOutcome],
    mut outdated: BTreeSet<JobId>,
) -> Replacements {
    let mut updated = BTreeSet::new();
    let mut replacements = Replacements::default();
    for (((job, plan), line), successor) in jobs.iter().zip(plans).zip(lines).zip(assign_ids(context, plans)) {
        if let Ok(JobPlan::Existing { spec, id }) = plan
            && updated.insert(*id)
        {
            resubmit::update_settings(context, *id, spec);
        } else if let (LineOutcome::Job(id), Some(successor), Ok(spec)) = (*line, successor, job)
            && outdated.remove(&id)
        {
            replacements.add_line(context, id, successor, spec);
        }
    }
    replacements
}

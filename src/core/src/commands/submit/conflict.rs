//! Decides what happens when a submitted job's unique key is taken (docs/guides/deduplication.md, Unique keys).

use std::sync::Arc;

use raftq_types::{
    applied::{SubmitOutcome, Submitted},
    command::JobEdit,
    ids::JobId,
    job::{Job, JobRef, OnConflict, Spec, Status},
    refusal::{Constraint, Refusal, StateCause},
};

use super::{other_work, revision};
use crate::{
    commands::{edit, requeue},
    context::{ApplyContext, authorized_job::AuthorizedJob},
    query::{once, resubmitted_list},
};

/// The maximum number of replaced rows that are examined for one key. Beyond that, the row runs again.
const REPLACED_ROWS_MAX: usize = 16;

/// Returns whether a live job keeps this spec from creating a new job.
pub fn holds_key(context: &ApplyContext, holder: &Job, spec: &Spec, policy: OnConflict) -> bool {
    if revision::applies_to(spec) {
        return revision::is_up_to_date(context, holder, spec);
    }
    if revision::reruns_failure(context, holder, spec) {
        return false;
    }

    // A job that submits its own key asks for more work, such as the next page.
    let rules = context.state.rules();
    if rules.submissions_keep_work && context.sender(spec.origin) == Some(holder.id) {
        return false;
    }

    let is_held_until_start = spec.unique_until_start || policy == OnConflict::Replace;
    let is_released_by_start = is_held_until_start && (holder.has_started() || holder.awaits_retry());
    // Each run of a schedule is new work, which one failure must not stop.
    let would_repeat = rules.keys_separate_work && spec.schedule.is_none() && holder.is_unrepeatable(rules);
    let is_released_by_failure = policy == OnConflict::AddIfFailed && is_retryable(context, holder) && !would_repeat;
    !is_released_by_start && !is_released_by_failure
}

/// Rejects a policy that would start a second job beside a workflow that receives signals, and so split its state. Call
/// this if the job does not [hold the key](holds_key).
pub fn check_entity(context: &ApplyContext, holder: &Job, spec: &Spec) -> Result<(), Refusal> {
    let listens = || context.state.waits.of_job(holder.id).any(|(_, wait)| wait.signal.is_some());
    let is_entity = (holder.has_steps() || holder.chain().is_some()) && (holder.mailbox().is_some() || listens());

    // Neither a schedule's next run nor a new revision of a row is meant to continue the old job's work.
    let is_other_work = spec.schedule.is_some() || spec.revision.is_some();
    if context.state.rules().workflows_keep_history && is_entity && !is_other_work {
        return Err(StateCause::KeyOfEntity { id: holder.id }.into());
    }
    Ok(())
}

/// Returns the finished job that has done the work of this spec. If that job was rerun, the rerun decides.
///
/// A corrected row takes the index of its predecessor, and can overwrite that job's files. The work of a replaced row
/// therefore no longer counts as done.
pub fn completed_job(context: &ApplyContext, spec: &Spec) -> Option<JobId> {
    if revision::applies_to(spec) {
        return revision::completed_job(context, spec);
    }

    let mut id = JobId(0);
    for _ in 0..REPLACED_ROWS_MAX {
        id = once::find_completed_after(&context.state.changes, context.rows, context.state.level, spec, id)?;
        let current = context.finished_job(id).and_then(|job| context.find_unchecked(context.current_job(&job)?));
        let Some(current) = current.as_ref().map(|found| found.job()) else { return Some(id) };

        let has_same_key = current.extras().unique == spec.unique;
        if has_same_key && current.status().is_final() {
            let is_done = current.status() == Status::Success || current.is_unrepeatable(context.state.rules());
            return is_done.then_some(current.id);
        }

        let is_corrected_row = spec.index.is_some() && !has_same_key && current.extras().unique.is_some();
        if !is_corrected_row {
            return Some(id);
        }
    }
    None
}

/// Checks that [`resolve`] would succeed, so that an atomic batch can be rejected before anything changes.
pub fn check(context: &ApplyContext, holder: &Job, spec: &Spec, policy: OnConflict) -> Result<(), Refusal> {
    match policy {
        OnConflict::Replace => edit::check_spec(context.view(), holder, &replacement(context, holder, spec)?),
        OnConflict::Keep | OnConflict::RetryFailed | OnConflict::SkipSucceeded | OnConflict::AddIfFailed => Ok(()),
    }
}

/// Like [`check`], for a job that an earlier spec of the same submission will create.
pub fn check_duplicate(first: &Spec, new: &Spec) -> Result<(), Refusal> {
    // The stored spec of the first job will refer to the other jobs of the submission by ID.
    let is_stable = |on: &JobRef| matches!(on, JobRef::Id(_) | JobRef::Group(_));
    if first.ops.len() != new.ops.len() {
        return Err(Constraint::OpCountChanged.at("ops"));
    }
    if new.awaited().next().is_some() && !(new.awaited().all(is_stable) && new.awaited().eq(first.awaited())) {
        return Err(Constraint::DependenciesChanged.at("depends"));
    }
    Ok(())
}

/// Returns whether a new job with this spec supersedes the started job that had its key.
pub fn supersedes(context: &ApplyContext, holder: &Job, spec: &Spec) -> bool {
    context.state.rules().superseded_jobs_stop
        && spec.on_conflict == Some(OnConflict::Replace)
        && !spec.awaited().any(|on| *on == JobRef::Id(holder.id))
        && context.can_change(holder.id)
}

/// Runs `create`, which creates job `id`, and lets that job supersede the job that had its key, if any.
pub fn create_successor(
    context: &mut ApplyContext,
    old: Option<JobId>,
    id: JobId,
    create: impl FnOnce(&mut ApplyContext),
) {
    let Some(old) = old else { return create(context) };
    // The old job can end immediately, and only a job that exists can take its place.
    if context.state.rules().successors_take_places {
        create(context);
        supersede(context, old, id);
    } else {
        supersede(context, old, id);
        create(context);
    }
}

/// Lets a job finish its attempt, but keeps it from running again after its successor.
fn supersede(context: &mut ApplyContext, id: JobId, successor: JobId) {
    if context.live_job(id).is_some() {
        context.change(AuthorizedJob::system(id), |job, _| job.extras_mut().superseded_by = Some(successor));
        context.batches().pass_to_successor(id);
        context.hand_over_dependents(id);
    }
}

/// Applies the policy to the job that holds the key.
pub fn resolve(context: &mut ApplyContext, id: JobId, spec: &Spec, policy: OnConflict) -> Result<Submitted, Refusal> {
    let outcome = match (policy, context.live_job(id)) {
        (OnConflict::Replace, Some(holder)) => {
            let replacement = replacement(context, holder, spec)?;
            update(context, id, replacement)?;
            SubmitOutcome::Replaced
        }
        (_, Some(holder)) if would_retry(context, holder, policy) => retry(context, id, spec),
        _ => SubmitOutcome::Existing,
    };
    Ok(Submitted { id, outcome })
}

/// Returns whether the policy retries this job. No policy repeats a job that must not run twice.
pub fn would_retry(context: &ApplyContext, holder: &Job, policy: OnConflict) -> bool {
    let rules = context.state.rules();
    let applies = match policy {
        OnConflict::RetryFailed | OnConflict::SkipSucceeded if rules.keys_separate_work => {
            !holder.is_unrepeatable(rules)
        }
        OnConflict::RetryFailed => holder.policy.rerun_on_loss,
        OnConflict::SkipSucceeded => true,
        OnConflict::Keep | OnConflict::AddIfFailed | OnConflict::Replace => false,
    };
    applies && holder.undone_step().is_none() && is_retryable(context, holder) && context.can_change(holder.id)
}

/// Returns whether a job has failed and can run again without a user's decision. A job that must not run twice and
/// whose outcome is unknown cannot.
fn is_retryable(context: &ApplyContext, job: &Job) -> bool {
    job.awaits_retry() && !(context.state.rules().resubmission_skips_lost_jobs && job.is_in_doubt())
}

/// Retries a failed job with the new spec. If the job cannot take that spec, it is retried at the new start time with
/// its old settings, and the API reports the differences.
fn retry(context: &mut ApplyContext, id: JobId, new: &Spec) -> SubmitOutcome {
    if !context.state.rules().conflict_policies {
        requeue::requeue_suspended(context, id);
        return SubmitOutcome::Existing;
    }

    let job = &context.state.live[&id];
    let old = context.spec(id).expect("a live job has a spec");
    let merged = resubmitted_list::merged_spec(job, &old, new)
        .filter(|spec| edit::check_spec(context.view(), job, spec).is_ok());
    let spec = merged.unwrap_or_else(|| Spec::clone(&old));
    update(context, id, Spec { when: new.when, ..spec }).ok();

    if requeue::requeue_suspended(context, id) { SubmitOutcome::Retried } else { SubmitOutcome::Existing }
}

fn replacement(context: &ApplyContext, holder: &Job, new: &Spec) -> Result<Spec, Refusal> {
    context.check_change(holder.id)?;
    let old = context.spec(holder.id).expect("a live job has a spec");
    let keeps_dependencies = new.awaited().next().is_none() || new.awaited().eq(old.awaited());
    let Some(merged) = resubmitted_list::merged_spec(holder, &old, new).filter(|_| keeps_dependencies) else {
        return Err(StateCause::NotReplaceable { id: holder.id }.into());
    };
    Ok(Spec { when: new.when, ..merged })
}

/// Gives a waiting job a new spec whose start time is measured from now.
pub(super) fn update(context: &mut ApplyContext, id: JobId, spec: Spec) -> Result<(), Refusal> {
    let old = context.spec(id).expect("a live job has a spec");
    if *old != spec {
        edit::edit_one(
            context,
            id,
            &JobEdit { spec: Ok(Some(Arc::new(spec))), read_at: None },
            edit::NeedsIntent::Inferred,
        )?;
        other_work::drop_outdated_checkpoint(context, id, &old);
    }
    edit::restart_delay(context, id);
    Ok(())
}

//! The commands that start a batch, end it, and replace its members (docs/reference/batches.md).

use std::sync::Arc;

use raftq_types::{
    applied::{CommandResponse, JobBrief},
    command::{CancelHow, MemberReplacement},
    ids::JobId,
    job::Job,
    limits,
    refusal::{Refusal, StateCause},
};

use crate::{
    commands::{cancel, requeue, run_job_unit},
    context::{ApplyContext, batches::DisplacedJob},
};

const REMOVED_REASON: &str = "its list was submitted again without this job";
const PARENT_REMOVED_REASON: &str = "the job that submitted it was replaced or removed";
const INPUTS_REMOVED_REASON: &str = "the job that submitted its inputs was replaced or removed, so submit it again";

pub fn start(
    context: &mut ApplyContext,
    group: &Arc<str>,
    sender: Option<JobId>,
    only_for_run: bool,
) -> CommandResponse {
    if let Some(refusal) = limits::check_name("name", group).err().or_else(|| context.drain_refusal(sender)) {
        return CommandResponse::Refused(refusal);
    }
    context.batches().start(group, sender, only_for_run);
    CommandResponse::Done
}

/// Lets the next member start a new batch once no member is live.
pub fn end(context: &mut ApplyContext, group: &Arc<str>) -> CommandResponse {
    if let Err(refusal) = limits::check_name("name", group) {
        return CommandResponse::Refused(refusal);
    }
    if !context.batches().end(group) {
        return CommandResponse::Refused(StateCause::NoBatch { group: (&**group).into() }.into());
    }
    CommandResponse::Done
}

/// Applies all replacements in one entry, so that no callback sees only some of them.
pub fn replace(
    context: &mut ApplyContext,
    group: &Arc<str>,
    sender: Option<JobId>,
    replacements: &[MemberReplacement],
) -> CommandResponse {
    let checked = limits::check_name("name", group)
        .and_then(|()| limits::check_count("jobs", replacements.len(), limits::REPLACEMENTS_PER_REQUEST_MAX));
    if let Err(refusal) = checked {
        return CommandResponse::Refused(refusal);
    }
    context.in_run_of(sender, group, |context| {
        let results = replacements
            .iter()
            .map(|replacement| run_job_unit(context, |context| replace_one(context, group, sender, *replacement)));
        let response = CommandResponse::Jobs(results.collect());

        context.batches().recheck_outdated_callbacks(group);
        response
    })
}

/// Lets some descendants follow their parent, and cancels those that have left. Returns false if there is no such work.
pub fn move_next_descendants(context: &mut ApplyContext) -> bool {
    let Some(removed) = context.batches().move_next_descendants() else { return false };
    for job in removed {
        context.run_unit(|context| match job {
            DisplacedJob::Descendant(id) => cancel_descendant(context, id),
            DisplacedJob::Callback(id) => cancel::stop(context, id, INPUTS_REMOVED_REASON),
        });
    }
    true
}

/// The parent's successor may find a running job by its unique key, so such a job finishes its work.
fn cancel_descendant(context: &mut ApplyContext, id: JobId) {
    let Some(job) = context.live_job(id) else { return };
    let state = &*context.state;
    let is_needed = !state.dependencies.batches.counted_memberships(id).is_empty() || state.waits.is_awaited(id);
    let is_reusable =
        job.lease().is_some() && context.spec(id).is_some_and(|spec| spec.unique.is_some() && spec.revision.is_none());

    if !is_needed && !is_reusable {
        cancel::stop(context, id, PARENT_REMOVED_REASON);
    }
}

fn replace_one(
    context: &mut ApplyContext,
    group: &Arc<str>,
    sender: Option<JobId>,
    replacement: MemberReplacement,
) -> Result<JobBrief, Refusal> {
    let MemberReplacement { old, new } = replacement;
    // A command can reconcile the jobs that have keys, like any list that it submits.
    if let Err(refusal) = context.view().check_relation(old)
        && context.spec(old).is_some_and(|spec| spec.unique.is_none())
    {
        return Err(refusal);
    }

    if let Some(is_change) =
        sender.filter(|_| new.is_none()).and_then(|sender| context.batches().prune_from_earlier_run(old, sender))
    {
        cancel::stop(context, old, REMOVED_REASON);
        return Ok(context.brief(old, is_change));
    }

    let was_current = context.batches().replace_member(group, replacement)?;
    if was_current {
        context.hand_over_steps(old);
        cancel_if_unneeded(context, old);
        new.inspect(|new| recheck_failure_limit(context, *new));
    }
    Ok(context.brief(old, was_current))
}

/// Cancels a job for which no batch, job or step waits. Only a keyed row is stopped after it has started.
fn cancel_if_unneeded(context: &mut ApplyContext, id: JobId) {
    let Some(job) = context.live_job(id) else { return };
    let state = &*context.state;
    let is_counted = !state.dependencies.batches.counted_memberships(id).is_empty();
    if is_counted || state.has_dependents(id) || state.waits.is_awaited(id) {
        return;
    }

    if job.lease().is_none() && (!job.has_steps() || job.awaits_retry()) {
        cancel::cancel_one(context, id, CancelHow::Waiting, Some(REMOVED_REASON)).ok();
    } else if state.rules().keyed_rows && context.spec(id).is_some_and(|spec| spec.revision.is_some()) {
        cancel::stop(context, id, REMOVED_REASON);
    }
}

/// The failure that a new job replaces may have put that job on hold when it arrived.
fn recheck_failure_limit(context: &mut ApplyContext, id: JobId) {
    let is_halted = |job: &Job| job.policy.max_fails.is_some() && job.is_on_hold() && !job.had_leases();
    if context.live_job(id).is_some_and(is_halted) && context.can_change(id) && requeue::requeue_suspended(context, id)
    {
        context.batches().note_arrival(id);
    }
}

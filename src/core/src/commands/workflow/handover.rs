//! Passes the unique key and the mailbox of a job that succeeds to a successor.
//!
//! A handler cannot close its own mailbox, because a signal can always arrive between its last wait and its finish.
//! The successor is therefore created in the entry that finishes the job, and no sender ever finds the key free.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    command::{BatchItem, CancelHow, FinishReport, NewLogEntry, StatedOption},
    ids::JobId,
    job::{Job, Spec},
    refusal::{Constraint, Refusal},
    workflow::{Compensation, Handover, HandoverCause, Mailbox, WaitRole},
};

use super::{
    inheritance,
    mailbox::{self, storage},
};
use crate::{
    commands::{
        cancel,
        lease::touch,
        submit::{self, children},
    },
    context::{ApplyContext, authorized_job::AuthorizedJob, batches::Parent},
    migrate::rows::signal_queues,
    query::grants::GrantUse,
    rows::keys,
};

/// The number of steps that a warning names.
const WARNED_STEPS_MAX: usize = 10;

/// Submits the job as which a handler continues. A drain accepts it, like the children of a step. Without `stated`, as
/// below feature level 15, the job inherits only what a child does.
pub fn submit_continuation(
    context: &mut ApplyContext,
    id: JobId,
    jobs: &[BatchItem],
    stated: Option<&BTreeSet<StatedOption>>,
) -> Result<JobId, Refusal> {
    let job = &context.state.live[&id];
    if jobs.len() != 1 || job.current() + 1 != job.ops.len() {
        return Err(Constraint::ContinuationBeforeLastOp.at("continue_as"));
    }
    children::check_forced_user(context, id, jobs)?;

    let read_own_spec = || context.spec(id).expect("a live job has a spec");
    let requested = jobs[0].clone().map(|spec| match stated {
        Some(stated) => Arc::new(inheritance::continue_spec(&read_own_spec(), Arc::unwrap_or_clone(spec), stated)),
        None => spec,
    });
    let inherited = children::with_inherited_defaults(context, id, &[requested]).remove(0);
    let mut spec = Arc::unwrap_or_clone(inherited.map_err(|refusal| refusal.within("continue_as"))?);
    let own_spec = read_own_spec();
    spec.groups.extend(own_spec.groups.iter().cloned());
    spec.unique = held_key(context, job);
    if context.state.rules().ids_name_current_jobs && spec.name.is_none() {
        // Otherwise, a command that selects the workflow by its name would find only finished jobs.
        spec.name.clone_from(&own_spec.name);
    }

    // The API rejects dependencies, which could end the successor at once, or make it wait for itself.
    spec.ops.iter_mut().for_each(|op| op.depends.clear());

    context
        .with_parent(Parent::Continuing(id), |context| submit_successor(context, id, spec))
        .map_err(|refusal| refusal.within("continue_as"))
}

/// Names the children that a continuation is about to cancel, because the workflow would succeed without their work.
pub fn warn_of_open_children(context: &mut ApplyContext, target: AuthorizedJob) {
    let waits = &context.state.waits;
    let unprotected = waits.of_job(target.id()).filter(|(_, wait)| wait.role != WaitRole::Compensation);
    let mut steps = unprotected.filter_map(|(id, wait)| {
        let mut owned = waits.children_of_step(id).filter(|(_, child)| child.is_owned);
        let (_, first) = owned.next()?;
        Some(match owned.count() {
            0 => format!("{} (job {})", wait.name, first.id),
            others => format!("{} (job {} and {others} more)", wait.name, first.id),
        })
    });

    let mut named: Vec<_> = steps.by_ref().take(WARNED_STEPS_MAX).collect();
    let others = steps.count();
    if others > 0 {
        named.push(format!("and {others} more"));
    }
    if named.is_empty() {
        return;
    }

    // The state hash covers this text.
    let text = format!("continuing as a new job cancels the unfinished children of these steps: {}", named.join(", "));
    touch::add_entries(context, target, &[NewLogEntry::Line { kind: "message".into(), text: text.into() }], None);
}

/// Leaves the unread signals to the next op or to a successor, if there is one.
pub fn pass_on_mailbox(context: &mut ApplyContext, id: JobId, continuation: Option<JobId>, report: &FinishReport) {
    let unread = mailbox::unread_waits(context, id);
    if !unread.is_empty() {
        mailbox::withdraw(context, &unread);
    }

    // The lines of this call are not in the log yet, but the successor's events must follow them.
    let stream_offset = context.state.live[&id].stream_position() + report.log.len() as u64;
    if let Some(successor) = continuation {
        hand_over(context, id, successor, HandoverCause::Continuation, stream_offset);
    } else if let Some(successor) = submit_for_unread_signals(context, id) {
        hand_over(context, id, successor, HandoverCause::UnreadSignals, stream_offset);
    }
}

/// Call this before a job ends as canceled. A signal that has arrived since the cancellation starts a successor.
pub fn pass_on_late_signals(context: &mut ApplyContext, id: JobId, report: &FinishReport) {
    let job = &context.state.live[&id];
    if job.has_pending_cancellation() && job.step_state().is_some_and(|state| state.has_late_signal) {
        pass_on_mailbox(context, id, None, report);
    }
}

/// Submits the latest spec that came with a signal, if such signals are unread. If that fails, they stay visible in
/// the finished job.
fn submit_for_unread_signals(context: &mut ApplyContext, id: JobId) -> Option<JobId> {
    let job = &context.state.live[&id];
    let mailbox = job.mailbox().filter(|mailbox| mailbox.queued_with_spec > 0 && mailbox.is_active)?;
    if job.current() + 1 != job.ops.len() {
        return None;
    }

    let unique = Some(held_key(context, job)?);
    let spec = Arc::unwrap_or_clone(context.read(keys::MailboxSpec(mailbox.id))?);
    let successor = submit_successor(context, id, Spec { unique, ..spec }).ok()?;

    // A failed dependency ends a job as soon as it is submitted.
    context.live_job(successor).map(|_| successor)
}

/// Gives the successor what the job leaves. Call this before the job finishes.
fn hand_over(context: &mut ApplyContext, id: JobId, successor: JobId, cause: HandoverCause, stream_offset: u64) {
    signal_queues::move_to_mailbox(context, id);
    let mailbox = context.change_silently(AuthorizedJob::system(id), |job, _| {
        let mailbox = job.mailbox_mut().clone();
        job.extras_mut().mailbox = None;
        job.lineage_mut().handover = Some(Handover { successor, mailbox: mailbox.id, cause });

        let workflow = job.workflow_mut();
        workflow.signals -= mailbox.queued;
        workflow.bytes = workflow.bytes.saturating_sub(mailbox.queued_bytes);
        mailbox
    });

    context.state.changes.put(keys::MailboxOwner(mailbox.id), successor.0);
    context.change_silently(AuthorizedJob::system(successor), |job, _| {
        let workflow = job.workflow_mut();
        workflow.signals = mailbox.queued;
        workflow.bytes = mailbox.queued_bytes;
        job.lineage_mut().stream_offset = stream_offset;

        // A continuation is part of the same work, so the spec of the signals has not had its turn yet.
        let is_active = mailbox.is_active && cause == HandoverCause::Continuation;
        *job.mailbox_mut() = Mailbox { is_active, ..mailbox };
    });

    if cause == HandoverCause::Continuation {
        extend_chain(context, id, successor);
        pass_on_cancellation(context, id, successor);
    }
}

/// Deletes the rows that a job has inherited, when the job is deleted.
pub fn delete_rows(context: &mut ApplyContext, job: &Job) {
    if let Some(mailbox) = job.mailbox() {
        storage::delete(context, mailbox);
    }
    if let Some(chain) = job.chain().filter(|_| job.continued_as().is_none()) {
        context.state.changes.delete(keys::LatestContinuation(chain));
        context.release_start_of_chain(chain);
    }
}

/// Returns the job's unique key, unless a newer job has taken it.
fn held_key(context: &ApplyContext, job: &Job) -> Option<Arc<str>> {
    job.extras().unique.clone().filter(|key| context.state.indexes.job_with_unique_key(key) == Some(job.id))
}

fn submit_successor(context: &mut ApplyContext, id: JobId, spec: Spec) -> Result<JobId, Refusal> {
    let spec = Arc::new(Spec { on_conflict: None, ..spec });
    let submitted = context.with_rights_of(&spec, GrantUse::Submitter, |context| {
        submit::submit_in_place_of(context, id, Arc::clone(&spec))
    })?;
    Ok(submitted.id)
}

/// Lets the successor's outcome count in place of the job's. Steps and dependents follow when the job finishes.
fn extend_chain(context: &mut ApplyContext, id: JobId, successor: JobId) {
    let chain = context.state.live[&id].chain().unwrap_or(id);
    for member in [id, successor] {
        context.change_silently(AuthorizedJob::system(member), |job, _| job.lineage_mut().chain = Some(chain));
    }

    context.state.changes.put(keys::LatestContinuation(chain), successor.0);
    context.batches().pass_to(id, successor);
    pass_on_identity(context, id, successor);
}

/// A continuation does the work of the same row and the same run of a schedule. If it were submitted with these fields,
/// it would replace the job, or count as another run.
fn pass_on_identity(context: &mut ApplyContext, id: JobId, successor: JobId) {
    let own = context.spec(id).expect("a live job has a spec");
    if own.revision.is_none() && own.schedule.is_none() && own.index.is_none() && own.params.is_none() {
        return;
    }

    let mut stored = context.read(keys::Spec(successor)).expect("a live job has a spec");
    let spec = Arc::make_mut(&mut stored.spec);
    spec.revision = own.revision.or(spec.revision);
    spec.files.clone_from(&own.files);
    spec.index = spec.index.or(own.index);
    spec.params = spec.params.take().or_else(|| own.params.clone());
    spec.schedule.clone_from(&own.schedule);
    spec.slot = own.slot;
    spec.table.clone_from(&own.table);
    spec.key.clone_from(&own.key);
    context.put_spec(successor, stored.spec, stored.submitted_at);
}

/// Without this, an endless workflow would escape any cancellation that arrives during its last step.
fn pass_on_cancellation(context: &mut ApplyContext, id: JobId, successor: JobId) {
    let job = &context.state.live[&id];
    let is_canceled = job.is_compensating() || job.lease().is_some_and(|lease| lease.cancel_after);

    if job.compensation() != Compensation::Off && !job.has_undo_worker() {
        let target = AuthorizedJob::system(successor);
        context.change_silently(target, |job, _| job.step_state_mut().compensation = Compensation::OnCancel);
    }

    if let Some(how) = context.state.waits.orphan(id) {
        context.state.waits.add_orphan(&mut context.state.changes, successor, how);
    }
    if is_canceled {
        // The cancellation was authorized when it was requested, and the worker's token need not permit it.
        let rights = context.rights.take();
        cancel::cancel_one(context, successor, CancelHow::Waiting, None).expect("a new job can be canceled");
        context.rights = rights;
    }
}

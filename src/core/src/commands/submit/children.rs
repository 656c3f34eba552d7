//! Child jobs, which a worker submits with a finish call. Children are submitted in the same log entry as the finish,
//! and each child has a separate result.

use std::sync::Arc;

use raftq_types::{
    access::denial::Denial,
    applied::Submitted,
    command::BatchItem,
    feature_level::Rules,
    ids::{JobId, Priority},
    job::{ChildResult, Job, Reason, Spec},
    limits,
    refusal::{FieldCause, Refusal, StateCause},
};

use crate::{
    commands::submit::{self, deferred_children},
    context::{ApplyContext, batches::Parent},
    migrate::replay,
    query::grants::GrantUse,
    rows::keys,
};

/// How a finish call handles rejected child jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChildRejectionPolicy {
    /// Accept the finish, and report the rejected children in the response.
    Report,
    /// Reject the finish.
    RejectFinish,
    /// Reject the finish if a child is invalid. Defer the children if the queue is only full or draining.
    Defer,
}

/// The maximum size of the reasons that each child inherits. The limit is small because a job can have 10,000 children.
const REASONS_BYTES_MAX: usize = 1 << 10;

/// Submits the jobs that came with the finish of `parent`.
pub fn submit(
    context: &mut ApplyContext,
    parent: JobId,
    jobs: &[BatchItem],
    policy: ChildRejectionPolicy,
) -> Result<Vec<ChildResult>, Refusal> {
    if jobs.is_empty() {
        return Ok(Vec::new());
    }

    check_forced_user(context, parent, jobs)?;
    let jobs = with_inherited_defaults(context, parent, jobs);

    let spec = context.spec(parent).expect("a live job has a spec");
    context.with_parent(Parent::Finishing(parent), |context| {
        context.with_rights_of(&spec, GrantUse::Credential, |context| submit_authorized(context, parent, jobs, policy))
    })
}

fn submit_authorized(
    context: &mut ApplyContext,
    parent: JobId,
    jobs: Vec<BatchItem>,
    policy: ChildRejectionPolicy,
) -> Result<Vec<ChildResult>, Refusal> {
    if policy == ChildRejectionPolicy::Defer {
        return submit_or_defer(context, parent, jobs);
    }

    let atomic = policy == ChildRejectionPolicy::RejectFinish;
    let results = match context.state.drain.refusal() {
        Some(refusal) => vec![Err(refusal); jobs.len()],
        None => submit::submit_batch(context, &jobs, submit::Atomicity::from_flag(atomic)),
    };

    // `Aborted` only means that a sibling was rejected, so report that sibling's error.
    let rejections = results.iter().filter_map(|result| result.as_ref().err());
    match rejections.into_iter().find(|rejection| **rejection != Refusal::Aborted) {
        Some(rejection) if atomic => Err(rejection.clone()),
        _ => Ok(to_child_results(results, context.state.rules())),
    }
}

/// Converts the submission results of child jobs into the form stored in the parent's result.
pub fn to_child_results(results: Vec<Result<Submitted, Refusal>>, rules: &Rules) -> Vec<ChildResult> {
    let convert = |result: Result<Submitted, Refusal>| match result {
        Ok(submitted) => ChildResult::Submitted(submitted.id),
        Err(refusal) => rejected_child(refusal, rules),
    };
    results.into_iter().map(convert).collect()
}

pub fn rejected_child(refusal: Refusal, rules: &Rules) -> ChildResult {
    if rules.typed_rejections {
        ChildResult::rejected(refusal)
    } else {
        replay::rejections::rejected_child(&refusal, rules)
    }
}

/// Checks that the node which received the children has applied the parent's forced user to their commands, which are
/// JSON that the core cannot edit. That node skips the children if it has not applied the parent's spec yet. The
/// built-in pool does not use the API, and gives the children of a command the user of that command.
pub fn check_forced_user(context: &ApplyContext, parent: JobId, jobs: &[BatchItem]) -> Result<(), Refusal> {
    if jobs.is_empty() || !context.state.rules().forced_users_are_inherited {
        return Ok(());
    }

    let is_in_pool = context.state.live[&parent].lease().is_some_and(|lease| lease.holder.leader_term.is_some());
    let spec = context.spec(parent).expect("a live job has a spec");
    if is_in_pool || jobs.iter().flatten().all(|child| child.forced_user == spec.forced_user) {
        return Ok(());
    }
    Err(StateCause::NodeIsBehind.into())
}

pub fn with_inherited_defaults(context: &ApplyContext, parent: JobId, jobs: &[BatchItem]) -> Vec<BatchItem> {
    let defaults = InheritedDefaults::of(context, parent);
    jobs.iter().map(|job| job.clone().map(|spec| defaults.inherit(spec))).collect()
}

fn submit_or_defer(
    context: &mut ApplyContext,
    parent: JobId,
    jobs: Vec<BatchItem>,
) -> Result<Vec<ChildResult>, Refusal> {
    // Check permissions now, because deferred jobs are submitted later without the token.
    for (position, spec) in jobs.iter().enumerate().filter_map(|(position, job)| Some((position, job.as_ref().ok()?))) {
        context
            .view()
            .authorize_new_job(&spec.queue, spec.unique.as_deref())
            .map_err(|rejection| child_error(position, scope_denial_to_invalid(context, rejection)))?;
    }

    let rejections = submit::find_rejections(context, &jobs);
    let queue_full = rejections
        .iter()
        .map(|(_, rejection)| rejection)
        .find(|rejection| matches!(rejection, Refusal::QueueFull { .. }))
        .cloned();
    if let Some(deferral_cause) = queue_full.or_else(|| context.state.drain.refusal().filter(|_| rejections.is_empty()))
    {
        // Only valid specs can be deferred, so a child that is already rejected fails the finish.
        if let Some((position, rejection)) =
            jobs.iter().enumerate().find_map(|(position, job)| Some((position, job.as_ref().err()?)))
        {
            return Err(child_error(position, rejection.clone()));
        }
        let jobs = jobs.into_iter().flatten().collect();
        return Ok(deferred_children::defer(context, parent, jobs, &deferral_cause));
    }

    match rejections.into_iter().next() {
        Some((position, rejection)) => Err(child_error(position, rejection)),
        None => {
            let results = submit::submit_batch(context, &jobs, submit::Atomicity::PerJob);
            Ok(to_child_results(results, context.state.rules()))
        }
    }
}

/// Reports a queue outside the submitter's scope as an invalid job. The error is permanent, and a lease holder would
/// keep retrying a call that is merely forbidden.
fn scope_denial_to_invalid(context: &ApplyContext, rejection: Refusal) -> Refusal {
    match rejection {
        Refusal::Denied(Denial::Queue { queue, reach }) if context.state.rules().children_belong_to_submitter => {
            FieldCause::QueueOutOfScope { queue, allowed: reach }.at("queue")
        }
        rejection => rejection,
    }
}

/// Prefixes the error's field with the child's position, so that the lease holder can identify the invalid child.
fn child_error(position: usize, rejection: Refusal) -> Refusal {
    rejection.within(&format!("jobs[{position}]"))
}

/// Returns the most recent reasons of a live job.
fn recent_reasons(spec: &Spec, job: &Job, read: impl Fn(keys::Reason) -> Option<Reason>) -> Vec<Reason> {
    let mut reasons = spec.reasons.clone();
    reasons.extend(job.reason_slots().filter_map(|slot| read(keys::Reason(job.id, slot))));

    let excess = reasons.len().saturating_sub(limits::REASONS_KEPT as usize);
    reasons.drain(..excess);
    reasons
}

/// Retains the most recent reasons that fit the size limit together. The last reason is always retained, and is
/// truncated if necessary.
fn truncate_reasons(reasons: &mut Vec<Reason>) {
    let mut remaining_bytes = REASONS_BYTES_MAX;
    let fitting = reasons.iter().rev().take_while(|reason| {
        let fits = reason.text.len() <= remaining_bytes;
        remaining_bytes = remaining_bytes.saturating_sub(reason.text.len());
        fits
    });
    let fitting_count = fitting.count().max(1);
    reasons.drain(..reasons.len().saturating_sub(fitting_count));

    for reason in reasons {
        reason.text = limits::truncate_text(&reason.text, REASONS_BYTES_MAX).into();
    }
}

/// The defaults that a child inherits from its parent. Values in the child's spec take precedence.
struct InheritedDefaults {
    id: JobId,
    priority: Priority,
    reasons: Vec<Reason>,
    /// Inherited since feature level 5.
    submitted_by: Option<Box<str>>,
    spec: Arc<Spec>,
}

impl InheritedDefaults {
    fn of(context: &ApplyContext, id: JobId) -> Self {
        let job = context.live_job(id).expect("a job under a lease is live");
        let spec = context.spec(id).expect("a live job has a spec");
        let mut reasons = recent_reasons(&spec, job, |key| context.read(key));
        if context.state.rules().bounded_job_texts {
            truncate_reasons(&mut reasons);
        }

        let submitted_by = spec.submitted_by.clone().filter(|_| context.state.rules().children_belong_to_submitter);
        let priority = job.current_op().priority;
        Self { id, priority, reasons, submitted_by, spec }
    }

    fn inherit(&self, mut spec: Arc<Spec>) -> Arc<Spec> {
        let child = Arc::make_mut(&mut spec);
        child.parent = Some(self.id);
        child.priority = child.priority.or(Some(self.priority));
        if child.reasons.is_empty() {
            child.reasons.clone_from(&self.reasons);
        }
        if child.submitted_by.is_none() {
            child.submitted_by.clone_from(&self.submitted_by);
        }
        child.tenant = child.tenant.take().or_else(|| self.spec.tenant.clone());
        child.copy_grant(&self.spec);
        child.comment.get_or_insert_with(|| format!("submitted by job {}", self.id).into());
        spec
    }
}

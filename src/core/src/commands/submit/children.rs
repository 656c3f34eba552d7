//! Child jobs, which a worker submits with a finish call. Children are submitted in the same log entry as the finish,
//! and each child has a separate result.

use std::sync::Arc;

use raftq_types::{
    access::denial::Denial,
    applied::told,
    command::Member,
    feature_level::FeatureLevel,
    ids::{JobId, Priority},
    job::{Generated, Job, Reason, Spec},
    limits,
    refusal::Refusal,
};

use crate::{
    commands::submit::{self, deferred_children},
    rows::{Row, RowKey},
    step::Step,
};

/// How a finish call handles rejected child jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnRefusal {
    /// Accept the finish, and report the rejected children in the response.
    Tell,
    /// Reject the finish.
    Refuse,
    /// Reject the finish if a child is invalid. Defer the children if the queue is only full or draining.
    Keep,
}

/// The maximum size of the reasons that each child inherits. The limit is small because a job can have 10,000 children.
const REASONS_BYTES_MAX: usize = 1 << 10;

/// Submits the jobs that came with the finish of `parent`.
pub fn submit(
    step: &mut Step,
    parent: JobId,
    jobs: &[Member],
    on_refusal: OnRefusal,
) -> Result<Vec<Generated>, Refusal> {
    if jobs.is_empty() {
        return Ok(Vec::new());
    }
    let jobs = handed_down(step, parent, jobs);
    let submitter = step.spec(parent).and_then(|(spec, _)| spec.submitted_by.clone());
    step.with_rights_of(submitter.as_deref(), |step| submit_judged(step, parent, jobs, on_refusal))
}

fn submit_judged(
    step: &mut Step,
    parent: JobId,
    jobs: Vec<Member>,
    on_refusal: OnRefusal,
) -> Result<Vec<Generated>, Refusal> {
    if on_refusal == OnRefusal::Keep {
        return submit_or_keep(step, parent, jobs);
    }
    let atomic = on_refusal == OnRefusal::Refuse;
    let results = match step.state.drain.refusal() {
        Some(refusal) => vec![Err(refusal); jobs.len()],
        None => submit::submit_batch(step, &jobs, atomic),
    };
    let faults = results.iter().filter_map(|result| result.as_ref().err());
    match faults.into_iter().find(|fault| **fault != Refusal::Aborted) {
        Some(fault) if atomic => Err(fault.clone()),
        _ => Ok(told(results, step.state.level)),
    }
}

fn handed_down(step: &Step, parent: JobId, jobs: &[Member]) -> Vec<Member> {
    let parent = Parent::of(step, parent);
    jobs.iter().map(|job| job.clone().map(|spec| parent.hand_down(spec))).collect()
}

fn submit_or_keep(step: &mut Step, parent: JobId, jobs: Vec<Member>) -> Result<Vec<Generated>, Refusal> {
    // Check permissions now, because deferred jobs are submitted later without the token.
    for (at, spec) in jobs.iter().enumerate().filter_map(|(at, job)| Some((at, job.as_ref().ok()?))) {
        step.check_new(&spec.queue, spec.unique.as_deref()).map_err(|fault| of_child(at, named(step, fault)))?;
    }
    let faults = submit::faults(step, &jobs);
    let full = faults.iter().map(|(_, fault)| fault).find(|fault| matches!(fault, Refusal::QueueFull { .. })).cloned();
    if let Some(closed) = full.or_else(|| step.state.drain.refusal().filter(|_| faults.is_empty())) {
        // Only valid specs can be deferred, so a child that is already rejected fails the finish.
        if let Some((at, fault)) = jobs.iter().enumerate().find_map(|(at, job)| Some((at, job.as_ref().err()?))) {
            return Err(of_child(at, fault.clone()));
        }
        let jobs = jobs.into_iter().flatten().collect();
        return Ok(deferred_children::keep(step, parent, jobs, &closed));
    }
    match faults.into_iter().next() {
        Some((at, fault)) => Err(of_child(at, fault)),
        None => {
            let results = submit::submit_batch(step, &jobs, false);
            Ok(told(results, step.state.level))
        }
    }
}

/// Reports a queue outside the submitter's scope as an invalid job. The error is permanent, and a lease holder would
/// keep retrying a call that is merely forbidden.
fn named(step: &Step, fault: Refusal) -> Refusal {
    match fault {
        Refusal::Denied(Denial::Queue { queue, reach }) if step.state.level >= FeatureLevel(5) => {
            let message =
                format!("the user who has submitted this job does not reach the queue {queue}, only: {reach}");
            Refusal::invalid("queue", message)
        }
        fault => fault,
    }
}

/// Prefixes the error's field with the child's position, so that the lease holder can identify the invalid child.
fn of_child(at: usize, fault: Refusal) -> Refusal {
    fault.within(&format!("jobs[{at}]"))
}

/// Returns the most recent reasons of a live job.
pub fn reasons(spec: &Spec, job: &Job, read: impl Fn(&RowKey) -> Option<Row>) -> Vec<Reason> {
    let mut reasons = spec.reasons.clone();
    for slot in job.reason_slots() {
        if let Some(Row::Reason(reason)) = read(&RowKey::Reason(job.id, slot)) {
            reasons.push(reason);
        }
    }
    let excess = reasons.len().saturating_sub(limits::REASONS_KEPT as usize);
    reasons.drain(..excess);
    reasons
}

/// Retains the most recent reasons that fit the size limit together. The last reason is always retained, and is
/// truncated if necessary.
pub fn fit(reasons: &mut Vec<Reason>) {
    let mut left = REASONS_BYTES_MAX;
    let fitting = reasons.iter().rev().take_while(|reason| {
        let fits = reason.text.len() <= left;
        left = left.saturating_sub(reason.text.len());
        fits
    });
    let kept = fitting.count().max(1);
    reasons.drain(..reasons.len().saturating_sub(kept));
    for reason in reasons {
        reason.text = limits::fit(&reason.text, REASONS_BYTES_MAX).into();
    }
}

/// The defaults that a child inherits from its parent. Values in the child's spec take precedence.
struct Parent {
    id: JobId,
    priority: Priority,
    reasons: Vec<Reason>,
    /// Inherited since feature level 5.
    submitted_by: Option<Box<str>>,
}

impl Parent {
    fn of(step: &Step, id: JobId) -> Self {
        let job = step.live(id).expect("a job under a lease is live");
        let (spec, _) = step.spec(id).expect("a live job has a spec");
        let mut reasons = reasons(&spec, job, |key| step.read(key));
        if step.state.level >= FeatureLevel(6) {
            fit(&mut reasons);
        }
        let submitted_by = spec.submitted_by.clone().filter(|_| step.state.level >= FeatureLevel(5));
        Self { id, priority: job.current_op().priority, reasons, submitted_by }
    }

    fn hand_down(&self, mut spec: Arc<Spec>) -> Arc<Spec> {
        let child = Arc::make_mut(&mut spec);
        child.parent = Some(self.id);
        child.priority = child.priority.or(Some(self.priority));
        if child.reasons.is_empty() {
            child.reasons.clone_from(&self.reasons);
        }
        if child.submitted_by.is_none() {
            child.submitted_by.clone_from(&self.submitted_by);
        }
        child.comment.get_or_insert_with(|| format!("submitted by job {}", self.id).into());
        spec
    }
}

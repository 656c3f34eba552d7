//! The calls that a lease holder makes: start, touch, finish, release and bury (docs/workers.md, The calls).
//!
//! Every call includes its lease ID, and only the op's current lease can change anything (P3). Each op stores its last
//! lease and how that lease terminated. A retry of the terminating call therefore succeeds, even after the job has
//! finished.

use raftq_types::{
    applied::{Answer, LeaseState},
    command::{Claim, Extra, Failure, LeaseAction, LeaseItem, panic_record},
    ids::LeaseId,
    job::{CancelSignal, Job, LeaseEnd, OpStatus},
    limits,
    refusal::Refusal,
};

use crate::{
    commands::{
        bury,
        lease::{
            failure, release,
            success::{self, Success},
            touch,
        },
        placement::claim,
        priority, removal,
        submit::children::OnRefusal,
    },
    step::{Step, authorized_job::Named, wake},
};

pub fn leases(step: &mut Step, items: &[LeaseItem], wanted: Option<&Claim>) -> Answer {
    if let Err(refusal) = limits::check_count("items", items.len(), limits::JOBS_PER_REQUEST_MAX) {
        return Answer::Refused(refusal);
    }
    let one = |item| step.piece(|step| call(step, item)).unwrap_or_else(|| Err(panic_record::refusal()));
    let results = items.iter().map(one).collect();
    // Wake dependents first, so that the claim below can receive jobs that these calls unblocked.
    wake::dependents(step);
    let claimed = wanted.map_or(Ok(Vec::new()), |wanted| claim::take(step, wanted));
    Answer::Leases { results, claimed: claimed.unwrap_or_else(|refusal| vec![Err(refusal)]) }
}

fn call(step: &mut Step, item: &LeaseItem) -> Result<LeaseState, Refusal> {
    if removal::is_repeat(step, item) {
        return Ok(LeaseState { cancel: None, lease_ms: 0 });
    }
    let found = step.find(item.job)?;
    step.check_holder(found.job(), item.lease)?;
    let caller =
        caller(found.job(), item.lease, &item.action).map_err(|refusal| step.without_holder(found.job(), refusal))?;
    let named = found.named();
    drop(found);
    item.action.check()?;
    item.action.check_checkpoint(step.state.level())?;
    match caller {
        Caller::Repeat => Ok(LeaseState { cancel: None, lease_ms: 0 }),
        Caller::Holder(state) => act(step, named, &item.action).map(|()| state),
    }
}

fn act(step: &mut Step, named: Named, action: &LeaseAction) -> Result<(), Refusal> {
    match action {
        LeaseAction::Start { host, pid } => touch::start(step, named, host.as_deref(), *pid),
        LeaseAction::Touch { .. } => touch::touch(step, named, action),
        LeaseAction::Success { result, jobs, atomic_children, report } => {
            let on_refusal = if *atomic_children { OnRefusal::Refuse } else { OnRefusal::Tell };
            return success::success(step, named, &Success { result, jobs, on_refusal, report });
        }
        LeaseAction::SuccessKeepingJobs { result, jobs, report } => {
            let on_refusal = OnRefusal::Keep;
            return success::success(step, named, &Success { result, jobs, on_refusal, report });
        }
        LeaseAction::Failure { fail_reason, retryable, delay_ms, report } => {
            let failed = Failure { reason: fail_reason, retryable: *retryable, delay_ms: *delay_ms, report };
            failure::failure(step, named, &failed);
        }
        LeaseAction::Release { delay_ms, reason } => release::release(step, named, *delay_ms, reason.as_deref()),
        LeaseAction::Bury { reason } => bury::bury_held(step, named, reason.as_deref()),
        LeaseAction::With(action, Extra::Remove) => {
            let lease = step.live(named.id()).and_then(Job::lease).expect("a job under a lease is live").id;
            act(step, named, action)?;
            removal::remove_if_ended(step, named, lease);
        }
        LeaseAction::With(action, Extra::Priority(priority)) => {
            act(step, named, action)?;
            priority::set_one(step, named.id(), *priority)?;
        }
    }
    Ok(())
}

enum Caller {
    Holder(LeaseState),
    /// A retry of the call that terminated this lease.
    Repeat,
}

fn caller(job: &Job, lease: LeaseId, action: &LeaseAction) -> Result<Caller, Refusal> {
    let status = job.status();
    if let Some(held) = job.lease().filter(|held| held.id == lease) {
        return Ok(Caller::Holder(LeaseState { cancel: signal(job), lease_ms: held.length_ms }));
    }
    if job.last_of(lease).is_some_and(|last| Some(last.ended_by) == ended_by(action)) {
        return Ok(Caller::Repeat);
    }
    match job.lease() {
        Some(held) => Err(Refusal::StaleLease { status, owner: Some(held.holder.worker.clone()) }),
        None => Err(Refusal::NotClaimed { status }),
    }
}

fn signal(job: &Job) -> Option<CancelSignal> {
    match &job.current_op().status {
        OpStatus::Canceling(_, signal) => Some(*signal),
        OpStatus::Queued
        | OpStatus::Reserved(_)
        | OpStatus::Running(_)
        | OpStatus::Success
        | OpStatus::Error
        | OpStatus::Canceled => None,
    }
}

/// Returns how the call terminates its lease, or `None` if the lease continues.
fn ended_by(action: &LeaseAction) -> Option<LeaseEnd> {
    match action {
        LeaseAction::Start { .. } | LeaseAction::Touch { .. } => None,
        LeaseAction::Success { .. } | LeaseAction::SuccessKeepingJobs { .. } => Some(LeaseEnd::FinishedSuccess),
        LeaseAction::Failure { .. } => Some(LeaseEnd::FinishedFailure),
        LeaseAction::Release { .. } => Some(LeaseEnd::Released),
        LeaseAction::Bury { .. } => Some(LeaseEnd::Buried),
        LeaseAction::With(action, _) => ended_by(action),
    }
}

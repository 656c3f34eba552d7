//! The calls that a lease holder makes: start, touch, finish, release and give up (docs/clients/writing-a-worker.md,
//! The calls).
//!
//! Every call includes its lease ID, and only the op's current lease can change anything (P3). Each op stores its last
//! lease and how that lease terminated. A retry of the terminating call therefore succeeds, even after the job has
//! finished.

use std::collections::BTreeSet;

use raftq_types::{
    applied::{CommandResponse, LeaseState},
    command::{Claim, FailureDetails, LeaseAction, LeaseActionModifier, LeaseItem, StatedOption},
    ids::LeaseId,
    job::{Job, LeaseEnd, StopRequest},
    limits,
    refusal::Refusal,
    remainder::POSTPONED,
    workflow::{HistoryReport, Receipt, RunReport},
};

use crate::{
    commands::{
        admin::limit,
        hold,
        lease::{
            failure, release, stop,
            success::{self, SuccessReport},
            touch,
        },
        placement::{claim, start_failure},
        priority, removal, run_job_unit,
        submit::children::ChildRejectionPolicy,
        workflow::{
            divergence, receipt,
            record::{self, StepCall},
            reopen, suspend, undo,
        },
    },
    context::{ApplyContext, authorized_job::AuthorizedJob},
    migrate::replay,
};

/// How long a postponed call can take to reach its next entry.
const POSTPONED_CALL_MS: u64 = 5_000;

/// Applies the calls in order, and then the claim. Each call succeeds or fails on its own.
pub fn apply_lease_calls(context: &mut ApplyContext, items: &[LeaseItem], claim: Option<&Claim>) -> CommandResponse {
    if let Err(refusal) = limits::check_count("items", items.len(), limits::JOBS_PER_REQUEST_MAX) {
        return CommandResponse::Refused(refusal);
    }

    let mut results = Vec::with_capacity(items.len());
    let mut postponed_jobs = BTreeSet::new();
    for item in items {
        // Calls for one job must keep their order, so a postponed call also postpones the later renewals of its job.
        let must_wait = !context.has_budget() && (!item.action.is_urgent() || postponed_jobs.contains(&item.job));
        if must_wait {
            postponed_jobs.insert(item.job);
            protect_lease(context, item);
            results.push(Err(POSTPONED));
        } else {
            results.push(run_job_unit(context, |context| apply_lease_call(context, item)));
        }
    }

    // A request that has not begun stores no response, and is proposed again as a whole.
    if !items.is_empty() && results.iter().all(|result| result.as_ref().is_err_and(|refusal| *refusal == POSTPONED)) {
        return CommandResponse::Refused(POSTPONED);
    }

    replay::settle::after_lease_calls(context);
    let claimed = match claim {
        None => Ok(Vec::new()),
        // The claim states the capacity that the worker has after all of its calls.
        Some(_) if !postponed_jobs.is_empty() => Err(POSTPONED),
        Some(claim) => claim::claim_jobs(context, claim),
    };
    CommandResponse::Leases { results, claimed: claimed.unwrap_or_else(|refusal| vec![Err(refusal)]) }
}

/// Keeps a lease from expiring before its postponed call continues. The call arrived in time, but a tick can now
/// overtake it.
fn protect_lease(context: &mut ApplyContext, item: &LeaseItem) {
    let earliest = context.now().after(POSTPONED_CALL_MS);
    let lease = context.live_job(item.job).and_then(Job::lease).filter(|lease| lease.id == item.lease);
    if lease.and_then(|lease| lease.deadline).is_some_and(|deadline| deadline < earliest) {
        let job = AuthorizedJob::system(item.job);
        context.change_silently(job, |job, _| touch::current_lease(job).deadline = Some(earliest));
    }
}

fn apply_lease_call(context: &mut ApplyContext, item: &LeaseItem) -> Result<LeaseState, Refusal> {
    // A finish that deleted its job has left no job in which to recognize the retry.
    if removal::is_retry(context, item) {
        return Ok(LeaseState::default());
    }

    let lookup = context.find_authorized(item.job)?;
    context.check_holder(lookup.job(), item.lease)?;
    let caller = classify_caller(lookup.job(), item.lease, &item.action)
        .map_err(|refusal| context.redact_holder(lookup.job(), refusal))?;
    let target = lookup.authorized();
    drop(lookup);

    // A caller that has lost its lease must learn that first, whatever else is wrong with its call.
    item.action.check()?;
    item.action.check_checkpoint(context.state.level())?;

    match caller {
        LeaseCaller::Retry => {
            // This is the only retry with an effect: a repeated suspension can ask to run the job again.
            if context.state.rules().receipts && asks_to_resume(&item.action) {
                suspend::resume(context, item.job);
            }
            Ok(LeaseState::default())
        }
        LeaseCaller::Holder => {
            if item.action.renews_lease() {
                stop::check_renewal(context, target).inspect_err(|_| keep_values(context, target, &item.action))?;
            }

            // The action can end the lease and the job, so the response is prepared first.
            let state = lease_state(context.live_job(item.job).expect("a job under a lease is live"));
            apply_action(context, target, &item.action, CallFacts::default()).map(|()| state)
        }
    }
}

/// Stores the values of a renewal that is rejected after the grace period. The holder can still record a step or
/// succeed, and then no later run would emit those values again.
fn keep_values(context: &mut ApplyContext, target: AuthorizedJob, action: &LeaseAction) {
    if !context.state.rules().receipts {
        return;
    }

    for modifier in action.modifiers() {
        if let LeaseActionModifier::Log { entries, log_seq } = modifier {
            touch::add_entries(context, target, entries, *log_seq);
        }
    }
}

fn lease_state(job: &Job) -> LeaseState {
    let state = LeaseState { lease_ms: job.lease().map_or(0, |lease| lease.length_ms), ..LeaseState::default() };
    match job.stop_request() {
        Some(StopRequest::Canceled(signal)) => LeaseState { cancel: Some(signal), ..state },
        Some(StopRequest::Timeout) => LeaseState { timed_out: true, ..state },
        Some(StopRequest::Recall) | None => state,
    }
}

/// The modifiers that only describe a call, and that its action needs to know.
#[derive(Clone, Copy, Default)]
struct CallFacts<'a> {
    run: Option<&'a RunReport>,
    history: Option<&'a HistoryReport>,
    receipt: Option<&'a Receipt>,
    raised_by_handler: bool,
    /// Whether a success continues the workflow as a new job.
    continues: bool,
    stated: Option<&'a BTreeSet<StatedOption>>,
}

fn apply_action<'a>(
    context: &mut ApplyContext,
    target: AuthorizedJob,
    action: &'a LeaseAction,
    facts: CallFacts<'a>,
) -> Result<(), Refusal> {
    let CallFacts { receipt, raised_by_handler, continues, stated, .. } = facts;
    let no_report = RunReport::default();
    let run = facts.run.unwrap_or(&no_report);
    let no_history = HistoryReport::default();
    let history = facts.history.unwrap_or(&no_history);

    match action {
        LeaseAction::Start { host, pid } => touch::start(context, target, host.as_deref(), *pid),
        LeaseAction::Touch { log, log_seq, progress, checkpoint } => {
            start_failure::record_renewal(context, target.id());
            let report = touch::TouchReport {
                log,
                log_seq: *log_seq,
                progress: progress.as_ref(),
                checkpoint: checkpoint.as_ref(),
            };
            touch::touch(context, target, &report);
        }

        LeaseAction::Success { result, jobs, report, .. }
        | LeaseAction::SuccessKeepingJobs { result, jobs, report } => {
            let on_refusal = match action {
                LeaseAction::Success { atomic_children: true, .. } => ChildRejectionPolicy::RejectFinish,
                LeaseAction::Success { .. } => ChildRejectionPolicy::Report,
                _ => ChildRejectionPolicy::Defer,
            };
            let success = SuccessReport { result, jobs, on_refusal, report, receipt, continues, stated };
            receipt::acknowledge(context, target, receipt);
            success::finish_with_success(context, target, &success)?;
        }
        LeaseAction::Failure { fail_reason, retryable, delay_ms, report } => {
            let failure = FailureDetails {
                reason: fail_reason,
                retryable: *retryable,
                delay_ms: *delay_ms,
                report,
                raised_by_handler,
                step_failed: history.step_failed,
                receipt,
            };
            divergence::clear(context, target);
            undo::declare(context, target, &history.undos);
            receipt::acknowledge_failure(context, target, &failure);
            failure::finish_with_failure(context, target, &failure, LeaseEnd::FinishedFailure);
        }

        LeaseAction::Release { delay_ms, reason } => {
            release::release(context, target, None, *delay_ms, reason.as_deref());
        }
        LeaseAction::ReleaseWithCause { cause, delay_ms, reason } => {
            release::release(context, target, Some(*cause), *delay_ms, reason.as_deref());
        }
        LeaseAction::GiveUp { reason } => hold::give_up(context, target, reason.as_deref()),

        LeaseAction::Record(new) => record::record(context, target, StepCall { new, report: run, receipt, history })?,
        LeaseAction::Suspend(new) => {
            suspend::suspend(context, target, StepCall { new, report: run, receipt, history })?;
        }
        LeaseAction::With(action, modifier) => apply_modified_action(context, target, action, modifier, facts)?,
    }
    Ok(())
}

fn apply_modified_action<'a>(
    context: &mut ApplyContext,
    target: AuthorizedJob,
    action: &'a LeaseAction,
    modifier: &'a LeaseActionModifier,
    mut facts: CallFacts<'a>,
) -> Result<(), Refusal> {
    match modifier {
        LeaseActionModifier::Run(report) => facts.run = Some(report),
        LeaseActionModifier::History(report) => facts.history = Some(report),
        LeaseActionModifier::Receipt(receipt) => facts.receipt = Some(receipt),
        LeaseActionModifier::RaisedByHandler => facts.raised_by_handler = true,
        LeaseActionModifier::Continue => facts.continues = true,
        LeaseActionModifier::Inherit(stated) => facts.stated = Some(stated),

        // These need the lease, which the action can end.
        LeaseActionModifier::Log { entries, log_seq } => touch::add_entries(context, target, entries, *log_seq),
        LeaseActionModifier::FailedSteps(names) => reopen::mark_failed_steps(context, target, names),

        // These take effect only after the action has been accepted.
        LeaseActionModifier::Remove => {
            let lease = context.live_job(target.id()).and_then(Job::lease).expect("a job under a lease is live").id;
            // The success of an undo run is not the job's.
            let is_undoing = context.state.live[&target.id()].is_undoing();
            apply_action(context, target, action, facts)?;
            if !is_undoing {
                removal::remove_if_ended(context, target, lease);
            }
            return Ok(());
        }
        LeaseActionModifier::DelayLimit { name, delay_ms } => {
            let shape = &context.live_job(target.id()).expect("a job under a lease is live").shape;
            let groups = limit::groups_to_delay(shape, name.as_ref())?;
            apply_action(context, target, action, facts)?;
            groups.iter().for_each(|group| limit::delay(context, group, *delay_ms));
            return Ok(());
        }
        LeaseActionModifier::Priority(priority) => {
            apply_action(context, target, action, facts)?;
            return priority::set_one(context, target.id(), *priority).map(drop);
        }
    }
    apply_action(context, target, action, facts)
}

fn asks_to_resume(action: &LeaseAction) -> bool {
    action.modifiers().any(|modifier| matches!(modifier, LeaseActionModifier::Run(report) if report.resumes))
}

enum LeaseCaller {
    Holder,
    /// A retry of the call that terminated this lease.
    Retry,
}

fn classify_caller(job: &Job, lease: LeaseId, action: &LeaseAction) -> Result<LeaseCaller, Refusal> {
    let status = job.status();
    if job.lease().is_some_and(|current| current.id == lease) {
        return Ok(LeaseCaller::Holder);
    }
    if job.last_of(lease).is_some_and(|last| Some(last.ended_by) == action.ends_lease()) {
        return Ok(LeaseCaller::Retry);
    }
    match job.lease() {
        Some(current) => Err(Refusal::StaleLease { status, owner: Some(current.holder.worker.clone()) }),
        None => Err(Refusal::NotClaimed { status }),
    }
}

//! Submits the rows of an outbox, each exactly once ([`raftq_types::outbox`]).
//!
//! Each row also leaves a receipt, with which its caller finds the job. A receipt lasts as long as that job. Deleting a
//! job does not look for receipts, because any number of rows can lead to one job. Instead, later rounds review them at
//! growing intervals.

use std::sync::Arc;

use raftq_types::{
    applied::{CommandResponse, Effect, SubmitOutcome},
    ids::JobId,
    job::OnConflict,
    limits,
    outbox::{Outbox, OutboxChange, OutboxRow, Round, RowOutcomes, RowReceipt},
    refusal::{ClusterLimit, Refusal, StateCause},
};

use crate::{
    commands::{
        run_job_unit,
        submit::{self, Atomicity},
    },
    context::{ApplyContext, authorized_job::AuthorizedJob, budget::Account},
    rows::{ReceiptReview, keys},
};

/// Each interval between two reviews of a receipt is this many times as long as the previous one.
const REVIEW_INTERVAL_GROWTH: u64 = 16;
/// A round adds one review, which is repeated only a few times, so this is enough to keep up.
const REVIEWS_PER_ROUND_MAX: usize = 64;

pub fn change_outbox(context: &mut ApplyContext, name: &Arc<str>, change: &OutboxChange) -> CommandResponse {
    let changed = check_access(context, name).and_then(|()| match change {
        OutboxChange::Round(round) => run_round(context, name, round),
        OutboxChange::Remove => remove(context, name),
    });
    changed.map_or_else(CommandResponse::Refused, |()| CommandResponse::Done)
}

fn check_access(context: &ApplyContext, name: &str) -> Result<(), Refusal> {
    limits::check_name("name", name)?;
    let Some(outbox) = context.state.outboxes.get(name) else { return Ok(()) };
    context.check_owner(&outbox.user, || StateCause::OutboxOfOtherUser { name: name.into() }.into())
}

fn run_round(context: &mut ApplyContext, name: &Arc<str>, round: &Round) -> Result<(), Refusal> {
    limits::check_count("rows", round.rows.len(), limits::OUTBOX_ROWS_MAX)?;
    match context.state.outboxes.get(name) {
        Some(outbox) if round.version == Some(outbox.version) => submit_rows(context, name, round),
        Some(_) => {}
        None if context.state.outboxes.len() >= limits::OUTBOXES_MAX => {
            let max = limits::OUTBOXES_MAX as u64;
            return Err(StateCause::LimitReached { kind: ClusterLimit::Outboxes, max }.into());
        }
        None => submit_rows(context, name, &Round { rejected: round.rejected, ..Round::default() }),
    }
    Ok(())
}

fn submit_rows(context: &mut ApplyContext, name: &Arc<str>, round: &Round) {
    confirm_rows(context, name);

    // The first row that the cluster cannot take yet ends the round, so that the rows keep their order.
    let outcomes: RowOutcomes = round.rows.iter().map_while(|row| Some((row.id, submit_row(context, row)?))).collect();
    let has_backlog = round.has_more || outcomes.len() < round.rows.len();
    if !outcomes.is_empty() {
        context.emit(Effect::Relayed(outcomes.iter().map(|(id, _)| *id).collect()));
        context.state.changes.put(keys::UnconfirmedRows(name.clone()), outcomes);
    }

    let outbox = Outbox {
        user: context.principal.clone(),
        version: context.index,
        seen_at: context.wall(),
        backlog_since: round.rows.first().filter(|_| has_backlog).map(|row| row.called_at),
        rejected: round.rejected,
    };
    context.state.changes.put(keys::Outbox(name.clone()), outbox.clone());
    context.state.outboxes.insert(name.clone(), outbox);
    context.charge_to(Account::Tick, review_receipts);
}

fn remove(context: &mut ApplyContext, name: &Arc<str>) -> Result<(), Refusal> {
    context.state.outboxes.remove(name).ok_or_else(|| StateCause::NoOutbox { name: (&**name).into() })?;
    context.state.changes.delete(keys::Outbox(name.clone()));
    confirm_rows(context, name);
    Ok(())
}

/// Returns `None` if the row must stay in the table, because the cluster accepts no jobs now.
fn submit_row(context: &mut ApplyContext, row: &OutboxRow) -> Option<Result<JobId, Refusal>> {
    // A restored database can bring back a row that was deleted.
    if let Some(RowReceipt { user, digest, outcome: Ok(job) }) = context.read(keys::RowReceipt(row.id)).map(|row| *row)
    {
        let is_same_row = user == context.principal && digest == row.digest;
        return Some(if is_same_row { Ok(job) } else { Err(StateCause::RowIdTaken.into()) });
    }

    let outcome = run_job_unit(context, |context| submit_job(context, row));
    if matches!(outcome, Err(Refusal::QueueFull { .. } | Refusal::Drained { .. })) {
        return None;
    }
    let receipt = RowReceipt { user: context.principal.clone(), digest: row.digest, outcome: outcome.clone() };
    context.state.changes.put(keys::RowReceipt(row.id), Box::new(receipt));
    Some(outcome)
}

/// Each row is a submission of its own, so it cannot refer to its neighbors.
fn submit_job(context: &mut ApplyContext, row: &OutboxRow) -> Result<JobId, Refusal> {
    let mut spec = row.job.clone()?;
    let holder = spec.unique.as_ref().and_then(|key| context.state.indexes.job_with_unique_key(key));
    if holder.is_some() && holder == row.sender {
        Arc::make_mut(&mut spec).unique_until_start = true;
    }

    let submitted = match submit::submit(context, &[Ok(spec)], Atomicity::PerJob, OnConflict::Keep) {
        CommandResponse::Submitted(mut results) => results.remove(0)?,
        CommandResponse::Refused(refusal) => return Err(refusal),
        response => panic!("a submission has the response {response:?}"),
    };

    let has_deadlines = context.live_job(submitted.id).is_some_and(|job| !job.policy.start_deadlines_ms.is_empty());
    if has_deadlines && submitted.outcome != SubmitOutcome::Existing {
        context.change(AuthorizedJob::system(submitted.id), |job, _| job.restart_deadlines(row.called_at));
    }
    Ok(submitted.id)
}

/// Call this when the rows of the latest round have left the table. Only then can their receipts be deleted.
fn confirm_rows(context: &mut ApplyContext, name: &Arc<str>) {
    let Some(outcomes) = context.read(keys::UnconfirmedRows(name.clone())) else { return };
    context.state.changes.delete(keys::UnconfirmedRows(name.clone()));
    let rows = outcomes.into_iter().map(|(id, outcome)| (id, outcome.ok())).collect();
    schedule_review(context, ReceiptReview { interval_ms: limits::RECEIPT_KEPT_MS, rows });
}

fn schedule_review(context: &mut ApplyContext, review: ReceiptReview) {
    let Some(&(first, _)) = review.rows.first() else { return };
    let due = context.now().after(review.interval_ms);
    context.state.changes.put(keys::ReceiptReview(due.0, first), review);
}

/// Deletes the receipts without a job from the reviews that are due.
fn review_receipts(context: &mut ApplyContext) {
    // A scan from the lowest key would step over all deleted reviews.
    let mut from = context.read(keys::ReviewedUntil).unwrap_or(0);
    for _ in 0..REVIEWS_PER_ROUND_MAX {
        let reviews = context.state.changes.scan_from(context.rows, keys::ReceiptReview(from, 0));
        let next = reviews.before(keys::ReceiptReview(context.now().0, 0)).find_map(|key, review| Some((key, review)));
        let Some((key, ReceiptReview { interval_ms, rows })) = next.filter(|_| context.has_budget()) else { return };

        from = key.0;
        context.state.changes.put(keys::ReviewedUntil, from);
        context.state.changes.delete(key);

        let has_job = |(_, job): &(_, Option<JobId>)| job.is_some_and(|job| context.find_unchecked(job).is_some());
        let (kept, outdated): (Vec<_>, Vec<_>) = rows.into_iter().partition(has_job);
        for (id, job) in outdated {
            // A rejected row can have been submitted again since.
            if context.read(keys::RowReceipt(id)).is_some_and(|receipt| receipt.outcome.ok() == job) {
                context.state.changes.delete(keys::RowReceipt(id));
            }
        }
        let interval_ms = interval_ms.saturating_mul(REVIEW_INTERVAL_GROWTH);
        schedule_review(context, ReceiptReview { interval_ms, rows: kept });
    }
}

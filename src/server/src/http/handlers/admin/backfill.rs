//! POST /v1/schedules/{name}/backfill: submits a schedule's job for past slots.

use std::iter::successors;

use futures::future::join_all;
use raftq_api::{BackfillRequest, BackfillResponse, BackfillRun};
use raftq_calendar::Calendar;
use raftq_core::{rows::TypedRows, state::idempotency_keys::response_row_key};
use raftq_raft::{CommittedResponse, StateView};
use raftq_types::{
    applied::{CommandResponse, Submitted},
    command::{Command, DueSlot, ScheduleChange},
    error_code::ErrorCode,
    ids::WallMs,
    limits::BACKFILL_RUNS_MAX,
    refusal::Refusal,
};

use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest,
            body::WithBody,
            params::NamePath,
            response::{JsonResponse, JsonResult},
        },
    },
    views::{
        queues::{
            schedule_runs::{check_same_timing, missing_slots},
            schedules::ScheduleWithRows,
        },
        stepwise::Stepwise,
    },
};

/// Each slot has its own proposal and idempotency key, which bounds the entries and lets a retry continue.
pub async fn backfill(
    NamePath(name): NamePath,
    WithBody(call, request): WithBody<BackfillRequest>,
) -> JsonResult<BackfillResponse> {
    call.leader_only().await?;
    let (calendar, mut index) = read_calendar(&call, &name).await?;
    let range = slots(&calendar, request, call.now())?;
    let mut times = range.clone();
    if request.missing == Some(true) {
        let view = call.view().await?;
        check_same_timing(&view, &name.as_str().into(), &calendar, WallMs(request.from))?;
        times = missing_slots(&view, &name.as_str().into(), &calendar, &range)?;

        // The slots that an earlier attempt has filled are no longer missing, but the response must list their jobs.
        times.extend(answered_slots(&call, &view, &range));
        times.sort_unstable();
        times.dedup();
    }
    let mut runs: Vec<BackfillRun> =
        times.iter().map(|at| BackfillRun { slot_at: at.0, id: None, existed: false }).collect();
    if request.dry_run {
        return Ok(JsonResponse::json(&BackfillResponse { runs }).at_index(index));
    }

    let mut commands = Vec::new();
    for at in times {
        let slot = DueSlot { at, text: calendar.format_slot(at).into(), missed: false };
        // A retry can find other missing slots, so each key comes from the slot's position in the whole range.
        let part = range.partition_point(|other| *other <= at) as u64;
        commands.push((part, Command::Schedule(ScheduleChange::Backfill { name: name.as_str().into(), slot })));
    }
    let responses = propose_all(&call, commands).await?;

    let mut first_rejection = None;
    for (run, committed) in runs.iter_mut().zip(responses) {
        index = index.max(committed.index);
        match submitted_job(committed.answer) {
            Ok(job) => {
                run.id = Some(job.id);
                run.existed = job.existed();
            }
            Err(ApiError::Rejected(refusal)) => first_rejection = first_rejection.or(Some((run.slot_at, refusal))),
            Err(error) => return Err(error),
        }
    }
    match first_rejection {
        Some((at, refusal)) => Err(interrupted(&calendar, WallMs(at), &refusal, &runs)),
        None => Ok(JsonResponse::json(&BackfillResponse { runs }).at_index(index)),
    }
}

async fn read_calendar(call: &ApiRequest, name: &str) -> Result<(Calendar, u64), ApiError> {
    let view = call.view().await?;
    let found = ScheduleWithRows::find(&view, name)?;
    let is_hidden = call.read_scope().is_some_and(|scope| !found.is_in_scope(&scope));
    let schedule = view.with_state(|reading| reading.state().schedules().all().get(name).cloned());
    let schedule = schedule.filter(|_| !is_hidden).ok_or_else(|| Refusal::NoSchedule { name: name.into() })?;
    Ok((Calendar::from_timing(&schedule.timing, schedule.defined_at)?, found.index))
}

fn slots(calendar: &Calendar, request: BackfillRequest, now: WallMs) -> Result<Vec<WallMs>, ApiError> {
    if request.from > request.to {
        return Err(ApiError::invalid("from", "expected a time before the end of the range"));
    }

    let first = calendar.next_after(WallMs(request.from.saturating_sub(1)));
    let in_range = successors(first, |slot| calendar.next_after(*slot)).take_while(|slot| slot.0 <= request.to);
    let slots: Vec<WallMs> = in_range.take(BACKFILL_RUNS_MAX + 1).collect();
    if slots.len() > BACKFILL_RUNS_MAX {
        let message = format!("the range has more than {BACKFILL_RUNS_MAX} runs; backfill several shorter ranges");
        return Err(ApiError::invalid("from", &message));
    }

    match slots.iter().find(|slot| **slot > now) {
        Some(slot) => {
            let message = format!("the run of {} is not due yet; end the range earlier", calendar.format_slot(*slot));
            Err(ApiError::invalid("to", &message))
        }
        None => Ok(slots),
    }
}

/// Returns the slots that have a stored response to this request, so that proposing them again changes nothing.
fn answered_slots(call: &ApiRequest, view: &StateView, range: &[WallMs]) -> Vec<WallMs> {
    view.select((1..).zip(range), |_, rows, (part, slot)| {
        let key = call.context.key_for_part(part, &call.body)?;
        let stored = rows.read(response_row_key(&call.context.principal, &key.name, key.number))?;
        (stored.digest == key.digest).then_some(*slot)
    })
}

async fn propose_all(call: &ApiRequest, commands: Vec<(u64, Command)>) -> Result<Vec<CommittedResponse>, ApiError> {
    let mut commands = commands.into_iter();
    let Some((part, first)) = commands.next() else { return Ok(Vec::new()) };

    // The first run goes alone, because the whole request can be rejected or redirected only while nothing has changed.
    call.check_level(&first)?;
    let mut responses = vec![call.propose_with_key(call.context.key_for_part(part, &call.body), first).await?];

    // The others wait together, so they share log entries.
    let mut pending = Vec::new();
    for (part, command) in commands {
        let proposal = call.proposal(call.context.key_for_part(part, &call.body), command);
        pending.push(call.http.node.propose_or_forward(proposal, call.context.deadline));
    }
    for outcome in join_all(pending).await {
        responses.push(outcome.map_err(|_| ApiError::outcome_unknown())?);
    }
    Ok(responses)
}

fn submitted_job(response: CommandResponse) -> Result<Submitted, ApiError> {
    match response {
        CommandResponse::Submitted(mut results) => Ok(results.pop().ok_or_else(ApiError::unexpected_result)??),
        CommandResponse::Refused(refusal) => Err(ApiError::Rejected(refusal)),
        _ => Err(ApiError::unexpected_result()),
    }
}

fn interrupted(calendar: &Calendar, slot: WallMs, refusal: &Refusal, runs: &[BackfillRun]) -> ApiError {
    let cause = raftq_api::ErrorBody::from(refusal).message;
    let submitted = match runs.iter().filter(|run| run.slot_at > slot.0 && run.id.is_some()).count() {
        0 => "the earlier runs".to_owned(),
        later => format!("the earlier runs and {later} of the later runs"),
    };
    let slot = calendar.format_slot(slot);
    ApiError::new(
        ErrorCode::Conflict,
        format!("cannot backfill the run of {slot}: {cause}; {submitted} were submitted"),
    )
}

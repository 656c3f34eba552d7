//! POST /v1/schedules/{name}/backfill: submits a schedule's job for past slots.

use std::iter::successors;

use raftq_api::{BackfillRequest, BackfillResponse, BackfillRun};
use raftq_calendar::Calendar;
use raftq_types::{
    applied::{CommandResponse, Submitted},
    command::{Command, DueSlot, ScheduleChange},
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
    views::queues::schedules::ScheduleWithRows,
};

/// Each slot has its own proposal and idempotency key, which bounds the entries and lets a retry continue.
pub async fn backfill(
    NamePath(name): NamePath,
    WithBody(call, request): WithBody<BackfillRequest>,
) -> JsonResult<BackfillResponse> {
    call.leader_only().await?;
    let (calendar, mut index) = read_calendar(&call, &name).await?;
    let mut runs = Vec::new();
    for (part, at) in (1..).zip(slots(&calendar, request, WallMs(call.http.node.clock().wall_ms()))?) {
        if request.dry_run {
            runs.push(BackfillRun { slot_at: at.0, id: None, existed: false });
            continue;
        }
        let slot = DueSlot { at, text: calendar.format_slot(at).into(), missed: false };
        let command = Command::Schedule(ScheduleChange::Backfill { name: name.as_str().into(), slot });
        call.check_level(&command)?;
        let job;
        (job, index) = match submit(&call, part, command).await {
            Ok(submitted) => submitted,
            Err(error) if runs.is_empty() => return Err(error),
            Err(ApiError::Rejected(refusal)) => return Err(interrupted(&calendar, at, &refusal)),
            Err(_) => return Err(ApiError::outcome_unknown()),
        };
        runs.push(BackfillRun { slot_at: at.0, id: Some(job.id), existed: job.existed() });
    }
    Ok(JsonResponse::json(&BackfillResponse { runs }).at_index(index))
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

async fn submit(call: &ApiRequest, part: u64, command: Command) -> Result<(Submitted, u64), ApiError> {
    let committed = call.propose_with_key(call.context.key_for_part(part, &call.body), command).await?;
    let CommandResponse::Submitted(mut results) = committed.answer else { return Err(ApiError::unexpected_result()) };
    Ok((results.pop().ok_or_else(ApiError::unexpected_result)??, committed.index))
}

fn interrupted(calendar: &Calendar, slot: WallMs, refusal: &Refusal) -> ApiError {
    let cause = raftq_api::ErrorBody::from(refusal).message;
    let slot = calendar.format_slot(slot);
    ApiError::new("conflict", format!("cannot backfill the run of {slot}: {cause}; the earlier runs were submitted"))
}

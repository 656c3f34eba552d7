//! Schedules: GET /v1/schedules, GET, PUT and DELETE /v1/schedules/{name}, POST .../pause, resume, run

use std::sync::Arc;

use raftq_api::{
    Nothing, RunAnswer, ScheduleDefinition, ScheduleListResponse, ScheduleRemovedResponse, ScheduleRequest,
    ScheduleView, endpoints::ScheduleQuery, write_environment,
};
use raftq_raft::{Consistency, StateView};
use raftq_types::{
    applied::CommandResponse,
    command::{Command, ScheduleChange},
    ids::WallMs,
    refusal::Refusal,
    schedule::Timing,
};

use crate::{
    http::{
        error::ApiError,
        handlers::jobs::environments::store_environment,
        request::{
            ApiRequest,
            body::WithBody,
            params::{NamePath, QueryParams},
            response::{JsonResponse, JsonResult},
            run_blocking,
        },
    },
    views::{
        cluster::clock_skew,
        queues::schedules::{self, ScheduleWithRows},
    },
};
use raftq_calendar::{Calendar, definition};

pub async fn schedules(call: ApiRequest) -> JsonResult<ScheduleListResponse> {
    let view = call.view().await?;
    let result = schedules::list_schedules(&view, &call.http.history, call.read_scope().as_ref());
    Ok(JsonResponse::json(&ScheduleListResponse { schedules: result.value }).at_index(result.index))
}

pub async fn schedule(
    NamePath(name): NamePath,
    QueryParams(params): QueryParams<ScheduleQuery>,
    call: ApiRequest,
) -> JsonResult<ScheduleView> {
    let view = call.view().await?;
    reply(&call, &view, &name, params.whole)
}

fn reply(call: &ApiRequest, view: &StateView, name: &str, is_whole: bool) -> JsonResult<ScheduleView> {
    let found = ScheduleWithRows::find(view, name)?;
    match call.principal.read_scope_if_enforced().filter(|scope| !found.is_in_scope(scope)) {
        Some(scope) if scope.is_enforced() => return Err(Refusal::NoSchedule { name: name.into() }.into()),
        Some(_) => call.http.observe(&call.context, &call.principal, "queue"),
        None => {}
    }
    let mut schedule = found.describe(&call.http.history, &call.redaction(), is_whole);
    schedule.notes.extend(clock_skew::skew_warning(&call.http.node.status()).map(Into::into));
    Ok(JsonResponse::json(&schedule).at_index(found.index))
}

pub async fn put(
    NamePath(name): NamePath,
    WithBody(call, request): WithBody<ScheduleRequest>,
) -> JsonResult<ScheduleView> {
    let if_absent = request.if_absent;
    let ScheduleDefinition { mut definition, environment } = request.into_queue()?;
    if let Timing::Cron { expression, .. } = &mut definition.timing {
        *expression = definition::to_stored_form(expression)?.into();
    }
    Calendar::from_timing(&definition.timing, WallMs(0))?;
    if let Some((digest, value)) = environment
        && !store_environment(&call, digest, value.clone()).await?
    {
        // On a blocking thread, because this may build megabytes.
        definition = run_blocking(move || {
            write_environment(Arc::make_mut(&mut definition.spec), &value)?;
            Ok(definition)
        })
        .await?;
    }
    call.require_level(|level| definition.spec.check_level(level))?;
    let definition = Box::new(definition);
    propose_change(&call, ScheduleChange::Put { name: name.as_str().into(), definition, if_absent }, &name).await
}

pub async fn pause(NamePath(name): NamePath, call: ApiRequest) -> JsonResult<ScheduleView> {
    set_paused(&name, call, true).await
}

pub async fn resume(NamePath(name): NamePath, call: ApiRequest) -> JsonResult<ScheduleView> {
    set_paused(&name, call, false).await
}

async fn set_paused(name: &str, call: ApiRequest, paused: bool) -> JsonResult<ScheduleView> {
    let Nothing {} = call.decode_or_empty().await?;
    propose_change(&call, ScheduleChange::Pause { name: name.into(), paused }, name).await
}

async fn propose_change(call: &ApiRequest, change: ScheduleChange, name: &str) -> JsonResult<ScheduleView> {
    let committed = call.propose(Command::Schedule(change)).await?;
    let view = call.http.view(Consistency::Local, committed.index, call.context.deadline).await?;
    reply(call, &view, name, false)
}

pub async fn remove(NamePath(name): NamePath, call: ApiRequest) -> JsonResult<ScheduleRemovedResponse> {
    let Nothing {} = call.decode_or_empty().await?;
    let committed = call.propose(Command::Schedule(ScheduleChange::Remove { name: name.as_str().into() })).await?;
    Ok(JsonResponse::json(&ScheduleRemovedResponse { name, removed: true }).at_index(committed.index))
}

pub async fn run(NamePath(name): NamePath, call: ApiRequest) -> JsonResult<RunAnswer> {
    let Nothing {} = call.decode_or_empty().await?;
    let committed = call.propose(Command::Schedule(ScheduleChange::Run { name: name.into() })).await?;
    match committed.answer {
        CommandResponse::Submitted(results) => match results.into_iter().next() {
            Some(Ok(job)) => {
                Ok(JsonResponse::json(&RunAnswer { id: job.id, existed: job.existed() }).at_index(committed.index))
            }
            Some(Err(refusal)) => Err(refusal.into()),
            None => Err(ApiError::unexpected_result()),
        },
        _ => Err(ApiError::unexpected_result()),
    }
}

//! Schedules: GET /v1/schedules, GET, PUT, PATCH and DELETE /v1/schedules/{name}, POST .../pause, resume, run

use std::sync::Arc;

use raftq_api::{
    Nothing, RunAnswer, ScheduleDefinition, ScheduleEditRequest, ScheduleListResponse, ScheduleRemovedResponse,
    ScheduleRequest, ScheduleView,
    endpoints::{ScheduleNames, ScheduleQuery},
    long_commands, write_environment,
};
use raftq_raft::{Consistency, StateView};
use raftq_types::{
    applied::CommandResponse,
    command::{Command, Definition, ScheduleChange},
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
    leader,
    views::{
        cluster::clock_skew,
        queues::{
            schedule_runs::add_recent_runs,
            schedules::{self, ScheduleWithRows},
        },
    },
};
use raftq_calendar::{Calendar, definition};

pub async fn schedules(call: ApiRequest) -> JsonResult<ScheduleListResponse<ScheduleView>> {
    let view = call.view().await?;
    let result = schedules::list_schedules(&view, &call.http.history, call.read_scope().as_ref());
    let mut schedules = result.value;
    let count = schedules.len();
    for schedule in &mut schedules {
        add_recent_runs(&view, schedule, count);
    }
    Ok(JsonResponse::json(&ScheduleListResponse { schedules }).at_index(result.index))
}

pub async fn names(call: ApiRequest) -> JsonResult<ScheduleNames> {
    let result = schedules::list_names(&call.view().await?, call.read_scope().as_ref());
    Ok(JsonResponse::json(&ScheduleNames { names: result.value }).at_index(result.index))
}

pub async fn schedule(
    NamePath(name): NamePath,
    QueryParams(params): QueryParams<ScheduleQuery>,
    call: ApiRequest,
) -> JsonResult<ScheduleView> {
    let view = call.view().await?;
    reply(&call, &view, &name, params.whole)
}

fn find_visible(call: &ApiRequest, view: &StateView, name: &str) -> Result<ScheduleWithRows, Refusal> {
    let found = ScheduleWithRows::find(view, name)?;
    match call.principal.read_scope_if_enforced().filter(|scope| !found.is_in_scope(scope)) {
        Some(scope) if scope.is_enforced() => return Err(Refusal::NoSchedule { name: name.into() }),
        Some(_) => call.http.observe(&call.context, &call.principal, "queue"),
        None => {}
    }
    Ok(found)
}

fn reply(call: &ApiRequest, view: &StateView, name: &str, is_whole: bool) -> JsonResult<ScheduleView> {
    let found = find_visible(call, view, name)?;
    let mut schedule = found.describe(&call.http.history);
    if let Some(queue) = found.long_command_queue() {
        let pool = view.with_state(|reading| reading.state().pool().clone());
        let members = call.http.node.status().members.len();
        schedule.notes.extend(long_commands::warning(&queue, &pool, members).map(Into::into));
    }
    let status = call.http.node.status();
    if clock_skew::suspends_timed_work(&status) {
        schedule.notes.extend(clock_skew::skew_warning(&status).map(Into::into));
    }

    schedule.spec = found.spec(&call.redaction(), is_whole).map(Box::new);
    schedule.application = found.application;
    add_recent_runs(view, &mut schedule, 1);
    Ok(JsonResponse::json(&schedule).at_index(found.index))
}

pub async fn put(
    NamePath(name): NamePath,
    WithBody(call, request): WithBody<ScheduleRequest>,
) -> JsonResult<ScheduleView> {
    let if_absent = request.if_absent;
    let unless_deployed = request.unless_deployed;
    let definition = Box::new(with_environment(&call, check_definition(&name, request)?).await?);

    if !if_absent {
        settle(&call, &name, Some(&definition.timing), definition.paused == Some(true)).await?;
    }
    let change = if unless_deployed {
        ScheduleChange::PutUnlessDeployed { name: name.as_str().into(), definition, if_absent }
    } else {
        ScheduleChange::Put { name: name.as_str().into(), definition, if_absent }
    };
    propose_change(&call, change, &name).await
}

pub async fn edit(
    NamePath(name): NamePath,
    WithBody(call, request): WithBody<ScheduleEditRequest>,
) -> JsonResult<ScheduleView> {
    let (mut edit, patch) = request.into_parts()?;
    edit.timing.as_mut().map_or(Ok(()), check_timing)?;
    call.leader_only().await?;

    if let Some(patch) = patch {
        let view = call.command_view(Consistency::Linearizable, 0, call.context.deadline).await?;
        let found = find_visible(&call, &view, &name)?;
        edit.spec = Some(run_blocking(move || Ok(found.patched_spec(&patch)?)).await?);
    }
    settle(&call, &name, edit.timing.as_ref(), false).await?;
    propose_change(&call, ScheduleChange::Edit { name: name.as_str().into(), edit: Box::new(edit) }, &name).await
}

/// Converts a request, and checks its timing against the calendar.
pub(super) fn check_definition(name: &str, request: ScheduleRequest) -> Result<ScheduleDefinition, Refusal> {
    raftq_api::check_path_name("name", name)?;
    let mut checked = request.into_queue()?;
    check_timing(&mut checked.definition.timing)?;
    Ok(checked)
}

/// Also converts the timing to its stored form.
fn check_timing(timing: &mut Timing) -> Result<(), Refusal> {
    if let Timing::Cron { expression, .. } = timing {
        *expression = definition::to_stored_form(expression)?.into();
    }
    Calendar::from_timing(timing, WallMs(0)).map(drop)
}

/// Stores the environment of the definition, or else copies it into the spec.
pub(super) async fn with_environment(call: &ApiRequest, checked: ScheduleDefinition) -> Result<Definition, ApiError> {
    let ScheduleDefinition { mut definition, environment } = checked;
    let Some((digest, value)) = environment else { return Ok(definition) };
    if store_environment(call, digest, value.clone()).await? {
        return Ok(definition);
    }
    // On a blocking thread, because this may build megabytes.
    run_blocking(move || {
        write_environment(Arc::make_mut(&mut definition.spec), &value)?;
        Ok(definition)
    })
    .await
}

pub async fn pause(NamePath(name): NamePath, call: ApiRequest) -> JsonResult<ScheduleView> {
    set_paused(&name, call, true).await
}

pub async fn resume(NamePath(name): NamePath, call: ApiRequest) -> JsonResult<ScheduleView> {
    set_paused(&name, call, false).await
}

async fn set_paused(name: &str, call: ApiRequest, paused: bool) -> JsonResult<ScheduleView> {
    let Nothing {} = call.decode_or_empty().await?;
    settle(&call, name, None, paused).await?;
    propose_change(&call, ScheduleChange::Pause { name: name.into(), paused }, name).await
}

/// Call this before a change. A pause or another timing discards the slots that are due, so they get their outcomes first.
pub(super) async fn settle(
    call: &ApiRequest,
    name: &str,
    timing: Option<&Timing>,
    pauses: bool,
) -> Result<(), ApiError> {
    let node = &call.http.node;
    let overdue = leader::schedule::find_overdue(node, node.clock(), name);
    if !overdue.is_some_and(|old| pauses || timing.is_some_and(|new| *new != old.timing)) {
        return Ok(());
    }

    call.leader_only().await?;
    let view = call.command_view(Consistency::Linearizable, 0, call.context.deadline).await?;
    if find_visible(call, &view, name).is_ok() {
        leader::schedule::settle(node, node.clock(), &name.into()).await;
    }
    Ok(())
}

async fn propose_change(call: &ApiRequest, change: ScheduleChange, name: &str) -> JsonResult<ScheduleView> {
    let command = Command::Schedule(change);
    call.check_level(&command)?;
    let committed = call.propose(command).await?;
    let view = call.command_view(Consistency::Local, committed.index, call.context.deadline).await?;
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

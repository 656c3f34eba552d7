//! Schedules: GET /v1/schedules, GET, PUT and DELETE /v1/schedules/{name}, POST .../pause, resume, run

use std::sync::Arc;

use raftq_api::{Nothing, RunAnswer, ScheduleDefinition, ScheduleRequest, write_environment};
use raftq_raft::{Consistency, View};
use raftq_types::{
    applied::Answer,
    command::{Command, ScheduleChange},
    ids::WallMs,
    refusal::Refusal,
    schedule::Timing,
};
use serde::Deserialize;
use serde_json::json;

use crate::{
    calendar::{Calendar, definition},
    http::{
        error::Failure,
        handlers::jobs::submit::keep_environment,
        request::{
            Call, off_the_runtime,
            params::{NamePath, Params},
            response::Reply,
        },
    },
    views::{
        cluster::clock_skew,
        queues::schedules::{self, Found},
    },
};

pub async fn schedules(call: Call) -> Result<Reply, Failure> {
    let view = call.view().await?;
    let seen = schedules::schedules(&view, &call.http.history, call.sight().as_ref());
    Ok(Reply::json(&json!({ "schedules": seen.value })).at(seen.index))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScheduleParams {
    /// Whether to include the spec's environment and reason, so that the complete spec can be submitted again.
    #[serde(default)]
    whole: bool,
}

pub async fn schedule(
    NamePath(name): NamePath,
    Params(params): Params<ScheduleParams>,
    call: Call,
) -> Result<Reply, Failure> {
    let view = call.view().await?;
    reply(&call, &view, &name, params.whole)
}

fn reply(call: &Call, view: &View, name: &str, is_whole: bool) -> Result<Reply, Failure> {
    let found = Found::of(view, name)?;
    match call.who.sight_once_required().filter(|sight| !found.is_in_reach(sight)) {
        Some(sight) if sight.is_required() => return Err(Refusal::NoSchedule { name: name.into() }.into()),
        Some(_) => call.http.observe(&call.context, &call.who, "queue"),
        None => {}
    }
    let mut schedule = found.describe(&call.http.history, &call.veil(), is_whole);
    schedule.notes.extend(clock_skew::problem(&call.http.node.status()).map(Into::into));
    Ok(Reply::json(&schedule).at(found.index))
}

pub async fn put(NamePath(name): NamePath, call: Call) -> Result<Reply, Failure> {
    let request: ScheduleRequest = call.decode().await?;
    let if_absent = request.if_absent;
    let ScheduleDefinition { mut definition, environment } = request.into_queue()?;
    if let Timing::Cron { expression, .. } = &mut definition.timing {
        *expression = definition::stored(expression)?.into();
    }
    Calendar::read(&definition.timing, WallMs(0))?;
    if let Some((digest, value)) = environment
        && !keep_environment(&call, digest, value.clone()).await?
    {
        // On a blocking thread, because this may build megabytes.
        definition = off_the_runtime(move || {
            write_environment(Arc::make_mut(&mut definition.spec), &value)?;
            Ok(definition)
        })
        .await?;
    }
    definition.spec.check_level(call.http.node.status().feature_level)?;
    let definition = Box::new(definition);
    change(&call, ScheduleChange::Put { name: name.as_str().into(), definition, if_absent }, &name).await
}

pub async fn pause(NamePath(name): NamePath, call: Call) -> Result<Reply, Failure> {
    set_paused(&name, call, true).await
}

pub async fn resume(NamePath(name): NamePath, call: Call) -> Result<Reply, Failure> {
    set_paused(&name, call, false).await
}

async fn set_paused(name: &str, call: Call, paused: bool) -> Result<Reply, Failure> {
    let Nothing {} = call.decode_or_empty().await?;
    change(&call, ScheduleChange::Pause { name: name.into(), paused }, name).await
}

async fn change(call: &Call, change: ScheduleChange, name: &str) -> Result<Reply, Failure> {
    let committed = call.propose(Command::Schedule(change)).await?;
    let view = call.http.view(Consistency::Local, committed.index, call.context.deadline).await?;
    reply(call, &view, name, false)
}

pub async fn remove(NamePath(name): NamePath, call: Call) -> Result<Reply, Failure> {
    let Nothing {} = call.decode_or_empty().await?;
    let committed = call.propose(Command::Schedule(ScheduleChange::Remove { name: name.as_str().into() })).await?;
    Ok(Reply::json(&json!({ "name": name, "removed": true })).at(committed.index))
}

pub async fn run(NamePath(name): NamePath, call: Call) -> Result<Reply, Failure> {
    let Nothing {} = call.decode_or_empty().await?;
    let committed = call.propose(Command::Schedule(ScheduleChange::Run { name: name.into() })).await?;
    match committed.answer {
        Answer::Submitted(results) => match results.into_iter().next() {
            Some(Ok(job)) => Ok(Reply::json(&RunAnswer { id: job.id, existed: job.existed }).at(committed.index)),
            Some(Err(refusal)) => Err(refusal.into()),
            None => Err(Failure::odd_answer()),
        },
        _ => Err(Failure::odd_answer()),
    }
}

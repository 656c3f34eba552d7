//! Deploys: PUT /v1/applications/{name}

use std::sync::Arc;

use futures::future::try_join_all;
use raftq_api::{DeployRequest, DeployResponse, ScheduleDefinition, ScheduleRequest};
use raftq_types::{
    applied::CommandResponse,
    command::{Command, Deploy},
    limits,
    refusal::Refusal,
};

use super::schedules::{check_definition, settle, with_environment};
use crate::http::{
    error::ApiError,
    request::{
        body::WithBody,
        params::NamePath,
        response::{JsonResponse, JsonResult},
        run_blocking,
    },
};

pub async fn deploy(
    NamePath(name): NamePath,
    WithBody(call, request): WithBody<DeployRequest>,
) -> JsonResult<DeployResponse> {
    let queues = request.declared_queues()?;
    let DeployRequest { schedules, limits: limit_specs, prune, dry_run, .. } = request;
    limits::check_count("queues", queues.len(), limits::DEPLOYED_ITEMS_MAX)?;
    limits::check_count("schedules", schedules.len(), limits::DEPLOYED_ITEMS_MAX)?;
    limits::check_count("limits", limit_specs.len(), limits::DEPLOYED_ITEMS_MAX)?;

    let mut deploy = Deploy { application: name.into(), prune, dry_run, ..Deploy::default() };
    for (name, spec) in limit_specs {
        deploy.limits.insert(name.clone(), spec.parse(&name)?);
    }

    let checked: Vec<(Arc<str>, ScheduleDefinition)> =
        run_blocking(move || Ok(schedules.into_iter().map(check_schedule).collect::<Result<_, _>>()?)).await?;
    let (names, definitions): (Vec<_>, Vec<_>) = checked.into_iter().unzip();
    let definitions = try_join_all(definitions.into_iter().map(|checked| with_environment(&call, checked))).await?;
    deploy.schedules = names.into_iter().zip(definitions).collect();

    if !dry_run {
        for (name, new) in &deploy.schedules {
            settle(&call, name, Some(&new.timing), new.paused == Some(true)).await?;
        }
    }

    let deploy = Box::new(deploy);
    let command = if queues.is_empty() { Command::Deploy(deploy) } else { Command::DeployWithQueues(deploy, queues) };
    call.check_level(&command)?;
    let committed = call.propose(command).await?;
    let CommandResponse::Deployed(changes) = committed.answer else { return Err(ApiError::unexpected_result()) };
    Ok(JsonResponse::json(&DeployResponse { changes }).at_index(committed.index))
}

fn check_schedule((name, request): (Arc<str>, ScheduleRequest)) -> Result<(Arc<str>, ScheduleDefinition), Refusal> {
    let checked = if request.if_absent || request.unless_deployed {
        let field = if request.if_absent { "if_absent" } else { "unless_deployed" };
        Err(Refusal::invalid(field, "a deploy does not accept this option"))
    } else {
        check_definition(&name, request)
    };
    let definition = checked.map_err(|refusal| refusal.within(&format!("schedules.{name}")).short())?;
    Ok((name, definition))
}

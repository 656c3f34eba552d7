//! `raftq cluster status`: shows the leader and the members.

use std::time::Duration;

use raftq_api::{ClusterStatus, HealthProblemView, endpoints::ShowHealth};
use serde_json::json;
use tokio::time::Instant;

use super::{MEMBER_FIELDS, member_row, runbook_hints, summary};
use crate::{
    context::CliContext,
    error::{CliResult, ExitKind},
    requests::node_statuses::{NodeStatuses, collect_statuses},
};

/// A follower waits two seconds for the leader's report before it sends its own.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);

/// Prints the leader and the members, as the most informed node knows them.
pub async fn status(context: &CliContext) -> CliResult {
    let NodeStatuses { status, mut raw, remarks, queried_nodes, .. } = collect_statuses(context).await?;
    let problems = fetch_problems(context, &status).await;

    if context.output.is_json() {
        raw["problems"] = json!(problems.iter().map(|problem| &problem.text).collect::<Vec<_>>());
        raw["asked"] = queried_nodes.into();
        context.output.json(&raw)?;
    } else {
        context.output.record(&summary(&status))?;
        let rows: Vec<Vec<String>> = status.members.iter().map(member_row).collect();
        context.output.rows(&MEMBER_FIELDS, &rows)?;
    }

    // The remarks and the status already have these problems.
    for problem in problems.iter().filter(|problem| !matches!(&*problem.code, "setup" | "no_leader")) {
        context.output.note(&problem.text);
    }
    remarks.iter().for_each(|remark| context.output.note(remark));

    let has_leader = status.leader.is_some();
    if let Some(problem) = status.problem.as_deref() {
        context.output.note(problem);
    } else if !has_leader {
        context.output.note(&format!("no leader: node {} reaches no majority of the members", status.id));
    }
    runbook_hints::runbook_hints(&status, &problems).into_iter().for_each(|advice| context.output.note(advice));
    Ok(if has_leader { ExitKind::Ok } else { ExitKind::Unreachable })
}

/// Returns the list that `raftq status` shows. The list is empty if the token may not read it, or if the node is too old.
async fn fetch_problems(context: &CliContext, status: &ClusterStatus) -> Vec<HealthProblemView> {
    let leader = status.leader.as_ref().filter(|_| !context.is_local() && !context.uses_admin_socket());
    let leader = leader.and_then(|leader| context.client.for_member(&leader.api, Duration::ZERO).ok());
    let deadline = context.deadline().min(Instant::now() + HEALTH_TIMEOUT);
    if let Some(leader) = leader
        && let Ok(health) = leader.endpoint(ShowHealth).deadline(deadline).send().await
    {
        return health.problems;
    }
    let health = context.request(ShowHealth).map_call(|call| call.deadline(deadline)).send().await;
    health.map_or_default(|health| health.problems)
}

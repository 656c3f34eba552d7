//! `raftq cluster status`: shows the leader and the members.

use super::{MEMBER_FIELDS, member_row, runbook_hints, summary};
use crate::{
    context::CliContext,
    error::{CliResult, ExitKind},
    requests::node_statuses::{NodeStatuses, collect_statuses},
};

/// Prints the leader and the members, as the most informed node knows them.
pub async fn status(context: &CliContext) -> CliResult {
    let NodeStatuses { status, mut raw, remarks, queried_nodes, .. } = collect_statuses(context).await?;
    if context.output.is_json() {
        raw["asked"] = queried_nodes.into();
        context.output.json(&raw)?;
    } else {
        context.output.record(&summary(&status))?;
        let rows: Vec<Vec<String>> = status.members.iter().map(member_row).collect();
        context.output.rows(&MEMBER_FIELDS, &rows)?;
    }
    remarks.iter().for_each(|remark| context.output.note(remark));
    let has_leader = status.leader.is_some();
    match (status.problem.as_deref(), has_leader) {
        (Some(problem), _) => context.output.note(problem),
        (None, false) => context.output.note("no leader: more than half of the members must be up"),
        (None, true) => {}
    }
    runbook_hints::runbook_hints(&status).into_iter().for_each(|advice| context.output.note(advice));
    Ok(if has_leader { ExitKind::Ok } else { ExitKind::Unreachable })
}

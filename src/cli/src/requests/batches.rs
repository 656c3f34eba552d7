//! Starts batches, and selects their members (docs/reference/batches.md).

use raftq_api::{
    ErrorBody, Release, StartBatchRequest,
    endpoints::{ListGroupResults, PageQuery, StartBatch},
};
use raftq_types::error_code::ErrorCode;

use super::legacy;
use crate::{
    context::{CliContext, running_job},
    error::CliError,
    output::format::pluralize,
    parse::selector::{Members, SelectorArgs},
};

/// Starts a new batch in the group.
pub async fn start(context: &CliContext, group: &str) -> Result<(), CliError> {
    if !legacy::cluster_rules(context).await?.runs_own_batches {
        let message = legacy::upgrade_message("start a new batch", Release(13));
        return Err(CliError::Rejected(ErrorBody::new(ErrorCode::Invalid.as_str(), message)));
    }
    send(context, group, StartBatchRequest { only_for_run: false }).await
}

/// If a run of a schedule runs this command, gives that run its batch in the group, which a submission would have done.
pub async fn start_for_run(context: &CliContext, group: &str) -> Result<(), CliError> {
    if running_job().is_none() || !legacy::cluster_rules(context).await?.runs_own_batches {
        return Ok(());
    }
    send(context, group, StartBatchRequest { only_for_run: true }).await
}

/// Makes `--group` select these members. An older cluster selects every job whose own groups name the group.
pub async fn with_members(
    context: &CliContext,
    selection: &SelectorArgs,
    members: Members,
) -> Result<SelectorArgs, CliError> {
    let applies = selection.group.is_some() && legacy::cluster_rules(context).await?.membership_defines_batches;
    Ok(SelectorArgs { members: applies.then_some(members), ..selection.clone() })
}

/// Warns if the group's batch has deleted members. Ignores read errors.
pub async fn warn_if_incomplete(context: &CliContext, group: &str) {
    // The last page of the results has the count.
    let query = PageQuery { limit: None, after: Some(format!("0.{}", u64::MAX)) };
    let page = context.request(ListGroupResults(group.to_owned())).query(&query).send().await;
    if let Some(deleted) = page.ok().map(|page| page.deleted).filter(|deleted| *deleted > 0) {
        context.output.note(&format!("this list omits {} of group `{group}`", pluralize(deleted, "deleted job")));
    }
}

async fn send(context: &CliContext, group: &str, body: StartBatchRequest) -> Result<(), CliError> {
    let request = context.request(StartBatch(group.to_owned())).body(&body);
    request.map_call(|call| call.map_call(|call| call.sent_by_job(running_job()))).send().await.map(drop)
}

//! Starts batches, and reports their deleted members (docs/reference/batches.md).

use raftq_api::{
    StartBatchRequest,
    endpoints::{ListGroupResults, PageQuery, StartBatch},
};

use crate::{
    context::{CliContext, running_job},
    error::CliError,
    output::format::pluralize,
};

/// Starts a new batch in the group.
pub async fn start(context: &CliContext, group: &str) -> Result<(), CliError> {
    send(context, group, StartBatchRequest { only_for_run: false }).await
}

/// If a run of a schedule runs this command, gives that run its batch in the group, which a submission would have done.
pub async fn start_for_run(context: &CliContext, group: &str) -> Result<(), CliError> {
    if running_job().is_none() {
        return Ok(());
    }
    send(context, group, StartBatchRequest { only_for_run: true }).await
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

//! Starts batches, and reports their deleted members (docs/reference/batches.md).

use raftq_api::{
    ResultPage, StartBatchRequest,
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

/// Gives the user, or the run of a schedule that runs this command, a batch in the group, as a first job would.
pub async fn start_if_absent(context: &CliContext, group: &str) -> Result<(), CliError> {
    send(context, group, StartBatchRequest { only_for_run: true }).await
}

/// Warns if the group's batch has deleted members. Ignores read errors.
pub async fn warn_if_incomplete(context: &CliContext, group: &str) {
    let page = read_last_results(context, group).await;
    if let Some(deleted) = page.ok().map(|page| page.deleted).filter(|deleted| *deleted > 0) {
        context.output.note(&format!("this list omits {} of group `{group}`", pluralize(deleted, "deleted job")));
    }
}

/// Reads the empty page after a group's last result, which describes the whole list.
pub async fn read_last_results(context: &CliContext, group: &str) -> Result<ResultPage, CliError> {
    let query = PageQuery { limit: None, after: Some(format!("0.{}", u64::MAX)) };
    context.request(ListGroupResults(group.to_owned())).query(&query).send().await
}

async fn send(context: &CliContext, group: &str, body: StartBatchRequest) -> Result<(), CliError> {
    let request = context.request(StartBatch(group.to_owned())).body(&body);
    request.map_call(|call| call.map_call(|call| call.sent_by_job(running_job()))).send().await.map(drop)
}

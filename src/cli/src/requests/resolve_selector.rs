//! Resolves a selection to job IDs, for commands that then query each job.

use futures::TryStreamExt;
use serde::{Deserialize, de::DeserializeOwned};

use super::pagination::{JobPage, PAGE_MAX};
use crate::{context::CliContext, error::CliError, parse::selector::SelectorArgs};

/// The statuses of unfinished jobs.
pub const LIVE: &str = "queued,delayed,blocked,buried,reserved,running,canceling";

#[derive(Deserialize)]
struct SelectedId {
    id: u64,
}

/// Reads `fields` of the selected jobs.
pub async fn read_jobs<J: DeserializeOwned>(
    context: &CliContext,
    selection: &SelectorArgs,
    fields: &str,
) -> Result<Vec<J>, CliError> {
    let mut jobs = Vec::new();
    for ids in selection.id_chunks(PAGE_MAX) {
        let mut query = selection.properties();
        query.push(("fields", fields.to_owned()));
        query.extend(ids.map(|ids| ("ids", ids)));
        jobs.extend(context.list_jobs::<J>(query).try_concat().await?);
    }
    Ok(jobs)
}

/// Returns the selected IDs without duplicates.
pub async fn resolve_ids(context: &CliContext, selection: &SelectorArgs) -> Result<Vec<u64>, CliError> {
    let jobs: Vec<SelectedId> = read_jobs(context, selection, "id").await?;
    Ok(jobs.iter().map(|job| job.id).collect())
}

/// Like [`resolve_ids`], but a selection without IDs or statuses matches only unfinished jobs.
pub async fn resolve_live_ids(context: &CliContext, selection: &SelectorArgs) -> Result<Vec<u64>, CliError> {
    let status = selection.status.clone().or_else(|| selection.ids.is_empty().then(|| LIVE.to_owned()));
    resolve_ids(context, &SelectorArgs { status, ..selection.clone() }).await
}

/// Returns the number of jobs on the first page and whether that page is the last.
pub async fn count_first_page(context: &CliContext, selection: &SelectorArgs) -> Result<(u64, bool), CliError> {
    let mut query = selection.query();
    query.extend([("fields", "id".to_owned()), ("limit", PAGE_MAX.to_string())]);
    let page: JobPage = context.read("/v1/jobs", &query).await?;
    Ok((page.jobs.len() as u64, page.next().is_none()))
}

/// Returns whether an archived job in the selected group failed. Returns false for other selections, which could
/// require a scan of the entire archive.
pub async fn has_archived_failure(context: &CliContext, selection: &SelectorArgs) -> bool {
    if selection.group.is_none() {
        return false;
    }
    let mut query = SelectorArgs { status: Some("error".to_owned()), ..selection.clone() }.query();
    query.extend(
        [("archived", "true"), ("fields", "archived"), ("limit", "1")].map(|(name, value)| (name, value.to_owned())),
    );
    let page: Result<JobPage, _> = context.read("/v1/jobs", &query).await;
    page.is_ok_and(|page| page.jobs.iter().any(|job| job.archived))
}

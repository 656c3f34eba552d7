//! Resolves a selection to job IDs, for commands that then query each job.

use futures::TryStreamExt;
use raftq_api::{
    JobStatus,
    endpoints::JobListQuery,
    full::{Field, JobRecord},
};

use super::pagination::PAGE_MAX;
use crate::{
    context::CliContext,
    error::CliError,
    parse::selector::{Members, SelectorArgs},
};

/// Reads `fields` of the selected jobs.
pub async fn read_jobs(
    context: &CliContext,
    selection: &SelectorArgs,
    fields: &[Field],
) -> Result<Vec<JobRecord>, CliError> {
    let mut jobs = Vec::new();
    for ids in selection.id_chunks(PAGE_MAX) {
        let query = JobListQuery { ids, fields: Some(Field::join(fields)), ..selection.properties() };
        jobs.extend(context.list_jobs::<JobRecord>(query).try_concat().await?);
    }
    Ok(jobs)
}

/// Returns the selected IDs without duplicates.
pub async fn resolve_ids(context: &CliContext, selection: &SelectorArgs) -> Result<Vec<u64>, CliError> {
    let jobs = read_jobs(context, selection, &[Field::Id]).await?;
    Ok(jobs.iter().map(|job| job.id.0).collect())
}

/// Like [`resolve_ids`], but a selection without IDs, states or statuses matches only unfinished jobs.
pub async fn resolve_live_ids(context: &CliContext, selection: &SelectorArgs) -> Result<Vec<u64>, CliError> {
    if selection.restricts_state() || !selection.ids.is_empty() {
        return resolve_ids(context, selection).await;
    }
    resolve_ids(context, &selection.with_statuses(&JobStatus::LIVE)).await
}

/// Returns the jobs that a command prints: the IDs as they were typed, or all jobs that match the properties.
pub async fn resolve_for_printing(context: &CliContext, selection: &SelectorArgs) -> Result<Vec<u64>, CliError> {
    if !selection.is_by_property() {
        return Ok(selection.ids.iter().flat_map(|ids| ids.iter()).collect());
    }
    let mut ids = resolve_ids(context, selection).await?;

    // Archiving hides earlier batches, but never a part of the current one.
    if selection.members == Some(Members::Current) && selection.group.is_some() && selection.ids.is_empty() {
        ids.extend(resolve_ids(context, &SelectorArgs { members: Some(Members::Batch), ..selection.clone() }).await?);
        ids.sort_unstable();
        ids.dedup();
    }

    if ids.is_empty() {
        context.output.note("no job matches the selection");
    }
    Ok(ids)
}

/// Returns the number of jobs on the first page and whether that page is the last.
pub async fn count_first_page(context: &CliContext, selection: &SelectorArgs) -> Result<(u64, bool), CliError> {
    let query = JobListQuery { fields: Some(Field::join(&[Field::Id])), limit: Some(PAGE_MAX), ..selection.query() };
    let page = context.read_job_page::<JobRecord>(&query).await?;
    Ok((page.jobs.len() as u64, page.next.is_none()))
}

/// Returns whether an archived job in the selected group failed. Returns false for other selections, which could
/// require a scan of the entire archive.
pub async fn has_archived_failure(context: &CliContext, selection: &SelectorArgs) -> bool {
    if selection.group.is_none() {
        return false;
    }
    let query = JobListQuery {
        archived: Some(true),
        fields: Some(Field::join(&[Field::Archived])),
        limit: Some(1),
        ..selection.with_statuses(&[JobStatus::Error]).query()
    };
    context.read_job_page::<JobRecord>(&query).await.is_ok_and(|page| page.jobs.iter().any(|job| job.archived))
}

//! Resolves a selection to job IDs, for commands that then query each job.

use std::collections::BTreeSet;

use futures::TryStreamExt;
use raftq_api::{
    Field, JobRecord, JobStatus,
    endpoints::{JobListQuery, SelectJobs, SelectPurpose, SelectQuery, SkippedJobs},
};

use super::{pagination::PAGE_MAX, skipped_jobs};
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
    let mut selected = Vec::new();
    for ids in selection.id_chunks(PAGE_MAX) {
        let query = JobListQuery { ids, fields: Some(Field::join(&[Field::Id])), ..selection.properties() };
        // A record takes kilobytes even if it has only an ID, so none may outlive its page.
        let pages = context.list_jobs::<JobRecord>(query).map_ok(page_ids);
        selected.extend(pages.try_concat().await?);
    }
    Ok(selected)
}

fn page_ids(jobs: Vec<JobRecord>) -> Vec<u64> {
    jobs.into_iter().map(|job| job.id.0).collect()
}

/// Like [`resolve_ids`], but a selection without IDs, states or statuses matches only unfinished jobs.
pub async fn resolve_live_ids(context: &CliContext, selection: &SelectorArgs) -> Result<Vec<u64>, CliError> {
    if selection.restricts_state() || !selection.ids.is_empty() {
        return resolve_ids(context, selection).await;
    }
    resolve_ids(context, &selection.with_statuses(&JobStatus::LIVE)).await
}

/// Returns the jobs that a command covers: the IDs as they were typed, or what the cluster selects for the command.
pub async fn resolve_for(
    context: &CliContext,
    selection: &SelectorArgs,
    purpose: SelectPurpose,
) -> Result<Vec<u64>, CliError> {
    if !selection.is_by_property() {
        return Ok(selection.ids.iter().flat_map(|ids| ids.iter()).collect());
    }
    if selection.ids.is_empty() {
        return select_in_cluster(context, selection, purpose).await;
    }

    // The cluster's selection takes no IDs. With IDs, no default restricts the states.
    let members = match purpose {
        SelectPurpose::Show | SelectPurpose::Wait | SelectPurpose::StrictWait => selection.members,
        SelectPurpose::Logs => selection.with_members(Members::Current).members,
        SelectPurpose::Rerun => selection.with_members(Members::Batch).members.or(Some(Members::Current)),
    };
    resolve_ids(context, &SelectorArgs { members, ..selection.clone() }).await
}

/// Like [`resolve_for`], but tells the user if no job matches.
pub async fn resolve_for_printing(
    context: &CliContext,
    selection: &SelectorArgs,
    purpose: SelectPurpose,
) -> Result<Vec<u64>, CliError> {
    let ids = Box::pin(resolve_for(context, selection, purpose)).await?;
    if ids.is_empty() && selection.is_by_property() {
        context.output.note("no job matches the selection");
    }
    Ok(ids)
}

/// Returns the sorted jobs that the cluster selects, and reports those that it skips. Ignores the IDs.
pub async fn select_in_cluster(
    context: &CliContext,
    selection: &SelectorArgs,
    purpose: SelectPurpose,
) -> Result<Vec<u64>, CliError> {
    let JobListQuery {
        state,
        status,
        queue,
        group,
        name,
        tenant,
        index,
        worker,
        unique,
        key,
        words,
        filter,
        archived,
        ..
    } = selection.properties();
    let mut query = SelectQuery {
        purpose,
        state,
        status,
        queue,
        group,
        name,
        tenant,
        index,
        worker,
        unique,
        key,
        words,
        filter,
        archived,
        after: None,
    };

    let mut ids = BTreeSet::new();
    let mut skipped = SkippedJobs::default();
    loop {
        let page = context.request(SelectJobs).query(&query).send().await?;
        ids.extend(page.ids.iter().map(|id| id.0));
        skipped.add(page.skipped);

        query.after = page.next;
        if query.after.is_none() {
            break;
        }
    }

    let verb = if purpose == SelectPurpose::Rerun { "rerun" } else { "check" };
    skipped_jobs::describe(skipped, verb).iter().for_each(|note| context.output.note(note));
    Ok(ids.into_iter().collect())
}

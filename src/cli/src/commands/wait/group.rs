//! `raftq wait --group`. The cluster decides the group's outcome, so the exit code and the totals do not depend on when
//! the wait starts. The members are read only to report them individually.

use std::collections::BTreeSet;

use raftq_api::{
    Field, GroupView, JobId, JobState, JobStatus, StatusName,
    endpoints::{ListGroupResults, PageQuery, ShowGroup},
};
use raftq_types::{error_code::ErrorCode, job::Status};

use crate::{
    context::{CliContext, POLL_INTERVAL},
    error::{CliError, CliResult, ExitKind},
    output::format::pluralize,
    parse::selector::{Members, SelectorArgs},
    requests::{lookup, resolve_selector, states::Counts},
    waiting::{await_all, stuck, wait_for_selected},
};

/// Waits for the group `name`. `selection` has no IDs or states, but can select a part of the group.
pub async fn wait_for_group(context: &CliContext, name: &str, selection: &SelectorArgs) -> CliResult {
    let group = match read_group(context, name).await {
        // The totals include every user's jobs, so a token that can read only its own jobs has no access to them.
        Err(failure) if failure.rejection().is_some_and(|error| error.code == ErrorCode::Forbidden) => {
            return wait_without_totals(context, name, selection).await;
        }
        response => response?,
    };
    let Some(group) = group else {
        return Err(lookup::not_found(format!("group `{name}` has no batch to wait for")));
    };

    let selection = &selection.with_members(Members::Batch);
    let is_whole_group = selection.property_count() == 1;
    let finished: &[JobStatus] =
        if is_whole_group { &[JobStatus::Error] } else { &[JobStatus::Error, JobStatus::Canceled] };
    let mut ids = resolve_selector::resolve_live_ids(context, selection).await?;
    ids.extend(finished_members(context, &group, selection, finished).await?);
    ids.sort_unstable();
    ids.dedup();

    if !is_whole_group {
        return wait_for_selected(context, &ids).await;
    }

    let Some(group) = until_settled(context, name, selection, ids).await? else {
        context.output.note(&format!("all jobs in group {name} were deleted"));
        return Ok(ExitKind::Failed);
    };

    if context.output.is_terminal() {
        context.output.line(&describe_totals(&group))?;
    } else {
        context.output.note(&describe_totals(&group));
    }
    Ok(ExitKind::ok_if(group.outcome == Some(StatusName(Status::Success))))
}

/// Waits for the visible members, and derives the outcome from them.
async fn wait_without_totals(context: &CliContext, name: &str, selection: &SelectorArgs) -> CliResult {
    let batch = selection.with_members(Members::Batch);

    let unsuccessful = batch.with_statuses(&[&JobStatus::LIVE[..], &[JobStatus::Error, JobStatus::Canceled]].concat());
    let mut members = resolve_selector::read_jobs(context, &unsuccessful, &[Field::Id, Field::Status]).await?;

    // A callback that was not needed is canceled too, but it is not among the results.
    if members.iter().any(|job| job.status == JobStatus::Canceled) {
        let counted = result_ids(context, name).await?;
        members.retain(|job| job.status != JobStatus::Canceled || counted.contains(&job.id));
    }
    wait_for_selected(context, &members.iter().map(|job| job.id.0).collect::<Vec<_>>()).await
}

async fn result_ids(context: &CliContext, name: &str) -> Result<BTreeSet<JobId>, CliError> {
    let mut ids = BTreeSet::new();
    let mut query = PageQuery { limit: None, after: None };
    loop {
        let page = context.request(ListGroupResults(name.to_owned())).query(&query).send().await?;
        ids.extend(page.results.iter().map(|result| result.id));

        query.after = page.next;
        if query.after.is_none() {
            return Ok(ids);
        }
    }
}

/// Waits for `ids`, and then for the members that were submitted or retried in the meantime.
///
/// `settled` alone would not be enough, because a group also settles while a member waits for a job outside the group.
async fn until_settled(
    context: &CliContext,
    name: &str,
    selection: &SelectorArgs,
    mut ids: Vec<u64>,
) -> Result<Option<GroupView>, CliError> {
    let active = selection.with_statuses(&[JobStatus::WAITING, JobStatus::LEASED].concat());
    loop {
        await_all(context, &ids, None).await?;
        let group = read_group(context, name).await?;
        if group.as_ref().is_none_or(|group| group.settled && group.counts.waiting == 0) {
            return Ok(group);
        }

        ids = resolve_selector::resolve_ids(context, &active).await?;
        if stuck::find(context, &ids).await?.len() == ids.len() {
            ids.clear();

            // An unschedulable member can count as waiting. Read again, in case a member has finished just now.
            let group = read_group(context, name).await?;
            if group.as_ref().is_none_or(|group| group.settled) {
                return Ok(group);
            }
            if !context.pause_before_next(POLL_INTERVAL).await {
                return Err(CliError::TimedOut(format!("timed out waiting for group {name}, which is still active")));
            }
        }
    }
}

/// Returns the members with these final statuses.
async fn finished_members(
    context: &CliContext,
    group: &GroupView,
    selection: &SelectorArgs,
    statuses: &[JobStatus],
) -> Result<Vec<u64>, CliError> {
    if group.counts.failed + group.counts.canceled == 0 {
        return Ok(Vec::new());
    }
    resolve_selector::resolve_ids(context, &selection.with_statuses(statuses)).await
}

/// Returns `None` if the group has no jobs.
async fn read_group(context: &CliContext, name: &str) -> Result<Option<GroupView>, CliError> {
    match context.between_polls().request(ShowGroup(name.to_owned())).send().await {
        Err(failure) if failure.rejection().is_some_and(|error| error.code == ErrorCode::NotFound) => Ok(None),
        response => response.map(Some),
    }
}

fn describe_totals(group: &GroupView) -> String {
    let counts = Counts::of_members(&group.counts);
    let others = counts.describe(&[JobState::Failed, JobState::OnHold, JobState::Canceled, JobState::Waiting]);
    let jobs = pluralize(group.total, "job");
    let separator = if others.is_empty() { "" } else { ", " };
    format!("group {} has {jobs}: {} succeeded{separator}{others}", group.name, counts.get(JobState::Succeeded))
}

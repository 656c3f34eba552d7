//! `raftq wait --group`. The cluster decides the group's outcome, so the exit code and the totals do not depend on when
//! the wait starts. The members are read only to report them individually.

use raftq_api::{GroupView, JobState, JobStatus, StatusName, endpoints::ShowGroup};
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
    let Some(group) = read_group(context, name).await? else {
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

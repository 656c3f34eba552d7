//! Warns if new jobs join a batch that has failed, and therefore inherit its outcome (docs/reference/batches.md,
//! When a new batch starts). They can be a second run, or the rest of a run that failed early.
//!
//! The check follows the submission, because only the cluster knows whether a job starts a new batch.

use raftq_api::{
    Field, JobRecord,
    endpoints::{JobListQuery, ShowGroup},
    spec::exec_args::format_command_line,
};

use super::groups::SubmittedGroups;
use crate::{
    context::{CliContext, running_job},
    output::format::pluralize,
    requests::pagination::PAGE_MAX,
};

/// The maximum number of groups to check, because each takes a request.
const GROUPS_CHECKED_MAX: usize = 5;
/// How often the failures are counted while new jobs keep failing.
const COUNT_ATTEMPTS_MAX: usize = 3;

/// Checks the groups of `count` new jobs, whose lowest ID is `first`. Ignores read errors.
pub async fn warn_if_joined(context: &CliContext, groups: &SubmittedGroups, first: u64, count: u64) {
    // A running job extends a batch instead of starting a run.
    if running_job().is_some() {
        return;
    }
    for group in groups.only_joined().take(GROUPS_CHECKED_MAX) {
        if let Some(failed @ 1..) = earlier_failures(context, group, first, count).await {
            let name = format_command_line([group]);
            context.output.note(&format!(
                "group `{group}` already has {}, so its outcome stays failed; repair it with \
                 `raftq retry -g {name} --state failed`, or to start over, submit with --new-batch",
                pluralize(failed, "failed job")
            ));
        }
    }
}

/// Counts the failures that the group's batch had before the submission. Returns `None` if they cannot be counted, or
/// if the earlier jobs are still running, in which case the user is adding to their run.
async fn earlier_failures(context: &CliContext, group: &str, first: u64, count: u64) -> Option<u64> {
    let read_counts = async || Some(context.request(ShowGroup(group.to_owned())).send().await.ok()?.counts);
    let counts = read_counts().await?;
    if counts.failed == 0 || counts.waiting + counts.running > count {
        return None;
    }

    // New jobs may have failed already. They are counted second, so that a race cannot cause a false warning. The
    // difference is too low if one fails between the two reads, so the reads are repeated until the total is stable.
    let mut failed = counts.failed;
    let mut earlier = 0;
    for _ in 0..COUNT_ATTEMPTS_MAX {
        earlier = failed.saturating_sub(failures_since(context, group, first).await?);
        let latest = read_counts().await?.failed;
        if latest == failed {
            break;
        }
        failed = latest;
    }
    Some(earlier)
}

/// Counts the group's failed jobs whose ID is at least `first`. Returns `None` if they exceed a page.
async fn failures_since(context: &CliContext, group: &str, first: u64) -> Option<u64> {
    let query = JobListQuery {
        group: Some(group.to_owned()),
        filter: Some(format!("id >= {first} and (status = error or suspended = failed)")),
        fields: Some(Field::join(&[Field::Id])),
        limit: Some(PAGE_MAX),
        ..JobListQuery::default()
    };
    let page = context.read_job_page::<JobRecord>(&query).await.ok().filter(|page| page.next.is_none())?;
    Some(page.jobs.len() as u64)
}

//! Resolves a selection to job IDs, for commands that then query each job.

use std::collections::HashMap;

use futures::TryStreamExt;
use serde::Deserialize;

use super::pagination::{JobPage, PAGE_MAX};
use crate::{context::CliContext, error::CliError, parse::selector::SelectorArgs};

/// A job that failed this long before its group's newest job was submitted belongs to an earlier run, such as the
/// previous night's run.
const RUN_MS: u64 = 6 * 3_600_000;
/// The statuses of unfinished jobs.
const LIVE: &str = "queued,delayed,blocked,buried,reserved,running,canceling";

#[derive(Deserialize)]
struct SelectedJob {
    id: u64,
    #[serde(default)]
    status: String,
    #[serde(default)]
    unique: Option<String>,
    #[serde(default)]
    received_at: u64,
    #[serde(default)]
    ended_at: Option<u64>,
}

/// Returns the selected IDs without duplicates. A selection without IDs or statuses matches live jobs. For a group, it
/// also matches failed jobs, so that the result does not depend on when the wait starts.
pub async fn resolve_ids(context: &CliContext, selection: &SelectorArgs) -> Result<Vec<u64>, CliError> {
    let named = selection.ids();
    let mut query = selection.properties();
    query.push(("fields", "id,status,unique,received_at,ended_at".to_owned()));
    if named.is_empty() && selection.status.is_none() {
        if selection.group.is_some() {
            return Ok(unsettled_jobs(&context.list_jobs(query).try_concat().await?));
        }
        query.push(("status", LIVE.to_owned()));
    }
    let mut ids = Vec::new();
    for some in selection.id_chunks(PAGE_MAX) {
        let query = [&query[..], &some.map(|ids| ("ids", ids)).into_iter().collect::<Vec<_>>()].concat();
        let jobs: Vec<SelectedJob> = context.list_jobs(query).try_concat().await?;
        ids.extend(jobs.iter().map(|job| job.id));
    }
    Ok(ids)
}

/// Returns the live jobs and the failed jobs that were not retried. A later job with the same unique key is a retry.
fn unsettled_jobs(jobs: &[SelectedJob]) -> Vec<u64> {
    let newest: HashMap<&str, u64> = jobs.iter().filter_map(|job| Some((job.unique.as_deref()?, job.id))).collect();
    let is_last = |job: &SelectedJob| job.unique.as_deref().is_none_or(|unique| newest[unique] == job.id);
    let received = jobs.iter().map(|job| job.received_at).max().unwrap_or_default();
    let is_of_this_run = |job: &SelectedJob| job.ended_at.is_none_or(|ended| ended + RUN_MS >= received);
    let counts = |job: &&SelectedJob| match &*job.status {
        "success" | "canceled" => false,
        "error" => is_last(job) && is_of_this_run(job),
        _ => true,
    };
    jobs.iter().filter(counts).map(|job| job.id).collect()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_failures_count_until_retried() {
        let job = |id, status: &str, unique: Option<&str>| SelectedJob {
            id,
            status: status.to_owned(),
            unique: unique.map(str::to_owned),
            received_at: 0,
            ended_at: None,
        };
        let jobs = [
            job(1, "success", None),
            job(2, "error", None),
            job(3, "error", Some("a")),
            job(4, "error", Some("b")),
            job(5, "canceled", None),
            job(6, "success", Some("a")),
            job(7, "buried", None),
            job(8, "queued", None),
        ];
        assert_eq!(unsettled_jobs(&jobs), [2, 4, 7, 8]);
    }

    #[test]
    fn failures_from_previous_run_are_ignored() {
        const HOUR_MS: u64 = 3_600_000;
        let job = |id, received_h: u64, ended_h: u64| SelectedJob {
            id,
            status: "error".to_owned(),
            unique: None,
            received_at: received_h * HOUR_MS,
            ended_at: Some(ended_h * HOUR_MS),
        };
        assert_eq!(unsettled_jobs(&[job(1, 1, 2), job(2, 25, 26), job(3, 26, 27)]), [2, 3]);
    }
}

//! Decides which jobs of a group to wait for, if the cluster does not track the outcomes of groups.

use std::collections::HashMap;

use raftq_api::{
    JobId, JobStatus,
    full::{Field, JobRecord},
};

use crate::{context::CliContext, error::CliError, parse::selector::SelectorArgs, requests::resolve_selector};

/// A job that failed this long before its group's newest job was submitted belongs to an earlier run, such as the
/// previous night's run.
const RUN_MS: u64 = 6 * 3_600_000;

/// Returns the live jobs and the failures of the group's current run.
pub async fn jobs_to_await(context: &CliContext, selection: &SelectorArgs) -> Result<Vec<u64>, CliError> {
    let fields = [Field::Id, Field::Status, Field::Unique, Field::ReceivedAt, Field::EndedAt];
    let jobs = resolve_selector::read_jobs(context, selection, &fields).await?;
    Ok(unsettled_jobs(&jobs))
}

/// Returns the live jobs and the failed jobs that were not retried. A later job with the same unique key is a retry.
fn unsettled_jobs(jobs: &[JobRecord]) -> Vec<u64> {
    let newest: HashMap<&str, JobId> = jobs.iter().filter_map(|job| Some((job.unique.as_deref()?, job.id))).collect();
    let is_last = |job: &JobRecord| job.unique.as_deref().is_none_or(|unique| newest[unique] == job.id);
    let last_received_at = jobs.iter().filter_map(|job| job.received_at).max().unwrap_or_default();
    let is_of_this_run = |job: &JobRecord| job.ended_at.is_none_or(|ended| ended + RUN_MS >= last_received_at);

    let is_unsettled = |job: &&JobRecord| match job.status {
        JobStatus::Success | JobStatus::Canceled => false,
        JobStatus::Error => is_last(job) && is_of_this_run(job),
        _ => true,
    };
    jobs.iter().filter(is_unsettled).map(|job| job.id.0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_failures_count_until_retried() {
        let job = |id, status: &str, unique: Option<&str>| {
            let mut job = JobRecord::default();
            job.id = JobId(id);
            job.status = status.into();
            job.unique = unique.map(str::to_owned);
            job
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
        let job = |id, received_h: u64, ended_h: u64| {
            let mut job = JobRecord::default();
            job.id = JobId(id);
            job.status = JobStatus::Error;
            job.received_at = Some(received_h * HOUR_MS);
            job.ended_at = Some(ended_h * HOUR_MS);
            job
        };

        assert_eq!(unsettled_jobs(&[job(1, 1, 2), job(2, 25, 26), job(3, 26, 27)]), [2, 3]);
    }
}

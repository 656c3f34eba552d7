//! Reports why jobs are not running, for commands that wait. Otherwise, a user could wait indefinitely, without any
//! message, for a job that no worker can run.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use raftq_api::{
    Field, JobId, JobState, JobStatus, WaitCause, WhyResponse,
    endpoints::{JobListQuery, WhyJob},
};

use super::{outcome::is_for_people, suspended};
use crate::{
    context::CliContext,
    error::CliError,
    output::waits,
    requests::{
        job_json::{JobJson, suspended_blockers},
        pagination::PAGE_MAX,
    },
};

/// The time between two checks. Users must have time to read the messages.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// The number of suspended jobs to explain in one check. Each takes a request.
const SUSPENDED_CHECKED_MAX: usize = 5;
/// The number of dependency chains to follow beyond the given jobs in one check. Each takes a request.
const CHAINS_CHECKED_MAX: usize = 5;

/// The reasons that were printed.
#[derive(Default)]
pub struct BlockerReporter {
    reported: BTreeSet<String>,
    /// The steps whose waits were printed. Many jobs can wait in the same step, and one example is enough.
    reported_steps: BTreeSet<String>,
}

impl BlockerReporter {
    /// Prints each reason why queued or blocked jobs are waiting, once per reason. Examines one page of each status
    /// across all queues.
    pub async fn report(&mut self, context: &CliContext) -> Result<(), CliError> {
        let query = JobListQuery {
            status: Some(JobStatus::Queued.to_string()),
            fields: Some(Field::join(&[Field::Id, Field::Status, Field::WaitReasons, Field::BlockedBy])),
            limit: Some(PAGE_MAX),
            ..JobListQuery::default()
        };
        let page = context.read_job_page(&query).await?;
        self.report_for_jobs(context, &page.jobs).await;
        let page =
            context.read_job_page(&JobListQuery { status: Some(JobStatus::Blocked.to_string()), ..query }).await?;
        self.report_for_jobs(context, &page.jobs).await;
        Ok(())
    }

    /// Like `report`, but for the given jobs. Also reports retrying jobs, if they have the field `state`.
    pub async fn report_for_jobs(&mut self, context: &CliContext, jobs: &[JobJson]) {
        let failed = failed_blockers(context, jobs).await;
        let failed =
            failed.into_iter().map(|(blocker, id)| (blocker.to_string(), suspended_blocker_message(id, blocker)));
        for (reason, sentence) in wait_reason_messages(jobs).into_iter().chain(failed).chain(retry_message(jobs)) {
            if self.reported.insert(reason) {
                context.output.note(&sentence);
            }
        }
        self.report_suspended(context, jobs).await;
    }

    async fn report_suspended(&mut self, context: &CliContext, jobs: &[JobJson]) {
        let mut examples = BTreeMap::new();
        for job in jobs {
            let step = job.wait_reasons.first().and_then(|reason| waits::step_of(&reason.cause));
            if let Some(step) = step.filter(|step| !self.reported_steps.contains(*step)) {
                examples.entry(step).or_insert(job.id());
            }
        }
        for (step, id) in examples.into_iter().take(SUSPENDED_CHECKED_MAX) {
            // Ignore errors, because the job may have been deleted.
            let why = context.between_polls().request(WhyJob(JobId(id))).send().await.unwrap_or_default();
            for note in suspended::describe(&why) {
                context.output.note(&note);
                self.reported_steps.insert(step.to_owned());
            }
        }
    }
}

/// Maps each failed dependency to the first job that waits for it.
async fn failed_blockers(context: &CliContext, jobs: &[JobJson]) -> BTreeMap<u64, u64> {
    let given: BTreeSet<u64> = jobs.iter().map(JobJson::id).collect();
    let mut failed = BTreeMap::new();
    let mut groups = BTreeMap::new();
    let mut chains = BTreeMap::new();

    for job in jobs.iter().filter(|job| job.status == JobStatus::Blocked) {
        for blocker in &job.blocked_by {
            if blocker.status == Some(JobStatus::Buried) {
                failed.entry(blocker.id.0).or_insert(job.id());
            } else if blocker.status == Some(JobStatus::Blocked) && !given.contains(&blocker.id.0) {
                chains.entry(blocker.id.0).or_insert(job.id());
            }
        }
        for group in job.awaited_groups() {
            groups.entry(group).or_insert(job.id());
        }
    }

    // List results omit indirect blockers and those within a group.
    for id in groups.into_values().chain(chains.into_values().take(CHAINS_CHECKED_MAX)) {
        // Ignore errors, because the job may have been deleted.
        let why = context.between_polls().request(WhyJob(JobId(id))).send().await.unwrap_or_default();
        for blocker in suspended_causes(&why) {
            failed.entry(blocker).or_insert(id);
        }
    }
    failed
}

/// Returns the failed or held jobs that a job depends on, directly or indirectly.
pub fn suspended_causes(why: &WhyResponse) -> BTreeSet<u64> {
    let is_suspended = |cause: &WaitCause| matches!(cause, WaitCause::Failed | WaitCause::OnHold);
    // The children of a workflow are not dependencies, and have their own notes.
    let roots = if suspended::awaits_children(why) { &[] } else { &why.root_causes[..] };
    let roots = roots.iter().filter(|root| root.wait_reasons.iter().any(|reason| is_suspended(&reason.cause)));
    suspended_blockers(&why.blocked_by).chain(roots.map(|root| root.id)).collect()
}

pub fn suspended_blocker_message(id: u64, blocker: u64) -> String {
    format!(
        "job {id} waits for job {blocker}, which has failed or is on hold; `raftq retry {blocker}` or `raftq unhold {blocker}` runs it"
    )
}

/// Returns the reason and the message for retrying jobs, whose failures a wait would otherwise report only at the end.
fn retry_message(jobs: &[JobJson]) -> Option<(String, String)> {
    let mut retrying = jobs.iter().filter(|job| job.state() == Some(JobState::Retrying));
    let first = retrying.next().filter(|_| is_for_people())?.id();
    let subject = subject(first, retrying.next().is_some());
    Some((JobState::Retrying.name().to_owned(), format!("{subject} retrying after a failure; see `raftq failures`")))
}

/// Maps each wait reason to a message that includes the ID of one affected job.
fn wait_reason_messages(jobs: &[JobJson]) -> BTreeMap<String, String> {
    let mut by_reason: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for job in jobs.iter().filter(|job| job.status == JobStatus::Queued && !job.wait_messages().is_empty()) {
        by_reason.entry(job.wait_messages().join("; ")).or_default().push(job.id());
    }
    let sentence = |reason: &str, ids: &[u64]| format!("{} waiting: {reason}", subject(ids[0], ids.len() > 1));
    by_reason.into_iter().map(|(reason, ids)| (reason.clone(), sentence(&reason, &ids))).collect()
}

/// Gives no count, because a check reads only one page of the jobs.
fn subject(first: u64, has_others: bool) -> String {
    if has_others { format!("job {first} and others are") } else { format!("job {first} is") }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::requests::decoded::sample;

    #[test]
    fn jobs_with_same_blocker_are_reported_together() {
        let waiting_job = |id: u64, reasons: &[&str]| -> JobJson {
            let reasons: Vec<_> = reasons.iter().map(|text| json!({ "code": "other", "message": text })).collect();
            sample(json!({ "id": id, "status": "queued", "wait_reasons": reasons }))
        };
        let jobs = [
            waiting_job(3, &["no worker"]),
            waiting_job(4, &[]),
            waiting_job(5, &["paused", "full"]),
            waiting_job(6, &["no worker"]),
        ];
        let reported: Vec<String> = wait_reason_messages(&jobs).into_values().collect();
        assert_eq!(reported, ["job 3 and others are waiting: no worker", "job 5 is waiting: paused; full"]);
    }
}

//! Reports why jobs are not running, for commands that wait. Otherwise, a user could wait indefinitely, without any
//! message, for a job that no worker can run.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde_json::Value;

use crate::{
    context::Context,
    error::Failure,
    requests::{
        job_json::Job,
        pagination::{PAGE_MAX, Page},
    },
};

/// The time between two checks. Users must have time to read the messages.
pub const TELL_AGAIN: Duration = Duration::from_secs(10);

/// The reasons that were printed.
#[derive(Default)]
pub struct Holds {
    told: BTreeSet<String>,
}

impl Holds {
    /// Prints each reason why queued jobs are waiting, once per reason. Examines one page of jobs across all queues.
    pub async fn tell(&mut self, context: &Context) -> Result<(), Failure> {
        let fields = "id,status,held_by".to_owned();
        let query = [("status", "queued".to_owned()), ("fields", fields), ("limit", PAGE_MAX.to_string())];
        let page: Page = context.read("/v1/jobs", &query).await?;
        let jobs: Vec<Job> = page.jobs.into_iter().map(Job).collect();
        self.tell_of(context, &jobs).await;
        Ok(())
    }

    /// Like `tell`, but for the given jobs. Also reports failed dependencies of blocked jobs.
    pub async fn tell_of(&mut self, context: &Context, jobs: &[Job]) {
        let failed = failed_blockers(context, jobs).await;
        let failed = failed.into_iter().map(|(blocker, id)| (blocker.to_string(), waits_for_buried(id, blocker)));
        for (reason, sentence) in sentences(jobs).into_iter().chain(failed) {
            if self.told.insert(reason) {
                context.output.note(&sentence);
            }
        }
    }
}

/// Maps each failed dependency to the first job that waits for it.
async fn failed_blockers(context: &Context, jobs: &[Job]) -> BTreeMap<u64, u64> {
    let (mut failed, mut groups) = (BTreeMap::new(), BTreeMap::new());
    for job in jobs.iter().filter(|job| job.status() == "blocked") {
        job.blocked_by_buried().into_iter().for_each(|blocker| _ = failed.entry(blocker).or_insert(job.id()));
        let awaited = job.held_by().into_iter().filter(|reason| reason.contains(" of group "));
        awaited.for_each(|reason| _ = groups.entry(reason).or_insert(job.id()));
    }
    for id in groups.into_values() {
        // List results omit blockers within a group. Ignore errors, because the job may have been deleted.
        let why: Value = context.read_between(&format!("/v1/jobs/{id}/why"), &[]).await.unwrap_or_default();
        Job(why).blocked_by_buried().into_iter().for_each(|blocker| _ = failed.entry(blocker).or_insert(id));
    }
    failed
}

pub fn waits_for_buried(id: u64, blocker: u64) -> String {
    format!("job {id} waits for job {blocker}, which has failed or was set aside: `raftq retry {blocker}` runs it")
}

/// Maps each wait reason to a message that includes the ID of one affected job.
fn sentences(jobs: &[Job]) -> BTreeMap<String, String> {
    let mut by_reason: BTreeMap<String, (u64, u64)> = BTreeMap::new();
    for job in jobs.iter().filter(|job| job.status() == "queued" && !job.held_by().is_empty()) {
        by_reason.entry(job.held_by().join("; ")).or_insert((job.id(), 0)).1 += 1;
    }
    let sentence = |reason: &str, (first, count)| match count {
        1 => format!("job {first} waits: {reason}"),
        count => format!("job {first} and {} more wait: {reason}", count - 1),
    };
    by_reason.into_iter().map(|(reason, jobs)| (reason.clone(), sentence(&reason, jobs))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn jobs_are_told_together_that_wait_for_the_same() {
        let held = |id: u64, reasons: &[&str]| Job(json!({ "id": id, "status": "queued", "held_by": reasons }));
        let jobs = [held(3, &["no worker"]), held(4, &[]), held(5, &["paused", "full"]), held(6, &["no worker"])];
        let told: Vec<String> = sentences(&jobs).into_values().collect();
        assert_eq!(told, ["job 3 and 1 more wait: no worker", "job 5 waits: paused; full"]);
    }
}

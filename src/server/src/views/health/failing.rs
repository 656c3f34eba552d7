//! Finds queues in which most attempts fail, and the error that they fail with.
//!
//! A high ratio alone is not a problem: the jobs may have succeeded or been canceled since. The replicated state
//! decides whether the failures still matter.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use raftq_api::{Field, HealthLevel, HealthProblemView, JobDetails};
use raftq_core::rows::RowReader;
use raftq_raft::StateView;
use raftq_types::job::JobState;

use super::{LISTED_MAX, queues::problems_per_queue};
use crate::{
    history::activity::FailureRatio,
    views::{jobs::read, read_scope::ReadScope},
};

/// Repeated failures of a single job do not count as an outage.
const JOBS_MIN: u64 = 2;
/// The minimum number of failed attempts for a warning, for retrying jobs and for permanently failed jobs.
const RETRIED_ATTEMPTS_MIN: u64 = 3;
const FINAL_ATTEMPTS_MIN: u64 = 10;
/// How long a permanently failed job counts as a current failure.
const FINAL_FAILURE_MS: u64 = 5 * 60_000;
const QUEUES_MAX: usize = 100;
/// How many jobs per queue are read to find the error.
const ERRORS_READ_MAX: usize = 7;
const ERROR_CHARS_MAX: usize = 160;
/// Numbers with more digits are assumed to be IDs, times or ports.
const STABLE_DIGITS_MAX: usize = 3;

#[derive(Clone, Debug)]
pub struct FailingQueue {
    pub queue: Arc<str>,
    retrying: u64,
    failed: u64,
    attempts: u64,
    /// The errors that were read, newest first.
    errors: Vec<String>,
}

/// Returns the failing queues that the reader can access, most retrying jobs first. This reads rows, so call it on a
/// blocking thread.
pub fn failing_queues(
    view: &StateView,
    mut ratios: Vec<FailureRatio>,
    scope: Option<&ReadScope>,
    now: u64,
) -> Vec<FailingQueue> {
    ratios.retain(|ratio| ratio.failed >= RETRIED_ATTEMPTS_MIN);
    ratios.retain(|ratio| scope.is_none_or(|scope| scope.includes_queue(&ratio.queue)));
    if ratios.is_empty() {
        return Vec::new();
    }
    let mut candidates: Vec<(u64, FailureRatio)> = view.with_state(|reading| {
        let (state, counts) = (reading.state(), reading.state().state_counts());
        for ratio in &mut ratios {
            ratio.examples.retain(|failure| failure.at + FINAL_FAILURE_MS > now || state.job(failure.job).is_some());
        }
        let retrying = |queue: &str| counts.get(queue).map_or(0, |counts| counts[JobState::Retrying]);
        ratios.into_iter().map(|ratio| (retrying(&ratio.queue), ratio)).collect()
    });
    candidates.retain(|(retrying, ratio)| (*retrying).max(ratio.examples.len() as u64) >= JOBS_MIN);
    candidates.sort_by_key(|(retrying, ratio)| Reverse((*retrying, ratio.examples.first().map(|failure| failure.at))));
    let mut failing = Vec::new();
    for (retrying, ratio) in candidates.into_iter().take(QUEUES_MAX) {
        let ids: Vec<_> = ratio.examples.iter().map(|failure| failure.job).collect();
        let jobs = read::read_jobs(view, &ids, &[]);
        let examples = current_failures(&ratio, jobs.value, now);
        if is_failing(&ratio, retrying, &examples) {
            let read_max = if failing.len() <= LISTED_MAX { ERRORS_READ_MAX } else { 0 };
            let errors = examples.into_iter().take(read_max).filter_map(|job| error_of(&*jobs.rows, job)).collect();
            let FailureRatio { queue, failed, attempts, .. } = ratio;
            failing.push(FailingQueue { queue, retrying, failed, attempts, errors });
        }
    }
    failing
}

pub fn failing_queue_problems(failing: &[FailingQueue]) -> Vec<HealthProblemView> {
    let found = failing.iter().map(|failing| (&*failing.queue, failing.retrying as usize, failing.describe()));
    problems_per_queue(HealthLevel::Warning, "attempts_failing", found.collect(), "queues have mostly failing attempts")
}

impl FailingQueue {
    /// Returns the most common error with `#` in place of numbers that vary, so that it can serve as a metric label.
    pub fn stable_error(&self) -> String {
        let lines: Vec<Vec<&str>> = self.most_common_errors().into_iter().map(split_numbers).collect();
        let Some(newest) = lines.first() else { return String::new() };
        let is_stable = |position: usize, part: &str| {
            !is_number(part)
                || part.len() <= STABLE_DIGITS_MAX && lines.iter().all(|line| line.get(position) == Some(&part))
        };
        newest.iter().enumerate().map(|(position, part)| if is_stable(position, part) { *part } else { "#" }).collect()
    }

    fn describe(&self) -> String {
        let Self { queue, retrying, failed, attempts, .. } = self;
        let what = match *retrying >= JOBS_MIN {
            true => format!("In queue {queue}, {retrying} jobs are retrying"),
            false => format!("In queue {queue}, {failed} of the last {attempts} attempts failed"),
        };
        match self.most_common_errors().as_slice() {
            [] => format!("{what}."),
            all @ [newest, ..] if all.len() == self.errors.len() => format!("{what}: {newest}"),
            [newest, ..] => format!("{what}. The most common error is: {newest}"),
        }
    }

    /// Returns the largest set of errors that differ only in their numbers, newest first.
    fn most_common_errors(&self) -> Vec<&str> {
        let mut groups: BTreeMap<Vec<&str>, Vec<&str>> = BTreeMap::new();
        for error in &self.errors {
            let words = split_numbers(error).into_iter().filter(|part| !is_number(part));
            groups.entry(words.collect()).or_default().push(error);
        }
        groups.into_values().max_by_key(Vec::len).unwrap_or_default()
    }
}

/// Returns the examples whose failure still matters. `jobs` has the job of each example, unless it was deleted.
fn current_failures(ratio: &FailureRatio, jobs: Vec<Option<JobDetails>>, now: u64) -> Vec<JobDetails> {
    let matters = |details: &JobDetails, failed_at: u64| match details.job.state() {
        _ if details.job.archived => false,
        JobState::Waiting | JobState::Retrying | JobState::Running => true,
        JobState::Failed => failed_at + FINAL_FAILURE_MS > now,
        JobState::Scheduled | JobState::Succeeded | JobState::OnHold | JobState::Canceled => false,
    };
    let examples = jobs.into_iter().zip(&ratio.examples);
    examples.filter_map(|(job, failure)| job.filter(|job| matters(job, failure.at))).collect()
}

fn is_failing(ratio: &FailureRatio, retrying: u64, examples: &[JobDetails]) -> bool {
    // A job whose backoff is over is waiting or running.
    let retried = examples.iter().filter(|details| details.job.state() != JobState::Failed).count() as u64;
    retrying.max(retried) >= JOBS_MIN || ratio.failed >= FINAL_ATTEMPTS_MIN && examples.len() as u64 >= JOBS_MIN
}

fn error_of(rows: &dyn RowReader, mut details: JobDetails) -> Option<String> {
    read::load_fields(rows, &mut details, &[Field::ErrorLine]);
    if let Some(line) = details.error_summary() {
        return Some(line.trim().chars().take(ERROR_CHARS_MAX).collect());
    }
    let attempt = details.last_attempt()?;
    let reason = attempt.fail_reason.as_deref()?;
    Some(attempt.exit_code.map_or_else(|| reason.replace('_', " "), |code| format!("exit code {code}")))
}

/// Splits text into runs of digits and runs of other characters.
fn split_numbers(mut text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    while !text.is_empty() {
        let starts_with_digit = is_number(text);
        let end = text.find(|letter: char| letter.is_ascii_digit() != starts_with_digit).unwrap_or(text.len());
        let (part, rest) = text.split_at(end);
        parts.push(part);
        text = rest;
    }
    parts
}

fn is_number(part: &str) -> bool {
    part.starts_with(|letter: char| letter.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use raftq_types::{command::Command, ids::JobId};
    use serde_json::json;

    use super::*;
    use crate::{history::activity::EndedAttempt, views::testing::TestQueue};

    /// Fails `count` new jobs once, at time 0.
    fn fail_jobs(queue: &mut TestQueue, count: usize, retries: u32) -> FailureRatio {
        let ids = queue.submit_all(&vec![json!({ "kind": "x", "retries": retries }); count]);
        for _ in &ids {
            let claimed = queue.claim(&json!({ "worker": { "id": "w" }, "queues": ["default"], "start": true }));
            queue.finish(&claimed[0], &json!({ "outcome": "failure", "fail_reason": "exit_nonzero", "exit_code": 7 }));
        }
        let examples = ids.into_iter().map(|job| EndedAttempt { at: 0, job, has_failed: true }).collect();
        FailureRatio { queue: "default".into(), failed: count as u64, attempts: count as u64, examples }
    }

    fn warns(queue: &TestQueue, ratio: &FailureRatio, now: u64) -> bool {
        let jobs = ratio.examples.iter().map(|failure| Some(queue.job(failure.job, &[]))).collect();
        is_failing(ratio, 0, &current_failures(ratio, jobs, now))
    }

    #[test]
    fn retrying_jobs_warn_until_at_most_one_is_left() {
        let mut queue = TestQueue::default();
        let ratio = fail_jobs(&mut queue, 3, 5);
        assert!(warns(&queue, &ratio, 100 * FINAL_FAILURE_MS));
        assert_eq!(error_of(queue.rows(), queue.job(JobId(1), &[])).as_deref(), Some("exit code 7"));
        queue.apply(Command::Bury { ids: vec![JobId(1), JobId(2)], reason: None });
        assert!(!warns(&queue, &ratio, 0));
    }

    #[test]
    fn final_failures_warn_only_if_many_and_recent() {
        let mut queue = TestQueue::default();
        let (few, many) = (fail_jobs(&mut queue, 3, 0), fail_jobs(&mut queue, 10, 0));
        assert!(!warns(&queue, &few, 0) && warns(&queue, &many, 0) && !warns(&queue, &many, FINAL_FAILURE_MS));
    }

    #[test]
    fn describe_mixed_errors_names_the_most_common() {
        let errors = ["timeout", "order 7 at 1800000000: 503 Überlastet", "order 12 at 1800000000: 503 Überlastet"];
        let errors = errors.map(str::to_owned).into();
        let failing = FailingQueue { queue: "mail".into(), retrying: 0, failed: 12, attempts: 20, errors };
        assert_eq!(
            failing.describe(),
            "In queue mail, 12 of the last 20 attempts failed. The most common error is: order 7 at 1800000000: 503 \
             Überlastet"
        );
        assert_eq!(failing.stable_error(), "order # at #: 503 Überlastet");
    }
}

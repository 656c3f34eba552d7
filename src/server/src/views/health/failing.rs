//! Finds the functions and queues whose attempts mostly fail, and the error that they fail with. A queue is reported
//! only if its failing functions do not explain its failures.
//!
//! A high ratio alone is not a problem: the jobs may have succeeded or been canceled since. The replicated state
//! decides whether the failures still matter.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_api::{Field, HealthProblemView, JobParts, function_name};
use raftq_core::{State, query::jobs::LiveJobFilter, rows::RowReader};
use raftq_raft::StateView;
use raftq_types::{
    ids::JobId,
    job::{JobState, Status},
};

use super::{
    LISTED_MAX,
    queues::{in_queue, largest_problems},
};
use crate::{
    history::activity::{AttemptSource, FailureRatio},
    views::{
        jobs::{
            error_causes::{Causes, MaskedLine, hide_long_values},
            error_variants::ErrorVariants,
            read,
        },
        read_scope::ReadScope,
    },
};

/// Repeated failures of a single job do not count as an outage.
const JOBS_MIN: u64 = 2;
/// The minimum number of failed attempts for a warning, for retrying jobs and for permanently failed jobs.
const RETRIED_ATTEMPTS_MIN: u64 = 3;
const FINAL_ATTEMPTS_MIN: u64 = 10;
/// How long a permanently failed job counts as a current failure.
const FINAL_FAILURE_MS: u64 = 5 * 60_000;
/// How many queues and functions are examined.
const SOURCES_MAX: usize = 200;
/// How many delayed jobs are examined in total, to divide the retrying jobs of the queues among their functions.
const DELAYED_EXAMINED_MAX: usize = 50_000;

#[derive(Clone, Debug)]
pub struct FailingQueue {
    pub queue: Arc<str>,
    /// Set if only this function of the queue is meant.
    kind: Option<Arc<str>>,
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
    ratios.retain(|ratio| scope.is_none_or(|scope| scope.includes_queue(&ratio.source.queue)));
    if ratios.is_empty() {
        return Vec::new();
    }

    let mut found = Vec::new();
    for (retrying, ratio) in rank_candidates(view, ratios, now).into_iter().take(SOURCES_MAX) {
        let ids: Vec<_> = ratio.examples.iter().map(|failure| failure.job).collect();
        let jobs = read::read_jobs(view, &ids, &[]);
        let examples = current_failures(&ratio, jobs.value, now);
        if is_failing(&ratio, retrying, &examples) {
            found.push((retrying, ratio, examples, jobs.rows));
        }
    }

    let sources: BTreeSet<AttemptSource> = found.iter().map(|(_, ratio, ..)| ratio.source.clone()).collect();
    found.retain(|(_, ratio, examples, _)| !is_explained_by_functions(&ratio.source, examples, &sources));

    let failing = found.into_iter().enumerate().map(|(rank, (retrying, ratio, examples, rows))| {
        let examples = if rank <= LISTED_MAX { examples } else { Vec::new() };
        let errors = examples.into_iter().filter_map(|job| error_of(&*rows, job)).collect();
        let FailureRatio { source: AttemptSource { queue, kind }, failed, attempts, .. } = ratio;
        FailingQueue { queue, kind, retrying, failed, attempts, errors }
    });
    failing.collect()
}

pub fn failing_queue_problems(failing: &[FailingQueue]) -> Vec<HealthProblemView> {
    let found = failing.iter().map(|failing| {
        let problem = in_queue(&failing.queue, HealthProblemView::warning("attempts_failing", failing.describe()));
        let kinds = failing.kind.iter().map(ToString::to_string).collect();
        (failing.retrying as usize, HealthProblemView { kinds, ..problem })
    });
    largest_problems(found.collect(), "queues or functions have mostly failing attempts")
}

/// Returns the ratios that involve enough jobs, each with its number of retrying jobs. The highest number comes first.
fn rank_candidates(view: &StateView, mut ratios: Vec<FailureRatio>, now: u64) -> Vec<(u64, FailureRatio)> {
    let mut candidates: Vec<(u64, FailureRatio)> = view.with_state(|reading| {
        let state = reading.state();
        for ratio in &mut ratios {
            ratio.examples.retain(|failure| failure.at + FINAL_FAILURE_MS > now || state.job(failure.job).is_some());
        }
        let retrying = count_retrying(state, ratios.iter().map(|ratio| &ratio.source.queue).collect());
        ratios.into_iter().map(|ratio| (retrying.get(&ratio.source).copied().unwrap_or(0), ratio)).collect()
    });

    candidates.retain(|(retrying, ratio)| (*retrying).max(ratio.examples.len() as u64) >= JOBS_MIN);
    candidates.sort_by_key(|(retrying, ratio)| Reverse((*retrying, ratio.examples.first().map(|failure| failure.at))));
    candidates
}

/// Counts the retrying jobs of these queues and of their functions. The count of a function can be too low if a queue
/// has very many delayed jobs.
fn count_retrying(state: &State, queues: BTreeSet<&Arc<str>>) -> BTreeMap<AttemptSource, u64> {
    let totals = state.state_counts();
    let examined_max = DELAYED_EXAMINED_MAX / queues.len().max(1);
    let mut counts = BTreeMap::new();

    for queue in queues {
        let total = totals.get(queue).map_or(0, |counts| counts[JobState::Retrying]);
        let delayed = LiveJobFilter { queue: Some(queue), status: Some(Status::Delayed) };
        let ids = if total > 0 { state.ids_before(delayed, JobId(u64::MAX), examined_max) } else { Vec::new() };
        let mut kinds: BTreeMap<&Arc<str>, u64> = BTreeMap::new();
        for job in ids.into_iter().filter_map(|id| state.job(id)).filter(|job| job.state() == JobState::Retrying) {
            *kinds.entry(&job.current_op().kind).or_default() += 1;
        }

        let source = |kind: Option<&Arc<str>>| AttemptSource { queue: Arc::clone(queue), kind: kind.cloned() };
        let has_one_kind = kinds.len() == 1;
        counts.extend(
            kinds.into_iter().map(|(kind, count)| (source(Some(kind)), if has_one_kind { total } else { count })),
        );
        counts.insert(source(None), total);
    }
    counts
}

fn is_explained_by_functions(source: &AttemptSource, examples: &[JobParts], failing: &BTreeSet<AttemptSource>) -> bool {
    let has_failing_function = |details: &JobParts| {
        failing.contains(&AttemptSource { kind: Some(details.job.current_op().kind.clone()), ..source.clone() })
    };
    let has_functions = failing.iter().any(|other| other.queue == source.queue && other.kind.is_some());
    source.kind.is_none() && has_functions && examples.iter().all(has_failing_function)
}

impl FailingQueue {
    /// Returns the most common error with `#` in place of the parts that vary, so that it can serve as a metric label.
    pub fn stable_error(&self) -> String {
        self.most_common_cause().map_or_default(|(_, errors)| hide_long_values(&errors.common_text))
    }

    fn describe(&self) -> String {
        let Self { queue, retrying, failed, attempts, .. } = self;
        let function = self.kind.as_deref().and_then(function_name).map_or_default(|name| format!(" of {name}"));
        let description = if *retrying >= JOBS_MIN {
            format!("In queue {queue}, {retrying} jobs{function} are retrying")
        } else {
            format!("In queue {queue}, {failed} of the last {attempts} attempts{function} failed")
        };
        let Some((count, errors)) = self.most_common_cause() else { return format!("{description}.") };

        let mut text = errors.common_text;
        if let Some(variant) = errors.variants.first().filter(|variant| variant.count > 1) {
            text = format!("{text} ({} of the last {}: {})", variant.count, self.errors.len(), variant.text);
        }
        if count == self.errors.len() {
            format!("{description}: {text}")
        } else {
            format!("{description}. The most common error is: {text}")
        }
    }

    /// Returns how many errors have the most common cause, and their description.
    fn most_common_cause(&self) -> Option<(usize, ErrorVariants)> {
        let masked: Vec<MaskedLine> = self.errors.iter().map(|error| MaskedLine::new(error)).collect();
        let causes = Causes::among(&masked);

        let mut groups: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (error, line) in self.errors.iter().zip(&masked) {
            groups.entry(causes.of(line)).or_default().push(error);
        }

        let (cause, lines) = groups.into_iter().max_by_key(|(_, lines)| lines.len())?;
        Some((lines.len(), ErrorVariants::of(cause, &lines)))
    }
}

/// Returns the examples whose failure still matters. `jobs` has the job of each example, unless it was deleted.
fn current_failures(ratio: &FailureRatio, jobs: Vec<Option<JobParts>>, now: u64) -> Vec<JobParts> {
    let matters = |details: &JobParts, failed_at: u64| match details.job.state() {
        _ if details.job.archived => false,
        JobState::Waiting | JobState::Retrying | JobState::Running => true,
        JobState::Failed => failed_at + FINAL_FAILURE_MS > now,
        JobState::Scheduled | JobState::Succeeded | JobState::OnHold | JobState::Canceled => false,
    };
    let examples = jobs.into_iter().zip(&ratio.examples);
    examples.filter_map(|(job, failure)| job.filter(|job| matters(job, failure.at))).collect()
}

fn is_failing(ratio: &FailureRatio, retrying: u64, examples: &[JobParts]) -> bool {
    // A job whose backoff is over is waiting or running.
    let retried = examples.iter().filter(|details| details.job.state() != JobState::Failed).count() as u64;
    retrying.max(retried) >= JOBS_MIN || ratio.failed >= FINAL_ATTEMPTS_MIN && examples.len() as u64 >= JOBS_MIN
}

fn error_of(rows: &dyn RowReader, mut details: JobParts) -> Option<String> {
    read::load_fields(rows, &mut details, &[Field::ErrorLine]);
    if let Some(line) = details.error_summary() {
        return Some(line.trim().to_owned());
    }
    let attempt = details.last_attempt()?;
    let reason = attempt.fail_reason.as_deref()?;
    Some(attempt.exit_code.map_or_else(|| reason.replace('_', " "), |code| format!("exit code {code}")))
}

#[cfg(test)]
mod tests {
    use raftq_types::command::Command;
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
        let source = AttemptSource { queue: "default".into(), kind: None };
        FailureRatio { source, failed: count as u64, attempts: count as u64, examples }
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
        queue.apply(Command::Hold { ids: vec![JobId(1), JobId(2)], reason: None });
        assert!(!warns(&queue, &ratio, 0));
    }

    #[test]
    fn final_failures_warn_only_if_many_and_recent() {
        let mut queue = TestQueue::default();
        let few = fail_jobs(&mut queue, 3, 0);
        let many = fail_jobs(&mut queue, 10, 0);
        assert!(!warns(&queue, &few, 0));
        assert!(warns(&queue, &many, 0));
        assert!(!warns(&queue, &many, FINAL_FAILURE_MS));
    }

    #[test]
    fn describe_mixed_errors_names_the_most_common() {
        let errors = ["timeout", "order 7 at 1800000000: 503 Überlastet", "order 12 at 1800000000: 503 Überlastet"];
        let errors = errors.map(str::to_owned).into();
        let failing = FailingQueue { queue: "mail".into(), kind: None, retrying: 0, failed: 12, attempts: 20, errors };
        assert_eq!(
            failing.describe(),
            "In queue mail, 12 of the last 20 attempts failed. The most common error is: order # at 1800000000: 503 \
             Überlastet"
        );
        assert_eq!(failing.stable_error(), "order # at #: 503 Überlastet");
    }

    #[test]
    fn describe_varying_status_counts_the_main_variant() {
        let errors = ["status 410", "status 503", "status 503"].map(str::to_owned).into();
        let failing = FailingQueue { queue: "mail".into(), kind: None, retrying: 9, failed: 3, attempts: 3, errors };

        assert_eq!(failing.describe(), "In queue mail, 9 jobs are retrying: status # (2 of the last 3: status 503)");
    }
}

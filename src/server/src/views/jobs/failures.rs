//! The newest failures, grouped by what they have in common.
//!
//! [`Causes`] decides which error lines belong together. Each group includes a selection that a bulk request can use to
//! act on all of its jobs.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use raftq_api::{FailureGroupView, FailureSelector, FailuresResponse, Field, JobParts, attempt_signal};
use raftq_core::{query::jobs::LiveJobFilter, rows::RowReader};
use raftq_raft::StateView;
use raftq_types::{
    fail_reason::{DEPENDENCY, SIGNAL},
    ids::JobId,
    job::{Job, JobState, Status},
};

use super::{
    dependents::{count_blocked, waiters_of},
    error_causes::{Causes, MaskedLine, line_pattern, shorten},
    error_variants::ErrorVariants,
    read::{self, AtIndex},
    select::{IdCursor, JobSelector},
};
use crate::views::stepwise::Stepwise;

/// The scan returns partial results after this many failed jobs or after `SCAN_TIME_MAX`.
const JOBS_MAX: usize = 2_000;
const SCAN_TIME_MAX: Duration = Duration::from_millis(200);
/// The number of jobs read per chunk. The deadline applies only after the first chunk, so that a busy machine still
/// gives a useful response.
const CHUNK: usize = 500;
/// How many older failures of each queue are read if that scan is partial. This has its own `SCAN_TIME_MAX`.
const OLDER_JOBS_PER_QUEUE: usize = 100;
/// How many suspended or delayed jobs are searched for failures that block other jobs, and how many of those are read.
const SUSPENDED_EXAMINED_MAX: usize = 100_000;
const BLOCKING_JOBS_MAX: usize = 500;
/// How many waiters of one failure are searched for a job that the token can see.
const WAITERS_EXAMINED_MAX: usize = 100;
/// How many dependencies all groups together follow to count the jobs that they block.
const EDGES_MAX: usize = 1_000_000;
const GROUPS_MAX: usize = 50;
const QUEUES_MAX: usize = 5;

/// The grouping key: the state, the status, the reason, the exit code, the signal, and the cause in the error line.
type FailureKey<'a> = (JobState, Status, &'a str, Option<i32>, Option<&'a str>, Option<&'a str>);

/// Which failures to group.
pub struct FailureQuery {
    /// The failed jobs, and on request the retrying jobs.
    pub selection: JobSelector,
    /// The same conditions as text, on which each group's selector is based.
    pub conditions: FailureSelector,
    /// The range of failure times to include, in milliseconds since 1970.
    pub within: Range<u64>,
}

struct FailureGrouper<'a> {
    query: &'a FailureQuery,
    /// The failures that other jobs wait for.
    blocking: BTreeSet<JobId>,
    failures: Vec<FailedJob>,
    added: BTreeSet<JobId>,
}

struct FailedJob {
    id: JobId,
    queue: Arc<str>,
    state: JobState,
    status: Status,
    at: u64,
    reason: Box<str>,
    exit_code: Option<i32>,
    signal: Option<Box<str>>,
    signal_number: Option<i32>,
    line: Option<String>,
    masked_line: Option<MaskedLine>,
}

struct FailureGroup<'a> {
    view: FailureGroupView,
    /// The masked text that the error lines share.
    cause: Option<String>,
    lines: Vec<&'a str>,
    is_example_blocking: bool,
    /// The members that have not finished. Finished jobs block nothing.
    live: Vec<JobId>,
}

/// Groups the selected failures. This reads rows, so call it on a blocking thread.
pub fn group_failures(view: &StateView, query: &FailureQuery) -> AtIndex<FailuresResponse> {
    let selection = &query.selection;
    let is_visible = |job: &Job| selection.scope.as_ref().is_none_or(|scope| scope.includes_queue(&job.shape.queue));
    let mut grouper = FailureGrouper { query, blocking: BTreeSet::new(), failures: Vec::new(), added: BTreeSet::new() };

    // A failure that blocks other jobs must be reported even if the scan would not reach it.
    let blocking = grouper.blocking_failures(view, is_visible);
    grouper.blocking.extend(&blocking);
    let blocking = read::read_jobs(view, &blocking, &selection.with_filter_fields(&[]));
    for mut parts in blocking.value.into_iter().flatten() {
        if selection.matches(&*blocking.rows, &mut parts) {
            grouper.add(&*blocking.rows, parts);
        }
    }

    let after = grouper.scan_newest(view);
    if let Some(after) = after.filter(|_| selection.queue.is_none()) {
        grouper.sample_queues(view, after);
    }

    let mut response = grouper.rank(view, is_visible);
    response.after = after.map(|id| id.to_string());
    read::query_state(view, |_| response)
}

impl FailureGrouper<'_> {
    fn blocking_failures(&self, view: &StateView, is_visible: impl Fn(&Job) -> bool) -> Vec<JobId> {
        let selection = &self.query.selection;
        let statuses =
            [Status::Suspended, Status::Delayed].into_iter().filter(|status| selection.includes_status(*status));
        let listings = statuses.map(|status| LiveJobFilter { queue: selection.queue.as_deref(), status: Some(status) });
        let newest = view.select(listings, |state, _, listing| {
            Some(state.ids_before(listing, JobId(u64::MAX), SUSPENDED_EXAMINED_MAX))
        });
        let mut newest = newest.into_iter().flatten();

        let is_wanted = |job: &Job| is_visible(job) && selection.matches_job(job) && self.is_in_time_range(job);
        let mut blocking = Vec::new();
        view.repeat(|state, _| {
            let id = newest.next()?;
            let waiters = || waiters_of(state, id).take(WAITERS_EXAMINED_MAX).filter_map(|waiter| state.job(waiter));
            if state.job(id).is_some_and(is_wanted) && waiters().any(&is_visible) {
                blocking.push(id);
            }
            (blocking.len() < BLOCKING_JOBS_MAX).then_some(())
        });
        blocking
    }

    fn is_in_time_range(&self, job: &Job) -> bool {
        self.query.within.contains(&self.failure_time(job))
    }

    /// A retrying job has no `failed_at`, but its last change is normally its failed attempt.
    fn failure_time(&self, job: &Job) -> u64 {
        job.failed_at().unwrap_or(job.changed_at).0
    }

    /// Adds the newest failures. Returns the newest ID that was not examined, if the scan stopped early.
    fn scan_newest(&mut self, view: &StateView) -> Option<JobId> {
        let mut start = IdCursor::Before(JobId(u64::MAX));
        // The deadline applies only from the second page on, so that every scan makes progress.
        let mut until = None;
        let deadline = Instant::now() + SCAN_TIME_MAX;
        let is_late = |until: Option<Instant>| until.is_some_and(|until| Instant::now() >= until);

        loop {
            let page = self.query.selection.page(view, start, CHUNK, &[]);
            for parts in page.jobs {
                if self.added.len() >= JOBS_MAX || is_late(until) {
                    return Some(parts.job.id);
                }
                self.add(&*page.rows, parts);
            }

            let last = page.next?;
            if is_late(until) {
                return Some(JobId(last.0.saturating_sub(1)));
            }
            start = start.advanced_past(last);
            until = Some(deadline);
        }
    }

    /// Adds some failures of each queue up to the job `newest`, so that a flood in one queue does not hide the others.
    /// The queues with the fewest failures come first, because they are the cheapest to read.
    fn sample_queues(&mut self, view: &StateView, newest: JobId) {
        let mut selection = self.query.selection.clone();
        let mut queues: Vec<(u64, Arc<str>)> = Vec::new();
        for (queue, counts) in view.step(|state, _| state.state_counts()) {
            let failures: u64 = selection.states.iter().map(|state| counts[*state]).sum();
            if failures > 0 && selection.scope.as_ref().is_none_or(|scope| scope.includes_queue(&queue)) {
                queues.push((failures, queue));
            }
        }
        queues.sort_unstable();

        let start = IdCursor::Before(JobId(newest.0.saturating_add(1)));
        let deadline = Instant::now() + SCAN_TIME_MAX;
        for (_, queue) in queues {
            selection.queue = Some(queue.to_string());
            let page = selection.page(view, start, OLDER_JOBS_PER_QUEUE, &[]);
            for parts in page.jobs {
                self.add(&*page.rows, parts);
            }
            if Instant::now() >= deadline {
                break;
            }
        }
    }

    fn add(&mut self, rows: &dyn RowReader, mut parts: JobParts) {
        let job = &parts.job;
        // A parent does not handle the pending undos of its child, which wait for an operator.
        let is_handled_by_parent = job.failure_owner().is_some() && job.pending_undos() == 0;
        // A retry by selection skips these jobs, so a group must not count them.
        let is_handled = is_handled_by_parent || read::is_superseded(rows, job);
        if !self.is_in_time_range(job) || is_handled || !self.added.insert(job.id) {
            return;
        }

        read::load_fields(rows, &mut parts, &[Field::ErrorLine]);
        // A job that was suspended without an attempt has no cause to group by.
        let Some((attempt, reason)) = parts.last_attempt().and_then(|last| Some((last, last.fail_reason.as_ref()?)))
        else {
            return;
        };

        let job = &parts.job;
        let line = parts.error_summary();
        let signal = attempt.error.clone().filter(|_| &**reason == SIGNAL);
        self.failures.push(FailedJob {
            id: job.id,
            queue: Arc::clone(&job.shape.queue),
            state: job.state(),
            status: job.status(),
            at: self.failure_time(job),
            reason: reason.clone(),
            exit_code: attempt.exit_code,
            signal_number: signal.as_ref().and_then(|_| attempt_signal(attempt)),
            // If the command printed no error, the signal alone identifies the failure.
            masked_line: line.as_deref().filter(|line| signal.as_deref() != Some(*line)).map(MaskedLine::new),
            line,
            signal,
        });
    }

    /// Runs after the scan, because the cause of a line depends on the other lines.
    fn group(&self) -> Vec<FailureGroup<'_>> {
        let causes = Causes::among(self.failures.iter().filter_map(|job| job.masked_line.as_ref()));
        let mut groups: BTreeMap<FailureKey<'_>, FailureGroup<'_>> = BTreeMap::new();
        for job in &self.failures {
            let cause = job.masked_line.as_ref().map(|line| causes.of(line));
            let key = (job.state, job.status, &*job.reason, job.exit_code, job.signal.as_deref(), cause);
            groups.entry(key).or_insert_with(|| self.empty_group(job, cause)).add(job, &self.blocking);
        }
        groups.into_values().collect()
    }

    fn empty_group(&self, job: &FailedJob, cause: Option<&str>) -> FailureGroup<'_> {
        let filter = group_filter(&job.reason, job.exit_code, job.signal.as_deref(), cause);
        let view = FailureGroupView {
            select: self.selector(job.state, job.status, &filter),
            state: Some(job.state.into()),
            status: job.status.name().to_owned(),
            fail_reason: job.reason.to_string(),
            exit_code: job.exit_code,
            signal_number: job.signal_number,
            signal: job.signal.as_deref().map(str::to_owned),
            first_at: job.at,
            ..Default::default()
        };
        let cause = cause.map(str::to_owned);
        FailureGroup { view, cause, lines: Vec::new(), is_example_blocking: false, live: Vec::new() }
    }

    /// Narrows the request's conditions to one group.
    fn selector(&self, state: JobState, status: Status, cause: &str) -> FailureSelector {
        let conditions = &self.query.conditions;
        let filter = match &*conditions.filter {
            "" => format!("{cause}{}", self.time_conditions(state)),
            requested => format!("{cause}{} and ({requested})", self.time_conditions(state)),
        };
        FailureSelector {
            state: Some(state.name().to_owned()),
            status: status.name().to_owned(),
            filter,
            ..conditions.clone()
        }
    }

    /// Returns the conditions to append to a group's filter, so that it selects only the jobs that were counted. A job
    /// on hold can have the same status and error, but has no `failed_at`. That excludes it also for the clients that
    /// do not know `state`.
    fn time_conditions(&self, state: JobState) -> String {
        let Range { start, end } = self.query.within;
        let has_failed_at = state == JobState::Failed;
        let field = if has_failed_at { "failed_at" } else { "changed_at" };
        let since = (start > 0).then(|| format!(" and {field} >= {start}"));
        let until = (end < u64::MAX).then(|| format!(" and {field} < {end}"));
        let has_failed = has_failed_at.then(|| " and failed_at != null".to_owned());
        since.or(has_failed).into_iter().chain(until).collect()
    }

    /// Sorts the groups by the number of jobs that they block, and then by size.
    fn rank(self, view: &StateView, is_visible: impl Fn(&Job) -> bool) -> FailuresResponse {
        let unranked = self.group();
        let blocking_groups = view
            .select(unranked.iter(), |state, _, group| group.live.iter().find_map(|id| waiters_of(state, *id).next()));
        let edges_max = EDGES_MAX / blocking_groups.len().max(1);

        let mut response = FailuresResponse::default();
        let mut groups = Vec::new();
        for mut group in unranked {
            let blocked = count_blocked(view, &group.live, edges_max, &is_visible);
            if blocked.is_capped {
                response.blocks_capped = Some(true);
            }
            group.view.blocks = blocked.count;
            groups.push(group);
        }

        let is_root_cause = |group: &FailureGroupView| &*group.fail_reason != DEPENDENCY;
        groups.sort_by_key(|FailureGroup { view, .. }| {
            Reverse((view.blocks, is_root_cause(view), view.count, view.example))
        });

        response.omitted_groups = (groups.len() > GROUPS_MAX).then(|| (groups.len() - GROUPS_MAX) as u64);
        groups.truncate(GROUPS_MAX);
        response.groups = groups.into_iter().map(FailureGroup::into_view).collect();
        response
    }
}

impl<'a> FailureGroup<'a> {
    fn add(&mut self, job: &'a FailedJob, blocking: &BTreeSet<JobId>) {
        let view = &mut self.view;
        view.count += 1;
        view.first_at = view.first_at.min(job.at);
        view.last_at = view.last_at.max(job.at);
        if view.queues.len() < QUEUES_MAX
            && let Err(position) = view.queues.binary_search_by(|queue| queue.as_str().cmp(&job.queue))
        {
            view.queues.insert(position, job.queue.to_string());
        }
        if !job.status.is_final() {
            self.live.push(job.id);
        }
        self.lines.extend(job.line.as_deref());

        let is_blocking = blocking.contains(&job.id);
        if (is_blocking, job.id.0) > (self.is_example_blocking, view.example) {
            self.is_example_blocking = is_blocking;
            view.example = job.id.0;
            view.error_line = job.line.as_deref().map(shorten);
        }
    }

    fn into_view(mut self) -> FailureGroupView {
        let errors = self.cause.map(|cause| ErrorVariants::of(&cause, &self.lines));
        if let Some(errors) = errors.filter(|errors| Some(&errors.common_text) != self.view.error_line.as_ref()) {
            self.view.common_text = Some(errors.common_text);
            self.view.variants = errors.variants;
        }
        self.view
    }
}

/// In a filter string, only quotes and backslashes need escaping.
pub fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Builds the `filter` expression that selects a group's jobs.
fn group_filter(reason: &str, exit_code: Option<i32>, signal: Option<&str>, line: Option<&str>) -> String {
    let code = exit_code.map_or_else(|| "null".to_owned(), |code| code.to_string());
    let line = match (line, signal) {
        (None, Some(signal)) => format!("error_line = {}", quoted(signal)),
        (None, None) => "error_line = null".to_owned(),
        (Some(line), None) => format!("error_line =~ {}", quoted(&line_pattern(line))),
        (Some(line), Some(signal)) => {
            format!("ops.history.error = {} and error_line =~ {}", quoted(signal), quoted(&line_pattern(line)))
        }
    };
    format!("fail_reason = {} and exit_code = {code} and {line}", quoted(reason))
}

#[cfg(test)]
mod tests {
    use raftq_api::Filter;

    use super::*;

    fn normalize_line(line: &str) -> String {
        let masked = MaskedLine::new(line);
        Causes::among([&masked]).of(&masked).to_owned()
    }

    #[test]
    fn lines_differing_in_numbers_share_a_group() {
        let line = "17:02 job 4711 (\"x\\y\"): refused by 10.0.0.3";
        assert_eq!(normalize_line(line), "0:0 job 0 (\"x\\y\"): refused by 0.0.0.0");
        let filter = Filter::parse(&group_filter("exit_nonzero", Some(3), None, Some(&normalize_line(line)))).unwrap();
        let fits = |line: &str| {
            filter.fits(&serde_json::json!({ "fail_reason": "exit_nonzero", "exit_code": 3, "error_line": line }))
        };
        assert!(fits(line));
        assert!(fits("9:59 job 2 (\"x\\y\"): refused by 10.0.0.17"));
        assert!(!fits("9:59 job 2 (\"x\\y\"): accepted by 10.0.0.17"));
    }

    #[test]
    fn signals_are_distinguished() {
        let job = |signal: &str, line: &str| serde_json::json!({ "fail_reason": "signal", "exit_code": null, "error_line": line, "ops": [{ "history": [{ "error": signal }] }] });
        let killed = "ended by signal 9";
        let crashed = "ended by signal 11";
        let silent = Filter::parse(&group_filter(SIGNAL, None, Some(killed), None)).unwrap();
        assert!(silent.fits(&job(killed, killed)));
        assert!(!silent.fits(&job(crashed, crashed)));
        let loud = Filter::parse(&group_filter(SIGNAL, None, Some(killed), Some("part 0"))).unwrap();
        assert!(loud.fits(&job(killed, "part 7")));
        assert!(!loud.fits(&job(crashed, "part 7")));
    }

    /// A stack trace is indented with tabs, and a colored message has escape characters.
    #[test]
    fn group_filter_matches_any_line() {
        let long = format!("job 7 {}", "x".repeat(200));
        let numbers = "1.".repeat(100);
        for line in ["\tat com.x.Y(Y.java:12)", "\u{1b}[31mfailed\u{1b}[0m at 3", "ends with \\", &long, &numbers] {
            let filter = group_filter("exit_nonzero", Some(1), None, Some(&normalize_line(line)));
            let filter = Filter::parse(&filter).unwrap_or_else(|error| panic!("{filter}: {error:?}"));
            let job = serde_json::json!({ "fail_reason": "exit_nonzero", "exit_code": 1, "error_line": line });
            assert!(filter.fits(&job), "{line}");
        }
        assert_eq!(
            normalize_line(&long),
            normalize_line(&long.replace('7', "123456")),
            "one group, whatever the number's length"
        );
    }
}

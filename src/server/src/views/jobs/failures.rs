//! The newest failures, grouped by what they have in common.
//!
//! Jobs that fail for the same reason print almost the same error, apart from numbers such as IDs, times and ports.
//! Grouping therefore ignores digits in the last line of the error, except for a signal number. Each group includes a
//! selection that a bulk request can use to act on all of its jobs.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::{Duration, Instant},
};

use raftq_api::{FailureGroupView, FailureSelector, FailuresResponse, Field, JobDetails, attempt_signal};
use raftq_core::{State, query::jobs::LiveJobFilter, rows::RowReader};
use raftq_raft::StateView;
use raftq_types::{
    fail_reason::SIGNAL,
    ids::JobId,
    job::{Job, Status},
};

use super::{
    dependents::{count_blocked, waiters_of},
    read::{self, AtIndex},
    select::{IdCursor, JobSelector},
};
use crate::views::read_scope::ReadScope;

/// The scan returns partial results after this many failed jobs or after `SCAN_TIME_MAX`.
const JOBS_MAX: usize = 2_000;
const SCAN_TIME_MAX: Duration = Duration::from_millis(200);
/// The number of jobs read per chunk. Attempts can be large, and the deadline is checked between chunks.
const CHUNK: usize = 50;
/// The deadline applies only after this many chunks, so that a busy machine still gives a useful response.
const CHUNKS_MIN: usize = 10;
/// How many suspended jobs are searched for failures that block other jobs, and how many of those are read.
const SUSPENDED_EXAMINED_MAX: usize = 100_000;
const BLOCKING_JOBS_MAX: usize = 500;
/// How many dependencies all groups together follow to count the jobs that they block.
const EDGES_MAX: usize = 1_000_000;
const GROUPS_MAX: usize = 50;
const QUEUES_MAX: usize = 5;
/// The length of the line prefix that must match, after each number is replaced by `0`.
const LINE_CHARS_MAX: usize = 160;

/// The grouping key: status, reason, exit code, signal, and the error line with each number replaced by `0`.
type FailureKey = (Status, Box<str>, Option<i32>, Option<Box<str>>, Option<String>);

struct FailureGrouper<'a> {
    /// The range of failure times to include, in milliseconds since 1970.
    within: &'a Range<u64>,
    /// Whether all members can evaluate a filter on `failed_at`.
    can_filter_failed_at: bool,
    groups: BTreeMap<FailureKey, FailureGroup>,
    added: BTreeSet<JobId>,
}

struct FailureGroup {
    view: FailureGroupView,
    /// The members that wait for a retry. Finished jobs block nothing.
    live: Vec<JobId>,
}

/// Groups the jobs that failed `within` a range of milliseconds since 1970. This reads rows, so call it on a blocking
/// thread.
pub fn group_failures(view: &StateView, scope: Option<&ReadScope>, within: &Range<u64>) -> AtIndex<FailuresResponse> {
    let is_visible = |job: &Job| scope.is_none_or(|scope| scope.includes_queue(&job.shape.queue));
    let can_filter_failed_at = view.with_state(|reading| reading.state().level().rules().independent_wait_facts);
    let mut grouper = FailureGrouper { within, can_filter_failed_at, groups: BTreeMap::new(), added: BTreeSet::new() };
    // A failure that blocks other jobs must be reported even if the scan would not reach it.
    let blocking =
        read::query_state(view, |state| blocking_failures(state, |job| is_visible(job) && grouper.covers(job)));
    let blocking = read::read_jobs(view, &blocking.value, &[]);
    blocking.value.into_iter().flatten().for_each(|parts| grouper.add(&*blocking.rows, parts));
    let after = grouper.scan_newest(view, scope);
    read::query_state(view, |state| FailuresResponse { groups: grouper.rank(state, is_visible), after })
}

fn blocking_failures(state: &State, is_wanted: impl Fn(&Job) -> bool) -> Vec<JobId> {
    let suspended = LiveJobFilter { queue: None, status: Some(Status::Buried) };
    let newest = state.ids_before(suspended, JobId(u64::MAX), SUSPENDED_EXAMINED_MAX).into_iter();
    let wanted = newest.filter(|id| state.job(*id).is_some_and(&is_wanted));
    wanted.filter(|id| waiters_of(state, *id).next().is_some()).take(BLOCKING_JOBS_MAX).collect()
}

impl FailureGrouper<'_> {
    fn covers(&self, job: &Job) -> bool {
        job.has_failed() && self.within.contains(&self.failure_time(job))
    }

    fn failure_time(&self, job: &Job) -> u64 {
        job.failed_at().filter(|_| self.can_filter_failed_at).unwrap_or(job.changed_at).0
    }

    /// Adds the newest failures. Returns the newest ID that was not examined, if the scan stopped early.
    fn scan_newest(&mut self, view: &StateView, scope: Option<&ReadScope>) -> Option<String> {
        let statuses = [Status::Error, Status::Buried].into();
        let selection = JobSelector { statuses, scope: scope.cloned(), ..JobSelector::default() };
        let (mut start, until, mut chunks) = (IdCursor::Before(JobId(u64::MAX)), Instant::now() + SCAN_TIME_MAX, 0);
        loop {
            let page = selection.page(view, start, CHUNK, &[]);
            page.jobs.into_iter().for_each(|parts| self.add(&*page.rows, parts));
            let last = page.next?;
            chunks += 1;
            if self.added.len() >= JOBS_MAX || chunks >= CHUNKS_MIN && Instant::now() >= until {
                return Some(last.0.saturating_sub(1).to_string());
            }
            start = start.advanced_past(last);
        }
    }

    fn add(&mut self, rows: &dyn RowReader, mut parts: JobDetails) {
        if !self.covers(&parts.job) || !self.added.insert(parts.job.id) {
            return;
        }
        read::load_fields(rows, &mut parts, &[Field::ErrorLine]);
        // A job that was buried without an attempt has no cause to group by.
        let Some((attempt, reason)) = parts.last_attempt().and_then(|last| Some((last, last.fail_reason.as_ref()?)))
        else {
            return;
        };
        let (job, line, at) = (&parts.job, parts.error_summary(), self.failure_time(&parts.job));
        let signal = attempt.error.clone().filter(|_| &**reason == SIGNAL);
        // If the command printed no error, the signal alone identifies the failure.
        let pattern = line.as_deref().filter(|line| signal.as_deref() != Some(*line)).map(normalize_line);
        let key = (job.status(), reason.clone(), attempt.exit_code, signal.clone(), pattern.clone());
        if !self.groups.contains_key(&key) {
            let status = job.status().name().to_owned();
            let cause = group_filter(reason, attempt.exit_code, signal.as_deref(), pattern.as_deref());
            let view = FailureGroupView {
                select: FailureSelector { status: status.clone(), filter: cause + &self.time_conditions() },
                status,
                fail_reason: reason.to_string(),
                exit_code: attempt.exit_code,
                signal_number: signal.as_ref().and_then(|_| attempt_signal(attempt)),
                signal: signal.map(Into::into),
                first_at: at,
                ..FailureGroupView::default()
            };
            self.groups.insert(key.clone(), FailureGroup { view, live: Vec::new() });
        }
        self.groups.get_mut(&key).expect("the group was just inserted").add(job, line.as_deref(), at);
    }

    /// Returns the conditions to append to a group's filter, so that it selects only the jobs that were counted. A job
    /// on hold can have the same status and error, but has no `failed_at`.
    fn time_conditions(&self) -> String {
        let Range { start, end } = *self.within;
        let field = if self.can_filter_failed_at { "failed_at" } else { "changed_at" };
        let since = (start > 0).then(|| format!(" and {field} >= {start}"));
        let until = (end < u64::MAX).then(|| format!(" and {field} < {end}"));
        let has_failed = self.can_filter_failed_at.then(|| " and failed_at != null".to_owned());
        since.or(has_failed).into_iter().chain(until).collect()
    }

    /// Sorts the groups by the number of jobs that they block, and then by size.
    fn rank(self, state: &State, is_visible: impl Fn(&Job) -> bool) -> Vec<FailureGroupView> {
        let blocks_any = |group: &&FailureGroup| group.live.iter().any(|id| waiters_of(state, *id).next().is_some());
        let edges_max = EDGES_MAX / self.groups.values().filter(blocks_any).count().max(1);
        let with_blocks = |FailureGroup { view, live }| FailureGroupView {
            blocks: count_blocked(state, &live, edges_max, &is_visible),
            ..view
        };
        let mut groups: Vec<FailureGroupView> = self.groups.into_values().map(with_blocks).collect();
        groups.sort_by_key(|group| Reverse((group.blocks, group.count, group.example)));
        groups.truncate(GROUPS_MAX);
        groups
    }
}

impl FailureGroup {
    fn add(&mut self, job: &Job, line: Option<&str>, at: u64) {
        let view = &mut self.view;
        view.count += 1;
        (view.first_at, view.last_at) = (view.first_at.min(at), view.last_at.max(at));
        if job.id.0 > view.example {
            view.example = job.id.0;
            view.error_line = line.map(|line| line.chars().take(LINE_CHARS_MAX).collect());
        }
        if view.queues.len() < QUEUES_MAX
            && let Err(position) = view.queues.binary_search_by(|queue| queue.as_str().cmp(&job.shape.queue))
        {
            view.queues.insert(position, job.shape.queue.to_string());
        }
        self.live.extend(job.awaits_retry().then_some(job.id));
    }
}

/// The beginning of the line, with `0` for each number.
fn normalize_line(line: &str) -> String {
    let mut is_number = false;
    let normalized = line.chars().filter_map(|letter| {
        let is_first = !std::mem::replace(&mut is_number, letter.is_ascii_digit());
        if letter.is_ascii_digit() { is_first.then_some('0') } else { Some(letter) }
    });
    normalized.take(LINE_CHARS_MAX).collect()
}

/// Builds the `filter` expression that selects a group's jobs. In a filter string, only quotes and backslashes need
/// escaping.
fn group_filter(reason: &str, exit_code: Option<i32>, signal: Option<&str>, line: Option<&str>) -> String {
    let quoted = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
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

/// A regular expression for lines that begin like this, whatever their numbers.
fn line_pattern(plain: &str) -> String {
    let escaped = plain.split('0').map(regex::escape).collect::<Vec<_>>().join("[0-9]+");
    let end = if plain.chars().count() < LINE_CHARS_MAX { "$" } else { "" };
    format!("^{escaped}{end}")
}

#[cfg(test)]
mod tests {
    use raftq_api::Filter;

    use super::*;

    #[test]
    fn lines_differing_in_numbers_share_a_group() {
        let line = "17:02 job 4711 (\"x\\y\"): refused by 10.0.0.3";
        assert_eq!(normalize_line(line), "0:0 job 0 (\"x\\y\"): refused by 0.0.0.0");
        let filter = Filter::parse(&group_filter("exit_nonzero", Some(3), None, Some(&normalize_line(line))))
            .expect("an expression");
        let fits = |line: &str| {
            filter.fits(&serde_json::json!({ "fail_reason": "exit_nonzero", "exit_code": 3, "error_line": line }))
        };
        assert!(fits(line) && fits("9:59 job 2 (\"x\\y\"): refused by 10.0.0.17"));
        assert!(!fits("9:59 job 2 (\"x\\y\"): accepted by 10.0.0.17"));
    }

    #[test]
    fn signals_are_distinguished() {
        let job = |signal: &str, line: &str| serde_json::json!({ "fail_reason": "signal", "exit_code": null, "error_line": line, "ops": [{ "history": [{ "error": signal }] }] });
        let (killed, crashed) = ("ended by signal 9", "ended by signal 11");
        let silent = Filter::parse(&group_filter(SIGNAL, None, Some(killed), None)).expect("an expression");
        assert!(silent.fits(&job(killed, killed)) && !silent.fits(&job(crashed, crashed)));
        let loud = Filter::parse(&group_filter(SIGNAL, None, Some(killed), Some("part 0"))).expect("an expression");
        assert!(loud.fits(&job(killed, "part 7")) && !loud.fits(&job(crashed, "part 7")));
    }

    /// A stack trace is indented with tabs, and a colored message has escape characters.
    #[test]
    fn group_filter_matches_any_line() {
        let long = format!("job 7 {}", "x".repeat(200));
        for line in ["\tat com.x.Y(Y.java:12)", "\u{1b}[31mfailed\u{1b}[0m at 3", "ends with \\", &long] {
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

//! The newest failures, grouped by what they have in common.
//!
//! Jobs that fail for the same reason print almost the same error, apart from numbers such as IDs, times and ports.
//! Grouping therefore ignores digits in the last line of the error, except for a signal number. Each group includes a
//! selection that a bulk request can use to act on all of its jobs.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use raftq_api::{Field, JobParts, StatusName};
use raftq_raft::StateView;
use raftq_types::{
    ids::{JobId, WallMs},
    job::{Hold, Status},
};
use serde::Serialize;

use super::{
    read::{self, AtIndex},
    select::{IdCursor, JobSelector},
};
use crate::views::read_scope::ReadScope;

/// The scan returns partial results after this many failed jobs or after `SCAN_TIME_MAX`.
const JOBS_MAX: usize = 2_000;
const SCAN_TIME_MAX: Duration = Duration::from_millis(200);
/// The number of jobs read per chunk. Attempts can be large, and the deadline is checked between chunks.
const CHUNK: usize = 50;
const GROUPS_MAX: usize = 50;
const QUEUES_MAX: usize = 5;
/// The length of the line prefix that must match, after each number is replaced by `0`.
const LINE_CHARS_MAX: usize = 160;
/// The failure reason of a command terminated by a signal that raftq did not send.
const SIGNAL: &str = "signal";

/// The grouping key: status, reason, exit code, signal, and the error line with each number replaced by `0`.
type FailureKey = (Status, Box<str>, Option<i32>, Option<Box<str>>, Option<String>);

#[derive(Serialize)]
pub struct FailureReport {
    /// The largest first.
    groups: Vec<FailureGroup>,
    /// Failed jobs up to this ID were not examined. `null` if the scan was complete.
    after: Option<String>,
}

#[derive(Serialize)]
struct FailureGroup {
    count: u64,
    status: StatusName,
    fail_reason: Box<str>,
    exit_code: Option<i32>,
    /// For example, `ended by signal 9`.
    #[serde(skip_serializing_if = "Option::is_none")]
    signal: Option<Box<str>>,
    /// The last line of the newest job's standard error.
    error_line: Option<String>,
    /// The first few queues that the jobs belong to.
    queues: BTreeSet<Arc<str>>,
    /// The newest job.
    example: JobId,
    first_at: WallMs,
    last_at: WallMs,
    /// For `POST /v1/jobs/bulk` and `GET /v1/jobs`.
    select: GroupSelector,
}

#[derive(Serialize)]
struct GroupSelector {
    status: StatusName,
    filter: String,
}

/// Groups the jobs that failed `within` a range of milliseconds since 1970. This reads rows, so call it on a blocking
/// thread.
pub fn group_failures(view: &StateView, sight: Option<ReadScope>, within: &Range<u64>) -> AtIndex<FailureReport> {
    let statuses = [Status::Error, Status::Buried].into();
    let selection = JobSelector { statuses, sight, ..JobSelector::default() };
    let (mut kinds, mut index, mut found) = (BTreeMap::new(), 0, 0);
    let (mut start, until) = (IdCursor::Before(JobId(u64::MAX)), Instant::now() + SCAN_TIME_MAX);
    let after = loop {
        let page = selection.page(view, start, CHUNK, &[]);
        index = page.index.max(index);
        found += page.jobs.len();
        for mut parts in page.jobs {
            if !within.contains(&parts.job.changed_at.0) {
                continue;
            }
            read::load_fields(&*page.rows, &mut parts, &[Field::ErrorLine]);
            add_to_group(&mut kinds, &parts);
        }
        match page.next {
            Some(last) if found < JOBS_MAX && Instant::now() < until => start = start.advanced_past(last),
            last => break last.map(|id| id.0.saturating_sub(1).to_string()),
        }
    };
    let mut groups: Vec<FailureGroup> = kinds.into_values().collect();
    groups.sort_by_key(|group| std::cmp::Reverse((group.count, group.example)));
    groups.truncate(GROUPS_MAX);
    let during = time_conditions(within);
    groups.iter_mut().for_each(|group| group.select.filter.push_str(&during));
    AtIndex { index, value: FailureReport { groups, after } }
}

fn add_to_group(kinds: &mut BTreeMap<FailureKey, FailureGroup>, parts: &JobParts) {
    // A job has not failed if it was buried without an attempt or is too large for every worker.
    let Some(attempt) = parts.last_attempt().filter(|_| parts.job.hold != Hold::Unserved) else { return };
    let Some(reason) = &attempt.fail_reason else { return };
    let line = parts.error_line();
    let signal = attempt.error.clone().filter(|_| &**reason == SIGNAL);
    // If the command printed no error, the signal alone identifies the failure.
    let plain = line.filter(|line| signal.as_deref() != Some(*line)).map(normalize_line);
    let (status, at) = (parts.job.status(), parts.job.changed_at);
    let kind = (status, reason.clone(), attempt.exit_code, signal.clone(), plain.clone());
    let group = kinds.entry(kind).or_insert_with(|| FailureGroup {
        count: 0,
        status: StatusName(status),
        fail_reason: reason.clone(),
        exit_code: attempt.exit_code,
        select: GroupSelector {
            status: StatusName(status),
            filter: group_filter(reason, attempt.exit_code, signal.as_deref(), plain.as_deref()),
        },
        signal,
        error_line: line.map(|line| line.chars().take(LINE_CHARS_MAX).collect()),
        queues: BTreeSet::new(),
        example: parts.job.id,
        first_at: at,
        last_at: at,
    });
    group.count += 1;
    group.first_at = group.first_at.min(at);
    group.last_at = group.last_at.max(at);
    if group.queues.len() < QUEUES_MAX {
        group.queues.insert(parts.job.shape.queue.clone());
    }
}

/// The beginning of the line, with `0` for each number.
fn normalize_line(line: &str) -> String {
    let mut is_number = false;
    let kept = line.chars().filter_map(|letter| {
        let is_first = !std::mem::replace(&mut is_number, letter.is_ascii_digit());
        if letter.is_ascii_digit() { is_first.then_some('0') } else { Some(letter) }
    });
    kept.take(LINE_CHARS_MAX).collect()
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

/// Returns the time conditions to append to a group's filter, so that it selects only the jobs that were counted.
fn time_conditions(within: &Range<u64>) -> String {
    let since = (within.start > 0).then(|| format!(" and changed_at >= {}", within.start));
    let until = (within.end < u64::MAX).then(|| format!(" and changed_at < {}", within.end));
    since.into_iter().chain(until).collect()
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

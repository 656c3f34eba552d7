//! The queue's history as observed by this node over the last hour, day, week and year.
//!
//! A task samples the replicated counters every few seconds. The history is not replicated, but a file (`persist`)
//! preserves it across restarts. The node records nothing while it can't confirm that it is up to date, because the
//! missed activity would later appear as a spike. These gaps are filled from other nodes when the history is requested.
//!
//! [`activity`] is a separate, more detailed record of the attempts in each queue.

pub mod activity;
mod backfill;
mod persist;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use raftq_api::HistoryResponse;
use raftq_common::{clock::Clock, sync::Mutex};
use raftq_core::{State, query::jobs::LiveJobFilter};
use raftq_raft::{AppliedBatch, Consistency, Node};
use raftq_types::{
    applied::{Effect, ScheduleEvent},
    ids::{JobId, WallMs},
    job::Status,
    schedule::SlotOutcome,
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::views::jobs::read::query_state;
use crate::waiters::Waiters;

pub use persist::delete_history;

/// The hour has one point per sample. A point of the day merges 30 samples, a point of the week merges 180, and the
/// year has one point per UTC day.
const STEP_MS: u64 = 10_000;
const DAY_STEP_MS: u64 = 300_000;
const WEEK_STEP_MS: u64 = 1_800_000;
const YEAR_STEP_MS: u64 = 86_400_000;
const HOUR_POINTS: usize = 360;
const DAY_POINTS: usize = 288;
const WEEK_POINTS: usize = 336;
const YEAR_POINTS: usize = 366;
/// The timeout for reading a sample.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// How many jobs are examined to find the longest-waiting job, which is almost always among the lowest IDs in its
/// queue.
const EXAMINED_MAX: usize = 1_000;
/// How many recent jobs are retained per schedule.
const RECENT_JOBS: usize = 20;
/// The window over which a queue's rate is measured.
const RATE_MINUTES: usize = 10;
const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
/// How often the file is written while the queue is idle.
const IDLE_PERSIST_INTERVAL_MS: u64 = 10 * MINUTE_MS;

pub struct History {
    data_dir: PathBuf,
    /// Held briefly, and never across an await.
    inner: Mutex<HistoryState>,
}

struct HistoryState {
    since: Option<u64>,
    hour: Series,
    day: Series,
    week: Series,
    year: Series,
    /// Oldest first.
    schedules: BTreeMap<Arc<str>, BTreeSet<JobId>>,
    /// The total number of finished jobs per queue, sampled once per minute.
    ended: VecDeque<(u64, BTreeMap<Arc<str>, u64>)>,
    /// The newest point at the time the file was last written.
    written: HistoryPoint,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryRange {
    Hour,
    Day,
    Week,
    Year,
}

/// The points of a range, oldest first.
#[derive(Clone, Debug)]
struct Series {
    step_ms: u64,
    max: usize,
    points: VecDeque<HistoryPoint>,
    /// Gaps before this time have been filled as far as other nodes could.
    filled_until: u64,
}

/// The activity and the peak backlog during one step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryPoint {
    /// The end of the step, in milliseconds since 1970.
    pub at: u64,
    pub submitted: u64,
    pub succeeded: u64,
    pub failed: u64,
    pub waiting: u64,
    /// How long the oldest waiting job has waited.
    pub oldest_ms: u64,
    /// The newest job's id.
    pub last_job: u64,
}

impl History {
    /// Loads the stored history from the data directory.
    pub fn open(data_dir: &Path, now: u64) -> Self {
        let persist::HistoryFile { since, hour, day, week, year, schedules } =
            persist::HistoryFile::read(data_dir, now);
        let series = |step_ms, max, points| Series { step_ms, max, points, filled_until: 0 };
        let hour = series(STEP_MS, HOUR_POINTS, hour);
        let day = series(DAY_STEP_MS, DAY_POINTS, day);
        let mut week = series(WEEK_STEP_MS, WEEK_POINTS, week);
        let mut year = series(YEAR_STEP_MS, YEAR_POINTS, year);

        // Older versions stored only one day.
        for longer in [&mut week, &mut year] {
            if longer.points.is_empty() {
                day.points.iter().for_each(|point| longer.add(*point));
            }
        }

        let inner = HistoryState {
            since,
            hour,
            day,
            week,
            year,
            schedules,
            ended: VecDeque::new(),
            written: HistoryPoint::default(),
        };
        Self { data_dir: data_dir.to_owned(), inner: Mutex::new(inner) }
    }

    pub fn range(&self, range: HistoryRange) -> HistoryResponse {
        let mut inner = self.inner.lock();
        let since = inner.since;
        let series = inner.series(range);
        let mut response = HistoryResponse { since, step_ms: series.step_ms, ..HistoryResponse::default() };
        for point in &series.points {
            response.at.push(point.at);
            response.submitted.push(point.submitted);
            response.succeeded.push(point.succeeded);
            response.failed.push(point.failed);
            response.waiting.push(point.waiting);
            response.oldest_ms.push(point.oldest_ms);
            response.last_job.push(point.last_job);
        }
        response
    }

    fn begin(&self, at: u64) {
        self.inner.lock().since.get_or_insert(at);
    }

    fn add(&self, point: HistoryPoint) {
        let mut inner = self.inner.lock();
        inner.hour.add(point);
        inner.day.add(point);
        inner.week.add(point);
        inner.year.add(point);
    }

    /// Records the jobs that schedules submitted.
    pub fn record_scheduled_jobs(&self, batch: &AppliedBatch) {
        for effect in batch.entries.iter().flat_map(|entry| &entry.effects) {
            if let Effect::Schedule { name, news: ScheduleEvent::Taken(taken), .. } = effect
                && let SlotOutcome::Submitted(job) = taken.outcome
            {
                self.inner.lock().record_job(name, job);
            }
        }
    }

    /// Returns a schedule's recent jobs, oldest first. `last` may have been triggered manually between two slots.
    pub fn recent_jobs(&self, schedule: &Arc<str>, last: Option<JobId>) -> Vec<JobId> {
        let mut inner = self.inner.lock();
        last.into_iter().for_each(|job| inner.record_job(schedule, job));
        inner.schedules.get(schedule).into_iter().flatten().copied().collect()
    }

    /// Returns the queue's finished jobs per hour, extrapolated from the last few minutes. `ended` is the current
    /// total.
    pub fn finished_per_hour(&self, queue: &str, ended: u64, now: u64) -> Option<u64> {
        let inner = self.inner.lock();
        let (since, before) = inner.ended.front()?;
        let time_ms = now.checked_sub(*since).filter(|time| *time >= MINUTE_MS)?;
        Some(ended.saturating_sub(before.get(queue).copied().unwrap_or(0)) * HOUR_MS / time_ms)
    }

    fn is_minute_over(&self, now: u64) -> bool {
        self.inner.lock().ended.back().is_none_or(|(at, _)| now >= at + MINUTE_MS)
    }

    fn record_finished(&self, now: u64, ended: BTreeMap<Arc<str>, u64>) {
        let mut inner = self.inner.lock();
        inner.ended.push_back((now, ended));
        if inner.ended.len() > RATE_MINUTES {
            inner.ended.pop_front();
        }
    }

    /// Records each schedule's last job and drops deleted schedules. `known` must be sorted by name.
    fn sync_schedules(&self, known: &[(Arc<str>, Option<JobId>)]) {
        let mut inner = self.inner.lock();
        for (name, last) in known {
            last.iter().for_each(|job| inner.record_job(name, *job));
        }
        if inner.schedules.len() > known.len() {
            inner.schedules.retain(|name, _| known.binary_search_by(|(other, _)| other.cmp(name)).is_ok());
        }
    }

    /// Writes the history file. While the queue is idle, it writes only every `IDLE_PERSIST_INTERVAL_MS` and at
    /// shutdown.
    async fn persist(&self, is_end: bool) {
        let file = {
            let mut inner = self.inner.lock();
            let Some(last) = inner.hour.points.back().copied() else { return };
            let is_quiet = HistoryPoint { at: inner.written.at, ..last } == inner.written
                && last.submitted + last.succeeded + last.failed == 0;
            if is_quiet && !is_end && last.at < inner.written.at + IDLE_PERSIST_INTERVAL_MS {
                return;
            }

            inner.written = last;
            persist::HistoryFile {
                since: inner.since,
                hour: inner.hour.points.clone(),
                day: inner.day.points.clone(),
                week: inner.week.points.clone(),
                year: inner.year.points.clone(),
                schedules: inner.schedules.clone(),
            }
        };

        let data_dir = self.data_dir.clone();
        // `write` logs its own failures.
        drop(tokio::task::spawn_blocking(move || file.write(&data_dir)).await);
    }
}

impl HistoryState {
    fn series(&mut self, range: HistoryRange) -> &mut Series {
        match range {
            HistoryRange::Hour => &mut self.hour,
            HistoryRange::Day => &mut self.day,
            HistoryRange::Week => &mut self.week,
            HistoryRange::Year => &mut self.year,
        }
    }

    fn record_job(&mut self, schedule: &Arc<str>, job: JobId) {
        let jobs = self.schedules.entry(Arc::clone(schedule)).or_default();
        // Jobs can arrive out of order or twice: the state can show the last job before earlier entries are reported,
        // and a restarted node reapplies entries.
        jobs.insert(job);
        if jobs.len() > RECENT_JOBS {
            jobs.pop_first();
        }
    }
}

impl Series {
    /// Adds a point, merging it into the last point if both fall in the same step.
    fn add(&mut self, point: HistoryPoint) {
        let end = point.at.next_multiple_of(self.step_ms);
        match self.points.back_mut().filter(|last| last.at.next_multiple_of(self.step_ms) == end) {
            Some(last) => {
                *last = HistoryPoint {
                    submitted: last.submitted + point.submitted,
                    succeeded: last.succeeded + point.succeeded,
                    failed: last.failed + point.failed,
                    waiting: last.waiting.max(point.waiting),
                    oldest_ms: last.oldest_ms.max(point.oldest_ms),
                    ..point
                }
            }
            None => self.points.push_back(point),
        }
        if self.points.len() > self.max {
            self.points.pop_front();
        }
    }
}

/// A sample of the monotonic counters.
#[derive(Clone, Copy)]
struct CounterSample {
    /// A restore or a recovery starts a new cluster and advances `submitted` without any submissions.
    cluster: Option<u128>,
    submitted: u64,
    succeeded: u64,
    failed: u64,
}

/// Records a point every few seconds until `stop` is canceled.
pub async fn run(node: Node, waiters: Arc<Waiters>, history: Arc<History>, stop: CancellationToken) {
    let mut before = None;
    loop {
        before = record_sample(&node, &waiters, &history, before).await;
        history.persist(false).await;
        let rest = STEP_MS - Clock::system().wall_ms() % STEP_MS;
        tokio::select! {
            () = stop.cancelled() => return history.persist(true).await,
            () = tokio::time::sleep(Duration::from_millis(rest)) => {}
        }
    }
}

/// Records the changes since `before`. Returns the new counters, or `None` if this node can't confirm that it is up to
/// date.
async fn record_sample(
    node: &Node,
    waiters: &Waiters,
    history: &History,
    before: Option<CounterSample>,
) -> Option<CounterSample> {
    let view = node.view(Consistency::Linearizable, 0, Instant::now() + READ_TIMEOUT).await.ok()?;
    let at = node.clock().wall_ms();
    let failed = waiters.events.failed_job_count();
    let cluster = node.cluster().map(|cluster| cluster.0);
    let is_minute_over = history.is_minute_over(at);

    let (now, backlog, finished, schedules) = query_state(&view, |state| {
        let counters = state.counters();
        let now = CounterSample { cluster, submitted: counters.last_job.0, succeeded: counters.ends.success, failed };
        let backlog = sample_backlog(state, at);
        let finished = is_minute_over.then(|| finished_per_queue(state));
        let schedules = state.schedules().all().iter();
        let schedules: Vec<_> = schedules.map(|(name, schedule)| (Arc::clone(name), schedule.last_job)).collect();
        (now, backlog, finished, schedules)
    })
    .value;

    if let Some(finished) = finished {
        history.record_finished(at, finished);
    }
    history.sync_schedules(&schedules);

    match before.filter(|before| before.cluster == cluster) {
        None => history.begin(at),
        Some(before) => history.add(HistoryPoint {
            submitted: now.submitted.saturating_sub(before.submitted),
            succeeded: now.succeeded.saturating_sub(before.succeeded),
            failed: now.failed.saturating_sub(before.failed),
            ..backlog
        }),
    }
    Some(now)
}

/// Returns a point that has the backlog, but no activity yet.
fn sample_backlog(state: &State, at: u64) -> HistoryPoint {
    HistoryPoint {
        at,
        waiting: state.status_counts()[Status::Queued as usize] as u64,
        oldest_ms: oldest_wait_start(state).map_or(0, |since| at.saturating_sub(since.0)),
        last_job: state.counters().last_job.0,
        ..HistoryPoint::default()
    }
}

fn finished_per_queue(state: &State) -> BTreeMap<Arc<str>, u64> {
    state.totals().queues().map(|(queue, ends)| (Arc::clone(queue), ends.success + ends.error)).collect()
}

/// Returns when the longest-waiting job began to wait.
fn oldest_wait_start(state: &State) -> Option<WallMs> {
    let queues: Vec<&str> = state.queues().map(|(name, _)| &**name).take(EXAMINED_MAX).collect();
    let examined_per_queue = EXAMINED_MAX / queues.len().max(1);
    queues.into_iter().filter_map(|queue| oldest_wait_start_in(state, queue, examined_per_queue)).min()
}

/// Returns when the longest-waiting of a queue's first `jobs_max` queued jobs began to wait.
pub fn oldest_wait_start_in(state: &State, queue: &str, jobs_max: usize) -> Option<WallMs> {
    let waiting = state.ids(LiveJobFilter { queue: Some(queue), status: Some(Status::Queued) }, JobId(0), jobs_max);
    waiting.into_iter().filter_map(|id| state.job(id)).map(|job| job.changed_at).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_range_keeps_a_bounded_number_of_points() {
        let data = tempfile::tempdir().unwrap();
        let history = History::open(data.path(), 0);
        let start = 300_000 * 1_000_000;
        let steps = 70_000;
        for step in 1..=steps {
            let at = start + step * STEP_MS;
            history.add(HistoryPoint {
                at,
                submitted: 2,
                waiting: step,
                oldest_ms: step % 30,
                ..HistoryPoint::default()
            });
        }

        let ranges = [HistoryRange::Hour, HistoryRange::Day, HistoryRange::Week, HistoryRange::Year];
        let [hour, day, week, year] = ranges.map(|range| history.range(range));
        assert_eq!(hour.at.len(), HOUR_POINTS);
        assert_eq!(day.at.len(), DAY_POINTS);
        assert_eq!(week.at.len(), WEEK_POINTS);

        assert_eq!(hour.submitted[0], 2);
        assert_eq!(hour.waiting.last(), Some(&steps));
        assert_eq!(day.submitted[0], 60);
        assert_eq!(day.oldest_ms[0], 29);
        assert_eq!(day.at[0] % DAY_STEP_MS, 0);
        assert_eq!(week.submitted[0], 360);
        assert_eq!(week.at.last(), hour.at.last());
        assert_eq!(year.submitted.iter().sum::<u64>(), 2 * steps);
        assert_eq!(year.at.last(), hour.at.last());
        assert_eq!(day.at.last(), hour.at.last());
    }

    #[test]
    fn merge_shrinking_backlog_keeps_peak() {
        let data = tempfile::tempdir().unwrap();
        let history = History::open(data.path(), 0);
        for (step, waiting) in [(1, 5), (2, 2341), (3, 220)] {
            history.add(HistoryPoint { at: step * STEP_MS, waiting, ..HistoryPoint::default() });
        }
        assert_eq!(history.range(HistoryRange::Day).waiting, [2341]);
    }

    #[tokio::test]
    async fn charts_and_runs_persist_across_restart() {
        let data = tempfile::tempdir().unwrap();
        let history = History::open(data.path(), 0);
        history.begin(1_000);
        history.add(HistoryPoint { at: 10_000, submitted: 3, ..HistoryPoint::default() });
        history.add(HistoryPoint { at: 90_000, submitted: 9, ..HistoryPoint::default() });
        let nightly: Arc<str> = "nightly".into();
        // The newest job is reported first.
        let submitted = std::iter::once(30).chain(1..30);
        submitted.for_each(|job| drop(history.recent_jobs(&nightly, Some(JobId(job)))));
        history.persist(true).await;

        let after = History::open(data.path(), 60_000);
        let range = after.range(HistoryRange::Hour);
        assert_eq!(range.since, Some(1_000), "the clock was ahead");
        assert_eq!(range.at, vec![10_000], "the clock was ahead");
        assert_eq!(range.submitted, vec![3], "the clock was ahead");
        assert_eq!(after.recent_jobs(&nightly, None), (11..=30).map(JobId).collect::<Vec<_>>());
        delete_history(data.path());
        assert_eq!(
            History::open(data.path(), 60_000).range(HistoryRange::Hour).since,
            None,
            "another cluster is formed here"
        );
        std::fs::write(data.path().join("history.json"), "{").unwrap();
        assert!(
            History::open(data.path(), 60_000).range(HistoryRange::Hour).at.is_empty(),
            "a damaged file is no obstacle"
        );
    }

    #[test]
    fn queue_rate_requires_one_minute_of_data() {
        let data = tempfile::tempdir().unwrap();
        let history = History::open(data.path(), 0);
        assert_eq!(history.finished_per_hour("etl", 5, 1), None);
        history.record_finished(0, [("etl".into(), 100)].into());
        assert_eq!(history.finished_per_hour("etl", 130, 30_000), None);
        assert_eq!(history.finished_per_hour("etl", 130, 120_000), Some(900));
        assert_eq!(history.finished_per_hour("mail", 2, 120_000), Some(60));
    }
}

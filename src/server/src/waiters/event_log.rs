//! Recent events, for event streams and for rates.
//!
//! Every node derives the same events from the same log entries, so a position `index.n` means the same on all nodes,
//! and a broken stream can resume on another node without gaps or duplicates. Only the latest events are
//! retained. A request for older events fails instead of returning a partial result.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use raftq_common::{clock::Clock, sync::Mutex};
use raftq_raft::{AppliedBatch, cache_size};
use raftq_types::{
    applied::{Effect, ScheduleEvent},
    ids::{JobId, WallMs},
    job::{JobState, Status},
    schedule::Taken,
};
use tokio::{sync::watch, time::Instant};

/// Rates are means over this many seconds.
const RATE_SECONDS: usize = 60;

/// The position after an event: the log index of its entry, and its number within the entry.
pub type EventPosition = (u64, u32);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub at: EventPosition,
    /// `posted`, `started`, `finished`, `removed`, or the job's new status. For schedules `schedule_...`.
    pub kind: &'static str,
    pub about: EventSubject,
    /// The queue of the job or schedule at the time of the event. The job or schedule may no longer exist.
    pub queue: Arc<str>,
    pub time: WallMs,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventSubject {
    Job {
        id: JobId,
        was: Option<Status>,
        status: Option<Status>,
        state: Option<JobState>,
    },
    /// `taken` is the outcome of the slot, if the event concerns one.
    Schedule {
        name: Arc<str>,
        taken: Option<Box<Taken>>,
    },
}

pub struct EventLog {
    // Held briefly, and never across an await.
    ring: Mutex<EventRing>,
    newest: watch::Sender<EventPosition>,
}

struct EventRing {
    events: VecDeque<Event>,
    /// All events after this position are here.
    floor: EventPosition,
    /// Batches were missed. The next batch sets a new floor.
    has_gap: bool,
    rate_buckets: VecDeque<RateBucket>,
    /// Jobs that failed since the node started.
    failures: u64,
    losses: FailureCounters,
    started_at: Instant,
    /// Losses before this time are ignored. A restarted or new node first applies older entries, whose losses other
    /// nodes have already counted.
    losses_since: WallMs,
}

/// What has gone wrong since the node started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailureCounters {
    pub leases_expired: u64,
    /// Jobs that will not be retried, by reason (`fail_reason::TERMINAL_REASONS`).
    pub given_up: BTreeMap<&'static str, u64>,
}

/// How many jobs were submitted and finished in one second. The history is not used for rates, because it samples every
/// ten seconds and has no rate until the second sample.
#[derive(Clone, Copy, Default)]
struct RateBucket {
    number: u64,
    posted: u64,
    ended: u64,
}

/// Jobs per second, over the last minute.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rates {
    pub posted: f64,
    pub ended: f64,
}

/// The position is older than the retained events. All events after `oldest` are available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PositionTooOld {
    pub oldest: EventPosition,
}

impl Default for EventLog {
    fn default() -> Self {
        let ring = EventRing {
            events: VecDeque::new(),
            floor: (0, 0),
            has_gap: false,
            rate_buckets: VecDeque::new(),
            failures: 0,
            losses: FailureCounters::default(),
            started_at: Instant::now(),
            losses_since: WallMs(Clock::system().wall_ms()),
        };
        Self { ring: Mutex::new(ring), newest: watch::Sender::new((0, u32::MAX)) }
    }
}

impl EventLog {
    /// Sets the floor: entries up to `index` were applied before this node collected events. At index 0 nothing was
    /// missed.
    pub fn set_floor(&self, index: u64) {
        self.ring.lock().floor = if index == 0 { (0, 0) } else { (index, u32::MAX) };
        self.newest.send_replace((index, u32::MAX));
    }

    /// Resets the statistics, so that entries that were replayed at startup do not count as new activity.
    pub fn reset_statistics(&self) {
        let mut ring = self.ring.lock();
        ring.rate_buckets.clear();
        ring.failures = 0;
    }

    /// Wakes all streams without adding an event.
    pub fn wake_all(&self) {
        self.newest.send_modify(|_| ());
    }

    /// Records that batches were missed.
    pub fn record_gap(&self) {
        self.ring.lock().has_gap = true;
    }

    pub fn add(&self, batch: &AppliedBatch) {
        let mut ring = self.ring.lock();

        // A stream must not resume across missing events, so every earlier position becomes too old.
        if ring.has_gap || batch.skipped {
            ring.has_gap = false;
            ring.events.clear();
            ring.floor = (batch.index, u32::MAX);
        }

        ring.begin_second();
        for entry in &batch.entries {
            let has_new_losses = entry.clocks.wall >= ring.losses_since;
            let mut number = 0;
            for effect in &entry.effects {
                if has_new_losses {
                    ring.losses.record(effect);
                }
                let Some(event) = event_for_effect((entry.index, number), entry.clocks.wall, effect) else { continue };
                number += 1;
                if event.at > ring.floor {
                    ring.push(event);
                }
            }
        }

        // The streams that wake up need the lock.
        drop(ring);
        self.newest.send_if_modified(|newest| {
            *newest = (batch.index, u32::MAX);
            // Notifying is costly even without receivers. A later subscriber starts from the new value.
            self.newest.receiver_count() > 0
        });
    }

    /// Returns a receiver for waiting until there are more events.
    pub fn subscribe(&self) -> watch::Receiver<EventPosition> {
        self.newest.subscribe()
    }

    /// At most `max` events after `position`.
    pub fn read_after(&self, position: EventPosition, max: usize) -> Result<Vec<Event>, PositionTooOld> {
        let ring = self.ring.lock();
        if position < ring.floor {
            return Err(PositionTooOld { oldest: ring.floor });
        }

        let start = ring.events.partition_point(|event| event.at <= position);
        Ok(ring.events.range(start..).take(max).cloned().collect())
    }

    pub fn rates(&self) -> Rates {
        let ring = self.ring.lock();
        let now = ring.started_at.elapsed().as_secs();
        let recent = ring.rate_buckets.iter().filter(|second| second.number + RATE_SECONDS as u64 >= now);
        let (posted, ended) =
            recent.fold((0, 0), |(posted, ended), second| (posted + second.posted, ended + second.ended));

        let seconds = now.clamp(1, RATE_SECONDS as u64) as f64;
        Rates { posted: posted as f64 / seconds, ended: ended as f64 / seconds }
    }

    /// Returns how long the node has been counting events.
    pub fn measured_duration(&self) -> Duration {
        self.ring.lock().started_at.elapsed()
    }

    /// Returns how many jobs failed since the node started.
    pub fn failed_job_count(&self) -> u64 {
        self.ring.lock().failures
    }

    pub fn failure_counters(&self) -> FailureCounters {
        self.ring.lock().losses.clone()
    }
}

impl FailureCounters {
    fn record(&mut self, effect: &Effect) {
        match effect {
            Effect::LeaseEnded { expired: true, .. } => self.leases_expired += 1,
            Effect::GivenUp { reason, .. } => *self.given_up.entry(reason).or_default() += 1,
            _ => {}
        }
    }
}

impl EventRing {
    fn begin_second(&mut self) {
        let number = self.started_at.elapsed().as_secs();
        if self.rate_buckets.back().is_none_or(|second| second.number != number) {
            self.rate_buckets.push_back(RateBucket { number, ..RateBucket::default() });
        }
        if self.rate_buckets.len() > RATE_SECONDS {
            self.rate_buckets.pop_front();
        }
    }

    fn push(&mut self, event: Event) {
        if let Some(second) = self.rate_buckets.back_mut() {
            second.posted += u64::from(event.kind == POSTED);
            second.ended += u64::from(event.kind == FINISHED);
        }
        self.failures += u64::from(is_new_failure(&event.about));

        // Evicting first keeps a full ring from doubling its allocation.
        if self.events.len() >= cache_size::event_count()
            && let Some(oldest) = self.events.pop_front()
        {
            self.floor = oldest.at;
        }
        self.events.push_back(event);
    }
}

const POSTED: &str = "posted";
const FINISHED: &str = "finished";

/// A failed job that awaits a retry has a second event when it finishes, as with `--finish-failed-after`.
fn is_new_failure(subject: &EventSubject) -> bool {
    matches!(subject, EventSubject::Job { was, state: Some(JobState::Failed), .. } if *was != Some(Status::Suspended))
}

/// Whether the batch has, or may have, any event for clients.
pub(super) fn has_events(batch: &AppliedBatch) -> bool {
    let mut effects = batch.entries.iter().flat_map(|entry| &entry.effects);
    batch.skipped || effects.any(|effect| event_for_effect((0, 0), WallMs(0), effect).is_some())
}

/// The event that clients get for an effect. A change that leaves the job's status as it is has none.
fn event_for_effect(at: EventPosition, time: WallMs, effect: &Effect) -> Option<Event> {
    let event = |kind, queue: &Arc<str>, about| Some(Event { at, kind, about, queue: Arc::clone(queue), time });
    match effect {
        Effect::Posted { job, queue } => {
            event(POSTED, queue, EventSubject::Job { id: *job, was: None, status: None, state: None })
        }
        Effect::Removed { job, queue } => {
            event("removed", queue, EventSubject::Job { id: *job, was: None, status: None, state: None })
        }
        Effect::Changed { job, queue, was, status, state } if was != status => event(
            status_event_kind(*status),
            queue,
            EventSubject::Job { id: *job, was: Some(*was), status: Some(*status), state: Some(*state) },
        ),
        Effect::Schedule { name, queue, news } => {
            let (kind, taken) = schedule_event(news);
            event(kind, queue, EventSubject::Schedule { name: name.clone(), taken })
        }
        Effect::Changed { .. }
        | Effect::Ready { .. }
        | Effect::Stop { .. }
        | Effect::Recall { .. }
        | Effect::LeaseEnded { .. }
        | Effect::GivenUp { .. }
        | Effect::SettingsChanged
        | Effect::AccessChanged
        | Effect::RemovedOnSuccess(_)
        | Effect::Relayed(_)
        | Effect::Observed(_) => None,
    }
}

fn schedule_event(news: &ScheduleEvent) -> (&'static str, Option<Box<Taken>>) {
    match news {
        ScheduleEvent::Defined => ("schedule_defined", None),
        ScheduleEvent::Paused => ("schedule_paused", None),
        ScheduleEvent::Resumed => ("schedule_resumed", None),
        ScheduleEvent::Removed => ("schedule_removed", None),
        ScheduleEvent::Taken(taken) => ("schedule_slot", Some(taken.clone())),
    }
}

fn status_event_kind(status: Status) -> &'static str {
    match status {
        Status::Running => "started",
        Status::Success | Status::Error | Status::Canceled => FINISHED,
        Status::Queued
        | Status::Delayed
        | Status::Blocked
        | Status::Suspended
        | Status::Reserved
        | Status::Canceling => status.name(),
    }
}

#[cfg(test)]
mod tests {
    use raftq_raft::AppliedEntry;
    use raftq_types::{command::EntryClocks, fail_reason::LOST_CONTACT, ids::LeaseId};

    use super::*;

    fn batch(index: u64, jobs: std::ops::Range<u64>) -> AppliedBatch {
        let effects = jobs.map(|job| Effect::Posted { job: JobId(job), queue: "q".into() }).collect();
        let entries = vec![AppliedEntry { index, clocks: EntryClocks::default(), effects, activity: Vec::new() }];
        AppliedBatch { index, entries, ..AppliedBatch::default() }
    }

    fn jobs(events: &EventLog, after: EventPosition) -> Result<Vec<u64>, PositionTooOld> {
        let job = |event: &Event| match &event.about {
            EventSubject::Job { id, .. } => id.0,
            EventSubject::Schedule { name, .. } => panic!("no job: {name}"),
        };
        Ok(events.read_after(after, 100)?.iter().map(job).collect())
    }

    #[test]
    fn stream_resumes_exactly_after_position() {
        let events = EventLog::default();
        events.set_floor(4);
        events.add(&batch(4, 1..3));
        events.add(&batch(5, 3..6));
        events.add(&batch(7, 6..7));

        assert_eq!(jobs(&events, (4, u32::MAX)), Ok(vec![3, 4, 5, 6]));
        assert_eq!(jobs(&events, (5, 1)), Ok(vec![5, 6]));
        assert_eq!(jobs(&events, (9, 0)), Ok(vec![]));
        assert_eq!(jobs(&events, (3, 0)), Err(PositionTooOld { oldest: (4, u32::MAX) }));
    }

    #[test]
    fn skipped_range_is_reported() {
        let events = EventLog::default();
        events.set_floor(0);
        events.add(&batch(1, 1..2));
        assert_eq!(jobs(&events, (0, 0)), Ok(vec![1]));

        events.add(&AppliedBatch { index: 50, skipped: true, ..AppliedBatch::default() });
        assert_eq!(jobs(&events, (1, 0)), Err(PositionTooOld { oldest: (50, u32::MAX) }));
        assert_eq!(jobs(&events, (50, u32::MAX)), Ok(vec![]));

        events.record_gap();
        events.add(&batch(60, 1..2));
        assert_eq!(jobs(&events, (50, u32::MAX)), Err(PositionTooOld { oldest: (60, u32::MAX) }));
    }

    /// A restarted or new node reapplies entries whose losses were already counted.
    #[test]
    fn losses_before_start_are_ignored() {
        let events = EventLog::default();
        let job = JobId(1);
        let effects = vec![
            Effect::LeaseEnded { job, lease: LeaseId(1), expired: true },
            Effect::LeaseEnded { job, lease: LeaseId(2), expired: false },
            Effect::GivenUp { job, reason: LOST_CONTACT },
        ];
        let add = |index, wall| {
            let clocks = EntryClocks { wall, ..EntryClocks::default() };
            let entries = vec![AppliedEntry { index, clocks, effects: effects.clone(), activity: Vec::new() }];
            events.add(&AppliedBatch { index, entries, ..AppliedBatch::default() });
        };

        let now = Clock::system().wall_ms();
        add(1, WallMs(now - 60_000));
        assert_eq!(events.failure_counters(), FailureCounters::default());

        add(2, WallMs(now + 60_000));
        assert_eq!(
            events.failure_counters(),
            FailureCounters { leases_expired: 1, given_up: [(LOST_CONTACT, 1)].into() }
        );
    }

    #[test]
    fn failed_job_count_omits_jobs_on_hold() {
        let cases = [
            (Status::Suspended, JobState::OnHold, 0),
            (Status::Suspended, JobState::Failed, 1),
            (Status::Error, JobState::Failed, 1),
        ];
        for (status, state, expected) in cases {
            let events = EventLog::default();
            let mut batch = batch(1, 1..2);
            let change = Effect::Changed { job: JobId(1), queue: "q".into(), was: Status::Queued, status, state };
            batch.entries[0].effects.push(change);
            events.add(&batch);
            assert_eq!(events.failed_job_count(), expected, "{status:?}, {state:?}");
        }
    }

    #[test]
    fn finishing_failed_job_counts_no_second_failure() {
        let events = EventLog::default();
        let mut batch = batch(1, 1..2);
        for (was, status) in [(Status::Running, Status::Suspended), (Status::Suspended, Status::Error)] {
            let change = Effect::Changed { job: JobId(1), queue: "q".into(), was, status, state: JobState::Failed };
            batch.entries[0].effects.push(change);
        }

        events.add(&batch);

        assert_eq!(events.failed_job_count(), 1);
    }

    #[test]
    fn oldest_events_are_evicted() {
        let events = EventLog::default();
        events.set_floor(0);
        for index in 1..=(cache_size::event_count() as u64 + 10) {
            events.add(&batch(index, index..index + 1));
        }
        assert_eq!(jobs(&events, (9, 0)), Err(PositionTooOld { oldest: (10, 0) }));
        assert_eq!(jobs(&events, (10, 0)).map(|jobs| jobs[0]), Ok(11));
        assert!(events.rates().posted > 0.0);
        assert!(events.ring.lock().events.capacity() < 2 * cache_size::event_count());
    }
}

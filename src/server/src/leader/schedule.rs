//! Schedules: the leader computes the next slot of each schedule and submits the job when the slot is due.
//!
//! The state records which schedules need to advance, so a new leader resumes from there. Each step specifies the slot
//! that it starts from, and the state machine never applies a step twice. The leader can therefore retry a step whose
//! outcome is unknown.
//!
//! Slots are due by the time that the members agree on. The leader pauses all schedules while no majority agrees
//! (docs/reference/cron.md, Clock skew).

use std::{iter::successors, ops::Bound, sync::Arc, time::Duration};

use futures::future::join_all;
use raftq_common::clock::Clock;
use raftq_core::{Schedules, State};
use raftq_types::{
    applied::CommandResponse,
    command::{Command, DueSlot, ScheduleAdvance, ScheduleChange, panic_record::BackgroundTask},
    ids::WallMs,
    job::LeaderTerm,
    limits::RECENT_RUNS,
    schedule::{Missed, MissedSlots, NextSlot, Schedule},
};
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval, sleep},
};

use super::{
    queue_handle::{ProposalOutcome, QueueHandle},
    term::run_in_each_term,
};
use raftq_calendar::Calendar;

/// How often the leader checks for due slots, which bounds the submission delay on a healthy cluster. A check that
/// finds nothing is very cheap.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The maximum number of steps per batch. Many schedules are due on the hour.
const CHUNK: usize = 256;
/// A slot is missed if its job is not submitted within this time. A failover takes less time.
const LATE_MS_MAX: u64 = 60_000;
/// Counting stops at this many missed slots, because each takes a search of the calendar.
const MISSED_COUNTED_MAX: usize = 1_000;
/// How long a change to an overdue schedule waits for a new leader to compare its clock with the other members' clocks.
const CLOCK_COMPARISON_WAIT: Duration = Duration::from_secs(1);
/// If the wall clock moves by more than this relative to the monotonic clock, the clock was set. NTP adjusts a clock in
/// smaller steps.
const CLOCK_JUMP_MS: u128 = 1_000;

/// Advances the schedules in every leader term of this node. Returns when the duties stop.
pub async fn run<Q: QueueHandle>(queue: Q, clock: Clock, leader_term: watch::Receiver<Option<LeaderTerm>>) {
    run_in_each_term(&leader_term, || run_scheduler(&queue, &clock)).await;
}

async fn run_scheduler<Q: QueueHandle>(queue: &Q, clock: &Clock) {
    let mut polls = interval(POLL_INTERVAL);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut review = ScheduleReview::default();

    loop {
        polls.tick().await;
        if queue.is_wall_clock_untrusted() {
            continue;
        }
        review.detect_clock_jump(clock);

        let now = WallMs(clock.wall_ms());
        let due_schedules = queue.with_state(|state, _| {
            let mut due_schedules = to_advance(state, now, CHUNK);
            due_schedules.extend(review.next_chunk(state.schedules(), now));
            due_schedules.retain(|(name, _)| !state.faults().is_suspended(&BackgroundTask::Schedule(name.clone())));
            due_schedules
        });

        let steps = due_schedules.iter().map(|(name, schedule)| next_step(name, schedule, now));
        let steps = steps.filter(|step| step.slot.is_some() || step.to != step.from);
        join_all(steps.map(|step| propose(queue, step))).await;
    }
}

/// Returns up to `limit` schedules that need a step. A drain is like an outage: slots stay due until it ends, and then
/// count as missed.
pub(super) fn to_advance(state: &State, now: WallMs, limit: usize) -> Vec<(Arc<str>, Schedule)> {
    let due_by = if state.drain().drained { WallMs(0) } else { now };
    state.schedules().due_for_advance(due_by, limit)
}

/// Returns a schedule that has a due slot without an outcome.
pub fn find_overdue<Q: QueueHandle>(queue: &Q, clock: &Clock, name: &str) -> Option<Schedule> {
    let now = WallMs(clock.wall_ms());
    let is_overdue = |schedule: &&Schedule| matches!(schedule.next, NextSlot::Slot(slot) if slot <= now);
    queue.with_state(|state, _| state.schedules().all().get(name).filter(is_overdue).cloned())
}

/// Gives the due slots their outcomes now, because a pause or a new timing is about to discard them. During a drain, they
/// are all missed. Without an agreed time, nothing is known to be due.
pub async fn settle<Q: QueueHandle>(queue: &Q, clock: &Clock, name: &Arc<str>) {
    if queue.is_wall_clock_untrusted() {
        sleep(CLOCK_COMPARISON_WAIT).await;
    }
    let Some(schedule) = find_overdue(queue, clock, name).filter(|_| !queue.is_wall_clock_untrusted()) else { return };
    let can_run = queue.with_state(|state, _| !state.drain().drained);
    propose(queue, step(name, &schedule, WallMs(clock.wall_ms()), can_run)).await;
}

/// Recomputes upcoming slots after a leader change or a jump of the wall clock. The previous leader might have computed
/// them with another version or a wrong clock. The result is usually the same slot.
#[derive(Default)]
struct ScheduleReview {
    /// Wall time minus monotonic time when this review began.
    ahead_ms: Option<i128>,
    /// The last schedule that was reviewed. `None` when the review is done.
    after: Option<Arc<str>>,
}

impl ScheduleReview {
    fn detect_clock_jump(&mut self, clock: &Clock) {
        let ahead_ms = i128::from(clock.wall_ms()) - i128::from(clock.monotonic_ms());
        if self.ahead_ms.is_none_or(|known| known.abs_diff(ahead_ms) > CLOCK_JUMP_MS) {
            *self = Self { ahead_ms: Some(ahead_ms), after: Some("".into()) };
        }
    }

    /// Returns the next schedules to review, skipping schedules that are paused or due.
    fn next_chunk(&mut self, schedules: &Schedules, now: WallMs) -> Vec<(Arc<str>, Schedule)> {
        let Some(after) = self.after.take() else { return Vec::new() };
        let rest = schedules.all().range((Bound::Excluded(after), Bound::Unbounded));
        let chunk: Vec<_> = rest.take(CHUNK).map(|(name, schedule)| (name.clone(), schedule.clone())).collect();
        self.after = chunk.last().map(|(name, _)| name.clone());
        let is_planned = |schedule: &Schedule| match schedule.next {
            NextSlot::Slot(slot) => slot > now,
            NextSlot::Never => true,
            NextSlot::Unplanned => false,
        };
        chunk.into_iter().filter(|(_, schedule)| !schedule.paused && is_planned(schedule)).collect()
    }
}

async fn propose<Q: QueueHandle>(queue: &Q, step: ScheduleAdvance) {
    let name = step.name.clone();
    match queue.propose(Command::Schedule(ScheduleChange::Advance(step))).await {
        ProposalOutcome::Applied { answer: CommandResponse::Refused(refusal), .. } => {
            tracing::debug!(%name, %refusal, "cannot advance schedule; retrying at the next check");
        }
        ProposalOutcome::Applied { .. } => {}
        ProposalOutcome::NotApplied | ProposalOutcome::Unknown => {
            tracing::debug!(%name, "the schedule may not have advanced; retrying at the next check");
        }
    }
}

/// The next step of a schedule.
fn next_step(name: &Arc<str>, schedule: &Schedule, now: WallMs) -> ScheduleAdvance {
    step(name, schedule, now, true)
}

/// Without `can_run`, the latest due slot is missed too.
fn step(name: &Arc<str>, schedule: &Schedule, now: WallMs, can_run: bool) -> ScheduleAdvance {
    let unchanged = ScheduleAdvance {
        name: name.clone(),
        version: schedule.version,
        from: schedule.next,
        to: NextSlot::Never,
        slot: None,
        missed: None,
    };
    let calendar = match Calendar::from_timing(&schedule.timing, schedule.defined_at) {
        Ok(calendar) => calendar,
        Err(refusal) => {
            tracing::error!(%name, %refusal, "cannot parse schedule; it is stopped until you redefine it");
            return unchanged;
        }
    };

    let to = next_slot(schedule, &calendar, now).map_or(NextSlot::Never, NextSlot::Slot);
    let NextSlot::Slot(first) = schedule.next else { return ScheduleAdvance { to, ..unchanged } };
    let Some(at) = latest_due_slot(schedule, &calendar, first, now) else { return ScheduleAdvance { to, ..unchanged } };

    let late = now.0.saturating_sub(at.0) > LATE_MS_MAX;
    let is_missed = !can_run || (late && schedule.missed == Missed::Skip);
    let slot = DueSlot { at, text: calendar.format_slot(at).into(), missed: is_missed };
    let missed = missed_slots(schedule, &calendar, first, &slot).map(Box::new);
    ScheduleAdvance { to, slot: Some(slot), missed, ..unchanged }
}

/// The slots from `first` on that precede `due` and were not taken before.
fn missed_slots(schedule: &Schedule, calendar: &Calendar, first: WallMs, due: &DueSlot) -> Option<MissedSlots> {
    if first >= due.at {
        return None;
    }

    let before = |slot: &WallMs| latest_due_slot(schedule, calendar, first, WallMs(slot.0.checked_sub(1)?));
    let mut latest: Vec<WallMs> = successors(before(&due.at), before).take(RECENT_RUNS).collect();
    latest.reverse();
    let last = if due.missed { due.at } else { *latest.last()? };

    let after = |slot: &WallMs| next_slot(schedule, calendar, *slot);
    let oldest = after(&WallMs(first.0.saturating_sub(1))).filter(|slot| *slot < due.at)?;
    let count = successors(Some(oldest), after).take_while(|slot| *slot < due.at).take(MISSED_COUNTED_MAX).count();

    let from = calendar.format_slot(oldest);
    let to = calendar.format_slot(last);
    let notice = match count + usize::from(due.missed) {
        1 => format!("slot {from} was missed"),
        total if count < MISSED_COUNTED_MAX => format!("{total} slots from {from} to {to} were missed"),
        total => format!("at least {total} slots from {from} to {to} were missed"),
    };
    Some(MissedSlots { count: count as u64, latest, notice: notice.into() })
}

/// The first slot after `now` that was not taken before. After the wall clock was set back, a slot must not be taken
/// again.
fn next_slot(schedule: &Schedule, calendar: &Calendar, now: WallMs) -> Option<WallMs> {
    let mut slot = calendar.next_after(now)?;
    while let Some(taken) = schedule.span_with(slot) {
        slot = calendar.next_after(taken.to)?;
    }
    Some(slot)
}

/// The last slot from `first` to `now` that was not taken before.
fn latest_due_slot(schedule: &Schedule, calendar: &Calendar, first: WallMs, now: WallMs) -> Option<WallMs> {
    let mut slot = calendar.latest_between(first, now)?;
    while let Some(taken) = schedule.span_with(slot) {
        slot = calendar.latest_between(first, WallMs(taken.from.0.checked_sub(1)?))?;
    }
    Some(slot)
}

#[cfg(test)]
mod tests {
    use raftq_types::{
        ids::Index,
        schedule::{Overlap, TakenSpan, Timing},
    };

    use super::*;

    const HOUR: u64 = 3_600_000;

    fn hourly(missed: Missed, next: NextSlot) -> Schedule {
        Schedule {
            timing: Timing::Cron { expression: "0 * * * *".into(), time_zone: "UTC".into() },
            missed,
            overlap: Overlap::Allow,
            paused: false,
            created_by: "tester".into(),
            created_at: WallMs(0),
            defined_at: WallMs(0),
            version: Index(7),
            next,
            last: None,
            last_job: None,
            submitted: 0,
            skipped: 0,
            spans: Vec::new(),
        }
    }

    /// Checks which slot the step takes, whether that slot was missed, and which slot is next.
    #[track_caller]
    fn check(schedule: &Schedule, now: u64, slot: Option<(u64, bool)>, to: u64) {
        let step = next_step(&"s".into(), schedule, WallMs(now));
        assert_eq!(step.slot.map(|slot| (slot.at.0, slot.missed)), slot);
        assert_eq!(step.version, Index(7));
        assert_eq!(step.from, schedule.next);
        assert_eq!(step.to, NextSlot::Slot(WallMs(to)));
    }

    #[test]
    fn plan_starts_after_now_and_after_consumed_occurrences() {
        let new = hourly(Missed::Once, NextSlot::Unplanned);
        check(&new, HOUR + 1, None, 2 * HOUR);

        let outcome = raftq_types::schedule::SlotOutcome::Missed;
        let last = raftq_types::schedule::Taken { slot: WallMs(5 * HOUR), at: WallMs(5 * HOUR), outcome };
        let taken = Schedule { last: Some(last), ..new };
        check(&taken, HOUR + 1, None, 2 * HOUR);
        check(&taken, 4 * HOUR + 1, None, 6 * HOUR);
    }

    #[test]
    fn occurrence_runs_on_time_or_replaces_missed_runs() {
        let due = NextSlot::Slot(WallMs(HOUR));
        check(&hourly(Missed::Skip, due), HOUR, Some((HOUR, false)), 2 * HOUR);
        check(&hourly(Missed::Skip, due), HOUR + LATE_MS_MAX + 1, Some((HOUR, true)), 2 * HOUR);
        check(&hourly(Missed::Once, due), 5 * HOUR - 1, Some((4 * HOUR, false)), 5 * HOUR);
        check(&hourly(Missed::Skip, due), 5 * HOUR + 1, Some((5 * HOUR, false)), 6 * HOUR);
    }

    #[test]
    fn step_after_an_outage_names_the_earlier_occurrences() {
        let missed =
            |policy, now| next_step(&"s".into(), &hourly(policy, NextSlot::Slot(WallMs(HOUR))), WallMs(now)).missed;
        assert_eq!(missed(Missed::Once, 2 * HOUR - 1), None);

        let three = missed(Missed::Once, 5 * HOUR - 1).unwrap();
        assert_eq!(three.count, 3);
        assert_eq!(three.latest, [HOUR, 2 * HOUR, 3 * HOUR].map(WallMs));
        assert_eq!(&*three.notice, "3 slots from 1970-01-01 01:00:00 UTC to 1970-01-01 03:00:00 UTC were missed");

        let with_due_slot = missed(Missed::Skip, 5 * HOUR - 1).unwrap();
        assert_eq!(with_due_slot.latest, three.latest);
        assert!(with_due_slot.notice.starts_with("4 slots"), "{with_due_slot:?}");

        let century = missed(Missed::Once, 876_000 * HOUR).unwrap();
        assert_eq!(century.latest.len(), RECENT_RUNS);
        assert_eq!(century.latest.last(), Some(&WallMs(875_999 * HOUR)));
        assert!(century.notice.starts_with("at least 1000 slots"), "{century:?}");
    }

    #[test]
    fn occurrences_consumed_by_fast_clock_are_skipped() {
        let spans = vec![TakenSpan { from: WallMs(5 * HOUR), to: WallMs(7 * HOUR) }];
        let ahead = |next| Schedule { spans: spans.clone(), ..hourly(Missed::Once, next) };
        check(&ahead(NextSlot::Slot(WallMs(8 * HOUR))), HOUR + 1, None, 2 * HOUR);
        check(&ahead(NextSlot::Slot(WallMs(4 * HOUR))), 4 * HOUR, Some((4 * HOUR, false)), 8 * HOUR);
        check(&ahead(NextSlot::Slot(WallMs(3 * HOUR))), 7 * HOUR + 1, Some((4 * HOUR, false)), 8 * HOUR);
        check(&ahead(NextSlot::Slot(WallMs(5 * HOUR))), 7 * HOUR + 1, None, 8 * HOUR);
    }

    #[test]
    fn review_runs_once_and_again_after_clock_change() {
        let clock = Clock::manual(HOUR);
        let mut review = ScheduleReview::default();
        let schedules = Schedules::default();

        review.detect_clock_jump(&clock);
        assert!(review.after.is_some());
        assert_eq!(review.next_chunk(&schedules, WallMs(HOUR)).len(), 0);
        assert!(review.after.is_none());

        clock.advance_ms(5 * HOUR);
        review.detect_clock_jump(&clock);
        assert!(review.after.is_none(), "time passed, and nothing else");

        review.detect_clock_jump(&Clock::manual(2 * HOUR));
        assert!(review.after.is_some());
    }

    #[test]
    fn unreadable_schedule_stops() {
        let timing = Timing::Cron { expression: "0 0 30 2 *".into(), time_zone: "UTC".into() };
        let odd = Schedule { timing, ..hourly(Missed::Once, NextSlot::Unplanned) };
        assert_eq!(next_step(&"s".into(), &odd, WallMs(0)).to, NextSlot::Never);
    }
}

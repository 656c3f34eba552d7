//! Determines the time when the members' wall clocks disagree. Actions triggered by wall time cannot be undone
//! (docs/operations/runbooks.md, A clock is wrong).
//!
//! Every node compares its clock with the other members' clocks, and the leader does so once per second. The agreed
//! time is the time that a majority of the voters reports. An unreachable voter's last reading counts while it upholds
//! the agreed time, so a wrong clock gains no weight when other voters go down, and a stale reading cannot move the
//! time. Each clock is stored as an offset from this node's monotonic clock, which never jumps.
//!
//! - After a comparison, [`Clock::wall_ms`] returns the agreed time, even if this node's own clock is wrong. Entry
//!   timestamps, schedules, token expiration and certificates use that time.
//! - A leader suspends actions triggered by wall time while no majority agrees ([`ClockConsensus::has_majority`]).
//! - Timestamps in the log are protected from going backward ([`ClockConsensus::next_timestamp`]). A job whose finish time is
//!   far in the past would be deleted as soon as the clocks are corrected.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use raftq_common::clock::{Clock, SKEW_MS_MAX};

/// A machine without a clock battery boots with a time in the past until NTP sets its clock. For this long after
/// startup, a node therefore trusts the log if all clocks are behind it.
const SETTLING_TIME: Duration = Duration::from_secs(300);

/// The members' clocks, as offsets in milliseconds from this node's monotonic clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockConsensus {
    /// Each member's most recent reading.
    members: BTreeMap<u64, i64>,
    /// The members that responded in the latest comparison.
    responders: BTreeSet<u64>,
    voters: BTreeSet<u64>,
    /// The time that a majority of the voters reports now, and the last time that a majority agreed on.
    majority: Option<i64>,
    agreed: Option<i64>,
    /// The time that this node uses.
    time: i64,
    /// Whether the majority's time jumped while this node was running, which indicates that the clocks were corrected.
    was_set: bool,
}

/// The wall time of the previous entry, and how long ago that entry was stamped.
#[derive(Clone, Copy)]
pub struct PreviousTimestamp {
    pub wall_ms: u64,
    pub age_ms: u64,
}

impl ClockConsensus {
    /// Merges the members' responses into the known readings. `logged` is the newest timestamp in the log.
    pub fn compare(&self, readings: BTreeMap<u64, i64>, voters: BTreeSet<u64>, own: i64, logged: i64) -> Self {
        // A silent member keeps its last reading, so that a wrong clock gains no weight when that member goes down.
        let responders: BTreeSet<u64> = readings.keys().copied().collect();
        let mut members = self.members.clone();
        members.extend(readings);

        // That reading can only uphold the agreed time, because a wrong clock may have been corrected since.
        let upholds = |clock: i64| self.agreed.is_none_or(|agreed| !exceeds_skew_limit(clock, agreed));
        let reading = |id: &u64| members.get(id).copied().filter(|clock| responders.contains(id) || upholds(*clock));
        let clocks: Vec<i64> = voters.iter().filter_map(reading).collect();
        let majority = majority_median(&clocks, voters.len());
        let agreed = majority.or(self.agreed);
        let time = agreed.unwrap_or_else(|| most_plausible_clock(&clocks, own, logged));

        let was_set =
            self.was_set || majority.zip(self.agreed).is_some_and(|(now, before)| exceeds_skew_limit(now, before));
        Self { members, responders, voters, majority, agreed, time, was_set }
    }

    /// Whether a majority of the voters has reported a clock reading.
    pub fn is_known(&self) -> bool {
        let known = self.voters.iter().filter(|id| self.members.contains_key(id)).count();
        known * 2 > self.voters.len()
    }

    /// Whether a majority of the voters agreed on the time in the latest comparison.
    pub fn has_majority(&self) -> bool {
        self.majority.is_some()
    }

    /// Whether the latest comparison found the clock of member `id` to be wrong.
    pub fn is_skewed(&self, id: u64) -> bool {
        self.members.get(&id).is_some_and(|clock| exceeds_skew_limit(*clock, self.time))
    }

    /// Makes `clock` follow the result of the comparison.
    pub fn adjust(&self, clock: &Clock) {
        match self.agreed {
            Some(agreed) => clock.set_agreed_offset(agreed),
            None => clock.set_estimated_offset(self.time),
        }
    }

    /// How far each responding member's clock is ahead of the agreed time, in milliseconds.
    pub fn member_skews_ms(&self) -> BTreeMap<u64, i64> {
        let readings = self.members.iter().filter(|(id, _)| self.responders.contains(id));
        readings.map(|(&id, clock)| (id, clock.saturating_sub(self.time))).collect()
    }

    /// Returns the timestamp for an entry created at `now`. `uptime` is this node's uptime.
    pub fn next_timestamp(&self, now: u64, previous: PreviousTimestamp, uptime: Duration) -> u64 {
        // This is the largest possible difference between two clocks that are both considered correct.
        if previous.wall_ms.saturating_sub(now) <= 2 * SKEW_MS_MAX {
            return now.max(previous.wall_ms);
        }

        // The log is far ahead of the clocks. It is trusted only while they may still be waiting for NTP.
        let are_clocks_settled = self.was_set || uptime >= SETTLING_TIME;
        if are_clocks_settled { now } else { previous.wall_ms + previous.age_ms }
    }
}

fn exceeds_skew_limit(clock: i64, other: i64) -> bool {
    clock.abs_diff(other) > SKEW_MS_MAX
}

/// The median of the clocks that agree with a majority of the voters.
fn majority_median(clocks: &[i64], voters: usize) -> Option<i64> {
    let agreeing = |clock: i64| clocks.iter().filter(|other| !exceeds_skew_limit(**other, clock)).count();
    let mut trusted: Vec<i64> = clocks.iter().copied().filter(|clock| agreeing(*clock) * 2 > voters).collect();
    trusted.sort_unstable();
    trusted.get(trusted.len() / 2).copied()
}

/// Picks a clock if no majority has ever agreed. A clock that is behind the log is wrong. Of the remaining clocks, the
/// closest to the log is the most likely to be correct.
fn most_plausible_clock(clocks: &[i64], own: i64, logged: i64) -> i64 {
    let possible = clocks.iter().copied().filter(|clock| *clock >= logged || !exceeds_skew_limit(*clock, logged));
    possible.min().unwrap_or(own)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    /// Compares the clocks of voters 1, 2, and so on. `None` represents a voter that never responded.
    fn compared(known: &ClockConsensus, clocks: &[Option<i64>], logged: i64) -> ClockConsensus {
        let readings = (1..).zip(clocks).filter_map(|(id, clock)| Some((id, (*clock)?))).collect();
        known.compare(readings, (1..=clocks.len() as u64).collect(), clocks[0].expect("the own one"), logged)
    }

    /// Clocks are relative to the correct time, which is 10 hours after the Unix epoch.
    #[track_caller]
    fn check(clocks: &[Option<i64>], logged: i64, has_majority: bool, time: i64) {
        let clocks: Vec<_> = clocks.iter().map(|clock| clock.map(|clock| clock + 10 * HOUR)).collect();
        let known = compared(&ClockConsensus::default(), &clocks, logged + 10 * HOUR);
        assert_eq!(known.has_majority(), has_majority);
        assert_eq!(known.time, time + 10 * HOUR);
    }

    #[test]
    fn time_is_agreed_if_majority_of_all_voters_agrees() {
        check(&[Some(0)], -HOUR, true, 0);
        check(&[Some(0), Some(9_000), Some(-9_000)], 0, true, 0);
        check(&[Some(0), Some(5), Some(24 * HOUR)], 0, true, 5);
        check(&[Some(HOUR), Some(5), None], 0, false, 5);
        check(&[Some(HOUR), Some(0), Some(0)], 0, true, 0);
        check(&[Some(0), Some(0), None, None, Some(-HOUR)], 0, false, 0);
        check(&[Some(0), Some(0), None, None, Some(1)], 0, true, 0);
    }

    #[test]
    fn clock_without_majority_is_untrusted_and_log_breaks_tie() {
        check(&[Some(HOUR), Some(0)], -5, false, 0);
        check(&[Some(-HOUR), Some(0)], -5, false, 0);
        check(&[Some(0), Some(HOUR)], -5, false, 0);
        check(&[Some(-HOUR), None, None], 0, false, -HOUR);
    }

    #[test]
    fn unreachable_member_counts_with_last_reading() {
        let all = compared(&ClockConsensus::default(), &[Some(HOUR), Some(0), Some(0)], 0);
        let left = all.compare([(1, HOUR), (2, 0)].into(), (1..=3).collect(), HOUR, 0);
        assert!(left.has_majority());
        assert!(left.is_skewed(1));
        assert_eq!(left.time, 0);
        assert!(left.is_known());
        assert_eq!(left.member_skews_ms(), [(1, HOUR), (2, 0)].into());
        let both = compared(&ClockConsensus::default(), &[Some(0), Some(0)], 0);
        let jumped = both.compare([(1, 0), (2, HOUR)].into(), (1..=2).collect(), 0, 0);
        assert!(jumped.majority.is_none(), "{jumped:?}");
        assert_eq!(jumped.time, 0, "{jumped:?}");
    }

    #[test]
    fn unreachable_member_does_not_help_to_move_the_time() {
        let all = compared(&ClockConsensus::default(), &[Some(0), Some(HOUR), Some(0)], 0);
        let one_more = compared(&all, &[Some(HOUR), None, Some(0)], 0);
        assert_eq!((one_more.majority, one_more.time), (None, 0));

        let confirmed = compared(&one_more, &[Some(HOUR), Some(HOUR), Some(0)], 0);
        assert_eq!(confirmed.time, HOUR);
    }

    #[test]
    fn adjust_without_any_majority_sets_only_an_estimate() {
        let clock = Clock::manual(HOUR.unsigned_abs());
        assert!(!ClockConsensus::default().has_majority());
        assert!(!ClockConsensus::default().is_known());

        let split = compared(&ClockConsensus::default(), &[Some(HOUR), Some(0), None], 0);
        split.adjust(&clock);
        assert_eq!((clock.wall_ms(), clock.agreed_wall_ms()), (0, None));

        compared(&split, &[Some(HOUR), Some(0), Some(0)], 0).adjust(&clock);
        assert_eq!(clock.agreed_wall_ms(), Some(0));
    }

    #[test]
    fn timestamps_decrease_only_after_clock_is_set_or_settled() {
        let known = compared(&ClockConsensus::default(), &[Some(0)], 0);
        let set = compared(&known, &[Some(-HOUR)], 0);
        let last = 900_000;
        let settled = SETTLING_TIME;

        for (now, uptime, expect) in [
            (900_007, Duration::ZERO, 900_007),
            (880_000, settled, 900_000),
            (100_000, Duration::ZERO, 900_007),
            (100_000, settled, 100_000),
        ] {
            assert_eq!(
                known.next_timestamp(now, PreviousTimestamp { wall_ms: last, age_ms: 7 }, uptime),
                expect,
                "{now} after {uptime:?}"
            );
        }

        assert_eq!(
            set.next_timestamp(100_000, PreviousTimestamp { wall_ms: last, age_ms: 7 }, Duration::ZERO),
            100_000
        );
    }
}

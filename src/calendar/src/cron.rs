//! Computes the occurrences (slots) of a cron expression in a time zone, including across clock changes.
//!
//! The rules follow Vixie cron:
//!
//! - *Fixed times*, including lists and ranges, occur once each. Times skipped by a clock change are merged into one
//!   slot immediately after the gap. A repeated time matches only its first occurrence.
//! - *Wildcard schedules* have `*` or `*/n` as the minute or hour, and follow elapsed time. Skipped times are not
//!   caught up, and a repeated hour matches twice.
//!
//! A change of more than three hours is treated as a redefinition of the zone, such as a skipped day, rather than as
//! daylight saving time. In that case, fixed times are not caught up and may repeat.

use jiff::{
    SignedDuration, Timestamp,
    civil::DateTime,
    tz::{Offset, TimeZone},
};

use super::expression::CronExpression;

/// Every combination of day of month, month and day of week recurs within 40 years.
const HORIZON: SignedDuration = SignedDuration::from_hours(41 * 366 * 24);
const SEASONAL_SHIFT_MAX: SignedDuration = SignedDuration::from_hours(3);
const MINUTE: SignedDuration = SignedDuration::from_mins(1);

/// An expression in its time zone.
pub struct ZonedCron {
    pub expression: CronExpression,
    pub zone: TimeZone,
}

/// A transition between two UTC offsets in a time zone.
struct OffsetTransition {
    at: Timestamp,
    before: Offset,
    after: Offset,
}

impl ZonedCron {
    /// Returns the first slot after `moment`. The search proceeds from one transition to the next, because the UTC
    /// offset is constant between transitions.
    pub fn next_after(&self, moment: Timestamp) -> Option<Timestamp> {
        let horizon = moment.checked_add(HORIZON).ok()?;
        let mut offset = self.zone.to_offset(moment);
        let next_minute = offset.to_datetime(moment).with().second(0).subsec_nanosecond(0).build().ok()? + MINUTE;
        let mut from = self
            .previous_transition(moment)
            .map_or(next_minute, |change| next_minute.max(self.earliest_local_time(&change)));

        let mut searched_until = moment;
        while searched_until < horizon {
            let transition = self.next_transition(searched_until);
            let end = transition.as_ref().map_or(horizon, |transition| transition.at);
            if let Some(found) = self.expression.first_in(&(from..offset.to_datetime(end))) {
                return offset.to_timestamp(found).ok();
            }

            let transition = transition?;
            if self.needs_catch_up(&transition) {
                return Some(transition.at);
            }

            searched_until = transition.at;
            offset = transition.after;
            from = self.earliest_local_time(&transition);
        }
        None
    }

    fn previous_transition(&self, moment: Timestamp) -> Option<OffsetTransition> {
        let just_after = moment.checked_add(SignedDuration::from_nanos(1)).ok()?;
        Some(self.transition_at(self.zone.preceding(just_after).next()?.timestamp()))
    }

    fn next_transition(&self, moment: Timestamp) -> Option<OffsetTransition> {
        Some(self.transition_at(self.zone.following(moment).next()?.timestamp()))
    }

    fn transition_at(&self, at: Timestamp) -> OffsetTransition {
        let just_before = at.checked_sub(SignedDuration::from_nanos(1)).unwrap_or(at);
        OffsetTransition { at, before: self.zone.to_offset(just_before), after: self.zone.to_offset(at) }
    }

    /// Returns the earliest local time that can match after a transition. For fixed times, this excludes local times
    /// that have already occurred.
    fn earliest_local_time(&self, change: &OffsetTransition) -> DateTime {
        let shown = change.local_time_after();
        if self.expression.has_wildcard_time() || !change.is_seasonal() {
            shown
        } else {
            shown.max(change.local_time_before())
        }
    }

    /// Returns whether the transition skips a fixed time that must be caught up.
    fn needs_catch_up(&self, change: &OffsetTransition) -> bool {
        !self.expression.has_wildcard_time()
            && change.is_seasonal()
            && self.expression.first_in(&(change.local_time_before()..change.local_time_after())).is_some()
    }
}

impl OffsetTransition {
    /// Returns the local time of the transition in the previous offset.
    fn local_time_before(&self) -> DateTime {
        self.before.to_datetime(self.at)
    }

    fn local_time_after(&self) -> DateTime {
        self.after.to_datetime(self.at)
    }

    fn is_seasonal(&self) -> bool {
        self.local_time_after().duration_since(self.local_time_before()).abs() <= SEASONAL_SHIFT_MAX
    }
}

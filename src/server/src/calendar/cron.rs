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

use super::expression::Expression;

/// Every combination of day of month, month and day of week recurs within 40 years.
const HORIZON: SignedDuration = SignedDuration::from_hours(41 * 366 * 24);
const CHANGE_OF_CLOCKS_MAX: SignedDuration = SignedDuration::from_hours(3);
const MINUTE: SignedDuration = SignedDuration::from_mins(1);

/// An expression in its time zone.
pub struct Cron {
    pub expression: Expression,
    pub zone: TimeZone,
}

/// A transition between two UTC offsets in a time zone.
struct Change {
    at: Timestamp,
    before: Offset,
    after: Offset,
}

impl Cron {
    /// Returns the first slot after `moment`. The search proceeds from one transition to the next, because the UTC
    /// offset is constant between transitions.
    pub fn after(&self, moment: Timestamp) -> Option<Timestamp> {
        let horizon = moment.checked_add(HORIZON).ok()?;
        let mut offset = self.zone.to_offset(moment);
        let next_minute = offset.to_datetime(moment).with().second(0).subsec_nanosecond(0).build().ok()? + MINUTE;
        let mut from = self.last_change(moment).map_or(next_minute, |change| next_minute.max(self.begin(&change)));
        let mut known = moment;
        while known < horizon {
            let change = self.next_change(known);
            let end = change.as_ref().map_or(horizon, |change| change.at);
            if let Some(found) = self.expression.first_in(&(from..offset.to_datetime(end))) {
                return offset.to_timestamp(found).ok();
            }
            let change = change?;
            if self.makes_up(&change) {
                return Some(change.at);
            }
            (known, offset, from) = (change.at, change.after, self.begin(&change));
        }
        None
    }

    fn last_change(&self, moment: Timestamp) -> Option<Change> {
        let just_after = moment.checked_add(SignedDuration::from_nanos(1)).ok()?;
        Some(self.change(self.zone.preceding(just_after).next()?.timestamp()))
    }

    fn next_change(&self, moment: Timestamp) -> Option<Change> {
        Some(self.change(self.zone.following(moment).next()?.timestamp()))
    }

    fn change(&self, at: Timestamp) -> Change {
        let just_before = at.checked_sub(SignedDuration::from_nanos(1)).unwrap_or(at);
        Change { at, before: self.zone.to_offset(just_before), after: self.zone.to_offset(at) }
    }

    /// Returns the earliest local time that can match after a transition. For fixed times, this excludes local times
    /// that have already occurred.
    fn begin(&self, change: &Change) -> DateTime {
        let shown = change.shown_after();
        if self.expression.is_wild() || !change.is_seasonal() { shown } else { shown.max(change.shown_before()) }
    }

    /// Returns whether the transition skips a fixed time that must be caught up.
    fn makes_up(&self, change: &Change) -> bool {
        !self.expression.is_wild()
            && change.is_seasonal()
            && self.expression.first_in(&(change.shown_before()..change.shown_after())).is_some()
    }
}

impl Change {
    /// Returns the local time of the transition in the previous offset.
    fn shown_before(&self) -> DateTime {
        self.before.to_datetime(self.at)
    }

    fn shown_after(&self) -> DateTime {
        self.after.to_datetime(self.at)
    }

    fn is_seasonal(&self) -> bool {
        self.shown_after().duration_since(self.shown_before()).abs() <= CHANGE_OF_CLOCKS_MAX
    }
}

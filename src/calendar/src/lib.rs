//! Computes slots, the wall-clock times at which a schedule's jobs are due. [`ReferenceTime`] parses human-readable
//! times such as `yesterday`.
//!
//! - [`definition`] validates user input and produces the stored form.
//! - [`expression`] finds the local times that match an expression.
//! - [`cron`] maps those times to a time zone with clock changes.
//! - [`time_zones`] chooses the tz database.
//!
//! Fixed intervals are measured from when the schedule was defined.
//!
//! The leader computes the next slot and writes it to the log. The API uses this crate to validate definitions.
//! Nothing in this crate reads a clock.

mod cron;
pub mod definition;
pub mod duration;
mod expression;
mod human_time;
mod time_zones;

use jiff::{Timestamp, tz::TimeZone};
use raftq_types::{ids::WallMs, refusal::Refusal, schedule::Timing};

use self::{cron::ZonedCron, expression::CronExpression};
pub use human_time::{Direction, ReferenceTime};
pub use time_zones::portable_zone_name;

/// This zone needs no database.
const UTC: &str = "UTC";

/// The slots of one schedule.
pub struct Calendar {
    slots: Recurrence,
}

enum Recurrence {
    Cron(Box<ZonedCron>),
    Every { ms: u64, from: WallMs },
}

impl Calendar {
    /// Reads a stored timing that was defined at `from`.
    ///
    /// # Errors If the timing cannot be read, or has no slot.
    pub fn from_timing(timing: &Timing, from: WallMs) -> Result<Self, Refusal> {
        let slots = match timing {
            Timing::Every { ms } => Recurrence::Every { ms: (*ms).max(1), from },
            Timing::Cron { expression, time_zone } => {
                let zone = load_time_zone(time_zone)?;
                let unreadable = || Refusal::invalid("cron", format!("invalid cron expression '{expression}'"));
                let expression = CronExpression::parse(expression).ok_or_else(unreadable)?;
                Recurrence::Cron(Box::new(ZonedCron { expression, zone }))
            }
        };
        let calendar = Self { slots };
        match calendar.next_after(from) {
            Some(_) => Ok(calendar),
            None => Err(Refusal::invalid("cron", "the expression matches no date")),
        }
    }

    /// The first slot after a moment.
    pub fn next_after(&self, moment: WallMs) -> Option<WallMs> {
        match &self.slots {
            Recurrence::Every { ms, from } => {
                // The clock may have been set back to before the definition. The slots stay the same.
                let phase = moment.0 % ms;
                let slot_phase = from.0 % ms;
                let wait_ms = if phase < slot_phase { slot_phase - phase } else { ms - (phase - slot_phase) };
                moment.0.checked_add(wait_ms).map(WallMs)
            }
            Recurrence::Cron(cron) => {
                let slot = cron.next_after(timestamp(moment)?)?;
                u64::try_from(slot.as_millisecond()).ok().map(WallMs)
            }
        }
    }

    /// Returns the last slot between `first` and `moment`, inclusive.
    pub fn latest_between(&self, first: WallMs, moment: WallMs) -> Option<WallMs> {
        let is_slot_in = |after: u64| self.next_after(WallMs(after)).is_some_and(|slot| slot <= moment);
        let mut early = first.0.checked_sub(1)?;
        if !is_slot_in(early) {
            return None;
        }
        if !is_slot_in(first.0) {
            return self.next_after(WallMs(early));
        }

        // This is a binary search. There is always a slot after `early`, and none after `late`.
        let mut late = moment.0;
        while late - early > 1 {
            let middle = early + (late - early) / 2;
            if is_slot_in(middle) { early = middle } else { late = middle }
        }
        Some(WallMs(late))
    }

    /// Formats a slot for display.
    pub fn format_slot(&self, slot: WallMs) -> String {
        let zone = match &self.slots {
            Recurrence::Every { .. } => &TimeZone::UTC,
            Recurrence::Cron(cron) => &cron.zone,
        };
        format_in(zone, slot)
    }
}

fn format_in(zone: &TimeZone, moment: WallMs) -> String {
    let shown = |time: Timestamp| time.to_zoned_datetime(zone.clone()).strftime("%Y-%m-%d %H:%M:%S %Z").to_string();
    timestamp(moment).map_or_else(|| moment.to_string(), shown)
}

/// Formats a time in UTC and in whole seconds, which `date -d` and most libraries can parse.
pub fn format_utc(moment: WallMs) -> Option<String> {
    timestamp(moment).map(|time| time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string())
}

fn timestamp(moment: WallMs) -> Option<Timestamp> {
    Timestamp::from_millisecond(i64::try_from(moment.0).ok()?).ok()
}

fn load_time_zone(name: &str) -> Result<TimeZone, Refusal> {
    if name == UTC {
        return Ok(TimeZone::UTC);
    }
    time_zones::find(name).ok_or_else(|| {
        let message = format!("invalid time zone '{name}': expected a name such as Europe/Berlin or UTC");
        Refusal::invalid("time_zone", message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cron_in(zone: &str, expression: &str) -> Calendar {
        let stored = definition::to_stored_form(expression).unwrap_or_else(|refusal| panic!("{expression}: {refusal}"));
        stored_in(zone, &stored)
    }

    fn stored_in(zone: &str, expression: &str) -> Calendar {
        let timing = Timing::Cron { expression: expression.into(), time_zone: zone.into() };
        Calendar::from_timing(&timing, at("2026-01-01T00:00Z"))
            .unwrap_or_else(|refusal| panic!("{expression}: {refusal}"))
    }

    fn at(text: &str) -> WallMs {
        let time: Timestamp = text.parse().expect("a time of the test");
        WallMs(u64::try_from(time.as_millisecond()).expect("after 1970"))
    }

    /// The slots after `from`, in UTC.
    fn slots(calendar: &Calendar, from: &str, count: usize) -> Vec<String> {
        let slots = std::iter::successors(calendar.next_after(at(from)), |slot| calendar.next_after(*slot));
        let utc = |slot: WallMs| timestamp(slot).map(|time| time.strftime("%d %H:%M").to_string());
        slots.take(count).filter_map(utc).collect()
    }

    #[track_caller]
    fn check(zone: &str, expression: &str, from: &str, expect: &[&str]) {
        assert_eq!(slots(&cron_in(zone, expression), from, expect.len()), expect, "{expression} in {zone}");
    }

    /// Checks one line of `cron.tsv`.
    fn check_line(line: &str) -> Result<(), String> {
        let [expression, zone, from, expect] = line.split('\t').collect::<Vec<_>>()[..] else {
            return Err("want four columns, with tabs in between".into());
        };

        let from = at(&format!("{from}Z"));
        let read = definition::to_stored_form(expression).and_then(|stored| {
            let timing = Timing::Cron { expression: stored.into(), time_zone: zone.into() };
            Calendar::from_timing(&timing, from)
        });
        let found = match read {
            Err(refusal) => format!("refused: {refusal}"),
            Ok(calendar) => {
                let slots = std::iter::successors(calendar.next_after(from), |slot| calendar.next_after(*slot));
                let text = |slot| timestamp(slot).unwrap().strftime("%Y-%m-%dT%H:%M").to_string();
                slots.take(expect.split(' ').count()).map(text).collect::<Vec<_>>().join(" ")
            }
        };

        let is_right = match expect.strip_prefix("refused: ") {
            Some(part) => found.starts_with("refused: ") && found.contains(part),
            None => found == expect,
        };
        if is_right { Ok(()) } else { Err(format!("{line}\n  found: {found}")) }
    }

    #[test]
    fn occurrences_match_table() {
        let table = include_str!("cron.tsv");
        let cases = table.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let mismatches: Vec<String> = cases.filter_map(|line| check_line(line).err()).collect();
        assert!(mismatches.is_empty(), "{} are wrong:\n{}", mismatches.len(), mismatches.join("\n"));
    }

    #[test]
    fn expression_follows_cron_semantics() {
        let monday = "2026-11-23T12:00Z";

        check("UTC", "30 2 * * *", monday, &["24 02:30", "25 02:30"]);
        check("UTC", "*/20 9-10 * * mon-fri", monday, &["24 09:00", "24 09:20", "24 09:40", "24 10:00"]);
        check("UTC", "0 0 1,15 * *", monday, &["01 00:00", "15 00:00"]);
        check("UTC", "0 0 29 * fri", monday, &["27 00:00", "29 00:00", "04 00:00"]);
        check("UTC", "0 6 L * *", monday, &["30 06:00", "31 06:00"]);

        check("UTC", "@hourly", monday, &["23 13:00", "23 14:00"]);
        check("UTC", "@Daily", monday, &["24 00:00"]);

        check("America/New_York", "30 2 * * *", monday, &["24 07:30"]);
    }

    #[test]
    fn dst_change_neither_skips_nor_repeats_fixed_times() {
        // On 29 March, 02:00 to 03:00 does not exist. On 25 October it occurs twice.
        check("Europe/Berlin", "30 2 * * *", "2026-03-28T12:00Z", &["29 01:00", "30 00:30"]);
        check("Europe/Berlin", "30 2 * * *", "2026-10-24T12:00Z", &["25 00:30", "26 01:30"]);
        check("Europe/Berlin", "*/30 * * * *", "2026-03-29T00:15Z", &["29 00:30", "29 01:00", "29 01:30"]);
        check("Europe/Berlin", "*/30 * * * *", "2026-10-25T00:15Z", &["25 00:30", "25 01:00", "25 01:30"]);
    }

    #[test]
    fn latest_occurrence_is_last_elapsed() {
        for (zone, expression) in [
            ("UTC", "*/7 * * * *"),
            ("Europe/Berlin", "30 2 * * *"),
            ("Europe/Berlin", "*/10 2 * * *"),
            ("America/New_York", "0 */2 * * *"),
            ("Australia/Lord_Howe", "15 1,2 * * *"),
        ] {
            for begin in ["2026-03-07T00:00Z", "2026-03-28T00:00Z", "2026-10-03T00:00Z", "2026-10-24T00:00Z"] {
                let calendar = cron_in(zone, expression);
                let mut slot = calendar.next_after(at(begin)).unwrap();
                let end = WallMs(at(begin).0 + 3 * 86_400_000);
                let first = slot;

                while slot < end {
                    let next = calendar.next_after(slot).unwrap();
                    for moment in [slot.0, slot.0 + 1, next.0 - 1] {
                        assert_eq!(
                            calendar.latest_between(first, WallMs(moment)),
                            Some(slot),
                            "{expression} in {zone} at {moment}"
                        );
                    }
                    slot = next;
                }
            }
        }
    }

    #[test]
    fn period_starts_at_definition_time() {
        let calendar = Calendar::from_timing(&Timing::Every { ms: 1000 }, WallMs(250)).unwrap();
        assert_eq!(calendar.next_after(WallMs(250)), Some(WallMs(1250)));
        assert_eq!(calendar.next_after(WallMs(1249)), Some(WallMs(1250)));
        assert_eq!(calendar.next_after(WallMs(1250)), Some(WallMs(2250)));
        assert_eq!(calendar.latest_between(WallMs(1250), WallMs(9_999)), Some(WallMs(9250)));
        assert_eq!(calendar.next_after(WallMs(100)), Some(WallMs(250)), "the clock was set back");
    }

    #[test]
    fn occurrence_planned_by_other_version_is_ignored() {
        // This is the second occurrence of 02:30 local time.
        let calendar = cron_in("Europe/Berlin", "30 2,14 * * *");
        assert_eq!(calendar.latest_between(at("2026-10-25T01:30Z"), at("2026-10-25T01:31Z")), None);
    }

    #[test]
    fn first_release_schedule_keeps_its_interpretation() {
        let monday = "2026-11-23T12:00Z";
        let slots_of = |calendar: &Calendar| slots(calendar, monday, 3);
        assert_eq!(slots_of(&stored_in("UTC", "0 0 */10 * sat")), ["28 00:00", "01 00:00", "05 00:00"]);
        assert_eq!(slots_of(&cron_in("UTC", "0 0 */10 * sat")), ["01 00:00", "31 00:00", "21 00:00"]);
        assert_eq!(slots_of(&stored_in("UTC", "0 2 * fri *")), ["01 02:00", "02 02:00", "03 02:00"], "all of May");
    }

    #[test]
    fn timing_without_occurrences_is_rejected() {
        for (zone, expression, wanted) in [
            ("UTC", "0 0 30 2 *", "matches no date"),
            ("Mars/Olympus", "0 2 * * *", "time_zone: invalid time zone 'Mars/Olympus'"),
        ] {
            let timing = Timing::Cron { expression: expression.into(), time_zone: zone.into() };
            let refusal =
                Calendar::from_timing(&timing, WallMs(0)).err().unwrap_or_else(|| panic!("{expression} is taken"));
            assert!(refusal.to_string().contains(wanted), "{expression}: {refusal}");
        }
    }
}

//! Matches a stored cron expression against local times. [`super::cron`] handles clock changes.

use std::ops::Range;

use croner::{
    CronPattern, Weekday,
    parser::{CronParser, Seconds, Year},
};
use jiff::civil::{Date, DateTime, Time};

pub struct CronExpression {
    pattern: CronPattern,
    minutes: Vec<i8>,
    hours: Vec<i8>,
    is_wild: bool,
}

impl CronExpression {
    /// Reads five fields, or a nickname that croner knows.
    pub fn parse(text: &str) -> Option<Self> {
        let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed).build();
        let pattern = parser.parse(text).ok()?.pattern;
        let is_wild = pattern.as_str().split_whitespace().take(2).any(|field| field.starts_with('*'));

        let values = |component: &croner::CronComponent| {
            component.values().into_iter().filter_map(|value| i8::try_from(value).ok()).collect()
        };
        let minutes = values(&pattern.minutes);
        let hours = values(&pattern.hours);
        Some(Self { pattern, minutes, hours, is_wild })
    }

    /// Returns whether the minute or hour starts with `*`, which distinguishes wildcard schedules from fixed times.
    pub fn has_wildcard_time(&self) -> bool {
        self.is_wild
    }

    /// The first minute of the expression in this range.
    pub fn first_in(&self, span: &Range<DateTime>) -> Option<DateTime> {
        let mut date = span.start.date();
        let mut from = span.start.time();
        while date.at(0, 0, 0, 0) < span.end {
            let time = if self.matches_day(date) { self.first_time(from) } else { None };
            if let Some(time) = time {
                let found = date.to_datetime(time);
                return (found < span.end).then_some(found);
            }

            date = date.tomorrow().ok()?;
            from = Time::midnight();
        }
        None
    }

    fn matches_day(&self, date: Date) -> bool {
        let number = |part: i8| u32::from(part.unsigned_abs());
        let weekday = Weekday::from_days_from_sunday(number(date.weekday().to_sunday_zero_offset()));
        let month = number(date.month());
        let day = number(date.day());

        self.pattern.month_match(month).unwrap_or(false)
            && self.pattern.day_match(i32::from(date.year()), month, day, weekday).unwrap_or(false)
    }

    /// Returns the first matching time of day at or after `from`.
    fn first_time(&self, from: Time) -> Option<Time> {
        let hours = self.hours.iter().filter(|hour| **hour >= from.hour());
        let times = hours.flat_map(|hour| self.minutes.iter().map(|minute| jiff::civil::time(*hour, *minute, 0, 0)));
        times.into_iter().find(|time| *time >= from)
    }
}

//! Parses human-readable times such as `yesterday`, `06:10`, `2h`, `2026-12-24` and `21 Dec 06:10`.
//!
//! Each input denotes a range of milliseconds, such as a day, a minute or a single instant.

use std::ops::Range;

use jiff::{
    Timestamp, ZonedDateTime,
    civil::{Date, DateTime, Time, Weekday},
    tz::TimeZone,
};
use raftq_types::{ids::WallMs, refusal::Refusal};

use super::{format_in, load_time_zone, timestamp};

/// The direction in which to resolve an ambiguous time. For example, `06:10` means the previous occurrence for a
/// finished job and the next occurrence for a waiting job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Past,
    Future,
}

/// The reference time and time zone for parsing.
#[derive(Clone, Debug)]
pub struct ReferenceTime {
    now: ZonedDateTime,
}

const SECOND_MS: u64 = 1_000;
const MINUTE_MS: u64 = 60 * SECOND_MS;

const WEEKDAYS: [(&str, Weekday); 7] = [
    ("monday", Weekday::Monday),
    ("tuesday", Weekday::Tuesday),
    ("wednesday", Weekday::Wednesday),
    ("thursday", Weekday::Thursday),
    ("friday", Weekday::Friday),
    ("saturday", Weekday::Saturday),
    ("sunday", Weekday::Sunday),
];
const MONTHS: [&str; 12] = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
/// About 30,000 years.
const DURATION_MS_MAX: u64 = 1_000_000_000_000_000;

impl ReferenceTime {
    /// Creates a reference in the time zone named `zone_name`, which defaults to UTC.
    ///
    /// # Errors
    /// There is no such time zone.
    pub fn new(now: WallMs, zone_name: Option<&str>) -> Result<Self, Refusal> {
        Ok(Self::at(now, zone_name.map_or(Ok(TimeZone::UTC), load_time_zone)?))
    }

    /// Creates a reference in the system time zone.
    pub fn in_system_zone(now: WallMs) -> Self {
        Self::at(now, TimeZone::system())
    }

    fn at(now: WallMs, zone: TimeZone) -> Self {
        Self { now: timestamp(now).unwrap_or_default().to_zoned_datetime(zone) }
    }

    /// Parses `text` into a range of milliseconds since the Unix epoch. Returns `None` if the text is not a valid time.
    pub fn parse_span(&self, text: &str, toward: Direction) -> Option<Range<u64>> {
        let text = text.trim();
        if let Ok(exact) = text.parse::<Timestamp>() {
            return instant_span(exact);
        }

        let mut text = text.to_lowercase();
        // `2026-12-24T06:10`
        if text.get(10..11) == Some("t") {
            text.replace_range(10..11, " ");
        }

        let words: Vec<&str> = text.split_whitespace().filter(|word| *word != "at").collect();
        let (last, others) = words.split_last()?;
        match (parse_time_of_day(last), others) {
            (Some((time, length_ms)), []) => self.resolve_time(time, length_ms, toward),
            (Some((time, length_ms)), day) => self.resolve_time_on(day, time, toward).map(|at| at..at + length_ms),
            (None, _) => self.parse_day(&words, toward).or_else(|| self.parse_relative(&text, toward)),
        }
    }

    /// Formats a moment in the reference's time zone.
    pub fn format(&self, moment: WallMs) -> String {
        format_in(self.now.time_zone(), moment)
    }

    /// Returns whether a valid time means the same in every time zone, as `2h` and `2026-12-24T06:10Z` do.
    pub fn is_universal(&self, text: &str) -> bool {
        text.trim().parse::<Timestamp>().is_ok() || self.parse_relative(&text.to_lowercase(), Direction::Past).is_some()
    }

    /// Returns whether local time is UTC, now and in the future.
    pub fn is_utc(&self) -> bool {
        self.now.offset().is_zero() && self.now.time_zone().following(self.now.timestamp()).next().is_none()
    }

    fn parse_day(&self, words: &[&str], toward: Direction) -> Option<Range<u64>> {
        let date = self.parse_date(words, toward)?;
        Some(self.to_unix_ms(date, Time::midnight())?..self.to_unix_ms(date.tomorrow().ok()?, Time::midnight())?)
    }

    /// Returns the previous or next occurrence of a time of day.
    fn resolve_time(&self, time: Time, length_ms: u64, toward: Direction) -> Option<Range<u64>> {
        let now = u64::try_from(self.now.timestamp().as_millisecond()).ok()?;
        let today = self.now.date();

        let at = self.to_unix_ms(today, time)?;
        let at = match toward {
            Direction::Past if at > now => self.to_unix_ms(today.yesterday().ok()?, time)?,
            Direction::Future if at < now => self.to_unix_ms(today.tomorrow().ok()?, time)?,
            _ => at,
        };
        Some(at..at + length_ms)
    }

    /// Returns a time on a day. Toward the future, `friday 9:00` means next week once that time has passed today.
    fn resolve_time_on(&self, day: &[&str], time: Time, toward: Direction) -> Option<u64> {
        let now = u64::try_from(self.now.timestamp().as_millisecond()).ok()?;
        let date = self.parse_date(day, toward)?;
        let at = self.to_unix_ms(date, time)?;
        match day {
            [name] if toward == Direction::Future && at < now && parse_weekday(name).is_some() => {
                self.to_unix_ms(date.nth_weekday(1, date.weekday()).ok()?, time)
            }
            _ => Some(at),
        }
    }

    fn to_unix_ms(&self, date: Date, time: Time) -> Option<u64> {
        let at = DateTime::from_parts(date, time).to_zoned_datetime(self.now.time_zone().clone()).ok()?;
        u64::try_from(at.timestamp().as_millisecond()).ok()
    }

    fn parse_date(&self, words: &[&str], toward: Direction) -> Option<Date> {
        let today = self.now.date();
        match words {
            ["today"] => Some(today),
            ["yesterday"] => today.yesterday().ok(),
            ["tomorrow"] => today.tomorrow().ok(),
            [day] if day.contains('-') => day.parse().ok(),
            [name] => {
                let weekday = parse_weekday(name)?;
                let is_today = today.weekday() == weekday;
                let away = if toward == Direction::Past { -1 } else { 1 };
                if is_today { Some(today) } else { today.nth_weekday(away, weekday).ok() }
            }
            [first_word, second_word] => self.parse_day_of_month(first_word, second_word, None, toward),
            [first_word, second_word, year] => {
                self.parse_day_of_month(first_word, second_word, Some(year.parse().ok()?), toward)
            }
            _ => None,
        }
    }

    /// Parses `21 dec` or `dec 21`. Without a year, `toward` selects the previous or next occurrence.
    fn parse_day_of_month(
        &self,
        first_word: &str,
        second_word: &str,
        year: Option<i16>,
        toward: Direction,
    ) -> Option<Date> {
        let month = |word: &str| MONTHS.iter().position(|month| word.get(..3) == Some(month)).map(|at| at as i8 + 1);
        let (day, month) = match (month(first_word), month(second_word)) {
            (None, Some(month)) => (first_word, month),
            (Some(month), None) => (second_word, month),
            _ => return None,
        };
        let day: i8 = day.trim_end_matches([',', '.']).parse().ok()?;

        let today = self.now.date();
        let date = Date::new(year.unwrap_or(today.year()), month, day).ok()?;
        let years = match toward {
            Direction::Past if year.is_none() && date > today => -1,
            Direction::Future if year.is_none() && date < today => 1,
            _ => return Some(date),
        };
        Date::new(today.year() + years, month, day).ok()
    }

    /// `now`, `2h`, `90 min ago`, `in 2 days`.
    fn parse_relative(&self, text: &str, toward: Direction) -> Option<Range<u64>> {
        let (text, toward) = match text.trim() {
            "now" => return instant_span(self.now.timestamp()),
            text => match (text.strip_suffix("ago"), text.strip_prefix("in ")) {
                (Some(text), _) => (text, Direction::Past),
                (_, Some(text)) => (text, Direction::Future),
                _ => (text, toward),
            },
        };
        let now = u64::try_from(self.now.timestamp().as_millisecond()).ok()?;
        let away = parse_duration_ms(text)?;
        let at = if toward == Direction::Past { now.saturating_sub(away) } else { now.checked_add(away)? };
        Some(at..at + 1)
    }
}

fn instant_span(at: Timestamp) -> Option<Range<u64>> {
    let at = u64::try_from(at.as_millisecond()).ok()?;
    Some(at..at + 1)
}

/// Parses `monday` or `mon`.
fn parse_weekday(name: &str) -> Option<Weekday> {
    WEEKDAYS.into_iter().find(|(full, _)| *full == name || full[..3] == *name).map(|(_, weekday)| weekday)
}

/// Parses `6:10` or `06:10:30`, and returns the time with its precision in milliseconds.
fn parse_time_of_day(word: &str) -> Option<(Time, u64)> {
    let is_part = |part: &str| (1..=2).contains(&part.len()) && part.bytes().all(|digit| digit.is_ascii_digit());
    let parts: Option<Vec<i8>> = word.split(':').map(|part| part.parse().ok().filter(|_| is_part(part))).collect();
    match parts?[..] {
        [hour, minute] => Some((Time::new(hour, minute, 0, 0).ok()?, MINUTE_MS)),
        [hour, minute, second] => Some((Time::new(hour, minute, second, 0).ok()?, SECOND_MS)),
        _ => None,
    }
}

/// Parses a duration such as `2h`, `1h30m` or `90 min`. Every number requires a unit.
fn parse_duration_ms(text: &str) -> Option<u64> {
    let milliseconds = u64::try_from(crate::duration::parse_terms(text).ok()?.as_millis()).ok()?;
    (1..DURATION_MS_MAX).contains(&milliseconds).then_some(milliseconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn show(at: u64, zone_name: &str) -> String {
        let zone = load_time_zone(zone_name).unwrap();
        timestamp(WallMs(at)).unwrap().to_zoned_datetime(zone).strftime("%Y-%m-%d %H:%M:%S").to_string()
    }

    /// Parses `text` relative to a Thursday at 12:06 in Berlin.
    fn span(text: &str, toward: Direction) -> Option<(String, String)> {
        let now: Timestamp = "2026-12-24T11:06:00Z".parse().unwrap();
        let now = WallMs(u64::try_from(now.as_millisecond()).expect("after 1970"));
        let present = ReferenceTime::new(now, Some("Europe/Berlin")).unwrap();
        let Range { start, end } = present.parse_span(text, toward)?;
        Some((show(start, "Europe/Berlin"), show(end - 1, "Europe/Berlin")))
    }

    #[test]
    fn human_readable_times_parse() {
        let day = |day: &str| (format!("{day} 00:00:00"), format!("{day} 23:59:59"));
        let at = |at: &str| (at.to_owned(), at.to_owned());
        let minute = |at: &str| (format!("{at}:00"), format!("{at}:59"));

        for (text, expected) in [
            ("today", day("2026-12-24")),
            (" Yesterday ", day("2026-12-23")),
            ("2026-12-20", day("2026-12-20")),
            ("monday", day("2026-12-21")),
            ("thu", day("2026-12-24")),
            ("21 Dec", day("2026-12-21")),
            ("dec 31", day("2025-12-31")),
            ("24 December 2024", day("2024-12-24")),
            ("06:10", minute("2026-12-24 06:10")),
            ("23:00", minute("2026-12-23 23:00")),
            ("6:10:05", at("2026-12-24 06:10:05")),
            ("yesterday 6:10", minute("2026-12-23 06:10")),
            ("yesterday at 6:10", minute("2026-12-23 06:10")),
            ("2026-12-20 06:10", minute("2026-12-20 06:10")),
            ("2026-12-20T06:10", minute("2026-12-20 06:10")),
            ("21 Dec 06:10", minute("2026-12-21 06:10")),
            ("2026-12-20T06:10:00Z", at("2026-12-20 07:10:00")),
            ("2h", at("2026-12-24 10:06:00")),
            ("1h30m", at("2026-12-24 10:36:00")),
            ("90 min ago", at("2026-12-24 10:36:00")),
            ("2 days", at("2026-12-22 12:06:00")),
            ("in 2 days", at("2026-12-26 12:06:00")),
            ("now", at("2026-12-24 12:06:00")),
        ] {
            assert_eq!(span(text, Direction::Past), Some(expected), "{text}");
        }

        for (text, expected) in [
            ("06:10", minute("2026-12-25 06:10")),
            ("18:00", minute("2026-12-24 18:00")),
            ("2h", at("2026-12-24 14:06:00")),
            ("tomorrow", day("2026-12-25")),
            ("monday", day("2026-12-28")),
            ("monday 9:00", minute("2026-12-28 09:00")),
            ("thursday 18:00", minute("2026-12-24 18:00")),
            ("thursday 9:00", minute("2026-12-31 09:00")),
            ("today 9:00", minute("2026-12-24 09:00")),
            ("21 dec", day("2027-12-21")),
        ] {
            assert_eq!(span(text, Direction::Future), Some(expected), "{text}");
        }

        for text in
            ["", "soon", "25:00", "06:10:99", "2", "h", "2 lightyears", "2026-13-01", "31 feb", "ü", "1798092900003"]
        {
            assert_eq!(span(text, Direction::Past), None, "{text}");
        }
    }
}

//! Parses and formats command-line values: durations, sizes, priorities, IDs and times.

use std::{
    collections::BTreeSet,
    fmt,
    path::{Path, PathBuf},
    str::FromStr,
    sync::LazyLock,
    time::Duration,
};

use clap::builder::{PathBufValueParser, StringValueParser, TypedValueParser};
use jiff::{Timestamp, civil, tz::TimeZone};
use raftq_api::{Cores, WallMs};
pub use raftq_calendar::duration::{parse_clock_duration, parse_duration, parse_retention};
use raftq_calendar::{Direction, ReferenceTime, portable_zone_name};
use raftq_common::{clock::Clock, home};
use raftq_types::units;

const MEGABYTE: u64 = 1 << 20;

/// Parses a path. Expands a leading `~` or `$HOME`, because a shell does not expand the path in `--out=~/q.raftq`.
pub fn parse_path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| home::expand(&path))
}

/// Like `path`, but for a path that a job stores as a string.
pub fn parse_path_string() -> impl TypedValueParser<Value = String> {
    StringValueParser::new().try_map(|path| {
        let path = home::expand(Path::new(&path))?;
        Ok::<_, home::ExpansionError>(path.to_string_lossy().into_owned())
    })
}

/// Parses a name for use in a URL path. An empty name would address a different resource.
pub fn parse_name(text: &str) -> Result<String, String> {
    if text.is_empty() {
        Err("invalid name '': expected at least one character".to_owned())
    } else {
        Ok(text.to_owned())
    }
}

/// Parses a command's timeout. Rejects zero, because no response could arrive but a write might still be applied.
pub fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = parse_duration(text)?;
    let long_enough = timeout >= Duration::from_millis(1);
    long_enough.then_some(timeout).ok_or_else(|| format!("invalid timeout '{text}': expected at least 1ms"))
}

/// Parses a number of cores, such as `2` or `0.5`.
pub fn parse_cores(text: &str) -> Result<Cores, String> {
    let cores = text.trim().parse::<f64>().ok().and_then(|number| serde_json::from_value(number.into()).ok());
    cores.ok_or_else(|| format!("invalid number of cores '{text}': expected a value such as 2 or 0.5"))
}

/// Parses a size such as `500M` or `4GiB`, and rounds it up to whole megabytes. A bare number means megabytes.
pub fn parse_megabytes(text: &str) -> Result<u64, String> {
    let digits = text.trim_end().trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = text[digits.len()..].trim_end();
    let number: f64 = digits
        .trim()
        .parse()
        .map_err(|_| format!("invalid size '{text}': expected a value such as 500, 500M or 2G"))?;

    let unit_bytes = match unit {
        "" => Some(MEGABYTE),
        // Other tools read `500B` as bytes, which is never a useful size here.
        "b" | "B" => None,
        _ => units::size_unit_bytes(unit),
    };
    let unit_bytes = unit_bytes.ok_or_else(|| format!("invalid size unit '{unit}': expected K, M, G or T"))?;

    let megabytes = number * (unit_bytes as f64 / MEGABYTE as f64);
    if (0.0..9e15).contains(&megabytes) {
        Ok(megabytes.ceil() as u64)
    } else {
        Err(format!("invalid size '{text}': the value is out of range"))
    }
}

/// A job ID (`17`) or an inclusive range of IDs (`17-30`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdRange {
    first: u64,
    last: u64,
}

impl IdRange {
    pub fn single(id: u64) -> Self {
        Self { first: id, last: id }
    }

    /// Merges consecutive IDs into ranges.
    pub fn covering(ids: &BTreeSet<u64>) -> Vec<Self> {
        let mut ranges: Vec<Self> = Vec::new();
        for id in ids {
            match ranges.last_mut() {
                Some(range) if range.last + 1 == *id => range.last = *id,
                _ => ranges.push(Self::single(*id)),
            }
        }
        ranges
    }

    pub fn iter(self) -> std::ops::RangeInclusive<u64> {
        self.first..=self.last
    }
}

/// Prints the ids in the form in which they were typed.
impl fmt::Display for IdRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last { write!(f, "{}", self.first) } else { write!(f, "{}-{}", self.first, self.last) }
    }
}

/// The maximum size of a range, because every ID is sent to the cluster individually.
const RANGE_MAX: u64 = 1_000_000;

impl FromStr for IdRange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bad = || format!("invalid job ID '{text}': expected an ID such as 17, or a range such as 17-30");
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let first: u64 = first.parse().map_err(|_| bad())?;
        let last: u64 = last.parse().map_err(|_| bad())?;
        match last.checked_sub(first) {
            _ if first == 0 => Err(format!("invalid job ID '{text}': IDs start at 1")),
            None => Err(format!("invalid range '{text}': expected the lower ID first, as in {last}-{first}")),
            Some(more) if more >= RANGE_MAX => {
                Err(format!("invalid range '{text}': it has more than {RANGE_MAX} jobs; split it into smaller ranges"))
            }
            Some(_) => Ok(Self { first, last }),
        }
    }
}

/// The id of one job.
pub fn parse_job_id(text: &str) -> Result<u64, String> {
    let ids: IdRange = text.parse()?;
    if ids.first == ids.last {
        Ok(ids.first)
    } else {
        Err(format!("invalid job ID '{text}': expected one ID, not a range"))
    }
}

/// Parses the reason for a change. Rejects a blank reason, which can result from an unset shell variable.
pub fn parse_reason(text: &str) -> Result<String, String> {
    let says_something = !text.trim().is_empty();
    says_something
        .then(|| text.to_owned())
        .ok_or_else(|| "invalid reason '': expected some text; omit the flag to record no reason".to_owned())
}

/// Reads ten digits as seconds since 1970, as `date +%s` and `date +%s.%N` print them.
fn parse_unix_seconds(text: &str) -> Option<u64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let are_digits = [whole, fraction].iter().all(|part| part.bytes().all(|digit| digit.is_ascii_digit()));
    if whole.len() != 10 || whole.starts_with('0') || !are_digits {
        return None;
    }
    format!("{whole}{:0<3}", fraction.get(..3).unwrap_or(fraction)).parse().ok()
}

/// Returns the current time in the local time zone.
pub fn reference_time() -> ReferenceTime {
    ReferenceTime::in_system_zone(WallMs(Clock::system().wall_ms()))
}

/// Returns the name with which a node reads local times as this machine does. It rejects them if no name fits.
pub fn time_zone() -> &'static str {
    static NAME: LazyLock<Option<String>> = LazyLock::new(|| {
        let now = Timestamp::from_millisecond(i64::try_from(Clock::system().wall_ms()).ok()?).ok()?;
        portable_zone_name(&TimeZone::system(), now)
    });
    NAME.as_deref().unwrap_or("unnamed")
}

const PAST_FORMS: &str = "expected a time such as today, yesterday, 06:10, 2h or 2026-12-24";

/// The first millisecond of a time in the past: `yesterday`, `06:10`, `2h`, `2026-12-24`.
pub fn parse_since(text: &str) -> Result<u64, String> {
    let span = reference_time().parse_span(text, Direction::Past).map(|span| span.start);
    span.or_else(|| parse_wall_time(text).ok()).ok_or_else(|| format!("invalid time '{text}': {PAST_FORMS}"))
}

/// Like `since`, but returns the end of the period.
pub fn parse_until(text: &str) -> Result<u64, String> {
    let span = reference_time().parse_span(text, Direction::Past).map(|span| span.end);
    span.or_else(|| parse_wall_time(text).ok()).ok_or_else(|| format!("invalid time '{text}': {PAST_FORMS}"))
}

/// Milliseconds since 1970, from `2026-11-21T18:00:00Z`, `2026-11-21 18:00` (local time), `18:00`, `tomorrow 6:00`, or a Unix
/// timestamp in seconds or milliseconds.
pub fn parse_wall_time(text: &str) -> Result<u64, String> {
    if let Some(milliseconds) = parse_unix_seconds(text) {
        return Ok(milliseconds);
    }
    let invalid = || format!("invalid time '{text}': expected a time such as 18:00, tomorrow 6:00 or 2026-11-21T18:00");
    if let Ok(number) = text.parse::<u64>() {
        // As milliseconds, `1800` and `20261121` would fall in 1970.
        let is_timestamp = number == 0 || (1_000_000_000_000..10_000_000_000_000).contains(&number);
        return is_timestamp.then_some(number).ok_or_else(invalid);
    }
    let local = || {
        text.parse::<civil::DateTime>().ok()?.to_zoned_datetime(TimeZone::system()).ok().map(|time| time.timestamp())
    };
    // `date` and Git print a space before the offset.
    let time = text.replace(" +", "+").replace(" -", "-").parse::<Timestamp>().ok().or_else(local);
    let milliseconds = time.and_then(|time| u64::try_from(time.as_millisecond()).ok());
    let future_span = || reference_time().parse_span(text, Direction::Future).map(|span| span.start);
    milliseconds.or_else(future_span).ok_or_else(invalid)
}

/// A time in the local time zone, to the second.
pub fn format_time(milliseconds: u64) -> String {
    format_local_time(milliseconds, "%Y-%m-%d %H:%M:%S")
}

/// Like [`format_time`], but names the zone, for output that also mentions another zone.
pub fn format_time_with_zone(milliseconds: u64) -> String {
    format_local_time(milliseconds, "%Y-%m-%d %H:%M:%S %Z")
}

fn format_local_time(milliseconds: u64, format: &str) -> String {
    match i64::try_from(milliseconds).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()) {
        Some(time) => time.to_zoned_datetime(TimeZone::system()).strftime(format).to_string(),
        None => milliseconds.to_string(),
    }
}

/// A duration in at most two units: `850ms`, `12.3s`, `4m05s`, `2h10m`, `3d4h`.
pub fn format_duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    match seconds {
        0 => format!("{}ms", duration.as_millis()),
        1..60 => format!("{:.1}s", duration.as_secs_f64()),
        60..3600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        3600..86400 => format!("{}h{:02}m", seconds / 3600, seconds % 3600 / 60),
        _ => format!("{}d{}h", seconds / 86400, seconds % 86400 / 3600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_parse_in_every_unit() {
        for (text, milliseconds) in [
            ("90", 90_000),
            ("90s", 90_000),
            ("250ms", 250),
            ("1.5s", 1500),
            ("5m", 300_000),
            ("6h", 21_600_000),
            ("2d", 172_800_000),
            ("1h30m", 5_400_000),
            ("4m05s", 245_000),
            ("1d1h0m250ms", 90_000_250),
            ("10min", 600_000),
            ("2H", 7_200_000),
            ("1 week", 604_800_000),
            ("1:00:00", 3_600_000),
            ("2-12:30:05", 217_805_000),
        ] {
            assert_eq!(parse_duration(text).map(|d| d.as_millis()), Ok(milliseconds), "{text}");
        }
        for text in ["", "s", "5M", "inf", "-1", "5y", "1e400", "1h30", "h5m", "1h-5m", "10:00", "1:60:00"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn sizes_and_ids_parse() {
        assert_eq!(parse_megabytes("500"), Ok(500));
        assert_eq!(parse_megabytes("1.5G"), Ok(1536));
        assert_eq!(parse_megabytes("2gb"), Ok(2048));
        assert!(parse_megabytes("2X").is_err());

        assert_eq!("17".parse::<IdRange>().map(|ids| ids.iter().collect()), Ok(vec![17]));
        assert_eq!("17-19".parse::<IdRange>().map(|ids| ids.iter().collect()), Ok(vec![17, 18, 19]));
        assert_eq!("1-1000000".parse::<IdRange>().map(|ids| ids.iter().count()), Ok(1_000_000));

        for (text, why) in [
            ("0", "IDs start at 1"),
            ("0-3", "IDs start at 1"),
            ("19-17", "as in 17-19"),
            ("x", "invalid job ID"),
            ("1-", "invalid job ID"),
            ("1-1000001", "more than 1000000 jobs"),
        ] {
            let message = text.parse::<IdRange>().expect_err(text);
            assert!(message.contains(why), "{text}: {message}");
        }
    }

    #[test]
    fn parse_size_accepts_every_unit_except_bytes() {
        for (text, megabytes) in [("4GiB", 4096), ("4Gi", 4096), ("4 GB", 4096), ("1500k", 2)] {
            assert_eq!(parse_megabytes(text), Ok(megabytes), "{text}");
        }
        assert!(["", "G", "-1", "1e400", "4iB", "500B", "500b"].iter().all(|text| parse_megabytes(text).is_err()));
    }

    #[test]
    fn parse_cores_without_leading_zero_succeeds() {
        assert_eq!(parse_cores(".5"), Ok(Cores { milli: 500 }));
        assert!(["", "nan", "inf", "-1", "0.0001"].iter().all(|text| parse_cores(text).is_err()));
    }

    #[test]
    fn single_id_rejects_range() {
        assert_eq!(parse_job_id("17"), Ok(17));
        for (text, why) in [("build", "invalid job ID 'build'"), ("17-19", "expected one ID")] {
            assert!(parse_job_id(text).is_err_and(|message| message.contains(why)), "{text}");
        }
    }

    #[test]
    fn blank_reason_is_rejected() {
        assert_eq!(parse_reason("noon").as_deref(), Ok("noon"));
        assert!(["", " "].iter().all(|text| parse_reason(text).is_err()));
    }

    #[test]
    fn number_that_is_no_timestamp_is_rejected() {
        for text in ["17", "1800", "20261121", "202611211800", "20261121180000"] {
            for parsed in [parse_wall_time(text), parse_since(text), parse_until(text)] {
                assert!(parsed.is_err_and(|message| message.starts_with("invalid time")), "{text}");
            }
        }
    }

    #[test]
    fn parse_time_with_space_before_offset_succeeds() {
        for text in ["2026-11-21 20:00 +02:00", "2026-11-21 13:00:00 -0500"] {
            assert_eq!(parse_wall_time(text), Ok(1_795_284_000_000), "{text}");
            assert_eq!(parse_since(text), Ok(1_795_284_000_000), "{text}");
        }
    }

    #[test]
    fn times_parse_and_format() {
        assert_eq!(parse_wall_time("2026-11-21T18:00:00Z"), Ok(1_795_284_000_000));
        assert_eq!(parse_wall_time("1795284000000"), Ok(1_795_284_000_000));
        assert_eq!(parse_wall_time("1795284000"), Ok(1_795_284_000_000));
        assert_eq!(parse_wall_time("1795284000.25"), Ok(1_795_284_000_250));
        assert_eq!(parse_wall_time("1795284000.123456789"), Ok(1_795_284_000_123));
        assert_eq!(parse_wall_time("0"), Ok(0));

        assert!(parse_wall_time("2026-11-21T18:00").is_ok());
        assert!(parse_wall_time("tomorrow").is_ok_and(|at| at > Clock::system().wall_ms()));
        assert!(parse_wall_time("soon").is_err());
        assert!(parse_since("soon").is_err());
        assert!(parse_since("yesterday").is_ok_and(
            |at| parse_until("yesterday") == Ok(parse_since("today").unwrap()) && at < parse_until("now").unwrap()
        ));

        assert_eq!(format_duration(Duration::from_millis(850)), "850ms");
        assert_eq!(format_duration(Duration::from_secs(245)), "4m05s");
        assert_eq!(format_duration(Duration::from_secs(90_061)), "1d1h");
    }
}

//! The units of time and size that users can write. Flags, filters, time expressions and rates share these tables.

use std::time::Duration;

/// The names of each unit of time, and its length in milliseconds. Months and years have no fixed length.
const TIME_UNITS: [(&[&str], u64); 6] = [
    (&["ms", "msec", "msecs", "millisecond", "milliseconds"], 1),
    (&["s", "sec", "secs", "second", "seconds"], 1_000),
    (&["m", "min", "mins", "minute", "minutes"], 60_000),
    (&["h", "hr", "hrs", "hour", "hours"], 3_600_000),
    (&["d", "day", "days"], 86_400_000),
    (&["w", "week", "weeks"], 604_800_000),
];

/// The names of each unit of size, and its size in bytes. As in Slurm, every unit is a power of 1024.
const SIZE_UNITS: [(&[&str], u64); 4] = [
    (&["k", "kb", "ki", "kib"], 1 << 10),
    (&["m", "mb", "mi", "mib"], 1 << 20),
    (&["g", "gb", "gi", "gib"], 1 << 30),
    (&["t", "tb", "ti", "tib"], 1 << 40),
];

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDuration {
    #[error("expected a number and a unit, such as 1h or 90m")]
    Syntax,
    #[error("invalid time unit '{0}': expected ms, s, m, h, d or w, or a name such as min or hours")]
    Unit(Box<str>),
    #[error("the value is out of range")]
    OutOfRange,
}

/// Returns the length of a unit of time in milliseconds. Case is ignored, except that `M` is not a unit: systemd reads
/// it as a month, and a retention of `6M` must not become six minutes.
pub fn time_unit_ms(name: &str) -> Option<u64> {
    find_unit(&TIME_UNITS, name).filter(|_| name != "M")
}

/// Returns the size of a unit in bytes. Case is ignored.
pub fn size_unit_bytes(name: &str) -> Option<u64> {
    find_unit(&SIZE_UNITS, name)
}

/// Parses a duration such as `2h`, `1h30m` or `90 min`. Every number requires a unit.
pub fn parse_duration(text: &str) -> Result<Duration, InvalidDuration> {
    let (mut rest, mut sum) = (text.trim(), Duration::ZERO);
    loop {
        // No unit starts with `e`, so that letter is an exponent.
        let starts_unit = |char: char| char.is_alphabetic() && !char.eq_ignore_ascii_case(&'e');
        let (number, tail) = rest.split_at(rest.find(starts_unit).ok_or(InvalidDuration::Syntax)?);
        let (unit, tail) = tail.split_at(tail.find(|char: char| !char.is_alphabetic()).unwrap_or(tail.len()));
        let number: f64 = number.trim().parse().map_err(|_| InvalidDuration::Syntax)?;
        let unit_ms = time_unit_ms(unit).ok_or_else(|| InvalidDuration::Unit(unit.into()))?;
        let term = Duration::try_from_secs_f64(number * Duration::from_millis(unit_ms).as_secs_f64()).ok();
        sum = term.and_then(|term| sum.checked_add(term)).ok_or(InvalidDuration::OutOfRange)?;
        if tail.is_empty() {
            return Ok(sum);
        }
        rest = tail;
    }
}

fn find_unit(units: &[(&[&str], u64)], name: &str) -> Option<u64> {
    let unit = units.iter().find(|(names, _)| names.iter().any(|known| known.eq_ignore_ascii_case(name)));
    unit.map(|(_, factor)| *factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_duration_in_any_spelling_adds_the_terms() {
        for (text, seconds) in
            [("10min", 600), ("2H", 7200), ("1w", 604_800), ("90sec", 90), ("1 hour 30 Minutes", 5400), ("1e3s", 1000)]
        {
            assert_eq!(parse_duration(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
    }

    #[test]
    fn parse_invalid_duration_reports_the_cause() {
        for (text, error) in [
            ("", InvalidDuration::Syntax),
            ("1h30", InvalidDuration::Syntax),
            ("h", InvalidDuration::Syntax),
            ("6M", InvalidDuration::Unit("M".into())),
            ("1year", InvalidDuration::Unit("year".into())),
            ("1h-5m", InvalidDuration::OutOfRange),
            ("1e400s", InvalidDuration::OutOfRange),
        ] {
            assert_eq!(parse_duration(text), Err(error), "{text}");
        }
    }
}

//! Durations as users write them, in flags and in the forms of the web UI.

use std::time::Duration;

use raftq_types::units::time_unit_ms;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum InvalidDuration {
    Syntax,
    /// The unknown unit.
    Unit(Box<str>),
    OutOfRange,
}

/// Parses a duration such as `1500ms`, `10min` or `1h30m`, or Slurm's `1:00:00` and `2-12:00:00`. A bare number means
/// seconds.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    if let Some(time) = parse_clock_duration(text) {
        return Ok(time);
    }
    let duration = match text.trim().parse() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).map_err(|_| InvalidDuration::OutOfRange),
        Err(_) => parse_terms(text),
    };
    duration.map_err(|error| match error {
        InvalidDuration::Syntax => format!("invalid duration '{text}': expected a value such as 1h, 90m or 3600"),
        InvalidDuration::Unit(unit) => {
            format!("invalid time unit '{unit}': expected ms, s, m, h, d or w, or a name such as min or hours")
        }
        InvalidDuration::OutOfRange => format!("invalid duration '{text}': the value is out of range"),
    })
}

/// Parses a period after which jobs are archived or deleted, or `never`. It needs a unit, because `90` could mean
/// seconds or days, and `0` could mean at once or never.
pub fn parse_retention(text: &str) -> Result<Option<Duration>, String> {
    match text.trim().parse::<f64>() {
        Ok(0.0) => Err(format!("invalid period '{text}': use `never` to keep the jobs, or `0s` for no delay")),
        Ok(number) if number > 0.0 => Err(format!("invalid period '{text}': add a unit, as in {number}d or {number}s")),
        _ if text.trim() == "never" => Ok(None),
        _ => parse_duration(text).map(Some),
    }
}

/// Parses `HOURS:MINUTES:SECONDS` with an optional `DAYS-` prefix. A time with only two parts would be ambiguous.
pub fn parse_clock_duration(text: &str) -> Option<Duration> {
    let (days, clock) = text.split_once('-').unwrap_or(("0", text));
    let parts: Option<Vec<u64>> = clock.split(':').map(|part| part.parse().ok()).collect();
    let [hours, minutes, seconds] = parts?[..] else { return None };
    let hours = days.parse::<u64>().ok()?.checked_mul(24)?.checked_add(hours)?;
    let is_clock = minutes < 60 && seconds < 60;
    is_clock.then(|| hours.checked_mul(3600)).flatten().map(|whole| Duration::from_secs(whole + minutes * 60 + seconds))
}

/// Parses a duration such as `2h`, `1h30m` or `90 min`. Every number requires a unit.
pub(crate) fn parse_terms(text: &str) -> Result<Duration, InvalidDuration> {
    let mut rest = text.trim();
    let mut sum = Duration::ZERO;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_duration_in_any_spelling_adds_the_terms() {
        for (text, seconds) in
            [("10min", 600), ("2H", 7200), ("1w", 604_800), ("90sec", 90), ("1 hour 30 Minutes", 5400), ("1e3s", 1000)]
        {
            assert_eq!(parse_terms(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
    }

    #[test]
    fn parse_retention_of_zero_requires_a_unit() {
        for text in ["0", "0.0", "-0"] {
            let error = parse_retention(text).unwrap_err();
            assert!(error.contains("`never`") && error.contains("`0s`"), "{error}");
        }
        assert_eq!(parse_retention("0s"), Ok(Some(Duration::ZERO)));
        assert_eq!(parse_retention("never"), Ok(None));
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
            assert_eq!(parse_terms(text), Err(error), "{text}");
        }
    }
}

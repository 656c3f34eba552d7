//! Durations as users write them.

use std::time::Duration;

use raftq_types::units::time_unit_ms;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InvalidDuration {
    Syntax,
    /// The unknown unit.
    Unit(Box<str>),
    OutOfRange,
}

/// Parses a duration such as `2h`, `1h30m` or `90 min`. Every number requires a unit.
pub fn parse_duration(text: &str) -> Result<Duration, InvalidDuration> {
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

//! Rate limits.
//!
//! A rate is a sliding window: no period of [`Rate::per_ms`] contains more than [`Rate::count`] claims. A token bucket
//! would allow twice the rate after an idle period, which the rate-limited service rejects. Evenly spaced claims would
//! cap every rate at one job per tick.

use std::{collections::VecDeque, fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{
    ids::ClusterMs,
    limits,
    refusal::{FieldCause, Refusal},
    units::time_unit_ms,
};

/// The units in which a rate is written, longest first. Every release can parse them.
const DISPLAY_UNITS: [&str; 5] = ["d", "h", "m", "s", "ms"];

/// The number of slices per period. Claims in one slice expire together with the slice's last claim, so the window has
/// a constant size and a busy group loses at most one slice of each period.
const SLICES: u64 = 32;

/// A number of jobs per period, written as `5/s`, `100/m` or `20/10s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rate {
    pub count: u32,
    pub per_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected COUNT/PERIOD with a positive count and a period of up to {} days, such as 5/s, 100/m or 20/10s",
    limits::RATE_PERIOD_DAYS_MAX
)]
pub struct InvalidRate;

/// The recent claims of a limit group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateWindow {
    /// The time of the last claim and the number of claims in each slice, oldest first.
    slices: VecDeque<(ClusterMs, u32)>,
}

impl Rate {
    pub fn check(self, field: &str) -> Result<(), Refusal> {
        if self.is_valid() {
            Ok(())
        } else {
            Err(FieldCause::InvalidRate { max_days: limits::RATE_PERIOD_DAYS_MAX }.at(field))
        }
    }

    /// Returns a rate that exceeds neither rate. The rate with the lower average is not enough, because `100/m` allows
    /// bursts that `5/s` forbids. Those two give `5/3s`.
    #[must_use]
    pub fn within(self, other: Self) -> Self {
        let (small, large) = if self.count <= other.count { (self, other) } else { (other, self) };
        let bursts = u64::from(large.count / small.count);
        Self { count: small.count, per_ms: small.per_ms.max(large.per_ms.div_ceil(bursts)) }
    }

    fn is_valid(self) -> bool {
        self.count > 0 && (1..=limits::RATE_PERIOD_DAYS_MAX * 86_400_000).contains(&self.per_ms)
    }
}

impl FromStr for Rate {
    type Err = InvalidRate;

    fn from_str(text: &str) -> Result<Self, InvalidRate> {
        let (count, period) = text.split_once('/').ok_or(InvalidRate)?;
        let (units, unit) = period.split_at(period.find(|char: char| !char.is_ascii_digit()).ok_or(InvalidRate)?);
        let units: u64 = if units.is_empty() { 1 } else { units.parse().map_err(|_| InvalidRate)? };
        let unit_ms = time_unit_ms(unit.trim()).ok_or(InvalidRate)?;
        let rate = Self { count: count.parse().map_err(|_| InvalidRate)?, per_ms: units.saturating_mul(unit_ms) };
        rate.is_valid().then_some(rate).ok_or(InvalidRate)
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let divides = |(_, unit_ms): &(&str, u64)| self.per_ms.is_multiple_of(*unit_ms);
        let mut known = DISPLAY_UNITS.into_iter().filter_map(|unit| Some((unit, time_unit_ms(unit)?)));
        let (unit, unit_ms) = known.find(divides).expect("every period is a multiple of 1 ms");
        match self.per_ms / unit_ms {
            1 => write!(f, "{}/{unit}", self.count),
            units => write!(f, "{}/{units}{unit}", self.count),
        }
    }
}

impl RateWindow {
    /// Records a claim.
    pub fn record(&mut self, rate: Rate, now: ClusterMs) {
        let slice_ms = (rate.per_ms / SLICES).max(1);
        match self.slices.back_mut() {
            Some((last, claims)) if last.0 / slice_ms == now.0 / slice_ms => (*last, *claims) = (now, *claims + 1),
            _ => self.slices.push_back((now, 1)),
        }
    }

    /// Drops the claims that are at least one period old.
    pub fn expire(&mut self, rate: Rate, now: ClusterMs) {
        self.slices.retain(|(last, _)| last.after(rate.per_ms) > now);
    }

    /// Returns how many more claims the rate allows until the next expiration.
    pub fn remaining(&self, rate: Rate) -> u32 {
        self.slices.iter().fold(rate.count, |left, (_, claims)| left.saturating_sub(*claims))
    }

    /// Returns when the oldest claims expire.
    pub fn first_expiry(&self, rate: Rate) -> Option<ClusterMs> {
        self.slices.front().map(|(last, _)| last.after(rate.per_ms))
    }

    /// Returns when the window is empty again.
    pub fn last_expiry(&self, rate: Rate) -> Option<ClusterMs> {
        self.slices.back().map(|(last, _)| last.after(rate.per_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_valid_rate_round_trips() {
        for text in ["5/s", "100/m", "20/10s", "1/h", "7/2d", "3/250ms"] {
            assert_eq!(text.parse::<Rate>().map(|rate| rate.to_string()).as_deref(), Ok(text));
        }
    }

    #[test]
    fn parse_rate_with_unit_name_displays_the_short_unit() {
        for (text, short) in [("100/min", "100/m"), ("1000/day", "1000/d"), ("5/2 Hours", "5/2h"), ("1/week", "1/7d")] {
            assert_eq!(text.parse::<Rate>().map(|rate| rate.to_string()).as_deref(), Ok(short));
        }
    }

    #[test]
    fn parse_invalid_rate_fails() {
        for text in ["", "5", "5/", "/s", "0/s", "5/0s", "-1/s", "1.5/s", "5/x", "5/10", "5/999d", "5/é"] {
            assert_eq!(text.parse::<Rate>(), Err(InvalidRate), "{text}");
        }
    }

    #[test]
    fn within_another_rate_exceeds_neither() {
        let rate = |text: &str| text.parse::<Rate>().expect("a valid rate");
        for (first, second, both) in [
            ("100/s", "1/s", "1/s"),
            ("5/s", "6/s", "5/s"),
            ("5/s", "5/m", "5/m"),
            ("5/s", "1000/m", "5/s"),
            ("5/s", "100/m", "5/3s"),
            ("5/s", "9/2s", "5/2s"),
        ] {
            for (left, right) in [(first, second), (second, first), (both, first), (both, second)] {
                assert_eq!(rate(left).within(rate(right)), rate(both), "{left} and {right}");
            }
        }
    }

    #[test]
    fn claim_greedily_never_exceeds_and_nearly_reaches_the_rate() {
        let rate = Rate { count: 100, per_ms: 1_000 };
        let mut window = RateWindow::default();
        let mut claims = Vec::new();

        for now in (0..20_000).step_by(3).map(ClusterMs) {
            window.expire(rate, now);
            if window.remaining(rate) > 0 {
                window.record(rate, now);
                claims.push(now.0);
            }
        }

        assert!(claims.windows(101).all(|claims| claims[100] - claims[0] >= 1_000));
        assert!(claims.len() >= 1_900, "{}", claims.len());
    }
}

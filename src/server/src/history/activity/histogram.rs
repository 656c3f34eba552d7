//! A mergeable histogram of durations with a bounded size.
//!
//! As in OpenTelemetry's exponential histograms, buckets grow geometrically, and the resolution halves whenever too
//! many are occupied. A narrow distribution is therefore precise, and a wide one still fits.

use serde::{Deserialize, Serialize};

/// The finest resolution, at which each bucket is 4.4% wider than the previous one.
const BUCKETS_PER_DOUBLING: f64 = 16.0;
const OCCUPIED_BUCKETS_MAX: usize = 48;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Histogram {
    /// How often the resolution was halved.
    shift: u8,
    /// The occupied buckets in ascending order. `counts` has the same length.
    buckets: Vec<u16>,
    counts: Vec<u64>,
    min_ms: u64,
    max_ms: u64,
}

impl Histogram {
    pub fn record(&mut self, ms: u64) {
        self.extend_range(ms, ms);
        let finest = ((ms as f64 + 1.0).log2() * BUCKETS_PER_DOUBLING) as u16;
        self.add(finest >> self.shift, 1);
        self.limit_size();
    }

    /// Adds the samples of `other`. Call [`Self::limit_size`] before storing the result.
    pub fn merge(&mut self, other: &Self) {
        if other.buckets.is_empty() {
            return;
        }
        self.extend_range(other.min_ms, other.max_ms);
        while self.shift < other.shift {
            self.halve_resolution();
        }
        for (bucket, count) in other.buckets.iter().zip(&other.counts) {
            self.add(*bucket >> (self.shift - other.shift), *count);
        }
    }

    pub fn limit_size(&mut self) {
        while self.buckets.len() > OCCUPIED_BUCKETS_MAX {
            self.halve_resolution();
        }
    }

    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Estimates a percentile by the nearest-rank method. Returns `None` if there are no samples.
    pub fn percentile(&self, percent: u64) -> Option<u64> {
        let total = self.count();
        let rank = (total * percent).div_ceil(100);
        match rank {
            0 => return None,
            1 => return Some(self.min_ms),
            rank if rank == total => return Some(self.max_ms),
            _ => {}
        }

        let mut below = 0;
        for (bucket, count) in self.buckets.iter().zip(&self.counts) {
            if below + count >= rank {
                let position = f64::from(*bucket) + ((rank - below) as f64 - 0.5) / *count as f64;
                let doublings = position * f64::from(1_u32 << self.shift) / BUCKETS_PER_DOUBLING;
                return Some(((doublings.exp2() - 1.0).round() as u64).clamp(self.min_ms, self.max_ms));
            }
            below += count;
        }
        None
    }

    fn extend_range(&mut self, min_ms: u64, max_ms: u64) {
        self.min_ms = if self.buckets.is_empty() { min_ms } else { self.min_ms.min(min_ms) };
        self.max_ms = self.max_ms.max(max_ms);
    }

    fn add(&mut self, bucket: u16, count: u64) {
        match self.buckets.binary_search(&bucket) {
            Ok(position) => self.counts[position] += count,
            Err(position) => {
                self.buckets.insert(position, bucket);
                self.counts.insert(position, count);
            }
        }
    }

    fn halve_resolution(&mut self) {
        self.shift += 1;
        let buckets = std::mem::take(&mut self.buckets);
        let counts = std::mem::take(&mut self.counts);
        buckets.into_iter().zip(counts).for_each(|(bucket, count)| self.add(bucket >> 1, count));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn histogram(samples: impl IntoIterator<Item = u64>) -> Histogram {
        let mut histogram = Histogram::default();
        samples.into_iter().for_each(|ms| histogram.record(ms));
        histogram
    }

    #[test]
    fn percentile_of_few_or_equal_samples_is_exact() {
        assert_eq!(histogram([]).percentile(50), None);
        assert_eq!(histogram([1234; 100]).percentile(50), Some(1234));
        let two = histogram([0, u64::MAX]);
        assert_eq!(two.percentile(50), Some(0));
        assert_eq!(two.percentile(99), Some(u64::MAX));
    }

    #[test]
    fn percentile_of_wide_distribution_is_close_and_size_is_bounded() {
        let wide = histogram(0..100_000);
        assert!(wide.buckets.len() <= OCCUPIED_BUCKETS_MAX);
        for percent in [50, 95, 99] {
            let estimate = wide.percentile(percent).unwrap();
            let exact = percent * 1000;
            assert!(estimate.abs_diff(exact) <= exact / 10, "p{percent} is {estimate}");
        }
    }

    #[test]
    fn percentile_with_distant_outlier_stays_precise() {
        let median = histogram((3_000_000..4_000_000).step_by(1000).chain([0])).percentile(50).unwrap();
        assert!(median.abs_diff(3_500_000) < 35_000, "{median}");
    }

    #[test]
    fn merge_with_different_resolutions_equals_recording_everything() {
        let narrow = histogram(500..600);
        let wide = histogram(0..10_000);
        for (mut merged, other) in [(narrow.clone(), &wide), (wide.clone(), &narrow)] {
            merged.merge(other);
            assert_eq!(merged, histogram((0..10_000).chain(500..600)));
        }
    }
}

//! Resource requests: the submitted values, the usage learned by a resource group, and increases after failures
//! (docs/guides/resources.md, Resource requests).
//!
//! Histograms use integers and coarse buckets, so every replica computes the same recommendation. A shape holds the
//! requests as submitted. The effective requests are computed when a claim examines the shape, so queued jobs benefit
//! from usage that was learned after their submission.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    command::{FinishReport, Free},
    job::{JobShape, Needs, needs_override},
    limits,
};

const RAM_STEP_MB: u64 = 100;
/// The step of run times before feature level 11.
const FIXED_TIME_STEP_S: u64 = 1800;
/// Run times are rounded up to one of this many steps per doubling: 1, 2, ..., 8, 10, 12, 14, 16, 20, ... seconds.
const TIME_STEPS_PER_DOUBLING: u64 = 4;
/// 400 GiB or 85 days. Larger values are clamped.
const STEPS_MAX: u64 = 4096;
/// The number of runs at which the recommendation switches from the maximum to the 95th percentile.
const RUNS_FOR_PERCENTILE: u64 = 20;
/// After an out-of-memory failure with a peak up to this size, the job requests twice the peak.
const DOUBLE_UP_TO_MB: u64 = 8192;

/// The observed resource usage of a resource group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LearnedUsage {
    ram: Histogram,
    time: Histogram,
    /// The recommendations are cached when a run is added, because claims are far more frequent than finished runs.
    ram_mb: Option<u64>,
    time_s: Option<u64>,
    /// The largest requests of the group's jobs. `None` unless tracked since the first run. Stored separately from the
    /// other fields.
    #[serde(skip)]
    pub requested: Option<Needs>,
    /// Whether the buckets of `time` are seconds in proportional steps instead of multiples of a fixed step. Stored
    /// separately from the other fields.
    #[serde(skip)]
    pub has_proportional_time: bool,
}

/// The number of runs per bucket. Usage is rounded up to the next bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Histogram(BTreeMap<u32, u64>);

impl Histogram {
    fn add(&mut self, amount: u64, step: u64) {
        self.add_runs(amount.div_ceil(step).clamp(1, STEPS_MAX), 1);
    }

    fn add_runs(&mut self, bucket: u64, more: u64) {
        let runs = self.0.entry(u32::try_from(bucket).unwrap_or(u32::MAX)).or_default();
        *runs = runs.saturating_add(more);
    }

    fn runs(&self) -> u64 {
        self.0.values().sum()
    }

    fn recommended(&self, step: u64) -> Option<u64> {
        let runs = self.runs();
        let enough = if runs < RUNS_FOR_PERCENTILE { runs } else { (runs * 95).div_ceil(100) };
        let mut below = 0;
        for (steps, here) in &self.0 {
            below += here;
            if below >= enough {
                return Some(u64::from(*steps) * step);
            }
        }
        None
    }
}

impl LearnedUsage {
    /// Records a run that succeeded or ran out of memory or time.
    pub fn add(&mut self, report: &FinishReport) {
        if let Some(peak_ram_mb) = report.peak_ram_mb {
            self.ram.add(peak_ram_mb, RAM_STEP_MB);
            self.ram_mb = self.ram.recommended(RAM_STEP_MB);
        }
        match report.wall_ms.map(|wall_ms| wall_ms.div_ceil(1000)) {
            Some(time_s) if self.has_proportional_time => {
                self.time.add_runs(round_up_time_s(time_s), 1);
                self.time_s = self.time.recommended(1);
            }
            Some(time_s) => {
                self.time.add(time_s, FIXED_TIME_STEP_S);
                self.time_s = self.time.recommended(FIXED_TIME_STEP_S);
            }
            None => {}
        }
    }

    /// Converts run times that were learned in fixed steps. If the recommendation is the first step, the history says
    /// nothing about the actual run time and is dropped.
    pub fn use_proportional_time(&mut self) {
        if self.has_proportional_time {
            return;
        }
        self.has_proportional_time = true;

        let fixed = std::mem::take(&mut self.time);
        if self.time_s > Some(FIXED_TIME_STEP_S) {
            for (steps, runs) in fixed.0 {
                self.time.add_runs(round_up_time_s(u64::from(steps) * FIXED_TIME_STEP_S), runs);
            }
        }
        self.time_s = self.time.recommended(1);
    }

    /// Returns the width of the bucket that ends at this run time.
    fn time_step_s(&self, time_s: u64) -> u64 {
        if self.has_proportional_time { proportional_step_s(time_s) } else { FIXED_TIME_STEP_S }
    }

    /// Records the requests of a job whose run is about to be added. Requires feature level 7.
    pub fn record_request(&mut self, needs: &Needs) {
        if self.requested.is_some() || self.runs() == 0 {
            let requested = self.requested.get_or_insert_default();
            requested.ram_mb = requested.ram_mb.max(needs.ram_mb);
            requested.time_s = requested.time_s.max(needs.time_s);
        }
    }

    pub fn ram_mb(&self) -> Option<u64> {
        self.ram_mb
    }

    pub fn time_s(&self) -> Option<u64> {
        self.time_s
    }

    pub fn runs(&self) -> u64 {
        self.ram.runs().max(self.time.runs())
    }
}

fn proportional_step_s(time_s: u64) -> u64 {
    (time_s.next_power_of_two() / 2 / TIME_STEPS_PER_DOUBLING).max(1)
}

fn round_up_time_s(time_s: u64) -> u64 {
    let time_s = time_s.clamp(1, STEPS_MAX * FIXED_TIME_STEP_S);
    time_s.next_multiple_of(proportional_step_s(time_s))
}

/// Selects one resource of a worker. `None` means unreported or unlimited.
pub type ResourceSelector = fn(&Free) -> Option<u64>;

/// Computes the effective resource requests of a shape from its resource group's learned usage.
///
/// `all_have_less` returns whether the shape has workers and each has less than the given amount. `is_out_of_reach`
/// additionally requires that no sufficient worker is expected to return.
pub fn effective(
    shape: &JobShape,
    learned: Option<&LearnedUsage>,
    all_have_less: impl Fn(ResourceSelector, u64) -> bool,
    is_out_of_reach: impl Fn(ResourceSelector, u64) -> bool,
) -> Needs {
    // Round learned usage up, but never beyond the largest worker, or the group's jobs could no longer run there.
    let rounded = |amount: u64, step: u64, has: ResourceSelector| {
        let below = amount.saturating_sub(step);
        if all_have_less(has, amount) && !all_have_less(has, below + 1) { below } else { amount }
    };
    let learned_ram_mb = learned.and_then(LearnedUsage::ram_mb).map(|mb| rounded(mb, RAM_STEP_MB, |free| free.ram_mb));
    let learned_time_s =
        learned.and_then(|learned| learned.time_s.map(|s| rounded(s, learned.time_step_s(s), |free| free.time_s)));

    let own = shape.needs;
    let requested = learned.and_then(|learned| learned.requested);
    let ram_mb = choose_amount(shape, own.ram_mb, learned_ram_mb, requested.map(|requested| requested.ram_mb));
    let time_s = choose_amount(shape, own.time_s, learned_time_s, requested.map(|requested| requested.time_s));

    // The worker that the floor was raised for might be gone, or the job might have moved to another queue.
    let reachable_floor = |floor: u64, has: ResourceSelector| {
        if floor > 0 && is_out_of_reach(has, floor) { 0 } else { floor }
    };
    Needs {
        cores_milli: own.cores_milli,
        ram_mb: ram_mb.max(reachable_floor(shape.ram_floor_mb, |free| free.ram_mb)),
        disk_mb: own.disk_mb,
        time_s: time_s.max(reachable_floor(shape.time_floor_s, |free| free.time_s)),
    }
}

/// Chooses between a job's own request for one resource and the amount that its group has learned.
fn choose_amount(shape: &JobShape, own: u64, learned: Option<u64>, largest_request: Option<u64>) -> u64 {
    let Some(learned) = learned else { return own };

    // Runs of small jobs do not predict the usage of a job that requests more than any of them.
    let is_predictive = largest_request.is_none_or(|largest| own <= largest);
    match shape.needs_override {
        needs_override::LEARNED if is_predictive => learned,
        needs_override::LEARNED | needs_override::LARGER => own.max(learned),
        _ => own,
    }
}

/// Returns the memory to request after an out-of-memory failure with this peak. The request never decreases.
pub fn raised_ram_mb(before_mb: u64, peak_mb: u64) -> u64 {
    let more = if peak_mb <= DOUBLE_UP_TO_MB { peak_mb * 2 } else { peak_mb.saturating_mul(13).div_ceil(10) };
    let wanted = more.max(peak_mb.saturating_add(1000));
    wanted.checked_next_multiple_of(RAM_STEP_MB).unwrap_or(u64::MAX).max(before_mb).min(limits::RAM_MB_MAX)
}

/// Returns the time to request after a run exceeded its time limit.
pub fn raised_time_s(before_s: u64) -> u64 {
    before_s.saturating_add(3600).min(limits::TIME_S_MAX)
}

impl Free {
    pub fn fits(&self, needs: &Needs) -> bool {
        let fits = |free: Option<u64>, need: u64| free.is_none_or(|free| need <= free);
        fits(self.cores_milli, u64::from(needs.cores_milli))
            && fits(self.ram_mb, needs.ram_mb)
            && fits(self.disk_mb, needs.disk_mb)
            && fits(self.time_s, needs.time_s)
    }

    /// Subtracts a job's requests. Time is not consumed, because jobs run concurrently.
    pub fn take(&mut self, needs: &Needs) {
        let less = |free: &mut Option<u64>, need: u64| *free = free.map(|free| free.saturating_sub(need));
        less(&mut self.cores_milli, u64::from(needs.cores_milli));
        less(&mut self.ram_mb, needs.ram_mb);
        less(&mut self.disk_mb, needs.disk_mb);
    }

    /// Adds a job's requests back, as if the job had finished.
    pub fn give(&mut self, needs: &Needs) {
        let more = |free: &mut Option<u64>, need: u64| *free = free.map(|free| free.saturating_add(need));
        more(&mut self.cores_milli, u64::from(needs.cores_milli));
        more(&mut self.ram_mb, needs.ram_mb);
        more(&mut self.disk_mb, needs.disk_mb);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn learned(peaks: impl IntoIterator<Item = u64>) -> LearnedUsage {
        let mut learned = LearnedUsage::default();
        for peak_ram_mb in peaks {
            learned.add(&FinishReport {
                peak_ram_mb: Some(peak_ram_mb),
                wall_ms: Some(1_000),
                ..FinishReport::default()
            });
        }
        learned
    }

    #[test]
    fn learned_under_20_runs_recommends_the_maximum() {
        assert_eq!(learned((1..19).chain([950])).ram_mb(), Some(1_000));
    }

    #[test]
    fn learned_from_20_runs_recommends_the_95th_percentile() {
        assert_eq!(learned((1..=10).chain(1..=10)).ram_mb(), Some(100));
        assert_eq!(learned((1..20).chain([950])).ram_mb(), Some(100));
        assert_eq!(learned((1..20).chain([950, 960])).ram_mb(), Some(1_000));
        assert_eq!(learned(1..=20).time_s(), Some(1_800));
        assert_eq!(learned([]).ram_mb(), None);
    }

    #[test]
    fn raised_ram_is_at_least_double_peak_one_gigabyte_and_current() {
        assert_eq!(raised_ram_mb(0, 300), 1_300);
        assert_eq!(raised_ram_mb(0, 4_050), 8_100);
        assert_eq!(raised_ram_mb(0, 8_192), 16_400);
        assert_eq!(raised_ram_mb(0, 10_000), 13_000);
        assert_eq!(raised_ram_mb(50_000, 300), 50_000);
        assert_eq!(raised_ram_mb(0, u64::MAX), limits::RAM_MB_MAX);
    }
}

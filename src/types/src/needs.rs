//! Needs: what a job asks of a machine, what its resource group has learned, and what a failure has raised
//! (docs/jobs.md, Needs and learning).
//!
//! Histograms are integers in coarse steps, so every replica computes the same recommendation. A shape holds the needs
//! as submitted. The needs that count are computed when a claim looks at the shape, so queued jobs use what was learned
//! meanwhile.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    command::{Free, Report},
    job::{Needs, Shape, needs_override},
    limits,
};

const RAM_STEP_MB: u64 = 100;
const TIME_STEP_S: u64 = 1800;
/// 400 GiB, and 85 days. Larger needs count as this.
const STEPS_MAX: u64 = 4096;
/// With fewer runs than this the maximum counts, from this number on the 95th percentile.
const RUNS_FOR_PERCENTILE: u64 = 20;
/// If a run failed for lack of memory and its peak was at most this, the job asks for twice the peak.
const DOUBLE_UP_TO_MB: u64 = 8192;

/// What the runs of a resource group have needed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Learned {
    ram: Histogram,
    time: Histogram,
    /// The recommendations, computed when a run is added: claims ask for them far more often than runs end.
    ram_mb: Option<u64>,
    time_s: Option<u64>,
    /// The most that its jobs had asked for. `None` if that was not noted from the first run on. It is stored beside the
    /// rest.
    #[serde(skip)]
    pub asked: Option<Needs>,
}

/// Number of runs, by the steps that they needed, rounded up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Histogram(BTreeMap<u32, u64>);

impl Histogram {
    fn add(&mut self, amount: u64, step: u64) {
        let steps = amount.div_ceil(step).clamp(1, STEPS_MAX);
        let runs = self.0.entry(steps as u32).or_default();
        *runs = runs.saturating_add(1);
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

impl Learned {
    /// Adds a success, or a failure for lack of memory or time.
    pub fn add(&mut self, report: &Report) {
        if let Some(peak_ram_mb) = report.peak_ram_mb {
            self.ram.add(peak_ram_mb, RAM_STEP_MB);
            self.ram_mb = self.ram.recommended(RAM_STEP_MB);
        }
        if let Some(wall_ms) = report.wall_ms {
            self.time.add(wall_ms.div_ceil(1000), TIME_STEP_S);
            self.time_s = self.time.recommended(TIME_STEP_S);
        }
    }

    /// Notes what the job asks for whose run is to be added. From feature level 7 on.
    pub fn note_asked(&mut self, needs: &Needs) {
        if self.asked.is_some() || self.runs() == 0 {
            let asked = self.asked.get_or_insert_default();
            (asked.ram_mb, asked.time_s) = (asked.ram_mb.max(needs.ram_mb), asked.time_s.max(needs.time_s));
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

/// What a worker has of one resource. `None`: it does not say, or has no limit.
pub type Has = fn(&Free) -> Option<u64>;

/// The needs that count for a shape, given what its resource group has learned. `all_have_less` says whether there are
/// workers for it, and each has less than an amount; `is_out_of_reach`, whether none that has it is expected back either.
pub fn effective(
    shape: &Shape,
    learned: Option<&Learned>,
    all_have_less: impl Fn(Has, u64) -> bool,
    is_out_of_reach: impl Fn(Has, u64) -> bool,
) -> Needs {
    let own = shape.needs;
    // What was enough for a run is rounded up, but never beyond the largest worker: no other job would run there.
    let rounded = |amount: u64, step: u64, has: Has| {
        let below = amount.saturating_sub(step);
        if all_have_less(has, amount) && !all_have_less(has, below + 1) { below } else { amount }
    };
    let ram_mb = learned.and_then(Learned::ram_mb).map(|mb| rounded(mb, RAM_STEP_MB, |free| free.ram_mb));
    let time_s = learned.and_then(Learned::time_s).map(|s| rounded(s, TIME_STEP_S, |free| free.time_s));
    let asked = learned.and_then(|learned| learned.asked);
    // Small jobs say nothing about one that asks for more than any of them did.
    let tells = |own: u64, asked: Option<u64>| asked.is_none_or(|asked| own <= asked);
    let choose = |own: u64, learned: Option<u64>, asked: Option<u64>| match (shape.needs_override, learned) {
        (needs_override::LEARNED, Some(learned)) if tells(own, asked) => learned,
        (needs_override::LEARNED, Some(learned)) => own.max(learned),
        (needs_override::LARGER, Some(learned)) => own.max(learned),
        _ => own,
    };
    // The worker for which it was raised may have gone, or the job may be in another queue now.
    let raised = |floor: u64, has: Has| {
        if floor > 0 && is_out_of_reach(has, floor) { 0 } else { floor }
    };
    Needs {
        cores_milli: own.cores_milli,
        ram_mb: choose(own.ram_mb, ram_mb, asked.map(|asked| asked.ram_mb))
            .max(raised(shape.ram_floor_mb, |free| free.ram_mb)),
        disk_mb: own.disk_mb,
        time_s: choose(own.time_s, time_s, asked.map(|asked| asked.time_s))
            .max(raised(shape.time_floor_s, |free| free.time_s)),
    }
}

/// The memory to ask for after a run with this peak failed for lack of memory. Never less than before.
pub fn raised_ram_mb(before_mb: u64, peak_mb: u64) -> u64 {
    let more = if peak_mb <= DOUBLE_UP_TO_MB { peak_mb * 2 } else { peak_mb.saturating_mul(13).div_ceil(10) };
    let wanted = more.max(peak_mb.saturating_add(1000));
    wanted.checked_next_multiple_of(RAM_STEP_MB).unwrap_or(u64::MAX).max(before_mb).min(limits::RAM_MB_MAX)
}

/// The time to ask for after a run took too long.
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

    /// Subtracts the needs of a job. Time is not used up, because jobs run side by side.
    pub fn take(&mut self, needs: &Needs) {
        let less = |free: &mut Option<u64>, need: u64| *free = free.map(|free| free.saturating_sub(need));
        less(&mut self.cores_milli, u64::from(needs.cores_milli));
        less(&mut self.ram_mb, needs.ram_mb);
        less(&mut self.disk_mb, needs.disk_mb);
    }

    /// Adds the needs of a job, as if it had ended.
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

    fn learned(peaks: impl IntoIterator<Item = u64>) -> Learned {
        let mut learned = Learned::default();
        for peak_ram_mb in peaks {
            learned.add(&Report { peak_ram_mb: Some(peak_ram_mb), wall_ms: Some(1_000), ..Report::default() });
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
    fn ram_raised_is_twice_the_peak_and_a_gigabyte_at_least_and_never_lower() {
        assert_eq!(raised_ram_mb(0, 300), 1_300);
        assert_eq!(raised_ram_mb(0, 4_050), 8_100);
        assert_eq!(raised_ram_mb(0, 8_192), 16_400);
        assert_eq!(raised_ram_mb(0, 10_000), 13_000);
        assert_eq!(raised_ram_mb(50_000, 300), 50_000);
        assert_eq!(raised_ram_mb(0, u64::MAX), limits::RAM_MB_MAX);
    }
}

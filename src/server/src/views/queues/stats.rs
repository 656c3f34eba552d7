//! Totals, rates, the estimated time until the queue is empty, and the measured resource usage of resource groups.

use std::{collections::BTreeMap, time::Duration};

use raftq_api::{LearnedNeedsView, RatesView, StatsResponse, TotalsView};
use raftq_core::State;
use raftq_types::job::{StateCounts, Status};

use crate::{views::read_scope::ReadScope, waiters::EventLog};

/// No estimate is reported before this time, because early rates are unreliable.
const MEASUREMENT_TIME_MIN: Duration = Duration::from_secs(120);

/// Builds the statistics. The rates come from the `events` that this node has counted.
pub fn stats(state: &State, events: &EventLog, scope: Option<&ReadScope>) -> StatsResponse {
    let mut states = if scope.is_none() { state.other_state_counts() } else { StateCounts::default() };
    for (queue, counts) in state.state_counts() {
        if scope.is_none_or(|scope| scope.includes_queue(&queue)) {
            states.add(&counts);
        }
    }

    let rates = events.rates();
    let is_measured = events.measured_duration() >= MEASUREMENT_TIME_MIN;
    StatsResponse {
        live: live_counts(state),
        live_jobs: state.live_count() as u64,
        aside: (state.status_counts()[Status::Suspended as usize] - state.failed_count()) as u64,
        ended: state.ended_count(),
        states: super::count_by_state(&states),
        totals: totals(state),
        rates: RatesView { submitted_per_s: round(rates.posted), ended_per_s: round(rates.ended) },
        etc_ms: is_measured.then(|| time_to_empty_ms(state, rates.ended)).flatten(),
        learned: learned_needs(state),
        workers: state.workers().len() as u64,
        pool_running: state.pool_slots_taken() as u64,
        skipped_ms: None,
    }
}

/// Live jobs by status.
fn live_counts(state: &State) -> BTreeMap<String, u64> {
    let counts = Status::ALL.into_iter().zip(state.status_counts());
    counts
        .filter(|(status, _)| !status.is_final())
        .map(|(status, count)| (status.name().to_owned(), count as u64))
        .collect()
}

/// Totals since the cluster was initialized.
fn totals(state: &State) -> TotalsView {
    let counters = state.counters();
    TotalsView {
        submitted: counters.last_job.0,
        success: counters.ends.success,
        error: counters.ends.error,
        canceled: counters.ends.canceled,
        archived: counters.archived,
        leases: counters.last_lease.0,
    }
}

/// Returns `None` while no jobs are finishing. Suspended jobs are excluded because they don't finish without
/// intervention.
fn time_to_empty_ms(state: &State, ended_per_s: f64) -> Option<u64> {
    let suspended = state.status_counts()[Status::Suspended as usize];
    let ahead = state.live_count().saturating_sub(suspended);
    (ended_per_s > 0.0).then(|| (ahead as f64 / ended_per_s * 1000.0) as u64)
}

fn learned_needs(state: &State) -> BTreeMap<String, LearnedNeedsView> {
    let learned_groups = state.learned().iter().filter(|(_, learned)| learned.runs() > 0);
    learned_groups
        .map(|(group, learned)| {
            let needs = LearnedNeedsView { ram_mb: learned.ram_mb(), time_s: learned.time_s(), runs: learned.runs() };
            (group.to_string(), needs)
        })
        .collect()
}

fn round(rate: f64) -> f64 {
    (rate * 1000.0).round() / 1000.0
}

//! Views of the queues and of the pool that serves some of them. The submodules describe workers, demand, schedules
//! and statistics.

pub mod activity;
pub mod demand;
pub mod predecessors;
pub mod schedule_runs;
pub mod schedules;
pub mod stats;
pub mod stuck_handlers;
pub mod workers;

use std::{collections::BTreeMap, sync::Arc};

use raftq_api::{PoolView, QueueList, QueueView};
use raftq_core::State;
use raftq_types::{
    job::{StateCounts, Status},
    retention::QueueRetention,
};

use super::read_scope::ReadScope;
use crate::history::{History, oldest_wait_start_in};

/// How many jobs per queue are examined to find the longest-waiting job, which is almost always the first.
const JOBS_SCANNED_MAX: usize = 3;

/// Describes the pool, listing only the queues that the token can access.
pub fn pool_view(state: &State, scope: Option<&ReadScope>) -> PoolView {
    let mut pool = PoolView { running: state.pool_slots_taken() as u64, ..PoolView::from(state.pool()) };
    pool.queues.retain(|queue| scope.is_none_or(|scope| scope.includes_queue(queue)));
    pool
}

/// Lists the accessible queues that have live or finished jobs, or settings of their own. `now` is in milliseconds since 1970.
pub fn queue_list(state: &State, history: &History, now: u64, scope: Option<&ReadScope>) -> QueueList {
    let mut queues: BTreeMap<&Arc<str>, QueueView> = BTreeMap::new();
    for (name, counts) in state.queues() {
        let queue = entry(&mut queues, name);
        queue.counts = count_by_status(counts);
        queue.aside = state.on_hold_count(name) as u64;
        queue.waiting_since = oldest_wait_start_in(state, name, JOBS_SCANNED_MAX);
    }
    for (name, ends) in state.totals().queues() {
        entry(&mut queues, name).totals = ends;
    }

    for name in state.paused_queues() {
        let queue = entry(&mut queues, name);
        queue.paused = true;
        queue.until = state.pause_end(name);
    }
    for name in state.fair_queues() {
        entry(&mut queues, name).fair = true;
    }
    for (name, record) in state.queue_retention().all() {
        if record.settings != QueueRetention::default() {
            entry(&mut queues, name).retention = Some(record.settings.into());
        }
    }

    queues.retain(|name, _| scope.is_none_or(|scope| scope.includes_queue(name)));
    let states = state.state_counts();
    for queue in queues.values_mut() {
        queue.states = count_by_state(&states.get(&queue.name).copied().unwrap_or_default());
        let ended = queue.totals.success + queue.totals.error;
        queue.ended_per_hour = history.finished_per_hour(&queue.name, ended, now);
    }

    QueueList {
        paused: state.is_paused_all(),
        until: state.pause_end(""),
        queues: queues.into_values().collect(),
        other_totals: state.totals().others().filter(|_| scope.is_none()),
    }
}

fn entry<'q, 's>(queues: &'q mut BTreeMap<&'s Arc<str>, QueueView>, name: &'s Arc<str>) -> &'q mut QueueView {
    let counts = || count_by_status([0; Status::ALL.len()]);
    queues.entry(name).or_insert_with(|| QueueView { name: Arc::clone(name), counts: counts(), ..QueueView::default() })
}

pub fn count_by_state(counts: &StateCounts) -> BTreeMap<String, u64> {
    counts.iter().map(|(state, count)| (state.name().to_owned(), count)).collect()
}

/// Live jobs by status.
fn count_by_status(counts: [usize; Status::ALL.len()]) -> BTreeMap<Box<str>, u64> {
    let live = Status::ALL.into_iter().zip(counts).filter(|(status, _)| !status.is_final());
    live.map(|(status, count)| (status.name().into(), count as u64)).collect()
}

#[cfg(test)]
mod tests {
    use raftq_types::command::Command;
    use serde_json::json;

    use super::*;
    use crate::views::testing::TestQueue;

    #[test]
    fn jobs_on_hold_are_counted_separately() {
        let mut queue = TestQueue::default();
        let on_hold = queue.submit(json!({ "kind": "x", "queue": "mail" }));
        queue.apply(Command::Hold { ids: vec![on_hold], reason: None });
        let data = tempfile::tempdir().unwrap();
        let list = queue_list(queue.state(), &History::open(data.path(), 0), 0, None);
        assert_eq!(list.queues[0].counts["buried"], 1);
        assert_eq!(list.queues[0].aside, 1);
    }
}

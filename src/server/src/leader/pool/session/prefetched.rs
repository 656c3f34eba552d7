//! The pool's part in prefetching. The pool has the state, so it checks each prefetched job again before the start.

use raftq_core::State;
use raftq_types::job::{Job, Status};
use raftq_worker::leases::LeaseGrant;

use super::PoolSession;
use crate::leader::{pool::PoolOptions, queue_handle::QueueHandle};

impl<Q: QueueHandle> PoolSession<'_, Q> {
    /// Holds prefetched grants and starts the rest. The state records which grants were prefetched, even if the
    /// response to the claim was lost.
    pub(super) fn start_or_hold(&mut self, grants: Vec<LeaseGrant>) {
        let (waiting, starting): (Vec<LeaseGrant>, Vec<LeaseGrant>) =
            self.queue.with_state(|state, _| grants.into_iter().partition(|grant| is_prefetched(state, grant)));

        for grant in waiting {
            self.holder.wait_for_slot(grant);
        }
        if !starting.is_empty() {
            self.start(starting);
        }
    }

    /// Starts prefetched jobs in the free slots.
    pub(super) fn start_prefetched(&mut self) {
        if !self.accepts_jobs() {
            return self.holder.release_prefetched();
        }

        let starting = self.holder.take_prefetched(self.settings.size, |grant| {
            self.queue.with_state(|state, _| can_start(state, self.options, grant))
        });
        if !starting.is_empty() {
            self.start(starting);
        }
    }

    /// Releases the prefetched jobs that can no longer start, for example because their queue was paused.
    pub(super) fn recall_unstartable(&mut self) {
        let mut waiting: Vec<LeaseGrant> = self.holder.table().waiting().collect();
        self.queue.with_state(|state, _| waiting.retain(|grant| !can_start(state, self.options, grant)));
        waiting.iter().for_each(|grant| self.holder.recall(grant.lease));
    }
}

fn is_prefetched(state: &State, grant: &LeaseGrant) -> bool {
    let lease = state.job(grant.job).and_then(Job::lease);
    lease.is_some_and(|lease| lease.id == grant.lease && lease.is_prefetched())
}

/// Whether the queue would still grant the job. This reads the state, because the relevant effects might not have
/// arrived yet.
fn can_start(state: &State, options: &PoolOptions, grant: &LeaseGrant) -> bool {
    state.job(grant.job).is_some_and(|job| {
        let queue = &job.shape.queue;
        let is_paused = state.is_paused(queue) || state.is_worker_paused(&options.worker);
        let is_served = state.pool().queues.contains(queue)
            && options.claimed_kinds(state.access()).contains(&job.current_op().kind);
        job.status() == Status::Running && job.stop_request().is_none() && is_served && !is_paused
    })
}

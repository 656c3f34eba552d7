//! The pool's part in prefetching. The pool has the state, so it checks each prefetched job again before the start.

use std::sync::Arc;

use raftq_core::State;
use raftq_types::job::{Job, Status};
use raftq_worker::leases::LeaseGrant;

use super::PoolSession;
use crate::leader::queue_handle::QueueHandle;

impl<Q: QueueHandle> PoolSession<'_, Q> {
    /// Holds prefetched grants and starts the rest. The state records which grants were prefetched, even if the
    /// response to the claim was lost.
    pub(super) fn start_or_hold(&mut self, grants: Vec<LeaseGrant>) {
        let (waiting, starting): (Vec<LeaseGrant>, Vec<LeaseGrant>) =
            self.queue.with_state(|state, _| grants.into_iter().partition(|grant| is_prefetched(state, grant)));
        waiting.into_iter().for_each(|grant| self.holder.wait_for_slot(grant));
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
            self.queue.with_state(|state, _| can_start(state, &self.options.claimed_kinds(state.access()), grant))
        });
        if !starting.is_empty() {
            self.start(starting);
        }
    }
}

fn is_prefetched(state: &State, grant: &LeaseGrant) -> bool {
    let lease = state.job(grant.job).and_then(Job::lease);
    lease.is_some_and(|lease| lease.id == grant.lease && lease.is_prefetched())
}

/// Whether the queue would still grant the job. This reads the state, because the relevant effects might not have
/// arrived yet.
fn can_start(state: &State, kinds: &[Arc<str>], grant: &LeaseGrant) -> bool {
    state.job(grant.job).is_some_and(|job| {
        let queue = &job.shape.queue;
        let is_served = state.pool().queues.contains(queue) && !state.is_paused(queue);
        job.status() == Status::Running && is_served && kinds.contains(&job.current_op().kind)
    })
}

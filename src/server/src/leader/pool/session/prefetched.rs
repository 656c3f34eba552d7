//! Prefetched jobs, which wait in the pool so that no slot waits for the log between two short commands.
//!
//! The queue treats these jobs as started. No other node can run them, and a cancellation is acknowledged as complete
//! only after the pool has reported that the job never ran (docs/guarantees.md, P4). If anything prevents a job from
//! starting, the pool releases the job without using up an attempt.

use std::{sync::Arc, time::Instant};

use raftq_core::State;
use raftq_types::job::{Job, Status};
use raftq_worker::leases::LeaseGrant;

use super::PoolSession;
use crate::leader::queue_handle::QueueHandle;

impl<Q: QueueHandle> PoolSession<'_, Q> {
    /// How many more jobs to claim than there are free slots.
    pub(super) fn prefetch_capacity(&self) -> u32 {
        let waiting = self.holder.table().waiting().count() as u32;
        if self.accepts_jobs() { self.ahead.target_count(self.settings.size).saturating_sub(waiting) } else { 0 }
    }

    /// Holds prefetched grants and starts the rest. The state records which grants were prefetched, even if the
    /// response to the claim was lost.
    pub(super) fn start_or_hold(&mut self, grants: Vec<LeaseGrant>) {
        let (waiting, starting): (Vec<LeaseGrant>, Vec<LeaseGrant>) =
            self.queue.with_state(|state, _| grants.into_iter().partition(|grant| is_prefetched(state, grant)));
        if let Some(last) = waiting.iter().map(|grant| grant.lease).max() {
            self.ahead.record_prefetch(last);
            waiting.iter().for_each(|grant| self.holder.wait_for_slot(grant.lease));
        }
        if !starting.is_empty() {
            self.start(starting);
        }
    }

    /// Starts prefetched jobs in the free slots.
    pub(super) fn start_prefetched(&mut self) {
        let Some(first) = self.holder.table().waiting().next() else { return };
        let slots = (self.settings.size as usize).saturating_sub(self.holder.table().occupied_slots());
        if !self.accepts_jobs() || (slots == 0 && self.ahead.is_stuck()) || self.ahead.is_overdue(first.lease) {
            return self.release_prefetched();
        }
        if slots == 0 {
            return;
        }
        let (mut starting, mut declined) = (Vec::new(), Vec::new());
        self.queue.with_state(|state, _| {
            let kinds = self.options.claimed_kinds(state.access());
            for grant in self.holder.table().waiting() {
                let those = if can_start(state, &kinds, &grant) { &mut starting } else { &mut declined };
                those.push(grant);
                // Fill every free slot. Otherwise, both a claim and the next prefetched job would take the same slot.
                if starting.len() == slots {
                    break;
                }
            }
        });
        declined.iter().for_each(|grant| self.holder.decline(grant.lease));
        starting.iter().for_each(|grant| self.holder.mark_running(grant.lease));
        if !starting.is_empty() {
            self.start(starting);
        }
    }

    pub(super) fn release_prefetched(&mut self) {
        let waiting: Vec<LeaseGrant> = self.holder.table().waiting().collect();
        waiting.iter().for_each(|grant| self.holder.decline(grant.lease));
    }

    /// When to release the prefetched jobs.
    pub(super) fn prefetch_deadline(&self) -> Option<Instant> {
        self.holder.table().waiting().next().map(|_| self.ahead.release_deadline())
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

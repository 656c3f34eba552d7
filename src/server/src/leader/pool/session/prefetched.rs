//! Prefetched jobs, which wait in the pool so that no slot waits for the log between two short commands.
//!
//! The queue treats these jobs as started. No other node can run them, and a cancellation is acknowledged as complete
//! only after the pool has reported that the job never ran (docs/guarantees.md, P4). If anything prevents a job from
//! starting, the pool releases the job without using up an attempt.

use std::{sync::Arc, time::Instant};

use raftq_core::State;
use raftq_types::job::{Job, Status};
use raftq_worker::leases::Grant;

use super::PoolSession;
use crate::leader::queue_handle::QueueHandle;

impl<Q: QueueHandle> PoolSession<'_, Q> {
    /// How many more jobs to claim than there are free slots.
    pub(super) fn room_ahead(&self) -> u32 {
        let waiting = self.holder.table().waiting().count() as u32;
        if self.takes_jobs() { self.ahead.wanted(self.settings.size).saturating_sub(waiting) } else { 0 }
    }

    /// Holds prefetched grants and starts the rest. The state records which grants were prefetched, even if the
    /// response to the claim was lost.
    pub(super) fn start_or_hold(&mut self, grants: Vec<Grant>) {
        let (waiting, starting): (Vec<Grant>, Vec<Grant>) =
            self.queue.look(|state, _| grants.into_iter().partition(|grant| is_ahead(state, grant)));
        if let Some(last) = waiting.iter().map(|grant| grant.lease).max() {
            self.ahead.came(last);
            waiting.iter().for_each(|grant| self.holder.wait(grant.lease));
        }
        if !starting.is_empty() {
            self.start(starting);
        }
    }

    /// Starts prefetched jobs in the free slots.
    pub(super) fn start_waiting(&mut self) {
        let Some(first) = self.holder.table().waiting().next() else { return };
        let slots = (self.settings.size as usize).saturating_sub(self.holder.table().occupied());
        if !self.takes_jobs() || (slots == 0 && self.ahead.is_stuck()) || self.ahead.is_overdue(first.lease) {
            return self.decline_waiting();
        }
        if slots == 0 {
            return;
        }
        let (mut starting, mut declined) = (Vec::new(), Vec::new());
        self.queue.look(|state, _| {
            let kinds = self.options.claimed_kinds(state.access());
            for grant in self.holder.table().waiting() {
                let those = if may_start(state, &kinds, &grant) { &mut starting } else { &mut declined };
                those.push(grant);
                // Fill every free slot. Otherwise, both a claim and the next prefetched job would take the same slot.
                if starting.len() == slots {
                    break;
                }
            }
        });
        declined.iter().for_each(|grant| self.holder.decline(grant.lease));
        starting.iter().for_each(|grant| self.holder.begin(grant.lease));
        if !starting.is_empty() {
            self.start(starting);
        }
    }

    pub(super) fn decline_waiting(&mut self) {
        let waiting: Vec<Grant> = self.holder.table().waiting().collect();
        waiting.iter().for_each(|grant| self.holder.decline(grant.lease));
    }

    /// When to release the prefetched jobs.
    pub(super) fn patience_ends(&self) -> Option<Instant> {
        self.holder.table().waiting().next().map(|_| self.ahead.patience_ends())
    }
}

fn is_ahead(state: &State, grant: &Grant) -> bool {
    let lease = state.job(grant.job).and_then(Job::lease);
    lease.is_some_and(|lease| lease.id == grant.lease && lease.waits_for_slot())
}

/// Whether the queue would still grant the job. This reads the state, because the relevant effects might not have
/// arrived yet.
fn may_start(state: &State, kinds: &[Arc<str>], grant: &Grant) -> bool {
    state.job(grant.job).is_some_and(|job| {
        let queue = &job.shape.queue;
        let is_served = state.pool().queues.contains(queue) && !state.is_paused(queue);
        job.status() == Status::Running && is_served && kinds.contains(&job.current_op().kind)
    })
}

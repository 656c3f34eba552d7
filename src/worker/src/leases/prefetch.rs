//! Prefetched jobs, which wait in the holder so that no slot waits for the log between two short commands.
//!
//! The queue treats these jobs as started. No other worker can run them, and a cancellation is acknowledged as complete
//! only after the holder has reported the outcome (docs/about/guarantees.md, P4). If anything prevents a job from
//! starting, the holder releases the job without using up an attempt.

use std::time::Instant;

use raftq_types::ids::LeaseId;

use super::{LeaseGrant, LeaseHolder};

impl LeaseHolder {
    /// Returns how many more jobs to claim than there are free slots, for a holder with `slots` slots in total. Call this
    /// after [`Self::take_request`]: if that request cannot carry all reports, more jobs would only enlarge the backlog.
    pub fn prefetch_capacity(&self, slots: u32) -> u32 {
        if self.table.has_pending_calls() {
            return 0;
        }
        self.prefetch.target_count(slots).saturating_sub(self.table.waiting().count() as u32)
    }

    /// Resumes prefetching after [`Self::release_prefetched`]. Call this for every claim, once the grants of all earlier
    /// claims are known.
    pub fn record_claim(&mut self) {
        self.table.record_claim();
    }

    /// Holds back a prefetched job in response to [`super::HolderInstruction::Run`].
    pub fn wait_for_slot(&mut self, grant: LeaseGrant) {
        self.table.wait_for_slot(grant.lease);
        self.prefetch.record_prefetch(grant.lease);
    }

    /// Returns the prefetched jobs that take the free slots, out of `slots` in total. Call [`Self::start`] for each
    /// job. Releases the jobs that `can_start` rejects, and all jobs once they have waited too long.
    pub fn take_prefetched(&mut self, slots: u32, mut can_start: impl FnMut(&LeaseGrant) -> bool) -> Vec<LeaseGrant> {
        let Some(oldest) = self.table.waiting().next() else { return Vec::new() };
        let free_slots = (slots as usize).saturating_sub(self.table.occupied_slots());
        if (free_slots == 0 && self.prefetch.is_stuck()) || self.prefetch.is_overdue(oldest.lease) {
            self.release_prefetched();
        }

        // Fill every free slot. Otherwise, both a claim and the next prefetched job would take the same slot.
        let mut starting = Vec::new();
        while starting.len() < free_slots {
            let Some(grant) = self.table.waiting().next() else { break };
            if can_start(&grant) {
                self.table.mark_running(grant.lease, std::process::id());
                starting.push(grant);
            } else {
                self.table.decline(grant.lease);
            }
        }
        starting
    }

    /// Releases a prefetched job at the queue's request. A job that has begun keeps running.
    pub fn recall(&mut self, lease: LeaseId) {
        self.table.decline(lease);
    }

    pub fn has_prefetched(&self) -> bool {
        self.table.waiting().next().is_some()
    }

    pub fn release_prefetched(&mut self) {
        self.table.decline_all();
    }

    /// When [`Self::take_prefetched`] must be called even if no command exits.
    pub fn prefetch_deadline(&self) -> Option<Instant> {
        self.has_prefetched().then(|| self.prefetch.release_deadline())
    }
}

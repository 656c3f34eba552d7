//! Queries for the leader's pool: its settings and its leases.

use raftq_types::{
    job::{Job, LeaderTerm, Lease},
    settings::Pool,
};

use crate::state::State;

impl State {
    pub fn pool(&self) -> &Pool {
        &self.pool
    }

    /// Jobs held by the pool of the current leader. Their leases have no deadline.
    pub fn pool_leases(&self) -> impl Iterator<Item = (&Job, &Lease)> {
        self.indexes.pool_jobs().iter().map(|id| {
            let job = self.live.get(id).expect("an indexed job is live");
            (job.as_ref(), job.lease().expect("a job in the pool's index has a lease"))
        })
    }

    /// Returns the number of occupied pool slots. The log records the start of a prefetched job slightly late.
    pub fn pool_slots_taken(&self) -> usize {
        let leased = self.pool_running();
        let slots = self.pool.size as usize;
        if leased <= slots {
            return leased;
        }
        self.pool_leases().filter(|(_, lease)| !lease.is_prefetched()).count().max(slots)
    }

    /// Returns the leases that this pool received in any leader term of its process. These leases have a deadline once
    /// another process has been the leader.
    pub fn leases_of_process<'a>(
        &'a self,
        worker: &'a str,
        process: LeaderTerm,
    ) -> impl Iterator<Item = (&'a Job, &'a Lease)> {
        let is_of_process = move |lease: &&Lease| {
            let granted_in = lease.holder.leader_term;
            granted_in.is_some_and(|term| (term.node, term.incarnation) == (process.node, process.incarnation))
        };
        let jobs = self.indexes.held_by(worker).filter_map(|id| self.live.get(&id));
        jobs.filter_map(move |job| Some((job.as_ref(), job.lease().filter(is_of_process)?)))
    }
}

//! Lists what the cluster asks of a worker (docs/reference/worker-protocol.md, Stop requests).

use raftq_types::{
    access::Token,
    ids::{JobId, LeaseId},
    job::{Job, LeasePhase, StopRequest},
};

use crate::state::State;

impl State {
    /// Returns the jobs that a remote worker holds and must stop or return. With a token, jobs outside its scope
    /// and the leases of other users are omitted.
    pub fn stop_requests(&self, worker: &str, token: Option<&Token>) -> Vec<(JobId, LeaseId, StopRequest)> {
        let is_visible = |job: &Job, token: &Token| {
            token.reaches(&job.shape.queue) && self.access.holders.get(&job.id).is_none_or(|user| **user == *token.user)
        };
        let requested = self.indexes.held_by(worker).filter_map(|id| {
            let job = &self.live[&id];
            let lease = job.lease().filter(|lease| lease.holder.leader_term.is_none())?;
            let request = job.stop_request().or_else(|| self.recall_for_pause(job, worker))?;
            token.is_none_or(|token| is_visible(job, token)).then_some((id, lease.id, request))
        });
        requested.collect()
    }

    fn recall_for_pause(&self, job: &Job, worker: &str) -> Option<StopRequest> {
        let is_paused = || self.is_paused(&job.shape.queue) || self.is_worker_paused(worker);
        (job.lease_phase() == Some(LeasePhase::Prefetched) && is_paused()).then_some(StopRequest::Recall)
    }
}

//! Time limits, grace periods and recalls (docs/reference/worker-protocol.md, Stop requests).

use raftq_types::{
    ids::JobId,
    job::{CancelSignal, StopRequest, TimeLimit},
    refusal::Refusal,
};

use super::{
    Model,
    job::{Job, Lease, OpStatus},
    rejections::grace_expired,
};

const GRACE_MS: u64 = 5_000;

impl Job {
    /// Whether the holder was told about the time limit. A cancellation takes precedence.
    pub(super) fn has_timed_out(&self) -> bool {
        let status = &self.ops[self.current()].status;
        matches!(status, OpStatus::Running(lease) if lease.time_limit == Some(TimeLimit::Exceeded))
    }

    /// Whether the job waits on a worker for a slot, as far as the cluster knows.
    pub fn is_prefetched(&self) -> bool {
        self.ops.iter().any(|op| matches!(&op.status, OpStatus::Running(lease) if lease.is_prefetched()))
    }

    pub(super) fn lease_mut(&mut self) -> Option<&mut Lease> {
        self.ops.iter_mut().find_map(super::Op::lease_mut)
    }
}

impl Model {
    /// The time limit counts from the moment that the op begins. A pool enforces its own limits.
    pub(super) fn start_time_limit(&mut self, id: JobId) {
        let now = self.now.cluster;
        let job = self.job_mut(id);
        let limit_ms = job.spec.policy.time_limits_ms.get(&(job.current() as u32)).copied();
        if let Some(lease) = job.lease_mut().filter(|lease| lease.leader_term.is_none() && !lease.prefetched) {
            lease.time_limit = limit_ms.map(|ms| TimeLimit::At(now.after(ms)));
        }
    }

    /// The first renewal that tells the holder to stop starts the grace period, and a kill ends that period. Later
    /// renewals are rejected.
    pub(super) fn admit_renewal(&mut self, id: JobId) -> Result<(), Refusal> {
        let now = self.now.cluster;
        let job = self.job_mut(id);
        let signal = job.ops[job.current()].cancel_signal();
        let grace_ms = job.spec.policy.grace_ms.unwrap_or(GRACE_MS);
        let Some(lease) = job.lease_mut().filter(|lease| lease.leader_term.is_none()) else { return Ok(()) };

        if lease.grace_until.is_some_and(|until| now > until) {
            return Err(grace_expired());
        }
        if matches!(lease.time_limit, Some(TimeLimit::At(at)) if now >= at) {
            lease.time_limit = Some(TimeLimit::Exceeded);
        }
        if signal == Some(CancelSignal::Kill) {
            lease.grace_until = Some(now);
        } else if signal.is_some() || lease.time_limit == Some(TimeLimit::Exceeded) {
            lease.grace_until.get_or_insert(now.after(grace_ms));
        }
        Ok(())
    }

    /// Asks the holder to return a prefetched job, and sets the flag that says what happens then. Returns whether the
    /// request is new.
    pub(super) fn recall(&mut self, id: JobId, flag: fn(&mut Lease) -> &mut bool, reason: Option<&str>) -> bool {
        let lease = self.job_mut(id).lease_mut().expect("a prefetched job has a lease");
        let is_new = !std::mem::replace(flag(lease), true);
        let lease = lease.id;
        if is_new {
            self.effects.recalls.push((id, lease));
            self.add_reason(id, reason);
            self.changed(id);
        }
        is_new
    }

    /// Returns what the long poll of a remote holder says about its job.
    pub fn stop_request(&self, job: &Job) -> Option<StopRequest> {
        let (op, lease) = job.leased_op().filter(|(_, lease)| lease.leader_term.is_none())?;
        let is_paused = self.is_paused(&job.spec.queue) || self.paused_workers.contains(&*lease.worker);
        let is_recalled = job.is_prefetched() && (is_paused || lease.hold_after || lease.cancel_after);
        (job.ops[op].cancel_signal().map(StopRequest::Canceled))
            .or(job.has_timed_out().then_some(StopRequest::Timeout))
            .or(is_recalled.then_some(StopRequest::Recall))
    }
}

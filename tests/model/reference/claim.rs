//! Claims. A claim takes the highest-priority eligible op, or exactly the jobs that it lists.

use std::sync::Arc;

use raftq_types::{
    applied::ClaimGrant,
    command::{Claim, ClaimTarget},
    ids::{JobId, LeaseId},
    job::{Needs, Status},
    refusal::Refusal,
};

use super::{
    Model,
    dependencies::Latch,
    hold::Hold,
    job::{Job, Lasting, Lease, OpStatus},
    limits::{allow, wrong_claim},
};

impl Model {
    pub(super) fn claim(&mut self, claim: &Claim) -> Result<Vec<Result<ClaimGrant, Refusal>>, Refusal> {
        allow(wrong_claim(claim))?;
        let claim = &mut claim.clone();
        let max = claim.max;
        match &claim.wanted.clone() {
            ClaimTarget::Ids(ids) | ClaimTarget::AnyState(ids) => {
                Ok(ids.iter().map(|id| self.claim_by_id(claim, *id)).collect())
            }
            ClaimTarget::Queues(queues) => {
                let claimed = self.claim_for_slots(claim, queues, max);
                Ok(claimed.into_iter().map(Ok).collect())
            }
            ClaimTarget::Ahead { queues, slots } => {
                let mut claimed = self.claim_for_slots(claim, queues, max.min(*slots));
                if claimed.len() == *slots as usize && self.may_claim(&claim.worker) == u32::MAX {
                    claim.pid = 0;
                    while claimed.len() < max as usize
                        && let Some(id) = self.first_that_may_wait(claim, queues)
                    {
                        claimed.push(self.grant(claim, id));
                    }
                }
                Ok(claimed.into_iter().map(Ok).collect())
            }
        }
    }

    fn claim_for_slots(&mut self, claim: &mut Claim, queues: &[Arc<str>], max: u32) -> Vec<ClaimGrant> {
        let max = self.may_claim(&claim.worker).min(max);
        if max == 0 {
            return Vec::new();
        }
        let claimed = self.claim_most_urgent(claim, queues, max as usize);
        if !claimed.is_empty() {
            self.begin_rest(&claim.worker);
        }
        claimed
    }

    /// Returns the highest-priority job that the pool could claim, if the job can wait for a slot without blocking
    /// others.
    fn first_that_may_wait(&self, claim: &Claim, queues: &[Arc<str>]) -> Option<JobId> {
        let first = self
            .live()
            .filter(|job| job.status() == Status::Queued)
            .filter(|job| queues.contains(&job.spec.queue) && !self.is_paused(&job.spec.queue))
            .filter(|job| is_asked_for(claim, job) && !job.unable().contains(&claim.worker))
            .min_by_key(|job| job.urgency())?;
        let takes_a_slot_only = first.spec.limits.is_empty() && self.needs(first) == Needs::default();
        (takes_a_slot_only && first.spec.policy.rerun_on_loss).then_some(first.id)
    }

    fn claim_most_urgent(&mut self, claim: &mut Claim, queues: &[Arc<str>], max: usize) -> Vec<ClaimGrant> {
        let mut claimed = Vec::new();
        let mut kept_for = None;
        match self.room_kept(claim, queues) {
            Some((id, false)) => kept_for = Some(self.jobs[&id].urgency()),
            Some((id, true)) => claimed.push(self.grant(claim, id)),
            None => {}
        }
        self.keep_places(claim, queues);
        let kept_out = kept_for.or_else(|| self.kept_out(claim, queues));
        while claimed.len() < max {
            let Some(id) = self.most_urgent(claim, queues) else { break };
            if kept_out.is_some_and(|first| first < self.jobs[&id].urgency()) {
                break;
            }
            claimed.push(self.grant(claim, id));
        }
        if let Some((_, id)) = kept_out.filter(|_| claimed.len() < max) {
            self.keep(id, Some(&claim.worker));
        }
        claimed
    }

    /// By priority, then in the order of submission.
    fn most_urgent(&self, claim: &Claim, queues: &[Arc<str>]) -> Option<JobId> {
        self.live()
            .filter(|job| job.status() == Status::Queued)
            .filter(|job| queues.contains(&job.spec.queue))
            .filter(|job| !self.is_paused(&job.spec.queue))
            .filter(|job| self.limits_have_room(job))
            .filter(|job| is_asked_for(claim, job))
            .filter(|job| self.fits(claim, job))
            .filter(|job| !job.unable().contains(&claim.worker))
            .min_by_key(|job| (job.priority(), job.id))
            .map(|job| job.id)
    }

    fn claim_by_id(&mut self, claim: &mut Claim, id: JobId) -> Result<ClaimGrant, Refusal> {
        let job = self.jobs.get(&id).ok_or(Refusal::NotFound { id })?;
        let status = job.status();
        if let Some((_, lease)) = job.held() {
            return Err(Refusal::Claimed { owner: lease.worker.clone() });
        }
        if status.is_final() {
            return Err(Refusal::Finished { status });
        }
        let is_ready = match claim.wanted {
            ClaimTarget::AnyState(_) if matches!(status, Status::Delayed | Status::Buried) => {
                job.depends[job.current()].iter().all(Latch::is_met)
            }
            ClaimTarget::AnyState(_) => status == Status::Queued,
            _ => status == Status::Queued && !self.is_paused(&job.spec.queue),
        };
        if !is_ready || !self.limits_have_room(job) || !is_asked_for(claim, job) || !self.fits(claim, job) {
            return Err(Refusal::NotClaimable { status, why: "".into() });
        }
        Ok(self.grant(claim, id))
    }

    fn grant(&mut self, claim: &mut Claim, id: JobId) -> ClaimGrant {
        self.use_up(claim, id);
        self.last_lease = LeaseId(self.last_lease.0 + 1);
        let leader_term = claim.pool.then_some(self.leader_term);
        let (now, wall) = (self.now.cluster, self.now.wall);
        let id_of_lease = self.last_lease;
        let job = self.jobs.get_mut(&id).expect("the job was found above");
        job.hold = Lasting::exactly(Hold::None);
        let number = job.current();
        let length_ms = claim.lease_ms.unwrap_or(job.spec.policy.lease_ms);
        let lease = Lease {
            id: id_of_lease,
            worker: claim.worker.clone(),
            host: claim.host.clone(),
            pid: claim.pid,
            leader_term,
            length_ms,
            deadline: (!claim.pool).then(|| now.after(length_ms)),
            log_next: 0,
            cancel_after: false,
        };
        let op = &mut job.ops[number];
        (op.reserved_at, op.exec_at, op.lease_ended_at) = (Some(wall), None, None);
        job.ops[number].status = if claim.start { OpStatus::Running(lease) } else { OpStatus::Reserved(lease) };
        if claim.start {
            job.count_start(number, wall);
        }
        let attempts = job.ops[number].attempts;
        self.changed(id);
        ClaimGrant { job: id, op: number as u32, lease: id_of_lease, lease_ms: length_ms, attempts }
    }

    pub(super) fn is_paused(&self, queue: &str) -> bool {
        self.paused.contains_key("") || self.paused.contains_key(queue)
    }

    pub(super) fn limits_have_room(&self, job: &Job) -> bool {
        job.spec.limits.iter().all(|(name, _)| self.has_room(name, job.id))
    }

    /// Whether the group has capacity for this job, excluding the capacity that is reserved for other jobs.
    pub(super) fn has_room(&self, group: &str, id: JobId) -> bool {
        let Some(max) = self.limits.get(group) else { return true };
        let kept = self.kept_for(group).filter(|job| job.id != id && !self.is_paused(&job.spec.queue)).count();
        self.places_held(group) + kept < *max as usize
    }

    /// Counts the leases of all jobs in the group, without caching.
    pub(super) fn places_held(&self, group: &str) -> usize {
        let holds = |job: &&Job| job.held().is_some() && job.spec.limits.iter().any(|(of, _)| &**of == group);
        self.jobs.values().filter(holds).count()
    }
}

pub fn is_asked_for(claim: &Claim, job: &Job) -> bool {
    let kind = &job.spec.ops[job.current()].kind;
    let group = job.spec.policy.resource_group.as_ref();
    claim.kinds.as_ref().is_none_or(|kinds| kinds.contains(kind))
        && claim.resource_groups.as_ref().is_none_or(|groups| group.is_some_and(|group| groups.contains(group)))
}

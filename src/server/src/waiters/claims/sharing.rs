//! Appends waiting claims to the log entry of a submission, so that a job starts after one commit instead of two.
//!
//! The job does not exist yet, so the choice of claims is a guess. A wrong guess costs only an empty attempt in an
//! entry that is written anyway, and the regular dispatch then finds the right claim.
//!
//! A claim can also arrive just after the submission. It is then proposed although the state has no job for it yet, and
//! joins the submission's entry, or the next one if that entry has begun.

use std::sync::{Arc, Weak};

use futures::{FutureExt, future::BoxFuture};
use raftq_raft::{CommittedResponse, Companion, Node, ProposeError};
use raftq_types::{
    command::Claim,
    job::{Spec, StartTime},
};
use tokio::time::Instant;

use super::{ClaimQueue, WaitingClaims, queues_of};

/// The maximum number of claims that accompany one submission.
const COMPANIONS_MAX: usize = 16;
/// How many of a queue's oldest claims are compared with a job.
const CANDIDATES_MAX: usize = 64;

/// An attempt of a claim that shares the entry of a submission.
pub struct SharedAttempt {
    /// When the attempt began. Its entry is stamped later.
    pub began_at: Instant,
    pub response: BoxFuture<'static, Result<CommittedResponse, ProposeError>>,
}

/// A job that is being submitted without a claim. Its submission keeps this value until the entry is applied.
pub struct UnclaimedJob(Arc<Spec>);

impl ClaimQueue {
    /// Wakes the oldest claims that would probably receive these jobs, and returns their attempts for the caller to
    /// propose with the jobs. Also returns the first job that found no claim.
    pub fn companions_for<'a>(
        &self,
        jobs: impl Iterator<Item = &'a Arc<Spec>>,
        node: &Node,
    ) -> (Vec<Companion>, Option<Arc<UnclaimedJob>>) {
        // One lock covers choosing and waking a claim, so that no claim gets two concurrent attempts.
        let mut waiting = self.inner.lock();
        let mut companions = Vec::new();
        let mut ready_jobs = jobs.filter(|spec| spec.when == StartTime::Now && spec.awaited().next().is_none());

        while companions.len() < COMPANIONS_MAX
            && let Some(spec) = ready_jobs.next()
        {
            let Some(number) = waiting.oldest_claim_for(spec) else {
                return (companions, Some(waiting.announce_unclaimed_job(spec)));
            };

            let entry = waiting.claims.get_mut(&number).expect("the indexes list only registered claims");
            let began_at = Instant::now();
            let prepared = node.prepare_companion(entry.offer.request.clone(), began_at + entry.offer.timeout);
            let Some((companion, response)) = prepared else { break };
            entry.shared = Some(SharedAttempt { began_at, response: response.boxed() });
            companions.push(companion);

            // The claim probably takes the following jobs too.
            ready_jobs.by_ref().take(entry.offer.claim.max.saturating_sub(1) as usize).for_each(drop);
            waiting.wake(number);
        }
        (companions, None)
    }

    /// Returns whether the claim would probably receive a job that is being submitted. A job counts for only one claim.
    pub fn take_unclaimed_job(&self, claim: &Claim) -> bool {
        let mut waiting = self.inner.lock();
        let Some(job) = waiting.unclaimed_job.upgrade() else { return false };

        let UnclaimedJob(spec) = &*job;
        let is_match = queues_of(claim).contains(&spec.queue) && may_take(claim, spec);
        if is_match {
            waiting.unclaimed_job = Weak::new();
        }
        is_match
    }
}

impl WaitingClaims {
    pub(super) fn announce_unclaimed_job(&mut self, spec: &Arc<Spec>) -> Arc<UnclaimedJob> {
        let job = Arc::new(UnclaimedJob(Arc::clone(spec)));
        self.unclaimed_job = Arc::downgrade(&job);
        job
    }

    fn oldest_claim_for(&self, spec: &Spec) -> Option<u64> {
        let mut oldest = self.queues.get(&spec.queue)?.claims.iter().take(CANDIDATES_MAX).copied();
        oldest.find(|number| self.claims[number].is_open() && may_take(&self.claims[number].offer.claim, spec))
    }
}

fn may_take(claim: &Claim, spec: &Spec) -> bool {
    let accepts = |kinds: &Vec<Arc<str>>| spec.ops.first().is_some_and(|op| kinds.contains(&op.kind));
    claim.kinds.as_ref().is_none_or(accepts)
        && claim.free.unwrap_or_default().fits(&spec.needs.unwrap_or_default())
        && claim.named_resources.fits(&spec.resources)
}

//! The context of a claim: the lease holder and its remaining resources.

use std::sync::Arc;

use raftq_types::{
    applied::ClaimGrant,
    command::{Claim, ClaimTarget, panic_record::BackgroundTask},
    ids::{JobId, Priority},
    job::{Job, Lease, LeaseOwner, Needs, WaitState},
    limits,
};

use crate::{
    commands::{
        admin::{fair, limit},
        settle, start_deadline,
        workflow::orphans,
    },
    context::{ApplyContext, authorized_job::AuthorizedJob, job_log, writer::JobRowWriter},
    scheduler::placement::Capacity,
};

/// A claim that is being processed.
pub struct ClaimContext<'a> {
    pub claim: &'a Claim,
    pub holder: Arc<LeaseOwner>,
    pub capacity: Capacity,
    granted_bytes: u64,
    has_withdrawn_jobs: bool,
    /// The highest priority that a postponed wakeup could add to the claim's queues.
    waking_priority: Option<Priority>,
    awaits_wakeups: bool,
}

impl<'a> ClaimContext<'a> {
    pub fn new(context: &ApplyContext, claim: &'a Claim) -> Self {
        let holder = LeaseOwner {
            worker: claim.worker.clone(),
            host: claim.host.clone(),
            pid: claim.pid,
            leader_term: claim.pool.then_some(context.leader_term),
            prefetched: false,
            instance: claim.instance,
            step_outcomes: claim.step_outcomes,
            credential_key: claim.credential_key.clone(),
            undo: claim.undo,
        };
        let holder = context.state.indexes.shared_holder(holder);
        Self {
            claim,
            holder,
            capacity: Capacity::of_claim(claim),
            granted_bytes: 0,
            has_withdrawn_jobs: false,
            waking_priority: waking_priority(context, claim),
            awaits_wakeups: false,
        }
    }

    /// Returns how many jobs the claim wants to start now.
    pub fn slots(&self) -> u32 {
        match self.claim.wanted {
            ClaimTarget::Ahead { slots, .. } => slots.min(self.claim.max),
            _ => self.claim.max,
        }
    }

    /// Returns how many jobs to prefetch, if the claim prefetches and has filled all of its slots. Further grants then
    /// count as prefetched.
    pub fn begin_prefetch(&mut self, context: &ApplyContext, granted: usize) -> Option<u32> {
        let ClaimTarget::Ahead { slots, .. } = self.claim.wanted else { return None };
        if granted != slots as usize {
            return None;
        }

        let prefetched = context.state.rules().worker_prefetch;
        self.holder = Arc::new(LeaseOwner { pid: 0, prefetched, ..(*self.holder).clone() });
        Some(self.claim.max - slots)
    }

    /// Whether the remaining jobs are left for the next claim, because the response is large or the budget is spent.
    pub fn is_full(&self, context: &ApplyContext) -> bool {
        let is_large =
            context.state.rules().claims_are_bounded_in_bytes && self.granted_bytes >= limits::CLAIM_BYTES_MAX;
        is_large || self.has_run_out_of_budget(context)
    }

    /// The claim itself bounds its grants, so only withdrawals and wakeups can exhaust the budget.
    pub fn has_run_out_of_budget(&self, context: &ApplyContext) -> bool {
        self.awaits_wakeups || (self.has_withdrawn_jobs && !context.has_budget())
    }

    /// Ends the claim if a postponed wakeup could outrank this job, and returns whether it did. Holding back every
    /// claim instead would stop unrelated work during a large change.
    pub fn yield_to_wakeups(&mut self, context: &ApplyContext, id: JobId) -> bool {
        self.awaits_wakeups = self.waking_priority.is_some_and(|waking| waking < context.state.live[&id].priority());
        self.awaits_wakeups
    }

    /// Applies the job's postponed cancellation, hold, change of inputs or expiry, and returns whether that withdrew it.
    pub fn withdraw_if_due(&mut self, context: &mut ApplyContext, id: JobId) -> bool {
        let is_withdrawn = orphans::cancel_if_due(context, id)
            || context.batches().hold_if_due(id)
            || context.move_if_due(id)
            || start_deadline::expire_if_due(context, id);
        self.has_withdrawn_jobs |= is_withdrawn;
        is_withdrawn
    }

    /// Grants a job, unless doing so has caused a panic.
    pub fn try_grant(&mut self, context: &mut ApplyContext, id: JobId) -> Option<ClaimGrant> {
        context.run_background_task(BackgroundTask::Job(id), |context| self.grant(context, id))
    }

    fn grant(&mut self, context: &mut ApplyContext, id: JobId) -> ClaimGrant {
        let lease_id = context.next_lease_id();

        // The tenant's turn depends on what else the claim could take, so it ends before the capacity shrinks.
        fair::end_turn(context, id, self.claim, &self.capacity, lease_id);

        let job = context.live_job(id).expect("a granted job is live");
        let gpus = self.capacity.take(context.state, job);
        self.granted_bytes += job.grant_bytes();

        // The pool runs in the leader's process, so its leases need no deadline until the leader changes.
        let length_ms = self.claim.lease_ms.unwrap_or(job.policy.lease_ms);
        let deadline = (!self.claim.pool).then(|| context.now().after(length_ms));
        let lease = Lease { gpus, ..Lease::new(lease_id, self.holder.clone(), length_ms, deadline) };

        let shape = job.shape.clone();
        limit::record_claim(context, &shape);
        context.grant(AuthorizedJob::system(id), |job, writer| {
            begin_lease(job, writer, self.claim, lease);
            let attempts = job.current_op().runs().attempts;
            ClaimGrant { job: id, op: job.current() as u32, lease: lease_id, lease_ms: length_ms, attempts }
        })
    }
}

/// Returns whether a job can be prefetched. The job must need nothing but a slot. It must also be safe to rerun,
/// because it is unknown whether the job ran if the worker is lost. A failure limit could not put a prefetched job on
/// hold, and a start deadline could not fail it.
pub fn can_prefetch(context: &ApplyContext, id: JobId) -> bool {
    let job = context.live_job(id).expect("a ready job is live");
    let needs_only_a_slot =
        job.limits().is_empty() && job.shape.resources.is_empty() && context.state.needs(job) == Needs::default();
    let can_rerun = if context.state.rules().recalls { job.survives_loss() } else { job.policy.rerun_on_loss };
    needs_only_a_slot && can_rerun && job.policy.max_fails.is_none() && job.expires_at().is_none()
}

fn waking_priority(context: &ApplyContext, claim: &Claim) -> Option<Priority> {
    let (ClaimTarget::Queues(queues) | ClaimTarget::Ahead { queues, .. }) = &claim.wanted else { return None };
    if !context.state.rules().splits_preserve_results || !settle::has_postponed_wakeups(context) {
        return None;
    }

    let first_blocked = queues.iter().filter_map(|queue| context.state.indexes.queue_index(queue)?.blocked.first());
    first_blocked.map(|(priority, _)| priority).min()
}

fn begin_lease(job: &mut Job, writer: &mut JobRowWriter, claim: &Claim, lease: Lease) {
    // Starting with the grant saves a request. If the response is lost, however, the job counts as a lost attempt.
    let starts = claim.start || (claim.start_rerunnable && job.survives_loss());

    if !writer.rules.lasting_exclusions {
        job.wait = WaitState::default();
    }
    job_log::mark_retry(job, writer);

    job.grant(lease, starts, writer.clocks.wall);
    if starts {
        job.start_time_limit(writer.clocks.cluster);
    }
}

//! Tracks a holder's leases and the calls that are awaiting a response from the queue. The table performs no I/O and
//! does not start processes.
//!
//! Only one request is in flight at a time. Starts, log lines and finishes that occur during that time go into the next
//! request, in order. If no response arrives, the same calls are retried, and the queue responds identically to an
//! identical retry. [`super::rejection`] decides how to handle a rejection.

mod congestion;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use raftq_types::{
    applied::{ClaimGrant, LeaseState},
    command::{LeaseAction, facts::DiskClass},
    ids::{JobId, LeaseId},
    job::{CancelSignal, Needs},
};

use super::{
    FinishCall, LeaseCall,
    batch_limit::{REQUEST_CALLS_MAX, count_fitting_calls},
    rejection::{LeaseRejection, RejectionKind},
};
use crate::leases::actions::release_unstarted;

#[derive(Debug)]
pub struct LeaseTable {
    entries: BTreeMap<LeaseId, LeaseEntry>,
    /// Calls that wait for the next request, in order.
    outbox: Vec<LeaseCall>,
    /// The calls of the request in flight.
    in_flight: Vec<LeaseCall>,
    /// The maximum number of calls in the next request. After an entire request is rejected, this shrinks until the
    /// invalid call is found.
    request_max: usize,
    /// The class of the heaviest call in the request that was just rejected ([`congestion`]).
    rejected_class: Option<DiskClass>,
    is_congested: bool,
    /// Whether [`Self::decline_all`] has given back jobs since the last claim was sent.
    has_declined_all: bool,
}

impl Default for LeaseTable {
    fn default() -> Self {
        Self {
            entries: BTreeMap::new(),
            outbox: Vec::new(),
            in_flight: Vec::new(),
            request_max: REQUEST_CALLS_MAX,
            rejected_class: None,
            is_congested: false,
            has_declined_all: false,
        }
    }
}

/// A lease that this holder has, as far as it knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LeaseEntry {
    grant: LeaseGrant,
    stage: LeaseStage,
    /// The sequence number of the last touch. The queue uses it to deduplicate the log lines of a retried touch.
    log_seq: u64,
    /// A call with the process id has been made.
    has_reported_pid: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaseStage {
    /// The job runs once the queue has confirmed its start.
    Reserved,
    /// The queue has confirmed the start, and the job waits here for a slot.
    Waiting,
    /// The command's process tree is alive and takes a slot.
    Running,
    /// The queue has rejected a renewal, and the command is being killed. The outcome will be reported, because the
    /// queue still accepts it if the cause was the end of a grace period.
    Unrenewable,
    /// The lease is lost and the command is being killed. The outcome will not be reported.
    Lost,
    /// The process tree is gone. A call with the outcome is queued or in flight.
    Reported,
}

/// What the holder must do after a response or a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HolderInstruction {
    /// The queue granted the lease and confirmed its start: run the job.
    Run(LeaseGrant),
    /// A user canceled the job: send TERM and later KILL, or KILL immediately.
    Stop(LeaseId, CancelSignal),
    /// The job has exceeded its time limit: send TERM and later KILL.
    TimeOut(LeaseId),
    /// The lease is lost or cannot be renewed: kill the command.
    Kill(LeaseId),
    /// The queue accepted a touch: the lease is renewed.
    Renewed(LeaseId),
    /// The cluster temporarily rejected a call: pause before the next request.
    Pause,
}

/// A lease to be run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseGrant {
    pub job: JobId,
    pub op: u32,
    pub lease: LeaseId,
    pub attempt: u32,
    /// The resources that the queue used to place the job: requested, learned or raised.
    pub needs: Needs,
}

impl LeaseGrant {
    /// Creates a grant that reserves no resources.
    pub fn new(claimed: &ClaimGrant) -> Self {
        Self {
            job: claimed.job,
            op: claimed.op,
            lease: claimed.lease,
            attempt: claimed.attempts,
            needs: Needs::default(),
        }
    }
}

/// A lease of this holder, as the state has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GrantState {
    pub grant: LeaseGrant,
    pub stop: Option<CancelSignal>,
    /// Whether the lease expires unless the holder finishes it soon. This applies to a pool lease if another node has
    /// been the leader since the grant.
    pub ends: bool,
}

impl LeaseTable {
    /// How many slots are taken: by process trees that may be alive, and by grants that wait for their start.
    pub fn occupied_slots(&self) -> usize {
        self.resource_requests().count()
    }

    /// Returns the resource requests of the jobs that occupy a slot.
    pub fn resource_requests(&self) -> impl Iterator<Item = Needs> + '_ {
        let takes_a_slot = |entry: &&LeaseEntry| !matches!(entry.stage, LeaseStage::Waiting | LeaseStage::Reported);
        self.entries.values().filter(takes_a_slot).map(|entry| entry.grant.needs)
    }

    /// Jobs whose commands run here under a valid lease.
    pub fn running(&self) -> impl Iterator<Item = (JobId, LeaseId)> + '_ {
        self.entries
            .iter()
            .filter(|(_, entry)| entry.stage == LeaseStage::Running)
            .map(|(lease, entry)| (entry.grant.job, *lease))
    }

    /// Jobs whose outcome the queue has not accepted yet.
    pub fn unreported(&self) -> Vec<JobId> {
        self.entries.values().filter(|entry| entry.stage == LeaseStage::Reported).map(|entry| entry.grant.job).collect()
    }

    pub fn holds(&self, lease: LeaseId) -> bool {
        self.entries.contains_key(&lease)
    }

    /// Returns the grant of a lease whose command is running, is still stopping, or might yet start.
    pub fn active_grant(&self, lease: LeaseId) -> Option<LeaseGrant> {
        self.entries.get(&lease).filter(|entry| entry.stage != LeaseStage::Reported).map(|entry| entry.grant)
    }

    /// Returns the job's leases before `lease` whose commands are running, are still stopping, or might yet start.
    pub fn earlier_leases(&self, job: JobId, lease: LeaseId) -> Vec<LeaseId> {
        self.entries
            .range(..lease)
            .filter(|(_, entry)| entry.grant.job == job && entry.stage != LeaseStage::Reported)
            .map(|(earlier, _)| *earlier)
            .collect()
    }

    /// Whether the job waits for the queue to confirm its start.
    pub fn is_reserved(&self, lease: LeaseId) -> bool {
        self.stage(lease) == Some(LeaseStage::Reserved)
    }

    /// Every lease that is known.
    pub fn leases(&self) -> BTreeSet<LeaseId> {
        self.entries.keys().copied().collect()
    }

    /// Whether no commands or calls remain.
    pub fn is_idle(&self) -> bool {
        self.entries.is_empty() && self.outbox.is_empty() && self.in_flight.is_empty()
    }

    pub fn has_pending_calls(&self) -> bool {
        !self.outbox.is_empty()
    }

    /// Takes the waiting calls, as many as one request may carry. The table keeps them until [`Self::handle_response`],
    /// [`Self::handle_rejection`] or [`Self::handle_no_response`].
    pub fn take_request(&mut self) -> Vec<LeaseCall> {
        assert!(self.in_flight.is_empty(), "only one request is in flight");

        let eligible_count = self.select_calls();
        let fitting_count = count_fitting_calls(&self.outbox[..eligible_count], self.request_max);
        let later_calls = self.outbox.split_off(fitting_count);
        self.in_flight = std::mem::replace(&mut self.outbox, later_calls);
        self.in_flight.clone()
    }

    /// Records that a new claim is being sent. Its jobs follow those that [`Self::decline_all`] gave back, so they may
    /// wait here again. A request without a claim is not enough, because the pool uses one to recover the grants of an
    /// earlier claim whose response was lost.
    pub(super) fn record_claim(&mut self) {
        self.has_declined_all = false;
    }

    /// Adds a grant that the queue counts as started. Returns `None` if the lease is already known.
    pub fn grant(&mut self, grant: LeaseGrant) -> Option<HolderInstruction> {
        if self.entries.contains_key(&grant.lease) {
            return None;
        }
        self.insert_lease(grant, LeaseStage::Running);
        Some(HolderInstruction::Run(grant))
    }

    /// Adds a grant that may start only after the queue has confirmed `start`.
    pub fn reserve(&mut self, grant: LeaseGrant, start: LeaseAction) {
        self.insert_lease(grant, LeaseStage::Reserved);
        self.push(grant.lease, start, Vec::new());
    }

    /// Adds a grant that this holder won't start. The queue gives the job to another worker.
    pub fn release(&mut self, grant: LeaseGrant, release: LeaseAction) {
        self.insert_lease(grant, LeaseStage::Reported);
        self.push(grant.lease, release, Vec::new());
    }

    /// Holds back a job that was to run, until a slot is free.
    pub fn wait_for_slot(&mut self, lease: LeaseId) {
        if let Some(entry) = self.entry_in_stage(lease, LeaseStage::Running) {
            entry.stage = LeaseStage::Waiting;
        }

        // Older jobs were requeued after this job was claimed, and this job must not overtake them.
        if self.has_declined_all {
            self.decline(lease);
        }
    }

    /// Jobs that wait for a slot, in the order of their grants.
    pub fn waiting(&self) -> impl Iterator<Item = LeaseGrant> + '_ {
        self.entries.values().filter(|entry| entry.stage == LeaseStage::Waiting).map(|entry| entry.grant)
    }

    /// Marks a waiting job as running. The next request reports the start with the holder's process ID.
    pub fn mark_running(&mut self, lease: LeaseId, pid: u32) {
        let Some(entry) = self.entry_in_stage(lease, LeaseStage::Waiting) else { return };
        entry.stage = LeaseStage::Running;
        self.push(lease, LeaseAction::Start { host: None, pid: Some(pid) }, Vec::new());
    }

    /// Gives back a job that waits for a slot, and reports that it has not run.
    pub fn decline(&mut self, lease: LeaseId) {
        let Some(entry) = self.entry_in_stage(lease, LeaseStage::Waiting) else { return };
        entry.stage = LeaseStage::Reported;
        self.push(lease, release_unstarted("released before it started"), Vec::new());
    }

    /// Gives back all jobs that wait for a slot. This includes the jobs that the last claim has yet to deliver, which
    /// would otherwise overtake the others.
    pub fn decline_all(&mut self) {
        let waiting: Vec<LeaseGrant> = self.waiting().collect();
        self.has_declined_all |= !waiting.is_empty();
        waiting.iter().for_each(|grant| self.decline(grant.lease));
    }

    /// Reports the process id of a running command, once.
    pub fn report_pid(&mut self, lease: LeaseId, pid: u32) {
        let Some(entry) = self.entry_in_stage(lease, LeaseStage::Running) else { return };
        if !entry.has_reported_pid {
            entry.has_reported_pid = true;
            self.push(lease, LeaseAction::Start { host: None, pid: Some(pid) }, Vec::new());
        }
    }

    /// Returns the leases with an unacknowledged touch. Their next touch waits for the response, so that touches do not
    /// pile up during an outage.
    pub fn leases_with_pending_touch(&self) -> BTreeSet<LeaseId> {
        let calls = self.outbox.iter().chain(&self.in_flight);
        calls.filter(|call| call.is_touch()).map(|call| call.lease).collect()
    }

    /// Adds a touch with log lines or progress of a running command.
    pub fn touch(&mut self, lease: LeaseId, build_touch: impl FnOnce(u64) -> LeaseAction) {
        let Some(entry) = self.entry_in_stage(lease, LeaseStage::Running) else { return };
        entry.log_seq += 1;
        let action = build_touch(entry.log_seq);
        self.push(lease, action, Vec::new());
    }

    /// The command's process tree is gone. `outcome` builds the report, which is sent unless the lease has been lost.
    /// Returns whether the job had declared any needs.
    pub fn handle_exit(&mut self, lease: LeaseId, outcome: impl FnOnce(u64) -> FinishCall) -> bool {
        let Some(entry) = self.entries.get_mut(&lease) else { return false };
        let frees_capacity = entry.grant.needs != Needs::default();
        if entry.stage == LeaseStage::Lost {
            self.entries.remove(&lease);
            return frees_capacity;
        }

        // The entry stays until the queue accepts the outcome. Otherwise, `reconcile` would run the job again.
        entry.stage = LeaseStage::Reported;
        let FinishCall { action, children } = outcome(entry.log_seq + 1);
        self.push(lease, action, children);
        frees_capacity
    }

    /// Handles the results of the sent calls, in order, and the leases granted to the claim in the same request.
    pub fn handle_response(
        &mut self,
        results: &[Result<LeaseState, LeaseRejection>],
        granted: &[LeaseGrant],
    ) -> Vec<HolderInstruction> {
        self.request_max = REQUEST_CALLS_MAX;
        self.record_accepted_request();

        let mut calls = std::mem::take(&mut self.in_flight);
        let unanswered = calls.split_off(results.len().min(calls.len()));
        let mut retries = Vec::new();
        let mut instructions = Vec::new();
        for (call, result) in calls.into_iter().zip(results) {
            match result {
                Ok(state) => self.handle_accepted(&call, *state, &mut instructions),
                Err(rejection) => retries.extend(self.replacement_call(call, rejection, &mut instructions)),
            }
        }

        // Requeue only after all results, because a later call in the request may have ended the lease of a rejected one.
        retries.extend(unanswered);
        self.requeue_calls(retries);

        instructions.extend(granted.iter().filter_map(|grant| self.grant(*grant)));
        instructions
    }

    /// Handles the rejection of an entire request. If the error identifies a call, or the request had only one call,
    /// that call is the cause. Otherwise the request size is halved until the invalid call is isolated.
    pub fn handle_rejection(&mut self, rejection: &LeaseRejection) -> Vec<HolderInstruction> {
        let named_call = rejection.item_index().filter(|index| *index < self.in_flight.len());
        let only_call = (self.in_flight.len() == 1).then_some(0);

        let mut instructions = Vec::new();
        if rejection.kind() != RejectionKind::InvalidContent {
            instructions.push(HolderInstruction::Pause);
        } else if let Some(index) = named_call.or(only_call) {
            // The replacement takes the same position, because the calls of a lease must stay in order.
            let call = self.in_flight.remove(index);
            if let Some(replacement) = self.replacement_call(call, rejection, &mut instructions) {
                self.in_flight.insert(index, replacement);
            }
        } else {
            self.request_max = (self.in_flight.len() / 2).max(1);
        }

        self.handle_no_response();
        instructions
    }

    /// Requeues the sent calls ahead of later calls. No response arrived, so they may or may not have been applied.
    pub fn handle_no_response(&mut self) {
        let in_flight = std::mem::take(&mut self.in_flight);
        self.requeue_calls(in_flight);
    }

    /// Handles a lease that was terminated by something other than this holder's calls.
    pub fn handle_lease_lost(&mut self, lease: LeaseId) -> Option<HolderInstruction> {
        let entry = self.entries.get_mut(&lease)?;
        match entry.stage {
            LeaseStage::Running | LeaseStage::Unrenewable => {
                // The entry keeps its slot until the process tree is gone.
                entry.stage = LeaseStage::Lost;
                self.outbox.retain(|call| call.lease != lease);
                Some(HolderInstruction::Kill(lease))
            }
            LeaseStage::Lost => None,
            LeaseStage::Reserved | LeaseStage::Waiting | LeaseStage::Reported => {
                self.forget(lease);
                None
            }
        }
    }

    /// Stops a job at a user's request. A job that is waiting for a slot never runs.
    pub fn stop(&mut self, lease: LeaseId, signal: CancelSignal) -> Option<HolderInstruction> {
        self.decline(lease);
        let entry = self.entries.get(&lease)?;
        (entry.stage == LeaseStage::Running).then_some(HolderInstruction::Stop(lease, signal))
    }

    /// Reconciles the table with this holder's leases in the state. Call this only while no request is in flight.
    ///
    /// A lease that is only in the state was granted in a lost response, so its job is run. A lease that is only in the
    /// table is treated as lost.
    pub fn reconcile(&mut self, states: &[GrantState]) -> Vec<HolderInstruction> {
        let lost_leases: Vec<LeaseId> = self
            .entries
            .keys()
            .filter(|lease| !states.iter().any(|state| state.grant.lease == **lease))
            .copied()
            .collect();
        let mut instructions: Vec<_> =
            lost_leases.into_iter().filter_map(|lease| self.handle_lease_lost(lease)).collect();

        for state in states {
            instructions.extend(self.grant(state.grant));
            instructions.extend(state.stop.and_then(|signal| self.stop(state.grant.lease, signal)));
        }
        instructions
    }

    fn entry_in_stage(&mut self, lease: LeaseId, stage: LeaseStage) -> Option<&mut LeaseEntry> {
        self.entries.get_mut(&lease).filter(|entry| entry.stage == stage)
    }

    fn stage(&self, lease: LeaseId) -> Option<LeaseStage> {
        self.entries.get(&lease).map(|entry| entry.stage)
    }

    fn insert_lease(&mut self, grant: LeaseGrant, stage: LeaseStage) {
        self.entries.insert(grant.lease, LeaseEntry { grant, stage, log_seq: 0, has_reported_pid: false });
    }

    fn push(&mut self, lease: LeaseId, action: LeaseAction, children: Vec<String>) {
        if let Some(entry) = self.entries.get(&lease) {
            self.outbox.push(LeaseCall { job: entry.grant.job, lease, action, children }.truncate_to_limits());
        }
    }

    /// Requeues calls ahead of later calls, except for calls whose lease is no longer held.
    fn requeue_calls(&mut self, calls: Vec<LeaseCall>) {
        let is_held =
            |call: &LeaseCall| self.entries.get(&call.lease).is_some_and(|entry| entry.stage != LeaseStage::Lost);
        let mut calls: Vec<_> = calls.into_iter().filter(is_held).collect();
        calls.append(&mut self.outbox);
        self.outbox = calls;
    }

    fn handle_accepted(&mut self, call: &LeaseCall, state: LeaseState, instructions: &mut Vec<HolderInstruction>) {
        match call.action {
            LeaseAction::Start { .. } => instructions.extend(self.handle_started(call.lease)),
            LeaseAction::Touch { .. } => instructions.push(HolderInstruction::Renewed(call.lease)),
            _ => {
                self.forget(call.lease);
                return;
            }
        }

        instructions.extend(state.cancel.and_then(|signal| self.stop(call.lease, signal)));
        if state.timed_out {
            instructions.push(HolderInstruction::TimeOut(call.lease));
        }
    }

    /// Lets a reserved job run.
    fn handle_started(&mut self, lease: LeaseId) -> Option<HolderInstruction> {
        let entry = self.entry_in_stage(lease, LeaseStage::Reserved)?;
        entry.stage = LeaseStage::Running;
        Some(HolderInstruction::Run(entry.grant))
    }

    /// Returns the call to send in place of a rejected call.
    fn replacement_call(
        &mut self,
        call: LeaseCall,
        rejection: &LeaseRejection,
        instructions: &mut Vec<HolderInstruction>,
    ) -> Option<LeaseCall> {
        tracing::info!(job = call.job.0, lease = call.lease.0, refusal = %rejection.message, "lease call rejected");

        match rejection.kind() {
            RejectionKind::LeaseLost if rejection.is_stale_lease() && !call.ends_lease() => {
                instructions.extend(self.handle_rejected_renewal(call.lease));
                None
            }
            RejectionKind::LeaseLost => {
                instructions.extend(self.handle_lease_lost(call.lease));
                None
            }
            RejectionKind::Temporary => {
                instructions.push(HolderInstruction::Pause);
                Some(call)
            }
            RejectionKind::InvalidContent => {
                let lease = call.lease;
                let is_essential = call.ends_lease() || self.is_reserved(lease);
                let replacement = call.without_rejected_part(rejection);

                // Without its finish or start, nothing would ever remove the lease from the table.
                if replacement.is_none() && is_essential {
                    self.forget(lease);
                }
                replacement
            }
        }
    }

    fn handle_rejected_renewal(&mut self, lease: LeaseId) -> Option<HolderInstruction> {
        let entry = self.entries.get_mut(&lease)?;
        match entry.stage {
            LeaseStage::Running => {
                entry.stage = LeaseStage::Unrenewable;
                Some(HolderInstruction::Kill(lease))
            }
            LeaseStage::Unrenewable | LeaseStage::Lost | LeaseStage::Reported => None,
            LeaseStage::Reserved | LeaseStage::Waiting => self.handle_lease_lost(lease),
        }
    }

    pub fn forget(&mut self, lease: LeaseId) {
        self.entries.remove(&lease);
        self.outbox.retain(|call| call.lease != lease);
    }
}

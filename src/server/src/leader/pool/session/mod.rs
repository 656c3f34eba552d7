//! The pool in one leader term: it claims jobs for free slots, runs them, and reports to the queue.

mod credentials;
mod drain;
mod prefetched;

use std::{
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant},
};

use raftq_common::future::or_pending;
use raftq_core::State;
use raftq_raft::AppliedBatch;
use raftq_types::{
    applied::{ClaimGrant, CommandResponse, Effect, LeaseState},
    command::{Claim, ClaimTarget, Command, LeaseItem},
    ids::JobId,
    job::{Job, LeaderTerm, Lease, OpStatus},
    refusal::Refusal,
    settings,
};
use raftq_worker::{
    Capacity, Runner,
    leases::{FinishedTasks, GrantState, HolderInstruction, LeaseGrant, LeaseHolder},
};
use tokio::{sync::watch, time::sleep_until};

use super::{
    DrainProgress, LiveOutputTable, Pool, PoolMode, PoolOptions, batch_inbox::BatchInbox, calls, task_input::TaskInput,
    work_available::WorkAvailability,
};
use crate::{
    leader::queue_handle::{ProposalOutcome, QueueHandle},
    waiters::Waiters,
};

/// The delay before a failed request is retried.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// Each request that a full disk rejects still costs a small log entry, so repeated rejections get a longer pause.
const CONGESTED_RETRY_AFTER: Duration = Duration::from_millis(500);
/// How long to wait for the last reports once the process trees have exited. The runner has a separate timeout for
/// trees that do not exit.
const LAST_REPORTS_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of jobs per claim, all of which are granted in one response.
const CLAIM_MAX: u32 = 256;

pub struct PoolSession<'a, Q> {
    queue: Q,
    runner: Runner,
    options: &'a PoolOptions,
    mode: &'a mut watch::Receiver<PoolMode>,
    drain_progress: &'a watch::Sender<DrainProgress>,
    holder: &'a mut LeaseHolder,
    /// The identity of this process in its leases.
    leader_term: LeaderTerm,
    live_outputs: LiveOutputTable,
    waiters: Arc<Waiters>,
    /// The last claim, if other workers may compete with it for limit groups.
    last_offer: Option<Claim>,
    settings: settings::Pool,
    /// The kinds of ops that the pool may claim.
    kinds: Vec<Arc<str>>,
    effects: BatchInbox,
    in_flight: Option<InFlightRequest>,
    sent_at: Option<Instant>,
    /// The end of the pause after a failure.
    not_before: Instant,
    /// Whether a claim might find jobs for the free slots.
    work_for_slots: WorkAvailability,
    /// Whether a claim might find jobs to prefetch.
    work_for_prefetch: WorkAvailability,
    /// The lease table might differ from the state, so reconcile them after the next response.
    must_reconcile: bool,
    /// Whether the current drain has interrupted the running jobs.
    has_interrupted: bool,
}

/// A request that awaits its outcome. It is stored outside `select!`, so that other events do not cancel it.
struct InFlightRequest {
    outcome: Pin<Box<dyn Future<Output = ProposalOutcome> + Send>>,
    claim_size: ClaimSize,
}

/// The number of jobs that a claim requests.
#[derive(Clone, Copy, Default)]
struct ClaimSize {
    /// The number of free slots.
    slots: u32,
    /// The total, including jobs to prefetch.
    total: u32,
}

/// What the pool still has to report after a leader term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PendingHandback {
    /// Only the reports in the lease table.
    Reports,
    /// The reports, plus any grants from a claim that received no response. Those jobs never ran.
    Grants,
}

impl<'a, Q: QueueHandle> PoolSession<'a, Q> {
    pub fn begin(pool: &'a mut Pool<Q>, holder: &'a mut LeaseHolder, leader_term: LeaderTerm) -> Self {
        // Subscribe first and look at the state second, so that no change is missed.
        let effects = BatchInbox::subscribe(pool.queue.batch_listeners());
        let (settings, kinds) =
            pool.queue.with_state(|state, _| (state.pool().clone(), pool.options.claimed_kinds(state.access())));
        pool.condition.send_replace(DrainProgress::default());

        Self {
            queue: pool.queue.clone(),
            runner: pool.runner.clone(),
            options: &pool.options,
            mode: &mut pool.mode,
            drain_progress: &pool.condition,
            holder,
            leader_term,
            live_outputs: pool.live.clone(),
            waiters: Arc::clone(&pool.waiters),
            last_offer: None,
            settings,
            kinds,
            effects,
            in_flight: None,
            sent_at: None,
            not_before: Instant::now(),
            work_for_slots: WorkAvailability::default(),
            work_for_prefetch: WorkAvailability::default(),
            // A claim from an earlier term may have been granted without a response.
            must_reconcile: true,
            has_interrupted: false,
        }
    }

    /// Never returns. The caller drops the future when the leader term is over, and then calls [`Self::shut_down`].
    pub async fn run(&mut self) {
        loop {
            self.interrupt_if_overdue();
            // Prefetched jobs take the free slots before a claim can ask for them.
            self.start_prefetched();

            let now = Instant::now();
            self.send(now);
            self.publish_progress();

            // A new request is not proposed until it is polled below, so no effect on its leases is skipped.
            if self.holder.table().is_idle() && self.in_flight.is_none() && !self.must_reconcile {
                self.effects.skip_until_work(&self.settings.queues);
            } else {
                self.effects.skip_nothing();
            }

            let wakeup = self.wake_at(now).map(|at| sleep_until(at.into()));
            let response = self.in_flight.as_mut().map(|request| request.outcome.as_mut());
            tokio::select! {
                biased;
                outcome = or_pending(response) => self.handle_response(outcome),
                event = self.holder.next_event() => {
                    let finished = self.holder.handle_event(event).await;
                    self.handle_exit(&finished);
                }
                batch = self.effects.receive() => self.handle_batch(batch.as_deref()),
                Ok(()) = self.mode.changed() => self.has_interrupted = false,
                () = or_pending(wakeup) => {}
            }
        }
    }

    /// Stops every command and waits for the process trees.
    pub async fn shut_down(mut self) -> PendingHandback {
        self.holder.release_prefetched();
        self.waiters.claims.forget_offer(&self.options.worker);
        let may_have_unknown_grants = self.in_flight.take().is_some() || self.must_reconcile;

        // The holder must see each exit, so that it has a report to hand back.
        if let Err(error) = self.runner.kill_all(super::LEADERSHIP_LOSS_GRACE).await {
            tracing::error!(%error, "cannot stop the commands of the previous leader term");
        }
        let deadline = Instant::now() + LAST_REPORTS_TIMEOUT;
        while self.holder.table().occupied_slots() > 0 {
            tokio::select! {
                biased;
                event = self.holder.next_event() => {
                    let finished = self.holder.handle_event(event).await;
                    self.handle_exit(&finished);
                }
                () = sleep_until(deadline.into()) => break,
            }
        }

        self.drain_progress.send_modify(|drain_progress| drain_progress.is_finished = true);
        self.holder.handle_no_response();
        if may_have_unknown_grants { PendingHandback::Grants } else { PendingHandback::Reports }
    }

    /// Sends the pending calls and a claim in one request, if a request is due.
    fn send(&mut self, now: Instant) {
        if self.in_flight.is_some() || now < self.next_request_at() {
            return;
        }

        // Other workers must not leave the slots of a limit group to a pool that cannot use them.
        if self.last_offer.is_some() && self.free_slots() == 0 {
            self.last_offer = None;
            self.waiters.claims.forget_offer(&self.options.worker);
        }

        // Reconciliation needs a request even if it is empty: once it is applied, so is any earlier claim.
        let has_calls = self.holder.collect_touches();
        let slots = self.slots_to_claim();
        if !has_calls && slots == 0 && !self.must_reconcile {
            return;
        }

        // Calls that the cluster has just rejected would take the claim down with them.
        let items = if slots > 0 && self.holder.table().has_only_rejected_calls() {
            Vec::new()
        } else {
            calls::take_lease_items(&self.queue, self.holder, self.options.read_spec)
        };

        // The calls are taken first, because the pool prefetches only if none are left behind.
        let claim_size = self.claim_size(slots);
        let mut claim = (claim_size.total > 0).then(|| self.claim(claim_size));
        if let Some(claim) = &mut claim {
            self.holder.record_claim();
            self.add_rivals(claim, &items);
        }

        let command = Command::Leases { items, claim };
        let queue = self.queue.clone();
        let outcome = Box::pin(async move { queue.propose(command).await });
        self.sent_at = Some(now);
        self.in_flight = Some(InFlightRequest { outcome, claim_size });
    }

    fn slots_to_claim(&self) -> u32 {
        // A claim whose response was lost might have filled the slots.
        if self.must_reconcile || !self.work_for_slots.should_claim() {
            return 0;
        }
        self.free_slots().min(CLAIM_MAX)
    }

    fn claim_size(&self, slots: u32) -> ClaimSize {
        let may_prefetch = !self.must_reconcile && self.accepts_jobs();
        let expects_work = slots > 0 || self.work_for_prefetch.should_claim();
        let prefetch = if may_prefetch && expects_work { self.holder.prefetch_capacity(self.settings.size) } else { 0 };
        ClaimSize { slots, total: slots.saturating_add(prefetch).min(CLAIM_MAX) }
    }

    /// Attaches the offers of competing workers, because `apply` cannot read the leader's memory.
    fn add_rivals(&mut self, claim: &mut Claim, items: &[LeaseItem]) {
        let claims = &self.waiters.claims;
        let ending = items.iter().filter(|item| item.action.ends_lease().is_some());
        let ending: Vec<JobId> = ending.map(|item| item.job).collect();
        claim.rivals = self.queue.with_state(|state, _| claims.rivals_of(state, claim, &ending));

        if claim.free_slots() > 0 && (claims.may_have_rivals() || self.last_offer.is_some()) {
            self.last_offer = Some(claim.clone());
        }
    }

    fn accepts_jobs(&self) -> bool {
        let is_draining = matches!(*self.mode.borrow(), PoolMode::Draining { .. });
        self.settings.active && !is_draining && !self.kinds.is_empty()
    }

    fn free_slots(&self) -> u32 {
        let slots = if self.accepts_jobs() { self.settings.size } else { 0 };
        Capacity { slots, ..self.options.machine }.remaining_after(self.holder.table().resource_requests()).slots
    }

    fn claim(&mut self, size: ClaimSize) -> Claim {
        let named_resources = self.holder.offer_resources();
        // Query free disk space only here, because a busy session wakes for every log entry but rarely claims.
        let requests = || self.holder.table().resource_requests();
        let free_capacity =
            self.options.machine.with_disk((self.options.free_disk_mb)(), requests()).remaining_after(requests());

        let queues = self.settings.queues.clone();
        let prefetches = size.total > size.slots;

        Claim {
            worker: self.options.worker.as_ref().into(),
            host: self.options.host.as_ref().into(),
            pid: std::process::id(),
            pool: true,
            wanted: if prefetches {
                ClaimTarget::Ahead { queues, slots: size.slots }
            } else {
                ClaimTarget::Queues(queues)
            },
            kinds: Some(self.kinds.clone()),
            resource_groups: None,
            max: size.total,
            lease_ms: None,
            // The claim starts the jobs in the same entry. So a job whose cancel is acknowledged either has started or
            // never will (docs/about/guarantees.md, P4).
            start: true,
            free: Some(free_capacity.to_claim_resources(None)),
            named_resources,
            start_rerunnable: false,
            steps: false,
            step_outcomes: false,
            undo: false,
            credential_key: self.credential_key(),
            gpu_ids: self.holder.gpu_ids(),
            gpu_jobs_only: false,
            rivals: Vec::new(),
            instance: 0,
            largest_first: false,
        }
    }

    fn handle_response(&mut self, outcome: ProposalOutcome) {
        let size = self.in_flight.take().map_or_default(|request| request.claim_size);

        match outcome {
            ProposalOutcome::Applied { index, answer: CommandResponse::Leases { results, claimed } } => {
                let claimed: Vec<ClaimGrant> = claimed.into_iter().filter_map(accepted_claim).collect();
                self.record_claim_result(index, size, claimed.len());
                self.handle_results(&results, &claimed);
            }
            ProposalOutcome::Applied { answer: CommandResponse::Refused(refusal), .. } => {
                let instructions = self.holder.handle_rejection(&(&refusal).into());
                self.execute_instructions(instructions);
                self.pause();
            }
            ProposalOutcome::Applied { answer: response, .. } => {
                tracing::error!(answer = ?response, "unexpected response to a pool request");
                self.retry_later();
            }
            ProposalOutcome::NotApplied => {
                let delay = if self.holder.table().is_congested() { CONGESTED_RETRY_AFTER } else { RETRY_AFTER };
                self.holder.handle_temporary_rejection();
                self.not_before = Instant::now() + delay;
            }
            ProposalOutcome::Unknown => {
                self.must_reconcile = true;
                self.retry_later();
            }
        }
    }

    /// A claim that receives fewer jobs than it requested is not repeated until something changes, so that an idle pool
    /// writes no log entries.
    fn record_claim_result(&mut self, index: u64, size: ClaimSize, granted: usize) {
        if let Some(offer) = self.last_offer.as_ref().filter(|_| size.slots > 0) {
            self.waiters.claims.record_response(offer, granted);
        }

        if granted < size.slots as usize {
            self.work_for_slots.record_short_claim(index);
        }
        if granted < size.total as usize {
            self.work_for_prefetch.record_short_claim(index);
        }
    }

    fn handle_results(&mut self, results: &[Result<LeaseState, Refusal>], claimed: &[ClaimGrant]) {
        let grants = self.queue.with_state(|state, _| to_grants(state, claimed));
        let instructions = self.holder.handle_response(&calls::to_lease_results(results), &grants);
        self.execute_instructions(instructions);

        // No request is in flight now, so the state shows the effect of every request of this pool.
        if std::mem::take(&mut self.must_reconcile) {
            self.reconcile();
        }
    }

    fn retry_later(&mut self) {
        self.holder.handle_no_response();
        self.pause();
    }

    fn pause(&mut self) {
        self.not_before = Instant::now() + RETRY_AFTER;
    }

    fn reconcile(&mut self) {
        let worker = &self.options.worker;
        let mut states = self.queue.with_state(|state, _| grant_states(state, worker, self.leader_term));
        // Devices must be allocated in the order of the grants.
        states.sort_by_key(|state| state.grant.lease);

        // A lease from before another node's term is about to expire, so its job must not start now.
        super::release_unacknowledged(self.holder, states.iter().filter(|state| state.ends));
        let instructions = self.holder.reconcile(&states);
        if !instructions.is_empty() {
            tracing::info!(leases = instructions.len(), "pool reconciled its leases with the state");
        }
        self.execute_instructions(instructions);
    }

    fn handle_exit(&mut self, finished: &FinishedTasks) {
        for lease in &finished.leases {
            self.live_outputs.remove(*lease);
        }
        if finished.frees_capacity {
            self.work_for_slots.record_freed_capacity();
        }
        if let Some(warning) = &finished.warning {
            tracing::warn!("{warning}");
        }
    }

    /// `None` means that some effects were missed.
    fn handle_batch(&mut self, batch: Option<&AppliedBatch>) {
        let Some(batch) = batch else {
            tracing::debug!("pool missed effects; reloading from the state");
            self.reload();
            self.must_reconcile = true;
            return;
        };

        for entry in &batch.entries {
            for effect in &entry.effects {
                self.handle_effect(entry.index, effect);
            }
        }
    }

    fn handle_effect(&mut self, index: u64, effect: &Effect) {
        match effect {
            Effect::Ready { queue } => {
                if self.settings.queues.contains(queue) {
                    self.record_work_available(index);
                }
            }
            Effect::SettingsChanged | Effect::AccessChanged => {
                self.reload();
                self.recall_unstartable();
                self.record_work_available(index);
            }
            Effect::Stop { lease, signal, .. } => self.holder.stop(*lease, *signal),
            Effect::Recall { lease, .. } => self.holder.recall(*lease),
            Effect::LeaseEnded { lease, .. } => self.holder.handle_lease_lost(*lease),
            Effect::Posted { .. }
            | Effect::Changed { .. }
            | Effect::Removed { .. }
            | Effect::RemovedOnSuccess(_)
            | Effect::Relayed(_)
            | Effect::GivenUp { .. }
            | Effect::Schedule { .. }
            | Effect::Observed(_) => {}
        }
    }

    fn record_work_available(&mut self, index: u64) {
        self.work_for_slots.record_work(index);
        self.work_for_prefetch.record_work(index);
    }

    fn reload(&mut self) {
        let options = self.options;
        (self.settings, self.kinds) =
            self.queue.with_state(|state, _| (state.pool().clone(), options.claimed_kinds(state.access())));
    }

    fn execute_instructions(&mut self, instructions: Vec<HolderInstruction>) {
        let mut grants = Vec::new();
        for instruction in instructions {
            match instruction {
                HolderInstruction::Run(grant) => grants.push(grant),
                HolderInstruction::Pause => self.pause(),
                // The pool's leases need no renewal, and the holder has already stopped the commands.
                HolderInstruction::Renewed(_)
                | HolderInstruction::Stop(..)
                | HolderInstruction::TimeOut(_)
                | HolderInstruction::Kill(_) => {}
            }
        }

        // A drain interrupts jobs only once, so a job that started now would outlast it.
        if self.has_interrupted {
            grants.into_iter().for_each(|grant| self.holder.release_unstarted(grant, "the pool is draining"));
        } else if !grants.is_empty() {
            self.allocate_resources(&mut grants);
            self.start_or_hold(grants);
        }
    }

    /// Allocates the named resources of new grants, and removes any grant that does not fit.
    fn allocate_resources(&mut self, grants: &mut Vec<LeaseGrant>) {
        self.queue.with_state(|state, _| {
            grants.retain(|grant| {
                state.job(grant.job).is_none_or(|job| {
                    let gpus = job.lease().filter(|lease| lease.id == grant.lease).map_or(&[][..], |lease| &lease.gpus);
                    self.holder.allocate_resources(*grant, &job.shape.resources, gpus)
                })
            });
        });
    }

    fn start(&mut self, grants: Vec<LeaseGrant>) {
        // One read serves all grants, and the state lock is released before any command starts.
        let write_result = self.options.write_result;
        let inputs: Vec<Option<TaskInput>> = self.queue.with_state(|state, rows| {
            grants.iter().map(|grant| TaskInput::read(state, rows, *grant, write_result)).collect()
        });

        for (grant, input) in grants.into_iter().zip(inputs) {
            let Some(input) = input else {
                tracing::warn!(job = grant.job.0, "a claimed job was deleted before it started");
                self.holder.forget(grant.lease);
                self.must_reconcile = true;
                continue;
            };

            tracing::debug!(job = grant.job.0, op = grant.op, lease = grant.lease.0, "pool runs");
            let handle = self.holder.start(input.into_task(grant, (self.options.cluster)()));
            self.live_outputs.insert(grant.job, handle);
        }
    }

    /// When the session must wake up even if no event arrives.
    fn wake_at(&self, now: Instant) -> Option<Instant> {
        let interrupt_at = match *self.mode.borrow() {
            PoolMode::Draining { until, .. } if !self.has_interrupted => Some(until),
            PoolMode::Draining { .. } | PoolMode::Running => None,
        };

        let request_at = self.next_request_at();
        let send_at = match self.in_flight {
            Some(_) => None,
            None if request_at > now => Some(request_at),
            None => self.holder.next_touch_at(),
        };

        [interrupt_at, send_at, self.holder.prefetch_deadline()].into_iter().flatten().min()
    }

    /// The earliest time for the next request.
    fn next_request_at(&self) -> Instant {
        let interval = self.holder.table().request_interval(self.options.machine.cores_milli);
        self.sent_at.map_or(self.not_before, |sent| self.not_before.max(sent + interval))
    }
}

fn accepted_claim(claimed: Result<ClaimGrant, Refusal>) -> Option<ClaimGrant> {
    claimed.inspect_err(|refusal| tracing::error!(%refusal, "the pool's claim was rejected")).ok()
}

/// Returns the grants, each with the resource requests that the state machine used for packing. A job that has since
/// been deleted requires no resources.
fn to_grants(state: &State, claimed: &[ClaimGrant]) -> Vec<LeaseGrant> {
    let grant = |claimed: &ClaimGrant| match state.job(claimed.job) {
        Some(job) => LeaseGrant { needs: state.needs(job), ..LeaseGrant::new(claimed) },
        None => LeaseGrant::new(claimed),
    };
    claimed.iter().map(grant).collect()
}

/// Every lease that this process was granted in any leader term.
pub fn grant_states(state: &State, worker: &str, leader_term: LeaderTerm) -> Vec<GrantState> {
    state.leases_of_process(worker, leader_term).map(|(job, lease)| grant_state(state, job, lease)).collect()
}

fn grant_state(state: &State, job: &Job, lease: &Lease) -> GrantState {
    let op = job.current();
    let grant = LeaseGrant {
        job: job.id,
        op: u32::try_from(op).expect("a job has few ops"),
        lease: lease.id,
        attempt: job.ops[op].runs().attempts,
        needs: state.needs(job),
    };
    let stop = match &job.ops[op].status {
        OpStatus::Canceling(_, signal) => Some(*signal),
        _ => None,
    };
    GrantState { grant, stop, ends: lease.deadline.is_some() }
}

//! The pool in one leader term: it claims jobs for free slots, runs them, and reports to the queue.

mod drain;
mod prefetched;

use std::{
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant},
};

use raftq_core::{State, rows::RowReader};
use raftq_raft::AppliedBatch;
use raftq_types::{
    applied::{ClaimGrant, CommandResponse, Effect},
    command::{Claim, ClaimTarget, Command, LeaseItem},
    ids::JobId,
    job::{Job, LeaderTerm, Lease, Needs, OpStatus},
    refusal::Refusal,
    settings,
};
use raftq_worker::{
    Capacity, Runner,
    leases::{FinishedTasks, GrantState, HolderInstruction, LeaseGrant, LeaseHolder},
};
use tokio::sync::{broadcast, watch};

use super::{
    DrainProgress, LiveOutputTable, Pool, PoolMode, PoolOptions, calls, task_input::TaskInput,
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

type PendingProposal = Pin<Box<dyn Future<Output = ProposalOutcome> + Send>>;

pub struct PoolSession<'a, Q> {
    queue: Q,
    runner: Runner,
    options: &'a PoolOptions,
    mode: &'a mut watch::Receiver<PoolMode>,
    condition: &'a watch::Sender<DrainProgress>,
    holder: &'a mut LeaseHolder,
    /// The identity of this process in its leases.
    process: LeaderTerm,
    live: LiveOutputTable,
    waiters: Arc<Waiters>,
    /// The last claim, if other workers may compete with it for limit groups.
    offered: Option<Claim>,
    settings: settings::Pool,
    kinds: Vec<Arc<str>>,
    effects: broadcast::Receiver<Arc<AppliedBatch>>,
    /// The in-flight request and the number of jobs that it claims.
    sending: Option<(PendingProposal, ClaimSize)>,
    sent_at: Option<Instant>,
    not_before: Instant,
    supply: WorkAvailability,
    /// Whether a claim might find jobs to prefetch.
    prefetch_supply: WorkAvailability,
    /// The lease table might differ from the state, so reconcile them after the next response.
    must_compare: bool,
    has_interrupted: bool,
}

/// The number of jobs that a claim requests.
#[derive(Clone, Copy, Default)]
struct ClaimSize {
    /// The number of free slots.
    slots: u32,
    /// The total, including jobs to prefetch.
    all: u32,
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
    pub fn begin(pool: &'a mut Pool<Q>, holder: &'a mut LeaseHolder, process: LeaderTerm) -> Self {
        // Subscribe first and look at the state second, so that no change is missed.
        let effects = pool.queue.subscribe_applied();
        let (settings, kinds) =
            pool.queue.with_state(|state, _| (state.pool().clone(), pool.options.claimed_kinds(state.access())));
        pool.condition.send_replace(DrainProgress::default());
        Self {
            queue: pool.queue.clone(),
            runner: pool.runner.clone(),
            options: &pool.options,
            mode: &mut pool.mode,
            condition: &pool.condition,
            holder,
            process,
            live: pool.live.clone(),
            waiters: Arc::clone(&pool.waiters),
            offered: None,
            settings,
            kinds,
            effects,
            sending: None,
            sent_at: None,
            not_before: Instant::now(),
            supply: WorkAvailability::default(),
            prefetch_supply: WorkAvailability::default(),
            must_compare: true,
            has_interrupted: false,
        }
    }

    /// Never returns. The caller drops the future when the leader term is over, and then calls [`Self::shut_down`].
    pub async fn run(&mut self) {
        loop {
            self.interrupt_if_overdue();
            self.start_prefetched();
            let now = Instant::now();
            self.send(now);
            self.publish_progress();
            let wake = self.wake_at(now);
            tokio::select! {
                biased;
                proposed = await_response(&mut self.sending) => self.handle_response(proposed),
                event = self.holder.next_event() => {
                    let ended = self.holder.handle_event(event).await;
                    self.handle_exit(&ended);
                }
                batch = next_batch(&mut self.effects) => self.handle_batch(batch.as_deref()),
                Ok(()) = self.mode.changed() => self.has_interrupted = false,
                () = sleep_until_deadline(wake) => {}
            }
        }
    }

    /// Stops every command and waits for the process trees.
    pub async fn shut_down(mut self) -> PendingHandback {
        self.holder.release_prefetched();
        self.waiters.claims.forget_offer(&self.options.worker);
        let unanswered = self.sending.take().is_some() || self.must_compare;
        if let Err(error) = self.runner.kill_all(super::LEADERSHIP_LOSS_GRACE).await {
            tracing::error!(%error, "cannot stop the commands of the previous leader term");
        }
        let deadline = Instant::now() + LAST_REPORTS_TIMEOUT;
        while self.holder.table().occupied_slots() > 0 {
            tokio::select! {
                biased;
                event = self.holder.next_event() => {
                    let ended = self.holder.handle_event(event).await;
                    self.handle_exit(&ended);
                }
                () = sleep_until_deadline(Some(deadline)) => break,
            }
        }
        self.condition.send_modify(|condition| condition.is_finished = true);
        self.holder.handle_no_response();
        if unanswered { PendingHandback::Grants } else { PendingHandback::Reports }
    }

    fn send(&mut self, now: Instant) {
        if self.sending.is_some() || now < self.next_request_at() {
            return;
        }
        if self.offered.is_some() && self.free_slots() == 0 {
            self.offered = None;
            self.waiters.claims.forget_offer(&self.options.worker);
        }
        let has_mail = self.holder.collect_touches();
        // A claim whose response was lost might have filled the slots.
        let may_claim = !self.must_compare;
        let slots = if may_claim && self.supply.should_claim() { self.free_slots().min(CLAIM_MAX) } else { 0 };
        if !has_mail && slots == 0 && !self.must_compare {
            return;
        }
        let level = self.queue.with_state(|state, _| state.level());
        // Calls that the cluster has just rejected would take the claim down with them.
        let items = match slots > 0 && self.holder.table().has_only_rejected_calls() {
            true => Vec::new(),
            false => calls::take_lease_items(self.holder, self.options.read_spec, level),
        };
        let may_prefetch = may_claim && level.rules().prefetch && self.accepts_jobs();
        let claims_ahead = may_prefetch && (slots > 0 || self.prefetch_supply.should_claim());
        let ahead = if claims_ahead { self.holder.prefetch_capacity(self.settings.size) } else { 0 };
        let size = ClaimSize { slots, all: slots.saturating_add(ahead).min(CLAIM_MAX) };
        let mut claim = (size.all > 0).then(|| self.claim(size));
        if let Some(claim) = &mut claim {
            self.holder.record_claim();
            self.add_rivals(claim, &items);
        }
        let command = Command::Leases { items, claim };
        let queue = self.queue.clone();
        self.sent_at = Some(now);
        self.sending = Some((Box::pin(async move { queue.propose(command).await }), size));
    }

    fn add_rivals(&mut self, claim: &mut Claim, items: &[LeaseItem]) {
        let claims = &self.waiters.claims;
        let ending = items.iter().filter(|item| item.action.ends_lease().is_some());
        let ending: Vec<JobId> = ending.map(|item| item.job).collect();
        claim.rivals = self.queue.with_state(|state, _| claims.rivals_of(state, claim, &ending));
        if claim.free_slots() > 0 && (claims.may_have_rivals() || self.offered.is_some()) {
            self.offered = Some(claim.clone());
        }
    }

    fn accepts_jobs(&self) -> bool {
        let finishes = matches!(*self.mode.borrow(), PoolMode::Draining { .. });
        self.settings.active && !finishes && !self.kinds.is_empty()
    }

    fn free_slots(&self) -> u32 {
        let slots = if self.accepts_jobs() { self.settings.size } else { 0 };
        Capacity { slots, ..self.options.machine }.remaining_after(self.holder.table().resource_requests()).slots
    }

    fn claim(&mut self, size: ClaimSize) -> Claim {
        let named_resources = self.holder.offer_resources();
        // Query free disk space only here, because the session wakes for every log entry but rarely claims.
        let held = || self.holder.table().resource_requests();
        let free_capacity =
            self.options.machine.with_disk((self.options.free_disk_mb)(), held()).remaining_after(held());
        let queues = self.settings.queues.clone();
        let claims_ahead = size.all > size.slots;
        Claim {
            worker: self.options.worker.as_ref().into(),
            host: self.options.host.as_ref().into(),
            pid: std::process::id(),
            pool: true,
            wanted: if claims_ahead {
                ClaimTarget::Ahead { queues, slots: size.slots }
            } else {
                ClaimTarget::Queues(queues)
            },
            kinds: Some(self.kinds.clone()),
            resource_groups: None,
            max: size.all,
            lease_ms: None,
            // The claim starts the jobs in the same entry. So a job whose cancel is acknowledged either has started or
            // never will (docs/about/guarantees.md, P4).
            start: true,
            free: Some(free_capacity.to_claim_resources(None)),
            named_resources,
            start_rerunnable: false,
            steps: false,
            step_outcomes: false,
            gpu_ids: self.holder.gpu_ids(),
            gpu_jobs_only: false,
            rivals: Vec::new(),
            instance: 0,
            largest_first: false,
        }
    }

    fn handle_response(&mut self, proposed: ProposalOutcome) {
        let size = self.sending.take().map(|(_, size)| size).unwrap_or_default();
        match proposed {
            ProposalOutcome::Applied { index, answer: CommandResponse::Leases { results, claimed } } => {
                let claimed: Vec<ClaimGrant> = claimed.into_iter().filter_map(accepted_claim).collect();
                if let Some(offered) = self.offered.as_ref().filter(|_| size.slots > 0) {
                    self.waiters.claims.record_response(offered, claimed.len());
                }
                if claimed.len() < size.slots as usize {
                    self.supply.record_short_claim(index);
                }
                if claimed.len() < size.all as usize {
                    self.prefetch_supply.record_short_claim(index);
                }
                let granted = self.queue.with_state(|state, _| to_grants(state, &claimed));
                let instructions = self.holder.handle_response(&calls::to_lease_results(&results), &granted);
                self.execute_instructions(instructions);
                if std::mem::take(&mut self.must_compare) {
                    self.reconcile();
                }
            }
            ProposalOutcome::Applied { answer: CommandResponse::Refused(refusal), .. } => {
                let instructions = self.holder.handle_rejection(&(&refusal).into());
                self.execute_instructions(instructions);
                self.pause();
            }
            ProposalOutcome::Applied { answer, .. } => {
                tracing::error!(?answer, "unexpected response to a pool request");
                self.retry_later();
            }
            ProposalOutcome::NotApplied => {
                let delay = if self.holder.table().is_congested() { CONGESTED_RETRY_AFTER } else { RETRY_AFTER };
                self.holder.handle_temporary_rejection();
                self.not_before = Instant::now() + delay;
            }
            ProposalOutcome::Unknown => {
                self.must_compare = true;
                self.retry_later();
            }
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
        let mut states = self.queue.with_state(|state, _| grant_states(state, worker, self.process));
        // Devices must be allocated in the order of the grants.
        states.sort_by_key(|state| state.grant.lease);
        super::release_unacknowledged(self.holder, states.iter().filter(|state| state.ends));
        let instructions = self.holder.reconcile(&states);
        if !instructions.is_empty() {
            tracing::info!(leases = instructions.len(), "pool reconciled its leases with the state");
        }
        self.execute_instructions(instructions);
    }

    fn handle_exit(&mut self, ended: &FinishedTasks) {
        for lease in &ended.leases {
            self.live.remove(*lease);
        }
        if ended.frees_capacity {
            self.supply.record_freed_capacity();
        }
        if let Some(warning) = &ended.warning {
            tracing::warn!("{warning}");
        }
    }

    /// `None` means that some effects were missed.
    fn handle_batch(&mut self, batch: Option<&AppliedBatch>) {
        let Some(batch) = batch else {
            tracing::debug!("pool missed effects; reloading from the state");
            self.reload();
            self.must_compare = true;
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
            | Effect::GivenUp { .. }
            | Effect::Schedule { .. }
            | Effect::Observed(_) => {}
        }
    }

    fn record_work_available(&mut self, index: u64) {
        self.supply.record_work(index);
        self.prefetch_supply.record_work(index);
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
        let write_result = self.options.write_result;
        let read =
            |rows: &dyn RowReader| grants.iter().map(|grant| TaskInput::read(rows, *grant, write_result)).collect();
        let works: Vec<Option<TaskInput>> = self.queue.with_state(|_, rows| read(rows));
        for (grant, work) in grants.into_iter().zip(works) {
            match work {
                Some(work) => {
                    tracing::debug!(job = grant.job.0, op = grant.op, lease = grant.lease.0, "pool runs");
                    let handle = self.holder.start(work.into_task(grant, (self.options.cluster)()));
                    self.live.insert(grant.job, handle);
                }
                None => {
                    tracing::warn!(job = grant.job.0, "a claimed job was deleted before it started");
                    self.holder.forget(grant.lease);
                    self.must_compare = true;
                }
            }
        }
    }

    /// When the session must wake up even if no event arrives.
    fn wake_at(&self, now: Instant) -> Option<Instant> {
        let interrupt = match *self.mode.borrow() {
            PoolMode::Draining { until, .. } if !self.has_interrupted => Some(until),
            PoolMode::Draining { .. } | PoolMode::Running => None,
        };
        let request = self.next_request_at();
        let held = (request > now).then_some(request);
        let touch = self.holder.next_touch_at().filter(|_| held.is_none());
        let due = held.or(touch).filter(|_| self.sending.is_none());
        [interrupt, due, self.holder.prefetch_deadline()].into_iter().flatten().min()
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
        Some(job) => LeaseGrant::new(claimed, state.needs(job), job.policy.rerun_on_loss),
        None => LeaseGrant::new(claimed, Needs::default(), false),
    };
    claimed.iter().map(grant).collect()
}

/// Every lease that this process was granted in any leader term.
pub fn grant_states(state: &State, worker: &str, process: LeaderTerm) -> Vec<GrantState> {
    let state_of = |job: &Job, lease: &Lease| {
        let op = job.current();
        let stop = match &job.ops[op].status {
            OpStatus::Canceling(_, signal) => Some(*signal),
            _ => None,
        };
        let attempt = job.ops[op].runs().attempts;
        let op = u32::try_from(op).expect("a job has few ops");
        let (needs, reruns) = (state.needs(job), job.policy.rerun_on_loss);
        let grant = LeaseGrant { job: job.id, op, lease: lease.id, attempt, needs, reruns };
        GrantState { grant, stop, ends: lease.deadline.is_some() }
    };
    state.leases_of_process(worker, process).map(|(job, lease)| state_of(job, lease)).collect()
}

/// Waits for the response to the in-flight request, or forever if there is none.
async fn await_response(sending: &mut Option<(PendingProposal, ClaimSize)>) -> ProposalOutcome {
    match sending {
        Some((answer, _)) => answer.await,
        None => std::future::pending().await,
    }
}

/// Returns `None` if batches were missed. Waits forever once the node has stopped.
async fn next_batch(effects: &mut broadcast::Receiver<Arc<AppliedBatch>>) -> Option<Arc<AppliedBatch>> {
    match effects.recv().await {
        Ok(batch) => Some(batch),
        Err(broadcast::error::RecvError::Lagged(_)) => None,
        Err(broadcast::error::RecvError::Closed) => std::future::pending().await,
    }
}

async fn sleep_until_deadline(moment: Option<Instant>) {
    match moment {
        Some(moment) => tokio::time::sleep_until(moment.into()).await,
        None => std::future::pending().await,
    }
}

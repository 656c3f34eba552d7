//! The pool in one leader term: it claims jobs for free slots, runs them, and reports to the queue.

mod prefetched;

use std::{
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant},
};

use raftq_core::{State, rows::Rows};
use raftq_raft::AppliedBatch;
use raftq_types::{
    applied::{Answer, Claimed, Effect},
    command::{Claim, Command, Wanted},
    feature_level::FeatureLevel,
    job::{Job, LeaderTerm, Lease, Needs, OpStatus},
    refusal::Refusal,
    settings,
};
use raftq_worker::{
    Capacity, Runner,
    leases::{Ended, Grant, GrantState, Instruction, LeaseHolder},
};
use tokio::sync::{broadcast, watch};

use super::{
    Condition, LiveOutput, Mode, Options, Pool, calls, prefetch::Ahead, task_input::Work, work_available::Supply,
};
use crate::leader::queue_handle::{Proposed, QueueHandle};

/// The minimum interval between two requests of a busy pool, so that one request reports several completions. An entry
/// costs three nodes about as much as a short command, no matter how few reports it carries. With 32 slots, this
/// batching increases the throughput of short commands by a quarter.
const REQUEST_INTERVAL: Duration = Duration::from_millis(2);
/// The minimum interval while jobs are prefetched. It applies to pools of any size, because no slot waits for the
/// response. The prefetched jobs must last until the next response ([`Ahead::wanted`]). With 8 ms, two slots ran a
/// sixth fewer short commands.
const INTERVAL_WITH_JOBS: Duration = Duration::from_millis(32);
/// The pool is busy if it runs more than this many commands per core. Pacing requests then leaves no core idle.
const BUSY_PER_CORE: u64 = 2;
/// The delay before a failed request is retried.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The time between SIGTERM and SIGKILL for jobs that a planned leadership transfer interrupts.
const INTERRUPT_GRACE: Duration = Duration::from_secs(2);
/// How long to wait for the last reports once the process trees have exited. The runner has a separate timeout for
/// trees that do not exit.
const LAST_REPORTS_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of jobs per claim, all of which are granted in one response.
const CLAIM_MAX: u32 = 256;

type Sending = Pin<Box<dyn Future<Output = Proposed> + Send>>;

pub struct PoolSession<'a, Q> {
    queue: Q,
    runner: Runner,
    options: &'a Options,
    mode: &'a mut watch::Receiver<Mode>,
    condition: &'a watch::Sender<Condition>,
    holder: &'a mut LeaseHolder,
    /// The identity of this process in its leases.
    process: LeaderTerm,
    live: LiveOutput,
    settings: settings::Pool,
    kinds: Vec<Arc<str>>,
    effects: broadcast::Receiver<Arc<AppliedBatch>>,
    /// The in-flight request and the number of jobs that it claims.
    sending: Option<(Sending, Asked)>,
    sent_at: Option<Instant>,
    not_before: Instant,
    supply: Supply,
    ahead: Ahead,
    /// The lease table might differ from the state, so reconcile them after the next response.
    must_compare: bool,
    has_interrupted: bool,
}

/// The number of jobs that a claim requests.
#[derive(Clone, Copy, Default)]
struct Asked {
    /// The number of free slots.
    slots: u32,
    /// The total, including jobs to prefetch.
    all: u32,
}

/// What the pool still has to report after a leader term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Untold {
    /// Only the reports in the lease table.
    Reports,
    /// The reports, plus any grants from a claim that received no response. Those jobs never ran.
    Grants,
}

impl<'a, Q: QueueHandle> PoolSession<'a, Q> {
    pub fn begin(pool: &'a mut Pool<Q>, holder: &'a mut LeaseHolder, process: LeaderTerm) -> Self {
        // Subscribe first and look at the state second, so that no change is missed.
        let effects = pool.queue.applied();
        let (settings, kinds) =
            pool.queue.look(|state, _| (state.pool().clone(), pool.options.claimed_kinds(state.access())));
        pool.condition.send_replace(Condition::default());
        Self {
            queue: pool.queue.clone(),
            runner: pool.runner.clone(),
            options: &pool.options,
            mode: &mut pool.mode,
            condition: &pool.condition,
            holder,
            process,
            live: pool.live.clone(),
            settings,
            kinds,
            effects,
            sending: None,
            sent_at: None,
            not_before: Instant::now(),
            supply: Supply::default(),
            ahead: Ahead::default(),
            must_compare: true,
            has_interrupted: false,
        }
    }

    /// Never returns. The caller drops the future when the leader term is over, and then calls [`Self::end`].
    pub async fn work(&mut self) {
        loop {
            self.interrupt_if_time_is_up();
            self.start_waiting();
            self.send();
            self.publish_progress();
            let wake = self.wake_at();
            tokio::select! {
                biased;
                proposed = answer_of(&mut self.sending) => self.answered(proposed),
                event = self.holder.next_event() => {
                    let has_next = self.holder.table().waiting().next().is_some();
                    let ended = if has_next { self.holder.hear_at_once(event) } else { self.holder.hear(event).await };
                    self.ended(&ended);
                }
                batch = next_batch(&mut self.effects) => self.handle_batch(batch.as_deref()),
                Ok(()) = self.mode.changed() => self.has_interrupted = false,
                () = until(wake) => {}
            }
        }
    }

    /// Stops every command and waits for the process trees.
    pub async fn end(mut self) -> Untold {
        self.decline_waiting();
        let unanswered = self.sending.take().is_some() || self.must_compare;
        if let Err(error) = self.runner.kill_everything(super::LOSS_GRACE).await {
            tracing::error!(%error, "commands of an ended leader term do not end");
        }
        let deadline = Instant::now() + LAST_REPORTS_TIMEOUT;
        while self.holder.table().occupied() > 0 {
            tokio::select! {
                biased;
                event = self.holder.next_event() => {
                    let ended = self.holder.hear(event).await;
                    self.ended(&ended);
                }
                () = until(Some(deadline)) => break,
            }
        }
        self.condition.send_modify(|condition| condition.is_finished = true);
        self.holder.unanswered();
        if unanswered { Untold::Grants } else { Untold::Reports }
    }

    fn send(&mut self) {
        if self.sending.is_some() || Instant::now() < self.next_request() {
            return;
        }
        let has_mail = self.holder.gather();
        // A claim whose response was lost might have filled the slots.
        let may_claim = !self.must_compare;
        let slots = if may_claim && self.supply.is_worth_a_claim() { self.free_slots().min(CLAIM_MAX) } else { 0 };
        if !has_mail && slots == 0 && !self.must_compare {
            return;
        }
        let level = self.queue.look(|state, _| state.level());
        let claims_ahead = may_claim && level >= FeatureLevel(8) && (slots > 0 || self.ahead.supply.is_worth_a_claim());
        let ahead = if claims_ahead { self.room_ahead() } else { 0 };
        let asked = Asked { slots, all: slots.saturating_add(ahead).min(CLAIM_MAX) };
        let claim = (asked.all > 0).then(|| self.claim(asked));
        let items = calls::items(self.holder.send(), self.options.read_spec, level);
        let command = Command::Leases { items, claim };
        let queue = self.queue.clone();
        self.sent_at = Some(Instant::now());
        self.sending = Some((Box::pin(async move { queue.propose(command).await }), asked));
    }

    fn takes_jobs(&self) -> bool {
        let finishes = matches!(*self.mode.borrow(), Mode::FinishJobs { .. });
        self.settings.active && !finishes && !self.kinds.is_empty()
    }

    fn free_slots(&self) -> u32 {
        let slots = if self.takes_jobs() { self.settings.size } else { 0 };
        Capacity { slots, ..self.options.machine }.beside(self.holder.table().needs()).slots
    }

    fn claim(&self, asked: Asked) -> Claim {
        // Query free disk space only here, because the session wakes for every log entry but rarely claims.
        let held = || self.holder.table().needs();
        let free_capacity = self.options.machine.with_disk((self.options.free_disk_mb)(), held()).beside(held());
        let queues = self.settings.queues.clone();
        let claims_ahead = asked.all > asked.slots;
        Claim {
            worker: self.options.worker.as_ref().into(),
            host: self.options.host.as_ref().into(),
            pid: std::process::id(),
            pool: true,
            wanted: if claims_ahead { Wanted::Ahead { queues, slots: asked.slots } } else { Wanted::Queues(queues) },
            kinds: Some(self.kinds.clone()),
            resource_groups: None,
            max: asked.all,
            lease_ms: None,
            // The claim starts the jobs in the same entry. So a job whose cancel is acknowledged either has started or
            // never will (docs/guarantees.md, P4).
            start: true,
            free: Some(free_capacity.free(None)),
        }
    }

    fn answered(&mut self, proposed: Proposed) {
        let asked = self.sending.take().map(|(_, asked)| asked).unwrap_or_default();
        match proposed {
            Proposed::Answered { index, answer: Answer::Leases { results, claimed } } => {
                let claimed: Vec<Claimed> = claimed.into_iter().filter_map(accepted).collect();
                if claimed.len() < asked.slots as usize {
                    self.supply.fell_short(index);
                }
                if claimed.len() < asked.all as usize {
                    self.ahead.supply.fell_short(index);
                }
                let granted = self.queue.look(|state, _| granted(state, &claimed));
                let instructions = self.holder.answered(&calls::judged(&results), &granted);
                self.carry_out(instructions);
                if std::mem::take(&mut self.must_compare) {
                    self.compare();
                }
            }
            Proposed::Answered { answer: Answer::Refused(refusal), .. } => {
                let instructions = self.holder.refused(&(&refusal).into());
                self.carry_out(instructions);
                self.pause();
            }
            Proposed::Answered { answer, .. } => {
                tracing::error!(?answer, "pool call not understood");
                self.retry_later();
            }
            Proposed::Never => self.retry_later(),
            Proposed::Unknown => {
                self.must_compare = true;
                self.retry_later();
            }
        }
    }

    fn retry_later(&mut self) {
        self.holder.unanswered();
        self.pause();
    }

    fn pause(&mut self) {
        self.not_before = Instant::now() + RETRY_AFTER;
    }

    fn compare(&mut self) {
        let worker = &self.options.worker;
        let states = self.queue.look(|state, _| grant_states(state, worker, self.process));
        super::give_back_unheard(self.holder, states.iter().filter(|state| state.ends));
        let instructions = self.holder.compare(&states);
        if !instructions.is_empty() {
            tracing::info!(leases = instructions.len(), "pool found leases that it did not know of");
        }
        self.carry_out(instructions);
    }

    fn ended(&mut self, ended: &Ended) {
        for lease in &ended.leases {
            self.live.remove(*lease);
            self.ahead.ended(*lease);
        }
        if ended.leaves_room {
            self.supply.has_more_room();
        }
        if let Some(complaint) = &ended.complaint {
            tracing::warn!("{complaint}");
        }
    }

    /// `None` means that some effects were missed.
    fn handle_batch(&mut self, batch: Option<&AppliedBatch>) {
        let Some(batch) = batch else {
            tracing::debug!("pool missed effects, and looks at the state instead");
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
                    self.work_came(index);
                }
            }
            Effect::SettingsChanged | Effect::AccessChanged => {
                self.reload();
                self.work_came(index);
            }
            Effect::Stop { lease, signal, .. } => self.holder.stop(*lease, *signal),
            Effect::LeaseEnded { lease, .. } => self.holder.lost(*lease),
            Effect::Posted { .. }
            | Effect::Changed { .. }
            | Effect::Removed { .. }
            | Effect::GivenUp { .. }
            | Effect::Schedule { .. }
            | Effect::Observed(_) => {}
        }
    }

    fn work_came(&mut self, index: u64) {
        self.supply.came(index);
        self.ahead.supply.came(index);
    }

    fn reload(&mut self) {
        let options = self.options;
        (self.settings, self.kinds) =
            self.queue.look(|state, _| (state.pool().clone(), options.claimed_kinds(state.access())));
    }

    fn carry_out(&mut self, instructions: Vec<Instruction>) {
        let mut grants = Vec::new();
        for instruction in instructions {
            match instruction {
                Instruction::Run(grant) => grants.push(grant),
                Instruction::Pause => self.pause(),
                // The pool's leases need no renewal, and the holder has already stopped the commands.
                Instruction::Renewed(_) | Instruction::Stop(..) | Instruction::Kill(_) => {}
            }
        }
        if !grants.is_empty() {
            self.start_or_hold(grants);
        }
    }

    fn start(&mut self, grants: Vec<Grant>) {
        let write_result = self.options.write_result;
        let read = |rows: &dyn Rows| grants.iter().map(|grant| Work::read(rows, *grant, write_result)).collect();
        let works: Vec<Option<Work>> = self.queue.look(|_, rows| read(rows));
        for (grant, work) in grants.into_iter().zip(works) {
            match work {
                Some(work) => {
                    tracing::debug!(job = grant.job.0, op = grant.op, lease = grant.lease.0, "pool runs");
                    let handle = self.holder.start(work.into_task(grant, (self.options.cluster)()));
                    self.live.insert(grant.job, handle);
                    self.ahead.begins(grant.lease);
                }
                None => {
                    tracing::warn!(job = grant.job.0, "a claimed job has gone before it ran");
                    self.holder.forget(grant.lease);
                    self.must_compare = true;
                }
            }
        }
    }

    fn interrupt_if_time_is_up(&mut self) {
        let Mode::FinishJobs { until } = *self.mode.borrow() else { return };
        if until > Instant::now() || std::mem::replace(&mut self.has_interrupted, true) {
            return;
        }
        let running: Vec<_> = self.holder.table().running().collect();
        for (_, lease) in &running {
            self.holder.interrupt(*lease, INTERRUPT_GRACE);
        }
        self.condition.send_modify(|condition| {
            condition.interrupted.extend(running.into_iter().map(|(job, _)| job));
            condition.interrupted.sort_unstable();
            condition.interrupted.dedup();
        });
    }

    fn publish_progress(&self) {
        let finishes = matches!(*self.mode.borrow(), Mode::FinishJobs { .. });
        let is_finished = finishes && self.holder.table().is_settled() && self.sending.is_none();
        self.condition
            .send_if_modified(|condition| std::mem::replace(&mut condition.is_finished, is_finished) != is_finished);
    }

    /// When the session must wake up even if no event arrives.
    fn wake_at(&self) -> Option<Instant> {
        let interrupt = match *self.mode.borrow() {
            Mode::FinishJobs { until } if !self.has_interrupted => Some(until),
            Mode::FinishJobs { .. } | Mode::Work => None,
        };
        let request = self.next_request();
        let held = (request > Instant::now()).then_some(request);
        let touch = self.holder.touch_at().filter(|_| held.is_none());
        let due = held.or(touch).filter(|_| self.sending.is_none());
        [interrupt, due, self.patience_ends()].into_iter().flatten().min()
    }

    /// The earliest time for the next request.
    fn next_request(&self) -> Instant {
        let table = self.holder.table();
        let is_busy = table.occupied() as u64 * 1000 > BUSY_PER_CORE * self.options.machine.cores_milli;
        let has_jobs = table.waiting().next().is_some();
        let interval = if has_jobs { Some(INTERVAL_WITH_JOBS) } else { is_busy.then_some(REQUEST_INTERVAL) };
        let paced = self.sent_at.zip(interval).map(|(sent, interval)| sent + interval);
        self.not_before.max(paced.unwrap_or(self.not_before))
    }
}

fn accepted(claimed: Result<Claimed, Refusal>) -> Option<Claimed> {
    claimed.inspect_err(|refusal| tracing::error!(%refusal, "the pool's claim is refused")).ok()
}

/// Returns the grants, each with the resource requests that the state machine used for packing. A job that has since
/// been deleted requires no resources.
fn granted(state: &State, claimed: &[Claimed]) -> Vec<Grant> {
    let grant = |claimed: &Claimed| match state.job(claimed.job) {
        Some(job) => Grant::new(claimed, state.needs(&job.shape), job.policy.rerun_on_loss),
        None => Grant::new(claimed, Needs::default(), false),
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
        let (needs, reruns) = (state.needs(&job.shape), job.policy.rerun_on_loss);
        let grant = Grant { job: job.id, op, lease: lease.id, attempt, needs, reruns };
        GrantState { grant, stop, ends: lease.deadline.is_some() }
    };
    state.granted_to_process(worker, process).map(|(job, lease)| state_of(job, lease)).collect()
}

/// Waits for the response to the in-flight request, or forever if there is none.
async fn answer_of(sending: &mut Option<(Sending, Asked)>) -> Proposed {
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

async fn until(moment: Option<Instant>) {
    match moment {
        Some(moment) => tokio::time::sleep_until(moment.into()).await,
        None => std::future::pending().await,
    }
}

//! Clients that continuously send random requests to random nodes and record the responses.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use raftq_checker::{
    CallOutcome, CallSpan, DrainOperation, FinishKind, History, NEVER_COMPLETED, Operation, ResponseTime,
};
use raftq_core::rows::{Row, RowKey, RowReader};
use raftq_types::{
    access::Role,
    command::{CancelHow, Claim, ClaimTarget, IdempotencyKey, JobEdit, LeaseAction, LeaseItem},
    ids::{LeaseId, WallMs},
    job::{Depends, FinalStatuses, JobRef, StartTime, Status},
    refusal::Refusal,
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

use super::{
    super::*,
    roles,
    timeouts::{HANG_TIMEOUT, TimeBudget, within},
};

/// How long a client waits for a response before it tries another node.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(700);
const PAUSE_MS: u64 = 25;
const CONCURRENT_READS: u64 = 4;
/// Requests target the newest jobs, so that they conflict with each other.
const TARGET_JOB_COUNT: usize = 6;
const HALF_AN_HOUR_MS: u64 = 1_800_000;
/// The jobs of this queue are for workers that die.
const CRASHING_WORKER_QUEUE: &str = "mortal";
/// The maximum size of a claim, and roughly the size of a bulk submission.
const BATCH_SIZE: u32 = 1_000;
/// Entry timestamps have millisecond resolution.
const CLOCK_MS: u64 = 2;

/// What clients and the nemesis share.
#[derive(Clone, Default)]
pub struct SharedState {
    pub running: Arc<Mutex<BTreeMap<u64, Node>>>,
    pub history: Arc<History>,
    /// Once set, clients start no more calls.
    pub is_over: Arc<AtomicBool>,
    /// Whether clients can use the tokens of [`roles`].
    pub has_tokens: Arc<AtomicBool>,
}

impl SharedState {
    pub fn nodes(&self) -> Vec<Node> {
        self.running.lock().expect("no holder of this lock panics").values().cloned().collect()
    }

    /// Describes the state of each node, for diagnosing a failure.
    pub fn progress(&self) -> String {
        let stands = |node: &Node| format!("level {}, {}", node.feature_level(), node.core().metrics());
        self.nodes().iter().map(stands).collect::<Vec<_>>().join("; ")
    }

    fn random_node(&self, rng: &mut StdRng) -> Option<Node> {
        self.nodes().into_iter().choose(rng)
    }

    /// Runs a request and records its duration. Returns `None` if the node never responds.
    async fn timed<T>(&self, request: impl Future<Output = T>) -> Option<T> {
        let (answer, took) = within(HANG_TIMEOUT, request).await;
        self.history.observations().waits.push(ResponseTime { allowed: RESPONSE_TIMEOUT, took });
        answer
    }
}

pub struct RandomClient {
    name: String,
    rng: StdRng,
    shared: SharedState,
    calls: u64,
}

impl RandomClient {
    pub fn new(seed: u64, number: u64, shared: SharedState) -> Self {
        let rng = StdRng::seed_from_u64(seed ^ (number << 32));
        Self { name: format!("client{number}"), rng, shared, calls: 0 }
    }

    pub async fn run(mut self) {
        while !self.shared.is_over.load(Ordering::SeqCst) {
            match self.rng.random_range(0..100) {
                0..25 => self.submit().await,
                25..45 => self.claim().await,
                45..65 => self.call_with_lease().await,
                65..80 => self.change().await,
                80..85 => self.edit().await,
                85..93 => self.read().await,
                93..96 => self.read_concurrently().await,
                96 => self.send_unauthorized().await,
                _ => self.drain().await,
            }
            let pause = self.rng.random_range(0..PAUSE_MS);
            tokio::time::sleep(Duration::from_millis(pause)).await;
        }
    }

    /// Adds a token to half of the requests, once tokens exist.
    fn maybe_with_token(&mut self, command: Command) -> Command {
        if self.shared.has_tokens.load(Ordering::SeqCst) && self.rng.random() {
            let role = roles::allowed_roles(&command).iter().choose(&mut self.rng);
            roles::with_role_token(*role.expect("an administrator may"), command)
        } else {
            command
        }
    }

    /// Retries the command with the same idempotency key until a node responds. Returns `None` if no node responds or
    /// the command is too large.
    async fn send_with_retries(&mut self, command: Command) -> Option<(CommandResponse, CallSpan)> {
        let command = self.maybe_with_token(command);
        self.send_unchanged(command).await
    }

    async fn send_unchanged(&mut self, command: Command) -> Option<(CommandResponse, CallSpan)> {
        self.calls += 1;
        let key = IdempotencyKey { name: self.name.as_str().into(), number: self.calls, digest: self.calls.into() };
        let request = CommandRequest { principal: Arc::from("test"), key: Some(key), command };
        let begun = self.shared.history.now();
        let answer = self.answer(&request).await?;
        let span = (begun, self.shared.history.now());
        // An empty claim is not final, because the node proposes it again once there are jobs.
        let is_final = !matches!(&answer, CommandResponse::Claimed(claimed) if claimed.is_empty());
        if is_final
            && self.rng.random_ratio(1, 10)
            && let Some(again) = self.answer(&request).await
        {
            self.shared.history.observations().repeats.push([answer.clone(), again]);
        }
        Some((answer, span))
    }

    /// Like [`Self::send_with_retries`], but the client occasionally gives up after one attempt and never learns the
    /// outcome.
    async fn send_or_give_up(&mut self, command: Command) -> Option<(Option<CommandResponse>, CallSpan)> {
        if !self.rng.random_ratio(1, 8) {
            return self.send_with_retries(command).await.map(|(answer, span)| (Some(answer), span));
        }
        let node = self.shared.random_node(&mut self.rng)?;
        let request = request(self.maybe_with_token(command));
        let begun = self.shared.history.now();
        match self.shared.timed(node.propose_or_forward(request, Instant::now() + RESPONSE_TIMEOUT)).await {
            Some(Ok(committed)) if is_too_early(&committed.answer) => None,
            Some(Ok(committed)) => Some((Some(committed.answer), (begun, self.shared.history.now()))),
            None | Some(Err(ProposeError::OutcomeUnknown)) => Some((None, (begun, NEVER_COMPLETED))),
            Some(Err(_)) => None,
        }
    }

    async fn answer(&mut self, request: &CommandRequest) -> Option<CommandResponse> {
        let mut budget = TimeBudget::new();
        loop {
            let attempt = match self.shared.random_node(&mut self.rng) {
                Some(node) => {
                    self.shared.timed(node.propose_or_forward(request.clone(), Instant::now() + RESPONSE_TIMEOUT)).await
                }
                None => None,
            };
            match attempt.unwrap_or(Err(ProposeError::OutcomeUnknown)) {
                Ok(committed) if !is_too_early(&committed.answer) => return Some(committed.answer),
                Err(ProposeError::TooLarge) => return None,
                // Nodes are not required to respond while faults are being injected.
                _ if !self.shared.is_over.load(Ordering::SeqCst) => budget = TimeBudget::new(),
                _ => {}
            }
            if !budget.pause().await {
                self.fault(format!("all nodes are up, and none answers {:?}", request.command));
                return None;
            }
        }
    }

    fn fault(&self, fault: String) {
        self.shared.history.observations().faults.push(fault);
    }

    async fn submit(&mut self) {
        let wait_ms = match self.rng.random_range(0..40) {
            0 | 1 => Some(HALF_AN_HOUR_MS),
            2 | 3 => Some(self.rng.random_range(100..2_000)),
            _ => None,
        };
        let worker_crashes = wait_ms.is_none() && self.rng.random_ratio(1, 10);
        let count = if self.rng.random_ratio(1, 200) { BATCH_SIZE } else { self.rng.random_range(1..4) };
        let queue = if worker_crashes { CRASHING_WORKER_QUEUE } else { "default" };
        let jobs: Vec<_> = (0..count).map(|_| Ok(Arc::new(self.spec(queue, wait_ms)))).collect();

        let Some((answer, span)) = self.send_with_retries(Command::Submit { jobs, atomic: false }).await else {
            return;
        };

        let mut observations = self.shared.history.observations();
        match answer {
            CommandResponse::Submitted(jobs) => {
                observations.record_drain_call(span, DrainOperation::Submit { accepted: true });
                for job in jobs {
                    match job {
                        Ok(job) => {
                            observations.record_job_call(job.id, span, Operation::Submit, Some(CallOutcome::Done));
                            observations.due.extend(wait_ms.map(|ms| (job.id, span.0 + (ms - CLOCK_MS) * 1_000)));
                            observations.abandoned_jobs.extend(worker_crashes.then_some(job.id));
                        }
                        // A member's version is too old for this job.
                        Err(refusal) if refusal.code() == "busy" => {}
                        Err(refusal) => observations.faults.push(format!("a job was refused: {refusal}")),
                    }
                }
            }
            CommandResponse::Refused(Refusal::Drained { .. }) => {
                observations.record_drain_call(span, DrainOperation::Submit { accepted: false });
            }
            other => observations.faults.push(format!("a submission was answered with {other:?}")),
        }
    }

    fn spec(&mut self, queue: &str, wait_ms: Option<u64>) -> Spec {
        let mut op = OpSpec::new("sleep", Payload::Args(Json("{\"seconds\":1}".into())));
        if self.rng.random_ratio(1, 10) {
            // The group is empty, so the job does not wait.
            op.depends = vec![Depends { on: JobRef::Group("nobody".into()), accept: FinalStatuses::default() }];
        }
        let now = || Clock::system().wall_ms();
        let when = match wait_ms {
            Some(HALF_AN_HOUR_MS) => StartTime::RunAt(WallMs(now() + HALF_AN_HOUR_MS)),
            Some(ms) => StartTime::Delay(ms),
            None => StartTime::Now,
        };
        let comment = "c".repeat(if self.rng.random_ratio(1, 10) { 4_000 } else { 0 });
        Spec { queue: queue.into(), when, comment: Some(comment.into()), ..Spec::of_ops(vec![op]) }
    }

    async fn claim(&mut self) {
        let dies = self.rng.random_ratio(1, 6);
        let (queue, lease_ms) = if dies {
            (CRASHING_WORKER_QUEUE, self.rng.random_range(100..1_500))
        } else {
            ("default", HALF_AN_HOUR_MS)
        };
        let max = if self.rng.random_ratio(1, 100) { BATCH_SIZE } else { self.rng.random_range(1..3) };
        let wanted = ClaimTarget::Queues(vec![Arc::from(queue)]);
        let claim = Claim { start: true, max, lease_ms: Some(lease_ms), ..Claim::of(&self.name, wanted) };
        let Some((answer, span)) = self.send_with_retries(Command::Claim(claim)).await else { return };
        let mut observations = self.shared.history.observations();
        let CommandResponse::Claimed(claimed) = answer else {
            return observations.faults.push(format!("a claim was answered with {answer:?}"));
        };
        for granted in claimed.into_iter().flatten() {
            observations.record_job_call(granted.job, span, Operation::Grant(granted.lease), Some(CallOutcome::Done));
            observations.abandoned_leases.extend(dies.then_some((granted.lease, (lease_ms - CLOCK_MS) * 1_000)));
        }
    }

    /// Picks one of the newest jobs and one of its leases, which may no longer be active.
    fn random_job(&mut self) -> Option<(JobId, Option<LeaseId>)> {
        let observations = self.shared.history.observations();
        let jobs =
            observations.jobs.iter().rev().filter(|(id, _)| observations.is_mutable(**id)).take(TARGET_JOB_COUNT);
        let (id, calls) = jobs.choose(&mut self.rng)?;
        let leases = calls.iter().filter_map(|timed| match timed.call.operation {
            Operation::Grant(lease) => Some(lease),
            _ => None,
        });
        Some((*id, leases.choose(&mut self.rng)))
    }

    async fn call_with_lease(&mut self) {
        let Some((job, Some(lease))) = self.random_job() else { return };
        let (operation, action) = match self.rng.random_range(0..4) {
            0 => {
                let action = LeaseAction::Touch { log: Vec::new(), log_seq: None, progress: None, checkpoint: None };
                (Operation::Touch(lease), action)
            }
            1 => (Operation::End(lease, FinishKind::Release), LeaseAction::Release { delay_ms: 0, reason: None }),
            2 => (Operation::End(lease, FinishKind::GiveUp), LeaseAction::GiveUp { reason: None }),
            _ => {
                let result = None;
                let jobs = Vec::new();
                let report = Box::default();
                let action = LeaseAction::Success { result, jobs, atomic_children: false, report };
                (Operation::End(lease, FinishKind::Success), action)
            }
        };

        let items = vec![LeaseItem { job, lease, action }];
        let attempt = self.send_or_give_up(Command::Leases { items, claim: None }).await;
        let Some((answer, span)) = attempt else { return };

        let outcome = answer.map(|answer| match answer {
            CommandResponse::Leases { results, .. } if results[0].is_ok() => CallOutcome::Done,
            _ => CallOutcome::Refused,
        });
        self.shared.history.observations().record_job_call(job, span, operation, outcome);
    }

    async fn change(&mut self) {
        let Some((job, _)) = self.random_job() else { return };
        let ids = vec![job];
        let (operation, command) = match self.rng.random_range(0..10) {
            0..3 => (Operation::Cancel, Command::Cancel { ids, how: CancelHow::Waiting, reason: None }),
            3..6 => (Operation::Requeue, Command::Requeue { ids }),
            6 => (Operation::Delete, Command::Delete { ids }),
            _ => (Operation::Hold, Command::Hold { ids, reason: None }),
        };
        self.send_and_record(job, operation, command).await;
    }

    /// Reads a job's spec from a random node and writes it back with a marker.
    async fn edit(&mut self) {
        let Some((job, _)) = self.random_job() else { return };
        // A node cannot restart while a handle to it exists, so drop the handle before waiting for the edit.
        let old =
            self.shared.random_node(&mut self.rng).and_then(|node| node.with_state(|guard| live_spec(guard, job)));
        let Some(old) = old else { return };
        let mark = self.shared.history.now();
        let spec = Spec { comment: Some(mark.to_string().into()), ..Spec::clone(&old) };
        let edit = Box::new(JobEdit { spec: Ok(Some(Arc::new(spec))), read_at: None });
        self.send_and_record(job, Operation::Edit(mark), Command::Edit { id: job, edit }).await;
    }

    async fn send_and_record(&mut self, job: JobId, operation: Operation, command: Command) {
        let Some((answer, span)) = self.send_or_give_up(command).await else { return };
        if matches!(&answer, Some(CommandResponse::Jobs(results)) if matches!(&results[0], Err(refusal) if refusal.code() == "busy"))
        {
            // The node has not yet learned that all members support this spec.
            return;
        }
        let outcome = answer.map(|answer| match answer {
            CommandResponse::Jobs(results) if results[0].as_ref().is_ok_and(|brief| brief.changed) => CallOutcome::Done,
            CommandResponse::Jobs(results) if results[0].is_ok() => CallOutcome::Same,
            _ => CallOutcome::Refused,
        });
        self.shared.history.observations().record_job_call(job, span, operation, outcome);
    }

    async fn read(&mut self) {
        let Some((job, _)) = self.random_job() else { return };
        let Some(node) = self.shared.random_node(&mut self.rng) else { return };
        self.read_job(&node, job).await;
    }

    /// Starts reads on one follower while its earlier reads still wait for the leader. Each asks for the newest job,
    /// which a read would miss if it shared an earlier read's answer.
    async fn read_concurrently(&mut self) {
        let followers = self.shared.nodes().into_iter().filter(|node| !node.has_taken_over());
        let Some(follower) = followers.choose(&mut self.rng) else { return };

        let reads = (0..CONCURRENT_READS).map(|delay_ms| self.read_newest_job(&follower, delay_ms));
        futures::future::join_all(reads).await;
    }

    async fn read_newest_job(&self, node: &Node, delay_ms: u64) {
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;

        let newest = {
            let observations = self.shared.history.observations();
            observations.jobs.keys().copied().rfind(|id| observations.is_mutable(*id))
        };
        if let Some(job) = newest {
            self.read_job(node, job).await;
        }
    }

    async fn read_job(&self, node: &Node, job: JobId) {
        let begun = self.shared.history.now();
        let view = self.shared.timed(node.view(Consistency::Linearizable, 0, Instant::now() + RESPONSE_TIMEOUT)).await;
        let Some(Ok(view)) = view else { return };
        let (status, spec) = view.with_state(|guard| (status(guard, job), live_spec(guard, job)));
        let span = (begun, self.shared.history.now());
        let mut observations = self.shared.history.observations();
        observations.record_job_call(job, span, Operation::Read, Some(CallOutcome::Is(status)));
        if let Some(spec) = spec {
            let mark = spec.comment.as_ref().and_then(|comment| comment.parse().ok());
            observations.record_job_call(job, span, Operation::FindMark(mark.unwrap_or(0)), Some(CallOutcome::Done));
        }
    }

    /// Checks that a request that its token does not allow has no effect, whichever node is the leader.
    async fn send_unauthorized(&mut self) {
        let has_tokens = self.shared.has_tokens.load(Ordering::SeqCst);
        let Some((job, _)) = self.random_job().filter(|_| has_tokens) else { return };
        let command = match self.rng.random_range(0..3) {
            0 => Command::Delete { ids: vec![job] },
            1 => Command::Claim(Claim::of(&self.name, ClaimTarget::Ids(vec![job]))),
            _ => Command::Drain { drained: true, reason: None },
        };
        let others = Role::ALL.into_iter().filter(|role| !roles::allowed_roles(&command).contains(role));
        let role = others.choose(&mut self.rng).expect("a reader may not");
        let Some((answer, _)) = self.send_unchanged(roles::with_role_token(role, command.clone())).await else {
            return;
        };
        if !matches!(answer, CommandResponse::Refused(Refusal::Denied(_))) {
            self.fault(format!("the role {role:?} does not allow {command:?}, and is told {answer:?}"));
        }
    }

    /// Briefly drains the cluster, so that it rejects submissions.
    async fn drain(&mut self) {
        for drained in [true, false] {
            let attempt = self.send_with_retries(Command::Drain { drained, reason: None }).await;
            let Some((_, span)) = attempt else { return };
            self.shared.history.observations().record_drain_call(span, DrainOperation::Drain(drained));
        }
    }
}

/// Whether the request had no effect and can be retried, because the node has not yet learned what all members support.
fn is_too_early(answer: &CommandResponse) -> bool {
    matches!(answer, CommandResponse::Refused(refusal) if refusal.code() == "busy")
}

fn live_spec(reading: &ReadGuard, id: JobId) -> Option<Arc<Spec>> {
    reading.state().job(id)?;
    let (spec, _) = reading.get(&RowKey::Spec(id)).and_then(Row::into_spec).expect("a live job has a spec");
    Some(spec)
}

/// The status of a live, finished or archived job.
pub fn status(reading: &ReadGuard, id: JobId) -> Option<Status> {
    if let Some(job) = reading.state().job(id) {
        return Some(job.status());
    }
    match reading.get(&RowKey::Ended(id)).or_else(|| reading.get(&RowKey::Archived(id)))? {
        Row::Job(job) | Row::Done(job, _) => Some(job.status()),
        other => panic!("the row of an ended job holds {other:?}"),
    }
}

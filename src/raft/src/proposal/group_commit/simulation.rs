//! A deterministic simulation of a proposer and its callers, in microseconds.

use std::{cmp::Reverse, collections::BinaryHeap, time::Duration};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::Instant;

use super::GroupCommit;

const RUN_MICROS: u64 = 2_000_000;
/// How late the proposer wakes up after a deadline.
const TIMER_DELAY_MICROS: u64 = 30;
const APPLY_MICROS_PER_CALL: u64 = 15;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Caller {
    /// Sends its next request after about this many microseconds. Each request has up to `calls_max` calls.
    Loop { think_micros: u64, calls_max: usize },
    /// Sends requests at random times, whether or not they have been answered.
    Poisson { per_second: u64 },
    /// Submits a job, and submits the next job when the worker has handled that job.
    JobLoop,
    /// The worker of [`Caller::JobLoop`], which reports a result and claims the next job in one request.
    Worker,
    /// Sends two calls, and then this many single calls, like a submission with its claim and the job's steps.
    Workflow { steps: usize },
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Request {
    arrives_at: u64,
    caller: Caller,
    calls: usize,
    /// How many requests the caller has sent before.
    number: usize,
}

#[derive(Debug, Default)]
pub struct Outcome {
    pub requests: u64,
    pub entries: u64,
    /// The entries that began later because of the policy.
    pub delayed_entries: u64,
    /// The delayed entries that waited until their deadline.
    pub expired_waits: u64,
    latency_sum_micros: u64,
}

impl Outcome {
    pub fn mean_latency_micros(&self) -> f64 {
        self.latency_sum_micros as f64 / self.requests as f64
    }
}

pub struct Simulation {
    policy: GroupCommit,
    random: StdRng,
    origin: Instant,
    now: u64,
    commit_micros: u64,
    arriving: BinaryHeap<Reverse<Request>>,
    waiting: Vec<Request>,
    /// Whether a job of the job loop is waiting for the worker's claim.
    has_unclaimed_job: bool,
    outcome: Outcome,
}

impl Simulation {
    /// `commit_micros` is the duration of an empty entry.
    pub fn new(commit_micros: u64, callers: &[Caller]) -> Self {
        let mut simulation = Self {
            policy: GroupCommit::default(),
            random: StdRng::seed_from_u64(1),
            origin: Instant::now(),
            now: 0,
            commit_micros,
            arriving: BinaryHeap::new(),
            waiting: Vec::new(),
            has_unclaimed_job: false,
            outcome: Outcome::default(),
        };
        for &caller in callers {
            simulation.send(caller, 0);
        }
        simulation
    }

    /// Replaces the callers, and keeps what the policy has learned.
    pub fn switch_to(&mut self, callers: &[Caller]) {
        self.arriving.clear();
        self.waiting.clear();
        self.policy.waiting = 0;
        for &caller in callers {
            self.send(caller, 0);
        }
    }

    pub fn run(&mut self, follows_policy: bool) -> Outcome {
        let end = self.now + RUN_MICROS;
        while self.now < end {
            if self.waiting.is_empty() {
                self.receive_next(u64::MAX);
            }
            if follows_policy {
                self.wait_for_group();
            }
            self.commit();
        }
        std::mem::take(&mut self.outcome)
    }

    fn wait_for_group(&mut self) {
        let ready_at = self.now;
        while let Some(deadline) = self.policy.deadline(self.instant()) {
            let deadline_micros = (deadline - self.origin).as_nanos().div_ceil(1000) as u64;
            let has_arrived = self.receive_next(deadline_micros + TIMER_DELAY_MICROS);
            self.outcome.expired_waits += u64::from(!has_arrived);
        }
        self.outcome.delayed_entries += u64::from(self.now > ready_at);
    }

    fn commit(&mut self) {
        self.policy.begin_entry(self.instant());
        let entry = std::mem::take(&mut self.waiting);
        let calls: usize = entry.iter().map(|request| request.calls).sum();

        let end = self.now + self.vary(self.commit_micros, 0.1) + calls as u64 * APPLY_MICROS_PER_CALL;
        while self.receive_next(end) {}
        self.policy.end_entry(self.instant());

        self.outcome.entries += 1;
        self.outcome.requests += entry.len() as u64;
        self.outcome.latency_sum_micros += entry.iter().map(|request| end - request.arrives_at).sum::<u64>();
        self.respond(&entry);
    }

    fn respond(&mut self, entry: &[Request]) {
        for request in entry {
            if matches!(request.caller, Caller::Loop { .. } | Caller::Workflow { .. }) {
                self.send(request.caller, request.number + 1);
            }
        }

        // The worker receives the job once both the submission and the claim are applied, in either order.
        let contains = |caller| entry.iter().any(|request| request.caller == caller);
        let parts = [contains(Caller::JobLoop), contains(Caller::Worker)];
        if parts == [true, true] || (self.has_unclaimed_job && parts.contains(&true)) {
            self.has_unclaimed_job = false;
            self.send(Caller::JobLoop, 0);
            self.send(Caller::Worker, 0);
        } else {
            self.has_unclaimed_job |= parts.contains(&true);
        }
    }

    /// Advances the clock to the next arrival. Returns false if it has reached `limit` instead.
    fn receive_next(&mut self, limit: u64) -> bool {
        let Some(&Reverse(request)) = self.arriving.peek().filter(|next| next.0.arrives_at <= limit) else {
            self.now = limit;
            return false;
        };
        self.arriving.pop();

        self.now = request.arrives_at;
        self.policy.arrive(self.instant(), request.calls);
        self.waiting.push(request);
        if matches!(request.caller, Caller::Poisson { .. }) {
            self.send(request.caller, request.number + 1);
        }
        true
    }

    fn send(&mut self, caller: Caller, number: usize) {
        let delay_micros = match caller {
            Caller::Loop { think_micros, .. } => self.vary(think_micros, 0.8),
            Caller::Poisson { per_second } => (-self.random.random::<f64>().ln() * 1e6 / per_second as f64) as u64,
            Caller::JobLoop | Caller::Worker | Caller::Workflow { .. } => self.vary(250, 0.5),
        };
        let calls = match caller {
            Caller::Loop { calls_max, .. } => self.random.random_range(1..=calls_max),
            Caller::Workflow { steps } if number.is_multiple_of(steps + 1) => 2,
            _ => 1,
        };
        self.arriving.push(Reverse(Request { arrives_at: self.now + delay_micros, caller, calls, number }));
    }

    fn vary(&mut self, micros: u64, spread: f64) -> u64 {
        (micros as f64 * self.random.random_range(1.0 - spread..1.0 + spread)) as u64
    }

    fn instant(&self) -> Instant {
        self.origin + Duration::from_micros(self.now)
    }
}

//! The queue of waiting sessions and the claims made for them. A single task owns this state.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use raftq_api::{ClaimRequest, ClaimedJob};
use raftq_common::{future::or_pending, sync::Mutex};
use tokio::{
    sync::mpsc,
    task::{AbortHandle, JoinSet, yield_now},
    time::{Instant, sleep_until},
};

use super::{
    orphaned_claims::OrphanReaper,
    waiter::{JobGrant, WaitDeadline, WaitMessage, WaitResult, Waiter, WakeReason, WatchSet},
};
use crate::{
    backend::{
        Backend,
        error::{BackendError, BackendResult},
    },
    session::reservations::Reservations,
};

/// The maximum duration of a long poll. A poll that is no longer needed is canceled early.
const POLL_MAX: Duration = Duration::from_secs(20);
/// A poll expires this long before its earliest session deadline, to avoid claiming a job for a session that has left.
const POLL_MARGIN: Duration = Duration::from_millis(3);
/// The maximum number of jobs per claim.
const CLAIM_MAX: usize = 1_000;
/// How many times to yield to other tasks, so that concurrent sessions share a claim.
const YIELDS_BEFORE_CLAIM: usize = 3;

pub(super) struct WaitQueue {
    cluster: Arc<Backend>,
    /// Keyed by an increasing sequence number, so the first entry has waited longest.
    waiters: BTreeMap<u64, Waiter>,
    /// The sessions that wait for the same tubes share their claims.
    groups: HashMap<WatchSet, WatchGroup>,
    ends: BTreeSet<(Instant, u64)>,
    calls: JoinSet<CompletedRequest>,
    strays: OrphanReaper,
}

#[derive(Default)]
struct WatchGroup {
    members: BTreeSet<u64>,
    /// Members for which no claim has been sent yet.
    fresh: BTreeSet<u64>,
    has_claim_in_flight: bool,
    poll: Option<AbortHandle>,
}

/// A completed request.
enum CompletedRequest {
    /// The first claim for these sessions.
    Claimed {
        tubes: WatchSet,
        numbers: Vec<u64>,
        since: Instant,
        jobs: BackendResult<Vec<ClaimedJob>>,
    },
    Polled {
        tubes: WatchSet,
        jobs: BackendResult<Vec<ClaimedJob>>,
    },
}

impl WaitQueue {
    pub fn new(cluster: Arc<Backend>, reservations: &Arc<Mutex<Reservations>>) -> Self {
        let strays = OrphanReaper::new(&cluster, reservations);
        let (waiters, groups, ends, calls) = Default::default();
        Self { cluster, waiters, groups, ends, calls, strays }
    }

    pub async fn run(mut self, mut receiver: mpsc::UnboundedReceiver<WaitMessage>) {
        loop {
            let next_end = self.ends.first().map(|(at, _)| *at);
            tokio::select! {
                message = receiver.recv() => match message {
                    Some(message) => self.handle_message(message),
                    None => return,
                },
                Some(done) = self.calls.join_next() => self.handle_completed(done.ok()),
                () = or_pending(next_end.map(sleep_until)) => self.expire_waits(Instant::now()),
            }

            for _ in 0..YIELDS_BEFORE_CLAIM {
                yield_now().await;
                while let Ok(message) = receiver.try_recv() {
                    self.handle_message(message);
                }
                while let Some(done) = self.calls.try_join_next() {
                    self.handle_completed(done.ok());
                }
            }
            self.send_due_claims();
        }
    }

    fn handle_message(&mut self, message: WaitMessage) {
        match message {
            WaitMessage::Joined(number, waiter) => {
                self.group(&waiter.tubes).fresh.insert(number);
                self.insert(number, waiter);
            }
            WaitMessage::Left(number) => drop(self.remove(number)),
        }
    }

    fn group(&mut self, tubes: &WatchSet) -> &mut WatchGroup {
        self.groups.entry(Arc::clone(tubes)).or_default()
    }

    fn insert(&mut self, number: u64, waiter: Waiter) {
        self.group(&waiter.tubes).members.insert(number);
        if let Some(WaitDeadline::At(at, _)) = waiter.limit {
            self.ends.insert((at, number));
        }
        self.waiters.insert(number, waiter);
    }

    fn remove(&mut self, number: u64) -> Option<Waiter> {
        let waiter = self.waiters.remove(&number)?;
        if let Some(WaitDeadline::At(at, _)) = waiter.limit {
            self.ends.remove(&(at, number));
        }
        let group = self.groups.get_mut(&waiter.tubes).expect("a waiter has a group");
        group.members.remove(&number);
        group.fresh.remove(&number);
        Some(waiter)
    }

    fn complete_wait(&mut self, number: u64, end: WaitResult) {
        if let Some(waiter) = self.remove(number) {
            drop(waiter.answer.send(end));
        }
    }

    /// Fails the given waits because the cluster rejected the claim or did not respond.
    fn fail(&mut self, numbers: &[u64], error: &BackendError) {
        numbers.iter().for_each(|number| self.complete_wait(*number, WaitResult::Failed(error.clone())));
    }

    /// Completes the waits whose deadlines have passed.
    fn expire_waits(&mut self, now: Instant) {
        while let Some((at, number)) = self.ends.first().copied().filter(|(at, _)| *at <= now) {
            let reason =
                self.waiters.get(&number).and_then(|waiter| waiter.wake_reason()).unwrap_or(WakeReason::TimedOut);
            self.ends.remove(&(at, number));
            self.complete_wait(number, WaitResult::NoJob(reason));
        }
    }

    fn handle_completed(&mut self, done: Option<CompletedRequest>) {
        match done {
            // A poll was canceled.
            None => {}
            Some(CompletedRequest::Claimed { tubes, numbers, since, jobs }) => {
                self.handle_claim_response(&tubes, &numbers, since, jobs);
            }
            Some(CompletedRequest::Polled { tubes, jobs }) => self.handle_poll_response(&tubes, jobs),
        }
    }

    /// Distributes the jobs returned by an immediate claim.
    fn handle_claim_response(
        &mut self,
        tubes: &WatchSet,
        numbers: &[u64],
        since: Instant,
        jobs: BackendResult<Vec<ClaimedJob>>,
    ) {
        self.group(tubes).has_claim_in_flight = false;
        let jobs = match jobs {
            Ok(jobs) => jobs,
            Err(error) => return self.fail(numbers, &error),
        };

        let mut displaced = 0;
        for job in jobs {
            let grant = JobGrant::new(&self.cluster, job, since, true);
            if let Some(number) = self.oldest_waiter_for(&grant) {
                displaced += usize::from(!numbers.contains(&number));
                self.complete_wait(number, WaitResult::Job(grant));
            }
        }

        for number in numbers {
            let Some(waiter) = self.waiters.get(number) else { continue };
            if displaced > 0 {
                // An older session received the job, so claim again in case more are available.
                displaced -= 1;
                self.group(tubes).fresh.insert(*number);
            } else if let Some(WaitDeadline::Now(reason)) = waiter.limit {
                self.complete_wait(*number, WaitResult::NoJob(reason));
            }
        }
    }

    /// Distributes the jobs returned by a long poll.
    fn handle_poll_response(&mut self, tubes: &WatchSet, jobs: BackendResult<Vec<ClaimedJob>>) {
        // This group may have a newer poll by now.
        self.group(tubes).poll.take_if(|poll| poll.is_finished());
        let jobs = match jobs {
            Ok(jobs) => jobs,
            Err(error) => {
                let members: Vec<u64> = self.group(tubes).members.iter().copied().collect();
                return self.fail(&members, &error);
            }
        };
        for job in jobs {
            let grant = JobGrant::new(&self.cluster, job, Instant::now(), false);
            if let Some(number) = self.oldest_waiter_for(&grant) {
                self.complete_wait(number, WaitResult::Job(grant));
            }
        }
    }

    /// The session that has waited longest for this job's tube.
    fn oldest_waiter_for(&self, grant: &JobGrant) -> Option<u64> {
        let tube = grant.job.as_ref()?.job.queue.as_ref()?;
        let groups = self.groups.iter().filter(|(tubes, _)| tubes.binary_search(tube).is_ok());
        groups.filter_map(|(_, group)| group.first(&self.waiters)).min()
    }

    /// Sends the claims and long polls that are due.
    fn send_due_claims(&mut self) {
        let cluster = &self.cluster;
        let waiters = &self.waiters;
        let strays = &self.strays;
        self.groups.retain(|tubes, group| {
            if group.members.is_empty() {
                group.poll.take().inspect(|poll| strays.cancel_poll(poll));
                return group.has_claim_in_flight;
            }

            if !group.fresh.is_empty() && !group.has_claim_in_flight {
                group.has_claim_in_flight = true;
                let numbers: Vec<u64> = std::iter::from_fn(|| group.fresh.pop_first()).take(CLAIM_MAX).collect();
                // Request enough jobs to also serve the sessions that are already waiting.
                self.calls.spawn(claim_now(Arc::clone(cluster), Arc::clone(tubes), numbers, group.members.len()));
            }

            let waiting = group.members.len() - group.fresh.len();
            if waiting > 0 && group.poll.is_none() && !group.has_claim_in_flight {
                let ends = group.members.iter().filter_map(|number| waiters[number].deadline()).min();
                let until = ends.map_or(POLL_MAX, |end| end.saturating_duration_since(Instant::now() + POLL_MARGIN));
                // If the deadline is too close for a poll, let the wait time out.
                if !until.is_zero() {
                    let poll = long_poll(Arc::clone(cluster), Arc::clone(tubes), waiting, until.min(POLL_MAX));
                    group.poll = Some(self.calls.spawn(poll));
                }
            }
            true
        });
    }
}

impl WatchGroup {
    /// Returns the oldest member whose receiver is still open.
    fn first(&self, waiters: &BTreeMap<u64, Waiter>) -> Option<u64> {
        self.members.iter().copied().find(|number| !waiters[number].answer.is_closed())
    }
}

impl Waiter {
    fn deadline(&self) -> Option<Instant> {
        match self.limit {
            Some(WaitDeadline::At(at, _)) => Some(at),
            _ => None,
        }
    }

    fn wake_reason(&self) -> Option<WakeReason> {
        match self.limit? {
            WaitDeadline::At(_, reason) | WaitDeadline::Now(reason) => Some(reason),
        }
    }
}

async fn claim_now(cluster: Arc<Backend>, tubes: WatchSet, numbers: Vec<u64>, max: usize) -> CompletedRequest {
    cluster.wait_until_ready().await;
    let since = Instant::now();
    let request = ClaimRequest { start: true, ..claim_request(&tubes, max) };
    CompletedRequest::Claimed { tubes, numbers, since, jobs: cluster.claim(request).await }
}

async fn long_poll(cluster: Arc<Backend>, tubes: WatchSet, max: usize, until: Duration) -> CompletedRequest {
    cluster.wait_until_ready().await;
    let request = ClaimRequest { wait_ms: until.as_millis() as u64, ..claim_request(&tubes, max) };
    CompletedRequest::Polled { tubes, jobs: cluster.claim(request).await }
}

fn claim_request(tubes: &WatchSet, max: usize) -> ClaimRequest {
    ClaimRequest { queues: Some(tubes.to_vec()), max: Some(max.min(CLAIM_MAX) as u32), ..ClaimRequest::default() }
}

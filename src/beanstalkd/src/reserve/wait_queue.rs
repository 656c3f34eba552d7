//! The queue of waiting sessions and the claims made for them. A single task owns this state.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, Mutex},
    time::Duration,
};

use raftq_api::{ClaimRequest, ClaimedJob};
use tokio::{
    sync::mpsc,
    task::{AbortHandle, JoinSet, yield_now},
    time::{Instant, sleep_until},
};

use super::{
    orphaned_claims::Strays,
    waiter::{End, Grant, Limit, Message, Waiter, WatchSet, Why},
};
use crate::{
    backend::{
        Cluster,
        error::{Outcome, Trouble},
    },
    session::reservations::Holdings,
};

/// The maximum duration of a long poll. A poll that is no longer needed is canceled early.
const POLL_MAX: Duration = Duration::from_secs(20);
/// A poll expires this long before its earliest session deadline, to avoid claiming a job for a session that has left.
const POLL_MARGIN: Duration = Duration::from_millis(3);
/// The maximum number of jobs per claim.
const CLAIM_MAX: usize = 1_000;
/// How many times to yield to other tasks, so that concurrent sessions share a claim.
const GATHERINGS: usize = 3;

pub(super) struct Line {
    cluster: Arc<Cluster>,
    /// Keyed by an increasing sequence number, so the first entry has waited longest.
    waiters: BTreeMap<u64, Waiter>,
    /// The sessions that wait for the same tubes share their claims.
    groups: HashMap<WatchSet, Group>,
    ends: BTreeSet<(Instant, u64)>,
    calls: JoinSet<Done>,
    strays: Strays,
}

#[derive(Default)]
struct Group {
    members: BTreeSet<u64>,
    /// Members for which no claim has been sent yet.
    fresh: BTreeSet<u64>,
    is_asking: bool,
    poll: Option<AbortHandle>,
}

/// A completed request.
enum Done {
    /// The first claim for these sessions.
    Asked {
        tubes: WatchSet,
        numbers: Vec<u64>,
        since: Instant,
        jobs: Outcome<Vec<ClaimedJob>>,
    },
    Polled {
        tubes: WatchSet,
        jobs: Outcome<Vec<ClaimedJob>>,
    },
}

impl Line {
    pub fn new(cluster: Arc<Cluster>, held: &Arc<Mutex<Holdings>>) -> Self {
        let strays = Strays::new(&cluster, held);
        let (waiters, groups, ends, calls) = Default::default();
        Self { cluster, waiters, groups, ends, calls, strays }
    }

    pub async fn run(mut self, mut receiver: mpsc::UnboundedReceiver<Message>) {
        loop {
            let next_end = self.ends.first().map(|(at, _)| *at);
            tokio::select! {
                message = receiver.recv() => match message {
                    Some(message) => self.hear(message),
                    None => return,
                },
                Some(done) = self.calls.join_next() => self.finish(done.ok()),
                () = at(next_end) => self.end_waits(Instant::now()),
            }
            for _ in 0..GATHERINGS {
                yield_now().await;
                while let Ok(message) = receiver.try_recv() {
                    self.hear(message);
                }
                while let Some(done) = self.calls.try_join_next() {
                    self.finish(done.ok());
                }
            }
            self.call();
        }
    }

    fn hear(&mut self, message: Message) {
        match message {
            Message::Came(number, waiter) => {
                self.group(&waiter.tubes).fresh.insert(number);
                self.insert(number, waiter);
            }
            Message::Left(number) => drop(self.remove(number)),
        }
    }

    fn group(&mut self, tubes: &WatchSet) -> &mut Group {
        self.groups.entry(Arc::clone(tubes)).or_default()
    }

    fn insert(&mut self, number: u64, waiter: Waiter) {
        self.group(&waiter.tubes).members.insert(number);
        if let Some(Limit::At(at, _)) = waiter.limit {
            self.ends.insert((at, number));
        }
        self.waiters.insert(number, waiter);
    }

    fn remove(&mut self, number: u64) -> Option<Waiter> {
        let waiter = self.waiters.remove(&number)?;
        if let Some(Limit::At(at, _)) = waiter.limit {
            self.ends.remove(&(at, number));
        }
        let group = self.groups.get_mut(&waiter.tubes).expect("a waiter has a group");
        group.members.remove(&number);
        group.fresh.remove(&number);
        Some(waiter)
    }

    fn end(&mut self, number: u64, end: End) {
        if let Some(waiter) = self.remove(number) {
            drop(waiter.answer.send(end));
        }
    }

    /// Fails the given waits because the cluster rejected the claim or did not respond.
    fn fail(&mut self, numbers: &[u64], trouble: &Trouble) {
        numbers.iter().for_each(|number| self.end(*number, End::Failed(trouble.clone())));
    }

    /// Completes the waits whose deadlines have passed.
    fn end_waits(&mut self, now: Instant) {
        while let Some((at, number)) = self.ends.first().copied().filter(|(at, _)| *at <= now) {
            let why = self.waiters.get(&number).and_then(|waiter| waiter.why()).unwrap_or(Why::TimedOut);
            self.ends.remove(&(at, number));
            self.end(number, End::Without(why));
        }
    }

    fn finish(&mut self, done: Option<Done>) {
        match done {
            // A poll was canceled.
            None => {}
            Some(Done::Asked { tubes, numbers, since, jobs }) => self.asked(&tubes, &numbers, since, jobs),
            Some(Done::Polled { tubes, jobs }) => self.polled(&tubes, jobs),
        }
    }

    /// Distributes the jobs returned by an immediate claim.
    fn asked(&mut self, tubes: &WatchSet, numbers: &[u64], since: Instant, jobs: Outcome<Vec<ClaimedJob>>) {
        self.group(tubes).is_asking = false;
        let jobs = match jobs {
            Ok(jobs) => jobs,
            Err(trouble) => return self.fail(numbers, &trouble),
        };
        let mut displaced = 0;
        for job in jobs {
            let grant = Grant::new(&self.cluster, job, since, true);
            if let Some(number) = self.next_for(&grant) {
                displaced += usize::from(!numbers.contains(&number));
                self.end(number, End::Job(grant));
            }
        }
        for number in numbers {
            let Some(waiter) = self.waiters.get(number) else { continue };
            if displaced > 0 {
                // An older session received the job, so claim again in case more are available.
                displaced -= 1;
                self.group(tubes).fresh.insert(*number);
            } else if let Some(Limit::Now(why)) = waiter.limit {
                self.end(*number, End::Without(why));
            }
        }
    }

    /// Distributes the jobs returned by a long poll.
    fn polled(&mut self, tubes: &WatchSet, jobs: Outcome<Vec<ClaimedJob>>) {
        // This group may have a newer poll by now.
        self.group(tubes).poll.take_if(|poll| poll.is_finished());
        let jobs = match jobs {
            Ok(jobs) => jobs,
            Err(trouble) => {
                let members: Vec<u64> = self.group(tubes).members.iter().copied().collect();
                return self.fail(&members, &trouble);
            }
        };
        for job in jobs {
            let grant = Grant::new(&self.cluster, job, Instant::now(), false);
            if let Some(number) = self.next_for(&grant) {
                self.end(number, End::Job(grant));
            }
        }
    }

    /// The session that has waited longest for this job's tube.
    fn next_for(&self, grant: &Grant) -> Option<u64> {
        let tube = grant.job.as_ref()?.job.queue.as_ref()?;
        let groups = self.groups.iter().filter(|(tubes, _)| tubes.binary_search(tube).is_ok());
        groups.filter_map(|(_, group)| group.first(&self.waiters)).min()
    }

    /// Sends the claims and long polls that are due.
    fn call(&mut self) {
        let (cluster, waiters, strays) = (&self.cluster, &self.waiters, &self.strays);
        self.groups.retain(|tubes, group| {
            if group.members.is_empty() {
                group.poll.take().inspect(|poll| strays.drop_poll(poll));
                return group.is_asking;
            }
            if !group.fresh.is_empty() && !group.is_asking {
                group.is_asking = true;
                let numbers: Vec<u64> = std::iter::from_fn(|| group.fresh.pop_first()).take(CLAIM_MAX).collect();
                // Request enough jobs to also serve the sessions that are already waiting.
                self.calls.spawn(ask(Arc::clone(cluster), Arc::clone(tubes), numbers, group.members.len()));
            }
            let waiting = group.members.len() - group.fresh.len();
            if waiting > 0 && group.poll.is_none() && !group.is_asking {
                let ends = group.members.iter().filter_map(|number| waiters[number].end()).min();
                let until = ends.map_or(POLL_MAX, |end| end.saturating_duration_since(Instant::now() + POLL_MARGIN));
                // If the deadline is too close for a poll, let the wait time out.
                if !until.is_zero() {
                    let poll = poll(Arc::clone(cluster), Arc::clone(tubes), waiting, until.min(POLL_MAX));
                    group.poll = Some(self.calls.spawn(poll));
                }
            }
            true
        });
    }
}

impl Group {
    /// Returns the oldest member whose receiver is still open.
    fn first(&self, waiters: &BTreeMap<u64, Waiter>) -> Option<u64> {
        self.members.iter().copied().find(|number| !waiters[number].answer.is_closed())
    }
}

impl Waiter {
    fn end(&self) -> Option<Instant> {
        match self.limit {
            Some(Limit::At(at, _)) => Some(at),
            _ => None,
        }
    }

    fn why(&self) -> Option<Why> {
        match self.limit? {
            Limit::At(_, why) | Limit::Now(why) => Some(why),
        }
    }
}

async fn at(moment: Option<Instant>) {
    match moment {
        Some(moment) => sleep_until(moment).await,
        None => std::future::pending().await,
    }
}

async fn ask(cluster: Arc<Cluster>, tubes: WatchSet, numbers: Vec<u64>, max: usize) -> Done {
    cluster.opened().await;
    let since = Instant::now();
    let request = ClaimRequest { start: true, ..request(&tubes, max) };
    Done::Asked { tubes, numbers, since, jobs: cluster.claim(request).await }
}

async fn poll(cluster: Arc<Cluster>, tubes: WatchSet, max: usize, until: Duration) -> Done {
    cluster.opened().await;
    let request = ClaimRequest { wait_ms: until.as_millis() as u64, ..request(&tubes, max) };
    Done::Polled { tubes, jobs: cluster.claim(request).await }
}

fn request(tubes: &WatchSet, max: usize) -> ClaimRequest {
    ClaimRequest { queues: Some(tubes.to_vec()), max: Some(max.min(CLAIM_MAX) as u32), ..ClaimRequest::default() }
}

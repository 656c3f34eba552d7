//! The reconciliation loop. Each round compares demand with the existing workers, and submits or withdraws the
//! difference.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::Duration,
};

use raftq_api::{DemandAnswer, DemandView, WorkerRef};
use raftq_client::{Call, Client, ClientError, path_with_query};
use tokio::time::Instant;

use super::{
    backend::{System, Via, exec::Trouble, local},
    backoff::Backoff,
    heartbeat::Notice,
    launch::{Entry, Launch, State},
    leader_lock::{self, Duty},
    partition::largest,
    plan::{Bounds, Existing, Wanted, plan},
    size::{Size, in_words},
    state::Memory,
};
use crate::KINDS;

/// The user's settings for the dispatcher.
#[derive(Clone, Debug)]
pub struct Orders {
    /// The limits on all workers and on pending workers, respectively.
    pub max: u32,
    pub max_waiting: u32,
    /// The allowed partitions. An empty list allows all partitions.
    pub partitions: Vec<String>,
    /// The time limit to request for jobs that do not specify a duration.
    pub unknown: Duration,
    /// The interval between rounds while there is work. An idle dispatcher is woken as soon as a job arrives.
    pub every: Duration,
}

/// The maximum interval between rounds. Idle workers exit quickly, so a longer interval might never observe a healthy
/// worker running.
const EVERY_MAX: Duration = Duration::from_secs(20);
/// The minimum interval between rounds.
const EVERY_MIN: Duration = Duration::from_secs(1);
/// How long to cache the partition list, which rarely changes.
const PARTITIONS_KEPT: Duration = Duration::from_secs(60);
const END_POLL: Duration = Duration::from_millis(100);
/// The delay after a failed request to the cluster.
const UNSERVED: Duration = Duration::from_secs(5);

pub struct Dispatcher<'a> {
    client: Client,
    system: System,
    orders: Orders,
    duty: Duty,
    notice: Notice,
    /// Reports a message to the operator.
    tell: &'a dyn Fn(&str),
    told: RefCell<String>,
    submitted_at: Cell<Option<Instant>>,
}

/// The result of one round.
struct Seen {
    text: String,
    /// Whether there is nothing to do until a job arrives.
    is_calm: bool,
}

impl<'a> Dispatcher<'a> {
    /// Creates a dispatcher. Worker names are derived from the cluster ID, because two clusters may share a batch
    /// system.
    pub async fn new(
        client: Client,
        via: Via,
        mut launch: Launch,
        orders: Orders,
        tell: &'a dyn Fn(&str),
    ) -> Result<Self, ClientError> {
        let host = crate::host_name();
        launch.queues.sort();
        launch.queues.dedup();
        // With local workers, each machine manages its workers independently.
        let place = if via == Via::Local { host.as_str() } else { "" };
        let scope =
            [&leader_lock::cluster_id(&client).await?, &via.to_string(), place, &launch.queues.join(",")].join(" ");
        let scope = format!("{:08x}", xxhash_rust::xxh3::xxh3_64(scope.as_bytes()) as u32);
        launch.prefix = format!("raftq-{scope}-");
        let name = format!("runners-{via}-{scope}");
        let me = WorkerRef {
            id: format!("{name}-{host}-{}", std::process::id()).into(),
            host: host.as_str().into(),
            pid: std::process::id(),
        };
        Ok(Self {
            duty: Duty::new(client.clone(), name.clone(), me),
            notice: Notice::new(client.clone(), name, via, host, launch.queues.clone()),
            system: System { via, launch },
            client,
            orders,
            tell,
            told: RefCell::default(),
            submitted_at: Cell::default(),
        })
    }

    /// Runs forever, dispatching whenever this process holds the lock job's lease.
    pub async fn run(&self) {
        loop {
            match self.duty.take().await {
                Ok(true) => {
                    self.say("starts workers");
                    tokio::select! {
                        () = self.duty.keep() => self.say("starts no more workers: its lease has ended"),
                        () = self.act() => {}
                    }
                }
                Ok(false) => self.say("another process starts workers; this one stands by"),
                Err(error) => {
                    self.say(&error.to_string());
                    tokio::time::sleep(UNSERVED).await;
                }
            }
        }
    }

    /// Gives up the lease once a successor can see this process's submissions. Local workers are stopped first. Workers
    /// in a batch system exit automatically when idle.
    pub async fn end(&self) {
        if self.system.via == Via::Local && self.duty.is_held() && local::stop(&self.system.launch) > 0 {
            self.say("waits for its workers to end; once more to kill what they run");
            while !local::entries(&self.system.launch).is_empty() {
                tokio::time::sleep(END_POLL).await;
            }
        }
        self.wait_for_entries().await;
        if self.duty.is_held() {
            self.notice.end().await;
        }
        self.duty.end().await;
    }

    /// Shuts down without waiting for the workers to exit.
    pub async fn hasten(&self) {
        if self.system.via == Via::Local && self.duty.is_held() {
            local::stop(&self.system.launch);
        }
        self.duty.end().await;
    }

    async fn act(&self) {
        let (mut memory, mut backoff) = (Memory::default(), Backoff::default());
        loop {
            let looked = Instant::now();
            match self.look(&mut memory).await {
                Ok(seen) => {
                    backoff = Backoff::default();
                    self.notice.put(&seen.text, &largest(memory.partitions())).await;
                    self.pause(looked, seen.is_calm).await;
                }
                Err(trouble) => {
                    let pause = backoff.failed();
                    let text = format!("{trouble} (tried again after {} s)", pause.as_secs());
                    self.say(&text);
                    self.notice.put(&text, &largest(memory.partitions())).await;
                    tokio::time::sleep(pause).await;
                }
            }
        }
    }

    /// Waits for the configured interval or, when idle, until a job arrives.
    async fn pause(&self, looked: Instant, is_calm: bool) {
        let every = self.orders.every.clamp(EVERY_MIN, EVERY_MAX);
        if is_calm && self.demand(every).await.is_ok() {
            tokio::time::sleep_until(looked + EVERY_MIN).await;
        } else {
            tokio::time::sleep_until(looked + every).await;
        }
        self.wait_for_entries().await;
    }

    async fn wait_for_entries(&self) {
        if let Some(at) = self.submitted_at.get() {
            tokio::time::sleep_until(at + self.system.lag()).await;
        }
    }

    async fn look(&self, memory: &mut Memory) -> Result<Seen, Trouble> {
        // Read the entries before the demand, so that a worker that claims a job in between is overcounted rather than
        // undercounted.
        let mut entries = self.system.entries().await?;
        self.withdraw_held(&mut entries, memory).await?;
        let answer = self.demand(Duration::ZERO).await.map_err(|error| Trouble::Unanswered(error.to_string()))?;
        let mut existing = existing(&self.system.launch, &entries, &answer.busy_workers.unwrap_or_default());
        memory.note_existing(&existing);
        self.learn_partitions(memory).await?;
        let mut wanted = wanted(&answer.demand);
        let is_calm = wanted.is_empty() && memory.surplus.is_empty();
        wanted.iter_mut().for_each(|one| one.is_refused = memory.is_refused(one.size));
        let sizes: Vec<Size> = wanted.iter().map(|one| one.size).collect();
        wanted.retain(|one| memory.place(one.size, self.orders.unknown.as_secs()).is_some());
        let bounds = Bounds { max: self.orders.max.into(), max_waiting: self.orders.max_waiting.into() };
        let plan = plan(&wanted, &existing, &memory.surplus, bounds);
        let withdrawn = self.withdraw(&entries, &plan.withdraw).await;
        for (size, count) in &plan.submit {
            let there = existing.entry(*size).or_default();
            there.waiting += self.submit(memory, *size, *count, there.waiting + there.running).await;
        }
        memory.surplus = plan.surplus;
        let mut problems: Vec<String> = sizes.iter().filter_map(|size| self.problem(memory, *size)).collect();
        problems.extend(withdrawn.err().map(|trouble| trouble.to_string()));
        if !problems.is_empty() {
            self.say(&problems.join("; "));
        }
        Ok(Seen { text: text(&existing, self.orders.max.into(), &problems), is_calm })
    }

    /// Returns the reason that no more workers of this size can be submitted, if any.
    fn problem(&self, memory: &Memory, size: Size) -> Option<String> {
        match memory.place(size, self.orders.unknown.as_secs()) {
            None => Some(format!("no partition has room for {}", in_words(size))),
            Some(_) => memory.problem(size),
        }
    }

    async fn learn_partitions(&self, memory: &mut Memory) -> Result<(), Trouble> {
        if memory.asked_at.is_some_and(|at| at.elapsed() < PARTITIONS_KEPT) {
            return Ok(());
        }
        let mut partitions = self.system.partitions().await?;
        let allowed = &self.orders.partitions;
        partitions.retain(|one| allowed.is_empty() || allowed.contains(&one.name));
        if partitions.is_empty() {
            return Err(Trouble::Refused(format!("{} has no open partition that may be used", self.system.via)));
        }
        memory.learn(partitions);
        Ok(())
    }

    /// Submits up to `count` workers in addition to the `before` existing workers, and returns the number submitted.
    async fn submit(&self, memory: &mut Memory, size: Size, mut count: u64, before: u64) -> u64 {
        let unknown_s = self.orders.unknown.as_secs();
        let submitted = loop {
            let Some(allocation) = memory.place(size, unknown_s).filter(|_| self.duty.is_held()) else { return 0 };
            let submitted = self.system.submit(size, count, &allocation).await;
            self.submitted_at.set(Some(Instant::now()));
            match &submitted {
                Err(Trouble::Refused(text)) if is_about_partition(text) => {
                    if !memory.close(size, unknown_s) {
                        break submitted;
                    }
                }
                // A limit rejects the entire submission, so a smaller submission may succeed.
                Err(Trouble::Refused(_)) if count > 1 => count /= 2,
                _ => break submitted,
            }
        };
        let waiting = *submitted.as_ref().unwrap_or(&0);
        memory.note_submission(size, before, submitted);
        waiting
    }

    /// Withdraws held workers, which would need a manual release, and removes them from `entries`. Otherwise, jobs
    /// would wait for these workers while other machines are idle.
    async fn withdraw_held(&self, entries: &mut Vec<Entry>, memory: &mut Memory) -> Result<(), Trouble> {
        let mut reasons = BTreeMap::new();
        let mut ids = Vec::new();
        entries.retain(|entry| {
            let State::Held(reason) = &entry.state else { return true };
            reasons.insert(entry.size, reason.clone());
            ids.push(entry.id.clone());
            false
        });
        if ids.is_empty() {
            return Ok(());
        }
        for (size, reason) in reasons {
            memory.refuse(size, &format!("{} held back a worker, which was withdrawn: {reason}", self.system.via));
        }
        self.system.withdraw_held(&ids).await
    }

    async fn withdraw(&self, entries: &[Entry], sizes: &[(Size, u64)]) -> Result<(), Trouble> {
        let mut ids = Vec::new();
        for (size, count) in sizes {
            // Withdraw the newest entries first, because they have waited the least.
            let waiting = entries.iter().rev().filter(|entry| entry.state == State::Waits && entry.size == *size);
            ids.extend(waiting.take(*count as usize).map(|entry| entry.id.clone()));
        }
        if ids.is_empty() { Ok(()) } else { self.system.withdraw(&ids).await }
    }

    /// Fetches the runnable jobs and our busy workers. If there are no jobs, waits up to `wait` for the first job.
    async fn demand(&self, wait: Duration) -> Result<DemandAnswer, ClientError> {
        let Launch { queues, prefix, .. } = &self.system.launch;
        let query = [
            ("queues", queues.join(",")),
            ("kinds", KINDS.join(",")),
            ("workers", prefix.clone()),
            ("wait_ms", wait.as_millis().to_string()),
        ];
        let call = Call::read(path_with_query("/v1/demand", &query), self.client.deadline() + wait);
        self.client.call(call.waiting(wait)).await?.json()
    }

    /// Reports a message to the operator, suppressing consecutive duplicates.
    fn say(&self, text: &str) {
        if *self.told.borrow() != text {
            (self.tell)(text);
            text.clone_into(&mut self.told.borrow_mut());
        }
    }
}

/// Returns whether a rejection concerns access to a partition (a queue in LSF) rather than the number of workers.
fn is_about_partition(refusal: &str) -> bool {
    let refusal = refusal.to_lowercase();
    refusal.contains("partition") || refusal.contains("queue")
}

/// Aggregates the demand by worker size, preserving priority order.
fn wanted(demand: &[DemandView]) -> Vec<Wanted> {
    let mut wanted: Vec<Wanted> = Vec::new();
    for DemandView { needs, jobs, work_s, .. } in demand {
        let size = Size::of(needs);
        match wanted.iter_mut().find(|one| one.size == size) {
            Some(one) => {
                one.jobs += jobs;
                one.work_s = one.work_s.saturating_add(*work_s);
            }
            None => wanted.push(Wanted { size, jobs: *jobs, work_s: *work_s, is_refused: false }),
        }
    }
    wanted
}

fn existing(launch: &Launch, entries: &[Entry], busy: &[Box<str>]) -> BTreeMap<Size, Existing> {
    let mut existing: BTreeMap<Size, Existing> = BTreeMap::new();
    for entry in entries {
        let there = existing.entry(entry.size).or_default();
        match entry.state {
            State::Waits | State::Held(_) => there.waiting += 1,
            State::Runs => there.running += 1,
            State::Suspended => (there.running, there.busy) = (there.running + 1, there.busy + 1),
        }
    }
    for size in busy.iter().filter_map(|name| launch.size_of(name)) {
        // The cluster may still report a worker as busy shortly after the batch system has removed it.
        if let Some(there) = existing.get_mut(&size).filter(|there| there.busy < there.running) {
            there.busy += 1;
        }
    }
    existing
}

/// Formats a status such as `2 running, 3 waiting for a machine`, followed by any problems.
fn text(existing: &BTreeMap<Size, Existing>, max: u64, problems: &[String]) -> String {
    let sum = |count: fn(&Existing) -> u64| existing.values().map(count).sum::<u64>();
    let (running, waiting) = (sum(|there| there.running), sum(|there| there.waiting));
    let mut parts = vec![format!("{running} running")];
    if waiting > 0 {
        parts.push(format!("{waiting} waiting for a machine"));
    }
    if running + waiting >= max {
        parts.push(format!("--max allows no more than {max}"));
    }
    [vec![parts.join(", ")], problems.to_vec()].concat().join("; ")
}

#[cfg(test)]
mod tests {
    use raftq_api::NeedsSpec;

    use super::*;

    #[test]
    fn demand_is_summed_up_by_size_in_its_order() {
        let one = |ram_mb, jobs| DemandView {
            needs: NeedsSpec { ram_mb, ..NeedsSpec::default() },
            jobs,
            work_s: 60,
            ..DemandView::default()
        };
        let wanted = wanted(&[one(2048, 1), one(0, 2), one(1024, 4), one(2048, 8)]);
        let sums: Vec<_> = wanted.iter().map(|one| (one.size.ram_mb, one.jobs, one.work_s)).collect();
        assert_eq!(sums, [(2048, 9, 120), (1024, 6, 120)]);
    }

    #[test]
    fn workers_are_counted_by_size_and_told() {
        let launch = Launch { prefix: "raftq-1-".into(), ..Launch::default() };
        let size: Size = "c1m1024t0".parse().expect("a size");
        let entry = |state| Entry { id: "1".into(), size, state };
        let busy = ["raftq-1-c1m1024t0-1_1", "raftq-1-c1m1024t0-1_2", "raftq-1-c2m1024t0-9_1"].map(Into::into);
        let stopped = existing(&launch, &[entry(State::Suspended), entry(State::Runs)], &[]);
        assert_eq!(stopped, BTreeMap::from([(size, Existing { waiting: 0, running: 2, busy: 1 })]));
        let there = existing(&launch, &[entry(State::Waits), entry(State::Runs)], &busy);
        assert_eq!(there, BTreeMap::from([(size, Existing { waiting: 1, running: 1, busy: 1 })]));
        assert_eq!(text(&there, 3, &[]), "1 running, 1 waiting for a machine");
        let problem = "no partition".to_owned();
        assert_eq!(
            text(&there, 2, &[problem]),
            "1 running, 1 waiting for a machine, --max allows no more than 2; no partition"
        );
        assert_eq!(text(&BTreeMap::new(), 3, &[]), "0 running");
    }
}

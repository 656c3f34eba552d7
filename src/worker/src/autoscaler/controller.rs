//! The reconciliation loop. Each round compares demand with the existing workers, and submits or withdraws the
//! difference.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::Duration,
};

use raftq_api::{
    DemandAnswer, DemandView, WorkerRef,
    endpoints::{DemandQuery, ShowDemand},
    to_requests,
};
use raftq_client::{Client, ClientError};
use tokio::time::Instant;

use super::{
    backend::{Backend, BackendKind, exec::BackendError, local},
    backoff::Backoff,
    heartbeat::StatusHeartbeat,
    launch::{BatchJob, BatchJobState, WorkerTemplate},
    leader_lock::{self, LeaderLock},
    partition::largest,
    plan::{SizeDemand, WorkerCounts, WorkerLimits, plan},
    size::{WorkerSize, describe},
    state::ControllerState,
};
use crate::KINDS;

/// The user's settings for the dispatcher.
#[derive(Clone, Debug)]
pub struct AutoscalerConfig {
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
const INTERVAL_MAX: Duration = Duration::from_secs(20);
/// The minimum interval between rounds.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// How long to cache the partition list, which rarely changes.
const PARTITION_CACHE_TTL: Duration = Duration::from_secs(60);
const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The delay after a failed request to the cluster.
const CLUSTER_RETRY_DELAY: Duration = Duration::from_secs(5);

pub struct Autoscaler<'a> {
    client: Client,
    system: Backend,
    config: AutoscalerConfig,
    lock: LeaderLock,
    heartbeat: StatusHeartbeat,
    /// Reports a message to the operator.
    on_message: &'a dyn Fn(&str),
    last_message: RefCell<String>,
    submitted_at: Cell<Option<Instant>>,
}

/// The result of one round.
struct RoundOutcome {
    text: String,
    /// Whether there is nothing to do until a job arrives.
    is_calm: bool,
}

impl<'a> Autoscaler<'a> {
    /// Creates a dispatcher. Worker names are derived from the cluster ID, because two clusters may share a batch
    /// system.
    pub async fn new(
        client: Client,
        via: BackendKind,
        mut launch: WorkerTemplate,
        config: AutoscalerConfig,
        on_message: &'a dyn Fn(&str),
    ) -> Result<Self, ClientError> {
        let host = crate::host_name();
        launch.queues.sort();
        launch.queues.dedup();
        // With local workers, each machine manages its workers independently.
        let host_scope = if via == BackendKind::Local { host.as_str() } else { "" };
        let scope = [&leader_lock::cluster_id(&client).await?, &via.to_string(), host_scope, &launch.queues.join(",")]
            .join(" ");
        let scope = format!("{:08x}", xxhash_rust::xxh3::xxh3_64(scope.as_bytes()) as u32);
        launch.prefix = format!("raftq-{scope}-");
        let name = format!("runners-{via}-{scope}");
        let worker_ref = WorkerRef {
            instance: None,
            id: format!("{name}-{host}-{}", std::process::id()).into(),
            host: host.as_str().into(),
            pid: std::process::id(),
        };
        Ok(Self {
            lock: LeaderLock::new(client.clone(), name.clone(), worker_ref),
            heartbeat: StatusHeartbeat::new(client.clone(), name, via, host, &launch),
            system: Backend { via, launch },
            client,
            config,
            on_message,
            last_message: RefCell::default(),
            submitted_at: Cell::default(),
        })
    }

    /// Runs forever, dispatching whenever this process holds the lock job's lease.
    pub async fn run(&self) {
        loop {
            match self.lock.acquire().await {
                Ok(true) => {
                    self.report("starting workers on demand");
                    tokio::select! {
                        () = self.lock.renew_until_lost() => self.report("no longer starting workers: the lease was lost"),
                        () = self.reconcile_loop() => {}
                    }
                }
                Ok(false) => self.report("standing by: another process is starting workers"),
                Err(error) => {
                    self.report(&error.to_string());
                    tokio::time::sleep(CLUSTER_RETRY_DELAY).await;
                }
            }
        }
    }

    /// Gives up the lease once a successor can see this process's submissions. Local workers are stopped first. Workers
    /// in a batch system exit automatically when idle.
    pub async fn shutdown(&self) {
        if self.system.via == BackendKind::Local && self.lock.is_held() && local::stop(&self.system.launch) > 0 {
            self.report("waiting for workers to exit; send the signal again to kill their jobs");
            while !local::list_workers(&self.system.launch).is_empty() {
                tokio::time::sleep(SHUTDOWN_POLL_INTERVAL).await;
            }
        }
        self.wait_for_entries().await;
        if self.lock.is_held() {
            self.heartbeat.publish_stopped().await;
        }
        self.lock.release().await;
    }

    /// Shuts down without waiting for the workers to exit.
    pub async fn shutdown_now(&self) {
        if self.system.via == BackendKind::Local && self.lock.is_held() {
            local::stop(&self.system.launch);
        }
        self.lock.release().await;
    }

    async fn reconcile_loop(&self) {
        let (mut state, mut backoff) = (ControllerState::default(), Backoff::default());
        loop {
            let round_started_at = Instant::now();
            match self.reconcile(&mut state).await {
                Ok(round) => {
                    backoff = Backoff::default();
                    self.heartbeat.publish(&round.text, &largest(state.partitions())).await;
                    self.wait_for_next_round(round_started_at, round.is_calm).await;
                }
                Err(error) => {
                    let pause = backoff.record_failure();
                    let text = format!("{error} (retrying in {} s)", pause.as_secs());
                    self.report(&text);
                    self.heartbeat.publish(&text, &largest(state.partitions())).await;
                    tokio::time::sleep(pause).await;
                }
            }
        }
    }

    /// Waits for the configured interval or, when idle, until a job arrives.
    async fn wait_for_next_round(&self, round_started_at: Instant, is_calm: bool) {
        let every = self.config.every.clamp(INTERVAL_MIN, INTERVAL_MAX);
        if is_calm && self.demand(every).await.is_ok() {
            tokio::time::sleep_until(round_started_at + INTERVAL_MIN).await;
        } else {
            tokio::time::sleep_until(round_started_at + every).await;
        }
        self.wait_for_entries().await;
    }

    async fn wait_for_entries(&self) {
        if let Some(at) = self.submitted_at.get() {
            tokio::time::sleep_until(at + self.system.listing_delay()).await;
        }
    }

    async fn reconcile(&self, state: &mut ControllerState) -> Result<RoundOutcome, BackendError> {
        // Read the entries before the demand, so that a worker that claims a job in between is overcounted rather than
        // undercounted.
        let mut entries = self.system.list_workers().await?;
        self.withdraw_held(&mut entries, state).await?;
        let answer =
            self.demand(Duration::ZERO).await.map_err(|error| BackendError::OutcomeUnknown(error.to_string()))?;
        let mut existing = workers_by_size(&self.system.launch, &entries, &answer.busy_workers.unwrap_or_default());
        state.record_existing(&existing);
        self.refresh_partitions(state).await?;
        let mut wanted = demand_by_size(&self.system.launch, &answer.demand);
        let is_calm = wanted.is_empty() && state.surplus.is_empty();
        wanted.iter_mut().for_each(|one| one.is_refused = state.is_backing_off(one.size));
        let sizes: Vec<WorkerSize> = wanted.iter().map(|one| one.size).collect();
        wanted.retain(|one| state.allocation_for(one.size, self.config.unknown.as_secs()).is_some());
        let limits = WorkerLimits { max: self.config.max.into(), max_waiting: self.config.max_waiting.into() };
        let plan = plan(&wanted, &existing, &state.surplus, limits);
        let withdrawn = self.withdraw(&entries, &plan.withdraw).await;
        for (size, count) in &plan.submit {
            let current = existing.entry(*size).or_default();
            current.waiting += self.submit(state, *size, *count, current.waiting + current.running).await;
        }
        state.surplus = plan.surplus;
        let mut problems: Vec<String> = sizes.iter().filter_map(|size| self.problem(state, *size)).collect();
        problems.extend(withdrawn.err().map(|error| error.to_string()));
        if !problems.is_empty() {
            self.report(&problems.join("; "));
        }
        Ok(RoundOutcome { text: format_status(&existing, self.config.max.into(), &problems), is_calm })
    }

    /// Returns the reason that no more workers of this size can be submitted, if any.
    fn problem(&self, state: &ControllerState, size: WorkerSize) -> Option<String> {
        match state.allocation_for(size, self.config.unknown.as_secs()) {
            None => Some(format!("no partition has room for {}", describe(size))),
            Some(_) => state.problem(size),
        }
    }

    async fn refresh_partitions(&self, state: &mut ControllerState) -> Result<(), BackendError> {
        if state.partitions_fetched_at.is_some_and(|at| at.elapsed() < PARTITION_CACHE_TTL) {
            return Ok(());
        }
        let mut partitions = self.system.partitions().await?;
        let allowed = &self.config.partitions;
        partitions.retain(|one| allowed.is_empty() || allowed.contains(&one.name));
        if partitions.is_empty() {
            return Err(BackendError::Rejected(format!(
                "cannot start workers: {} has no open partition that is allowed",
                self.system.via
            )));
        }
        state.set_partitions(partitions);
        Ok(())
    }

    /// Submits up to `count` workers in addition to the `before` existing workers, and returns the number submitted.
    async fn submit(&self, state: &mut ControllerState, size: WorkerSize, mut count: u64, before: u64) -> u64 {
        let unknown_s = self.config.unknown.as_secs();
        let submitted = loop {
            let Some(allocation) = state.allocation_for(size, unknown_s).filter(|_| self.lock.is_held()) else {
                return 0;
            };
            let submitted = self.system.submit(size, count, &allocation).await;
            self.submitted_at.set(Some(Instant::now()));
            match &submitted {
                Err(BackendError::Rejected(text)) if is_partition_error(text) => {
                    if !state.skip_partition(size, unknown_s) {
                        break submitted;
                    }
                }
                // A limit rejects the entire submission, so a smaller submission may succeed.
                Err(BackendError::Rejected(_)) if count > 1 => count /= 2,
                _ => break submitted,
            }
        };
        let waiting = *submitted.as_ref().unwrap_or(&0);
        state.record_submission(size, before, submitted);
        waiting
    }

    /// Withdraws held workers, which would need a manual release, and removes them from `entries`. Otherwise, jobs
    /// would wait for these workers while other machines are idle.
    async fn withdraw_held(
        &self,
        entries: &mut Vec<BatchJob>,
        state: &mut ControllerState,
    ) -> Result<(), BackendError> {
        let mut reasons = BTreeMap::new();
        let mut ids = Vec::new();
        entries.retain(|entry| {
            let BatchJobState::Held(reason) = &entry.state else { return true };
            reasons.insert(entry.size, reason.clone());
            ids.push(entry.id.clone());
            false
        });
        if ids.is_empty() {
            return Ok(());
        }
        for (size, reason) in reasons {
            state.back_off(
                size,
                &format!("{} put a worker on hold, so the worker was withdrawn: {reason}", self.system.via),
            );
        }
        self.system.withdraw_held(&ids).await
    }

    async fn withdraw(&self, entries: &[BatchJob], sizes: &[(WorkerSize, u64)]) -> Result<(), BackendError> {
        let mut ids = Vec::new();
        for (size, count) in sizes {
            // Withdraw the newest entries first, because they have waited the least.
            let waiting =
                entries.iter().rev().filter(|entry| entry.state == BatchJobState::Pending && entry.size == *size);
            ids.extend(waiting.take(*count as usize).map(|entry| entry.id.clone()));
        }
        if ids.is_empty() { Ok(()) } else { self.system.withdraw(&ids).await }
    }

    /// Fetches the runnable jobs and our busy workers. If there are no jobs, waits up to `wait` for the first job.
    async fn demand(&self, wait: Duration) -> Result<DemandAnswer, ClientError> {
        let WorkerTemplate { queues, prefix, .. } = &self.system.launch;
        let query = DemandQuery {
            queues: Some(queues.join(",")),
            kinds: Some(KINDS.join(",")),
            workers: Some(prefix.clone()),
            wait_ms: Some(wait.as_millis() as u64),
            after: None,
            limit: None,
        };
        self.client
            .endpoint(ShowDemand)
            .query(&query)
            .waiting(wait)
            .deadline(self.client.deadline() + wait)
            .send()
            .await
    }

    /// Reports a message to the operator, suppressing consecutive duplicates.
    fn report(&self, text: &str) {
        if *self.last_message.borrow() != text {
            (self.on_message)(text);
            text.clone_into(&mut self.last_message.borrow_mut());
        }
    }
}

/// Returns whether a rejection concerns access to a partition (a queue in LSF) rather than the number of workers.
fn is_partition_error(refusal: &str) -> bool {
    let refusal = refusal.to_lowercase();
    refusal.contains("partition") || refusal.contains("queue")
}

/// Aggregates the demand by worker size, preserving priority order. Omits the jobs that request named resources that
/// the workers lack.
fn demand_by_size(launch: &WorkerTemplate, demand: &[DemandView]) -> Vec<SizeDemand> {
    let mut wanted: Vec<SizeDemand> = Vec::new();
    for DemandView { needs, resources, jobs, work_s, .. } in demand {
        let resources = to_requests(resources);
        if !launch.provides(&resources) {
            continue;
        }
        let size = WorkerSize::for_request(needs, &resources);
        match wanted.iter_mut().find(|one| one.size == size) {
            Some(one) => {
                one.jobs += jobs;
                one.work_s = one.work_s.saturating_add(*work_s);
            }
            None => wanted.push(SizeDemand { size, jobs: *jobs, work_s: *work_s, is_refused: false }),
        }
    }
    wanted
}

fn workers_by_size(
    launch: &WorkerTemplate,
    entries: &[BatchJob],
    busy: &[Box<str>],
) -> BTreeMap<WorkerSize, WorkerCounts> {
    let mut existing: BTreeMap<WorkerSize, WorkerCounts> = BTreeMap::new();
    for entry in entries {
        let current = existing.entry(entry.size).or_default();
        match entry.state {
            BatchJobState::Pending | BatchJobState::Held(_) => current.waiting += 1,
            BatchJobState::Running => current.running += 1,
            BatchJobState::Suspended => (current.running, current.busy) = (current.running + 1, current.busy + 1),
        }
    }
    for size in busy.iter().filter_map(|name| launch.parse_size(name)) {
        // The cluster may still report a worker as busy shortly after the batch system has removed it.
        if let Some(current) = existing.get_mut(&size).filter(|current| current.busy < current.running) {
            current.busy += 1;
        }
    }
    existing
}

/// Formats a status such as `2 running, 3 waiting for a machine`, followed by any problems.
fn format_status(existing: &BTreeMap<WorkerSize, WorkerCounts>, max: u64, problems: &[String]) -> String {
    let sum = |count: fn(&WorkerCounts) -> u64| existing.values().map(count).sum::<u64>();
    let (running, waiting) = (sum(|current| current.running), sum(|current| current.waiting));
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
    fn demand_is_aggregated_by_size_in_order() {
        let one = |ram_mb, jobs| DemandView {
            needs: NeedsSpec { ram_mb, ..NeedsSpec::default() },
            jobs,
            work_s: 60,
            ..DemandView::default()
        };
        let wanted = demand_by_size(&WorkerTemplate::default(), &[one(2048, 1), one(0, 2), one(1024, 4), one(2048, 8)]);
        let sums: Vec<_> = wanted.iter().map(|one| (one.size.ram_mb, one.jobs, one.work_s)).collect();
        assert_eq!(sums, [(2048, 9, 120), (1024, 6, 120)]);
    }

    #[test]
    fn workers_are_counted_by_size_and_reported() {
        let launch = WorkerTemplate { prefix: "raftq-1-".into(), ..WorkerTemplate::default() };
        let size: WorkerSize = "c1m1024t0".parse().expect("a size");
        let entry = |state| BatchJob { id: "1".into(), size, state };
        let busy = ["raftq-1-c1m1024t0-1_1", "raftq-1-c1m1024t0-1_2", "raftq-1-c2m1024t0-9_1"].map(Into::into);
        let stopped = workers_by_size(&launch, &[entry(BatchJobState::Suspended), entry(BatchJobState::Running)], &[]);
        assert_eq!(stopped, BTreeMap::from([(size, WorkerCounts { waiting: 0, running: 2, busy: 1 })]));
        let current = workers_by_size(&launch, &[entry(BatchJobState::Pending), entry(BatchJobState::Running)], &busy);
        assert_eq!(current, BTreeMap::from([(size, WorkerCounts { waiting: 1, running: 1, busy: 1 })]));
        assert_eq!(format_status(&current, 3, &[]), "1 running, 1 waiting for a machine");
        let problem = "no partition".to_owned();
        assert_eq!(
            format_status(&current, 2, &[problem]),
            "1 running, 1 waiting for a machine, --max allows no more than 2; no partition"
        );
        assert_eq!(format_status(&BTreeMap::new(), 3, &[]), "0 running");
    }
}

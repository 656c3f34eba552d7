//! The reconciliation loop. Each round compares demand with the existing workers, and submits or withdraws the
//! difference.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::Duration,
};

use raftq_api::{
    DemandAnswer, DemandView, WorkerRef,
    endpoints::{DemandQuery, ListWorkers, ShowDemand},
};
use raftq_client::{Client, ClientError};
use tokio::time::Instant;

use super::{
    backend::{Backend, BackendKind, exec::BackendError, local},
    backoff::Backoff,
    heartbeat::StatusHeartbeat,
    launch::{BatchJob, BatchJobState, Obstacle, WorkerTemplate},
    leader_lock::{self, LeaderLock},
    packing::Packer,
    partition::{Allocation, largest},
    plan::{SizeDemand, WorkerCounts, WorkerLimits, plan},
    size::{WorkerSize, describe},
    state::ControllerState,
    status::{format_status, missing_gpus, workers_by_size},
};
use crate::KINDS;

/// The user's settings for the dispatcher.
#[derive(Clone, Debug)]
pub struct AutoscalerConfig {
    /// The limits on all workers and on pending workers, respectively.
    pub max: u32,
    pub max_waiting: u32,
    /// The time limit to request for jobs that do not specify a duration.
    pub unknown: Duration,
    /// The total duration of jobs that justifies one worker.
    pub work_per_worker: Duration,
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
    is_idle: bool,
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
        if self.system.options(WorkerSize::default()).unconditional_gpus > 0 {
            self.report(
                "the batch options request a GPU even for jobs that need none; remove that option, and submit GPU jobs \
                 with --gpus",
            );
        }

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
            self.report("waiting for workers to exit; send the signal again to stop their jobs");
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
        let mut state = ControllerState::default();
        let mut backoff = Backoff::default();
        loop {
            let round_started_at = Instant::now();
            match self.reconcile(&mut state).await {
                Ok(round) => {
                    backoff = Backoff::default();
                    self.heartbeat.publish(&round.text, &largest(state.partitions(), self.system.fixed_time_s())).await;
                    self.wait_for_next_round(round_started_at, round.is_idle).await;
                }
                Err(error) => {
                    let pause = backoff.record_failure();
                    let text = format!("{error} (retrying in {} s)", pause.as_secs());
                    self.report(&text);
                    self.heartbeat.publish(&text, &largest(state.partitions(), self.system.fixed_time_s())).await;
                    tokio::time::sleep(pause).await;
                }
            }
        }
    }

    /// Waits for the configured interval or, when idle, until a job arrives.
    async fn wait_for_next_round(&self, round_started_at: Instant, is_idle: bool) {
        let every = self.config.every.clamp(INTERVAL_MIN, INTERVAL_MAX);
        if is_idle && self.demand(every).await.is_ok() {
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
        self.refresh_partitions(state).await?;
        self.withdraw_stuck(&mut entries, state).await?;
        let response =
            self.demand(Duration::ZERO).await.map_err(|error| BackendError::OutcomeUnknown(error.to_string()))?;

        let mut existing = workers_by_size(&self.system.launch, &entries, &response.busy_workers.unwrap_or_default());
        state.record_existing(&existing);
        self.check_gpu_counts(&existing, state).await;

        let mut wanted = self.pack_demand(state, &existing, &response.demand);
        let is_idle = wanted.is_empty() && state.surplus.is_empty();
        // A size that no partition has room for is not planned, but is still reported as a problem.
        let sizes: Vec<WorkerSize> = wanted.iter().map(|demand| demand.size).collect();
        wanted.retain(|demand| self.allocation_for(state, demand.size).is_some());

        let plan = plan(&wanted, &existing, &state.surplus, self.worker_limits());
        let withdrawn = self.withdraw(&entries, &plan.withdraw).await;
        for (size, count) in &plan.submit {
            let current = existing.entry(*size).or_default();
            current.waiting += self.submit(state, *size, *count, current.waiting + current.running).await;
        }
        state.surplus = plan.surplus;

        let mut problems = self.distinct_problems(state, &sizes);
        problems.extend(withdrawn.err().map(|error| error.to_string()));
        if !problems.is_empty() {
            self.report(&problems.join("; "));
        }
        Ok(RoundOutcome { text: format_status(&existing, &entries, self.config.max.into(), &problems), is_idle })
    }

    /// Converts the waiting jobs into the demand for each worker size, in priority order.
    fn pack_demand(
        &self,
        state: &ControllerState,
        existing: &BTreeMap<WorkerSize, WorkerCounts>,
        jobs: &[DemandView],
    ) -> Vec<SizeDemand> {
        let allocation_for = |size| self.allocation_for(state, size);
        let preferred_size =
            |size| state.preferred_size(size, &self.system.allocation_request(size, self.config.unknown));
        let packer = Packer {
            launch: &self.system.launch,
            existing,
            allocation_for: &allocation_for,
            preferred_size: &preferred_size,
        };

        let mut wanted = packer.pack(jobs);
        for demand in &mut wanted {
            demand.is_refused = state.is_backing_off(demand.size);
        }
        wanted
    }

    fn worker_limits(&self) -> WorkerLimits {
        WorkerLimits {
            max: self.config.max.into(),
            max_waiting: self.config.max_waiting.into(),
            work_per_worker_s: self.config.work_per_worker.as_secs(),
        }
    }

    /// Returns each problem once, in the order of `sizes`.
    fn distinct_problems(&self, state: &ControllerState, sizes: &[WorkerSize]) -> Vec<String> {
        let mut problems = Vec::new();
        for problem in sizes.iter().flat_map(|size| self.problems(state, *size)) {
            if !problems.contains(&problem) {
                problems.push(problem);
            }
        }
        problems
    }

    fn allocation_for(&self, state: &ControllerState, size: WorkerSize) -> Option<Allocation> {
        state.allocation_for(size, &self.system.allocation_request(size, self.config.unknown))
    }

    /// Returns what prevents or limits the submission of workers of this size.
    fn problems(&self, state: &ControllerState, size: WorkerSize) -> Vec<String> {
        let problem = match self.allocation_for(state, size) {
            None => Some(format!("no partition has room for {}", describe(size))),
            Some(_) => state.problem(size),
        };
        problem.into_iter().chain(state.restrictions(size)).collect()
    }

    /// Suspends a size whose workers receive too few GPUs. Such workers stay idle, exit and would be submitted again.
    async fn check_gpu_counts(&self, existing: &BTreeMap<WorkerSize, WorkerCounts>, state: &mut ControllerState) {
        if !existing.iter().any(|(size, current)| size.gpus > 0 && current.running > current.busy) {
            return;
        }
        // If the request fails, the next round repeats it.
        let Ok(list) = self.client.endpoint(ListWorkers).send().await else { return };
        let idle = list.workers.iter().filter(|worker| worker.held == 0);
        for (size, problem) in idle.filter_map(|worker| missing_gpus(&self.system.launch, worker)) {
            state.back_off(size, &problem);
        }
    }

    async fn refresh_partitions(&self, state: &mut ControllerState) -> Result<(), BackendError> {
        if state.partitions_fetched_at.is_some_and(|at| at.elapsed() < PARTITION_CACHE_TTL) {
            return Ok(());
        }
        let partitions = self.system.partitions().await?;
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
        let submitted = loop {
            let Some(allocation) = self.allocation_for(state, size).filter(|_| self.lock.is_held()) else {
                return 0;
            };
            let submitted = self.system.submit(size, count, &allocation).await;
            self.submitted_at.set(Some(Instant::now()));

            let Err(BackendError::Rejected(text)) = &submitted else { break submitted };
            match self.system.obstacle_in(text) {
                Some(obstacle) => {
                    state.restrict(size, (&allocation.partition, allocation.time_s), obstacle, text);
                    if self.allocation_for(state, size).is_none_or(|next| next == allocation) {
                        // A remembered time limit makes the next round try the jobs' exact time.
                        if obstacle != Obstacle::TimeLimit {
                            state.lift_restrictions(size);
                        }
                        break submitted;
                    }
                }
                // A limit rejects the entire submission, so a smaller submission may succeed.
                None if count > 1 => count /= 2,
                None => break submitted,
            }
        };

        let waiting = *submitted.as_ref().unwrap_or(&0);
        state.record_submission(size, before, submitted);
        waiting
    }

    /// Withdraws the workers that will never start by themselves, and removes them from `entries`. Otherwise, they
    /// would count toward `--max` forever.
    async fn withdraw_stuck(
        &self,
        entries: &mut Vec<BatchJob>,
        state: &mut ControllerState,
    ) -> Result<(), BackendError> {
        let is_stuck = |entry: &mut BatchJob| matches!(entry.state, BatchJobState::Held | BatchJobState::Blocked(_));
        let stuck: Vec<BatchJob> = entries.extract_if(.., is_stuck).collect();
        if stuck.is_empty() {
            return Ok(());
        }

        // The loop changes the restrictions, so look up the allocations first.
        let allocations: BTreeMap<WorkerSize, Option<Allocation>> =
            stuck.iter().map(|entry| (entry.size, self.allocation_for(state, entry.size))).collect();
        for entry in &stuck {
            let reason = entry.reason.as_deref().unwrap_or("no reason");
            let BatchJobState::Blocked(obstacle) = entry.state else {
                let via = self.system.via;
                state.back_off(
                    entry.size,
                    &format!("{via} put a worker on hold, so the worker was withdrawn: {reason}"),
                );
                continue;
            };

            let latest = allocations[&entry.size].as_ref();
            let partitions = entry.partitions.as_deref().or(latest.map(|allocation| allocation.partition.as_str()));
            let time_s = entry.time_s.or(latest.map(|allocation| allocation.time_s)).unwrap_or(0);
            for partition in partitions.into_iter().flat_map(|names| names.split(',')) {
                state.restrict(entry.size, (partition, time_s), obstacle, reason);
            }
        }

        self.system.withdraw_held(&stuck.into_iter().map(|entry| entry.id).collect::<Vec<_>>()).await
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
            exact: true,
            ..DemandQuery::default()
        };
        let call = self.client.endpoint(ShowDemand).query(&query).waiting(wait);
        call.deadline(self.client.deadline() + wait).send().await
    }

    /// Reports a message to the operator, suppressing consecutive duplicates.
    fn report(&self, text: &str) {
        if *self.last_message.borrow() != text {
            (self.on_message)(text);
            text.clone_into(&mut self.last_message.borrow_mut());
        }
    }
}

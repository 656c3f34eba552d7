//! The worker's event loop, which claims jobs, reports to the cluster and decides when to exit.

mod allocation;
mod claims;
mod config;
mod drain;
mod gpu_overlap;
mod heartbeat;
mod instance_record;
mod lease_deadlines;
mod lease_requests;
mod lifetime;
mod live_output;
mod output_upload;
mod predecessors;
mod shutdown;
mod starts;
mod stop_requests;
mod stop_signals;
mod task_input;

pub use config::{Observer, RemoteWorkerConfig, WorkerContext};
pub use heartbeat::TTL_MS;

use std::{cell::Cell, collections::BTreeMap, future::Future, pin::Pin, sync::Arc, time::Duration};

use raftq_api::{
    ClaimAnswer, ErrorBody, LeaseId, LeasesAnswer, LeasesRequest, StopListResponse, WorkerRef, endpoints::UpdateLeases,
};
use raftq_client::ClientError;
use raftq_common::{clock::boottime::Boottime, future::or_pending, os::systemd};
use raftq_types::job::GRACE_MS_DEFAULT;
use raftq_types::{error_code::ErrorCode, ids::NUMBER_LIMIT};
use tokio::time::Instant;

use self::{
    allocation::AllocationWatch,
    claims::Offer,
    drain::Drain,
    gpu_overlap::GpuHardware,
    heartbeat::{OutputLoss, Registration, ReportedDiskSpace},
    lease_deadlines::LeaseRenewals,
    lifetime::Lifetime,
    live_output::LiveOutputCollector,
    output_upload::OutputUploader,
    starts::{ClaimTerms, GrantedJob},
    stop_requests::StopList,
    stop_signals::StopSignals,
};
use crate::{
    Capacity, Runner, SupervisorHandle,
    autoscaler::{AllocationTime, own_memory_limit},
    leases::{FinishedTasks, HolderInstruction, LeaseHolder, RejectionKind},
    resources::ResourceInventory,
};

/// How long a claim can spend finding a leader and waiting for jobs.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(30);
/// A report without a response is rebuilt with newer touches after this time.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failed call.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The time between SIGTERM and SIGKILL for a job without its own grace period.
const DEFAULT_GRACE: Duration = Duration::from_millis(GRACE_MS_DEFAULT);
/// The additional time for uploading the remaining output.
const LAST_OUTPUT_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a stopping worker checks whether to keep waiting.
const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A request in flight, if there is one. It is stored outside `select!`, so that other events do not cancel it.
type PendingRequest<'a, T> = Option<Pin<Box<dyn Future<Output = T> + 'a>>>;

/// A report and its outcome.
struct CompletedReport {
    /// Leases count from this time, because the cluster cannot have renewed them any earlier.
    sent_at: Boottime,
    request: LeasesRequest,
    response: Result<LeasesAnswer, ClientError>,
}

/// Why a worker stopped without completing its work.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    /// The cluster rejected a request for a reason that no retry can fix.
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("cannot report the results of some jobs; those jobs count as lost")]
    UnreportedResults,
    /// A signal handler could not be installed.
    #[error(transparent)]
    Signals(#[from] std::io::Error),
}

struct RemoteWorker<'a> {
    context: WorkerContext<'a>,
    config: &'a RemoteWorkerConfig,
    worker_ref: WorkerRef,
    capacity: Capacity,
    disk: &'a ReportedDiskSpace,
    /// When the worker started or last held a job, for the registration.
    active_at: &'a Cell<Instant>,
    /// The GPU locks need the cluster's ID, so claims wait for this request.
    pending_cluster_id: PendingRequest<'a, String>,
    runner: Runner,
    holder: LeaseHolder,
    renewals: LeaseRenewals,
    live_output: LiveOutputCollector,
    unstarted_jobs: BTreeMap<LeaseId, GrantedJob>,
    pending_report: PendingRequest<'a, CompletedReport>,
    /// Whether the request in flight carries a claim.
    report_has_claim: bool,
    /// Whether claims are sent separately. Set after a combined request was rejected, because the claim may be the
    /// cause.
    claims_separately: bool,
    pending_claim: PendingRequest<'a, Result<ClaimAnswer, ClientError>>,
    /// Describes `pending_claim`.
    offer: Option<Offer>,
    pending_withdrawal: PendingRequest<'a, ()>,
    pending_stops: PendingRequest<'a, Result<StopListResponse, ClientError>>,
    stops: StopList,
    largest_first: bool,
    /// Whether a node has responded yet.
    has_connected: bool,
    /// The end of the pause after a failure.
    not_before: Instant,
    reported_at: Instant,
    /// The last problem that was printed, so that an outage is reported once instead of on every retry.
    problem: Option<String>,
    lifetime: Lifetime,
    allocation: Option<AllocationWatch>,
    pending_allocation: PendingRequest<'a, Result<Option<AllocationTime>, String>>,
    // The next five fields describe the shutdown. They are not phases: a stopping worker can still hit a fault or
    // receive a signal.
    /// When the shutdown started. The worker stops claiming and exits after reporting everything.
    stopping_since: Option<Instant>,
    drain: Drain,
    /// A permanent error. The worker stops claiming and exits with this error after its jobs finish.
    fatal_error: Option<ClientError>,
    /// Whether the worker has received a shutdown signal.
    was_signaled: bool,
    /// When a repeated signal came. The worker then kills its commands and waits only briefly.
    forced_at: Option<Instant>,
    /// When a command of this worker last exited.
    last_exit_at: Instant,
    /// Whether the last claim timed out empty while the worker held no job.
    is_idle: bool,
}

/// Runs a worker until a signal, its lifetime, idleness or a permanent error stops it.
pub async fn run(
    context: WorkerContext<'_>,
    config: &RemoteWorkerConfig,
    resources: ResourceInventory,
    mut supervisor: SupervisorHandle,
) -> Result<(), WorkerError> {
    match own_memory_limit().await {
        Ok(limit) => supervisor.options.allocation_memory = limit,
        Err(error) => context.observer.note(&format!("cannot tell whether Slurm enforces memory limits: {error}")),
    }
    let runner = Runner::new(supervisor);
    let host = crate::host_name();
    let name = config.name.clone().unwrap_or_else(|| format!("{host}-{}", std::process::id()));
    let capacity = config.capacity_on(runner.machine_capacity());
    if resources.found_no_gpu() {
        context.observer.note("--gpus auto found no GPU; this worker runs no jobs that request one");
    }
    if let Some(warning) = config.slot_warning(capacity.slots, resources.gpu_ids().len()) {
        context.observer.note(&warning);
    }

    let active_at = &Cell::new(Instant::now());
    let time_s = config.initial_lifetime().map(|time| time.saturating_sub(DEFAULT_GRACE).as_secs());
    let disk = &ReportedDiskSpace::new(capacity.disk_mb);
    let loss = OutputLoss::for_outputs(runner.outputs());
    let instance = rand::random_range(1..NUMBER_LIMIT);

    let registration = Registration {
        context,
        name: name.clone(),
        host: host.clone(),
        instance: instance.to_string(),
        capacity,
        named_resources: resources.supplies.clone(),
        gpu_ids: resources.gpu_ids(),
        gpu_hardware: resources.gpus.as_ref().and_then(|gpus| GpuHardware::of_this_process(gpus.uuids())),
        active_at,
        disk,
        loss,
        queues: config.queues.clone(),
        kinds: config.kinds.clone(),
        time_s,
        was_confirmed: Cell::new(false),
    };

    let worker_ref =
        WorkerRef { id: name.as_str().into(), host: host.into(), pid: std::process::id(), instance: Some(instance) };
    let remote_worker = RemoteWorker::new(&registration, config, worker_ref, resources, runner.clone());

    let mut outputs = runner.outputs().map(|outputs| OutputUploader::new(context, Arc::clone(outputs))).transpose()?;
    let upload_outputs = or_pending(outputs.as_mut().map(OutputUploader::run));
    let report_predecessors = predecessors::run(context, runner.scratch_root().into(), name, instance);
    let result = tokio::select! {
        result = remote_worker.run() => result,
        () = report_predecessors => unreachable!("it never ends"),
        () = registration.run() => unreachable!("it never ends"),
        () = upload_outputs => unreachable!("it never ends"),
    };

    // Uploads must finish first, because stopping the runner removes the scratch directory with their files.
    if let Some(outputs) = &mut outputs {
        outputs.finish(LAST_OUTPUT_TIMEOUT).await;
    }
    runner.stop().await;
    if registration.remove().await.is_err() && registration.was_confirmed.get() {
        context.observer.note("`raftq worker list` will list this worker for another minute");
    }
    result
}

impl<'a> RemoteWorker<'a> {
    fn new(
        registration: &Registration<'a>,
        config: &'a RemoteWorkerConfig,
        worker_ref: WorkerRef,
        resources: ResourceInventory,
        runner: Runner,
    ) -> Self {
        let Registration { context, capacity, disk, active_at, .. } = *registration;
        let now = Instant::now();

        Self {
            context,
            config,
            worker_ref,
            capacity,
            disk,
            active_at,
            pending_cluster_id: None,
            holder: LeaseHolder::new(runner.clone(), Duration::ZERO)
                .with_output_in_touches()
                .with_resources(resources)
                .with_slot_cores(capacity.cores_milli / u64::from(capacity.slots.max(1))),
            runner,
            renewals: LeaseRenewals::default(),
            live_output: LiveOutputCollector::default(),
            unstarted_jobs: BTreeMap::new(),
            pending_report: None,
            report_has_claim: false,
            claims_separately: false,
            pending_claim: None,
            offer: None,
            pending_withdrawal: None,
            pending_stops: None,
            stops: StopList::default(),
            largest_first: config.largest_first || config.start_with_largest,
            has_connected: false,
            not_before: now,
            reported_at: now,
            problem: None,
            lifetime: Lifetime::new(config.initial_lifetime().map(|time| now + time)),
            allocation: AllocationWatch::new(config, now),
            pending_allocation: None,
            stopping_since: None,
            drain: Drain::default(),
            fatal_error: None,
            was_signaled: false,
            forced_at: None,
            last_exit_at: now,
            is_idle: false,
        }
    }

    async fn run(mut self) -> Result<(), WorkerError> {
        let mut signals = StopSignals::listen()?;
        systemd::notify("READY=1\nSTATUS=accepting jobs");
        self.context.observer.worker_started(&self.config.queues, self.capacity.slots);

        loop {
            // Stop requests come first, so that a canceled or recalled job does not take a free slot.
            self.apply_stop_requests();
            self.start_prefetched();

            let now = Instant::now();
            if !self.holder.table().is_idle() {
                self.active_at.set(now);
            }

            // Reports precede the claim, because they can carry it and save a request.
            self.send_reports(now);
            if self.is_done() || self.shutdown_deadline().is_some_and(|at| Instant::now() >= at) {
                return self.finish();
            }
            self.send_claim(now);
            self.send_withdrawal();
            self.send_stops_poll(now);
            self.send_allocation_query(now);

            self.handle_next_event(&mut signals, self.wake_at(now)).await;
            self.check_lifetime(Instant::now());
            self.check_drain(Instant::now());
        }
    }

    /// Handles one response, task event or signal. Returns at `wake_at` if there is none.
    async fn handle_next_event(&mut self, signals: &mut StopSignals, wake_at: Instant) {
        tokio::select! {
            report = or_pending(self.pending_report.as_mut()) => self.handle_report_response(report),
            response = or_pending(self.pending_claim.as_mut()) => self.handle_claim_response(response),
            () = or_pending(self.pending_withdrawal.as_mut()) => self.pending_withdrawal = None,
            response = or_pending(self.pending_stops.as_mut()) => self.handle_stops_response(response),
            response = or_pending(self.pending_allocation.as_mut()) => self.handle_allocation_response(response),
            id = or_pending(self.pending_cluster_id.as_mut()) => {
                self.pending_cluster_id = None;
                self.holder.set_cluster_id(&id);
            }
            event = self.holder.next_event() => {
                let finished = self.holder.handle_event(event).await;
                self.handle_exit(&finished);
            }
            lease = self.live_output.next() => self.holder.request_touch(lease),
            signal = signals.next() => self.handle_stop_signal(signal),
            () = tokio::time::sleep_until(wake_at) => {}
        }
    }

    /// The earliest time for the next report or claim.
    fn next_request_at(&self) -> Instant {
        self.not_before.max(self.reported_at + self.holder.table().request_interval(self.capacity.cores_milli))
    }

    /// When the loop must run again even if no event arrives.
    fn wake_at(&self, now: Instant) -> Instant {
        let is_stopping = self.stopping_since.is_some();
        let request_at = self.next_request_at();
        let timers = [
            (request_at > now).then_some(request_at),
            // No report is sent before the pause is over.
            self.next_touch_at(now).map(|at| at.max(request_at)),
            self.holder.prefetch_deadline().map(Instant::from_std),
            self.lifetime.time_for_jobs(now).filter(|_| !is_stopping).map(|time_left| now + time_left),
            self.lifetime.next_interruption_at(),
            self.next_allocation_query_at(),
            self.next_withdrawal_at(),
            self.stops.retry_at(),
        ];

        // Node availability can change without an event, so a stopping worker polls. That also times the drain.
        let sleep_max = if is_stopping { SHUTDOWN_POLL_INTERVAL } else { CLAIM_TIMEOUT };
        timers.into_iter().flatten().fold(now + sleep_max, Instant::min)
    }

    /// When a renewal or an update is due. Neither can be sent while a report is in flight.
    fn next_touch_at(&self, now: Instant) -> Option<Instant> {
        if self.pending_report.is_some() {
            return None;
        }

        let renewal_at = self.renewals.next_due().map(|at| now + Duration::from_millis(at.ms_since(Boottime::now())));
        let update_at = self.holder.next_touch_at().map(Instant::from_std);
        renewal_at.into_iter().chain(update_at).min()
    }

    /// Sends all pending reports in one request. Adds a claim if a job has finished and no other claim is in flight.
    fn send_reports(&mut self, now: Instant) {
        if self.pending_report.is_some() || now < self.next_request_at() {
            return;
        }

        for lease in self.renewals.take_due(Boottime::now()) {
            self.holder.renew(lease);
        }
        if !self.holder.collect_touches() {
            return;
        }

        let calls = self.holder.take_request();
        let items: Vec<_> =
            calls.into_iter().map(|call| lease_requests::to_lease_item(call, &mut self.live_output)).collect();

        // Two claims in flight would offer the same slots and devices twice.
        let has_finish = items.iter().any(|item| &*item.verb == "finish");
        let may_claim = has_finish && self.pending_claim.is_none() && !self.claims_separately;
        let claim = if may_claim { self.next_claim(Duration::ZERO) } else { None };
        self.report_has_claim = claim.is_some();
        self.reported_at = now;

        let request = LeasesRequest { items, claim };
        let totals = self.live_output.take_totals();
        let call = self.context.client.endpoint(UpdateLeases).body(&request).deadline(now + REPORT_TIMEOUT);
        let call = call.map_call(|call| self.offer_credentials(call.with_output_bytes(totals).keeping_jobs()));
        let sent_at = Boottime::now();
        self.pending_report =
            Some(Box::pin(async move { CompletedReport { sent_at, request, response: call.send().await } }));
    }

    fn handle_exit(&mut self, finished: &FinishedTasks) {
        for lease in &finished.leases {
            self.last_exit_at = Instant::now();
            self.lifetime.record_exit(*lease);
            self.drain.record_exit(*lease);
            self.live_output.mark_finished(*lease, self.runner.last_tail(*lease));
        }
        if !finished.leases.is_empty() {
            self.forget_ended_leases();
        }

        // A free slot alone changes nothing: the offer has a slot too, and is renewed as soon as a job takes it.
        if finished.frees_capacity || (self.config.reserves_default_share && !finished.leases.is_empty()) {
            self.mark_offer_stale();
        }
        if let Some(warning) = &finished.warning {
            self.context.observer.note(warning);
        }
    }

    fn handle_report_response(&mut self, CompletedReport { sent_at, request, response }: CompletedReport) {
        self.pending_report = None;

        match response {
            Ok(response) => {
                self.record_success();
                self.report_rejections(&request, &response);
                self.context.observer.leases_reported(&request, &response);

                let results: Vec<_> = response.results.iter().map(lease_requests::to_lease_result).collect();
                let instructions = self.holder.handle_response(&results, &[]);
                self.execute_instructions(sent_at, instructions);
                if let Some(claim) = &request.claim {
                    self.take_grants(sent_at, response.jobs, ClaimTerms::of(claim));
                }
            }
            Err(ClientError::Refused(error)) => {
                let instructions = self.handle_rejection(error);
                self.execute_instructions(sent_at, instructions);
            }
            Err(error) => {
                self.holder.handle_no_response();
                self.handle_error(error);
            }
        }

        self.forget_ended_leases();
    }

    /// A lease outlasts its command, and is renewed until the cluster has accepted the outcome.
    fn forget_ended_leases(&mut self) {
        let table = self.holder.table();
        self.unstarted_jobs.retain(|lease, _| table.holds(*lease));
        self.renewals.retain(|lease| table.holds(lease));
    }

    /// Handles the rejection of an entire request, which the claim, one report or something else can cause.
    fn handle_rejection(&mut self, error: ErrorBody) -> Vec<HolderInstruction> {
        let rejection = lease_requests::to_rejection(&error);
        if rejection.kind() != RejectionKind::InvalidContent {
            self.postpone_rejected_calls(error);
            return Vec::new();
        }

        // The holder would strip parts from valid reports, so first rule out the claim as the cause.
        self.context.observer.note(&error.message);
        if self.report_has_claim && rejection.item_index().is_none() {
            self.claims_separately = true;
            self.holder.handle_no_response();
            return Vec::new();
        }
        self.holder.handle_rejection(&rejection)
    }

    /// Retains the calls of a request that was rejected for a reason other than its content.
    fn postpone_rejected_calls(&mut self, error: ErrorBody) {
        self.holder.handle_temporary_rejection();
        self.claims_separately = true;
        self.handle_error(ClientError::Refused(error));

        // Lighter calls, such as renewals, can succeed at once and need not wait for the pause.
        if self.holder.table().has_lighter_calls() {
            self.not_before = Instant::now();
        }

        // A token that expired or lost access to a queue cannot claim, but reports without a claim are accepted. If even
        // those fail, the cluster will accept no reports about these jobs.
        if self.fatal_error.is_some() && !self.report_has_claim {
            self.interrupt_jobs();
        }
    }

    fn report_rejections(&self, request: &LeasesRequest, response: &LeasesAnswer) {
        for (item, result) in request.items.iter().zip(&response.results) {
            if let Some(error) = &result.error {
                self.context.observer.note(&format!("job {}: {}: {}", item.job, item.verb, error.message));
            }
        }
    }

    fn execute_instructions(&mut self, sent_at: Boottime, instructions: Vec<HolderInstruction>) {
        for instruction in instructions {
            match instruction {
                HolderInstruction::Run(grant) => self.start_confirmed(sent_at, grant),
                HolderInstruction::Renewed(lease) => {
                    if let Some(until) = self.renewals.record_renewal(lease, sent_at) {
                        self.runner.extend_lease(lease, until);
                    }
                }
                HolderInstruction::Pause => self.not_before = Instant::now() + RETRY_DELAY,
                // The holder has stopped the command already.
                HolderInstruction::Stop(..) | HolderInstruction::TimeOut(_) | HolderInstruction::Kill(_) => {}
            }
        }
    }

    /// Records that a node responded.
    fn record_success(&mut self) {
        self.has_connected = true;

        self.context.observer.request_succeeded(self.context.client);
        if self.problem.take().is_some() {
            systemd::set_status("accepting jobs");
        }
    }

    /// Handles a failed request. Most failures are transient: no leader, no disk space or an unreachable node. Commands
    /// keep running, and their reports are retained.
    fn handle_error(&mut self, error: ClientError) {
        let problem = error.to_string();
        // Avoid printing the error twice if the worker is about to exit with it.
        let is_about_to_exit = is_fatal(&error) && self.holder.table().is_idle();
        if !is_about_to_exit && self.problem.as_ref() != Some(&problem) {
            self.context.observer.note(&problem);
            systemd::set_status(&problem);
            self.problem = Some(problem);
        }

        self.not_before = Instant::now() + RETRY_DELAY;
        if is_revoked(&error) {
            // The cluster no longer accepts this worker's reports, and other workers may already be running its jobs.
            self.force_shutdown();
        }
        if is_fatal(&error) {
            self.fatal_error = Some(error);
        }
    }
}

/// Returns whether this worker's token was revoked.
fn is_revoked(error: &ClientError) -> bool {
    let ClientError::Refused(error) = error else { return false };
    error.code == ErrorCode::Unauthorized && error.details.get("reason").is_some_and(|reason| reason == "revoked")
}

/// Returns whether retrying is pointless, for example because the request is invalid or the node belongs to another
/// cluster.
fn is_fatal(error: &ClientError) -> bool {
    match error {
        ClientError::Usage(_) => true,
        ClientError::Refused(error) => matches!(
            ErrorCode::parse(&error.code),
            Some(
                ErrorCode::Invalid
                    | ErrorCode::Unauthorized
                    | ErrorCode::Forbidden
                    | ErrorCode::NotFound
                    | ErrorCode::MethodNotAllowed
                    | ErrorCode::UnsupportedMediaType
            )
        ),
        _ => false,
    }
}

//! A run: a set of closed loops, each of which waits for a response before sending its next request.

use std::{rc::Rc, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use nix::sys::resource::{UsageWho, getrusage};
use raftq_api::{
    SubmitAnswer,
    endpoints::{Claim, Endpoint, SubmitJobs, UpdateLeases},
};
use raftq_checker::{FinishKind, JobId, Operation};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::{
    connections::{ConnectionOptions, LoopConnections, SharedConnection},
    downtime::DowntimeMeter,
    error::LoadError,
    loop_client::{Destination, KeyMode, LoopClient, SendOptions},
    recorder::HistoryRecorder,
    requests::{self, ClaimResponse, FinishResponse, Grant, RequestFactory},
    samples::{MeasurementWindow, Samples},
    stop::StopSignal,
    target::TargetCluster,
};

/// What a loop does in each round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    Submit,
    Lifecycle { take_next: bool },
    Read { jobs: u64 },
    Page,
    Stats,
}

impl Workload {
    pub fn name(self) -> &'static str {
        match self {
            Workload::Submit => "submit",
            Workload::Lifecycle { take_next: false } => "life",
            Workload::Lifecycle { take_next: true } => "life, take next",
            Workload::Read { .. } => "read",
            Workload::Page => "page",
            Workload::Stats => "stats",
        }
    }

    /// Returns the node that loop `number` sends to. Any member can serve reads.
    fn destination(self, number: usize) -> Destination {
        match self {
            Workload::Submit | Workload::Lifecycle { .. } => Destination::Leader,
            Workload::Read { .. } | Workload::Page | Workload::Stats => Destination::Member(number),
        }
    }
}

/// The response timeouts under normal load and during leader disruption. A drill cannot measure downtime shorter than
/// the second timeout.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_millis(1500);
pub const DISRUPTED_RESPONSE_TIMEOUT: Duration = Duration::from_millis(100);

/// The load that a run puts on the cluster.
#[derive(Clone, Copy, Debug)]
pub struct LoadConfig {
    pub mode: Workload,
    /// Jobs in each request.
    pub batch: u32,
    /// Bytes in a job's body.
    pub payload: usize,
    /// The number of connections. `None` is one for each loop.
    pub connections: Option<usize>,
    pub keys: KeyMode,
    pub connection_options: ConnectionOptions,
    /// Whether nodes serve reads from their local state.
    pub local: bool,
    /// How long a loop waits for a response before retrying, possibly on another node.
    pub response_timeout: Duration,
}

impl LoadConfig {
    /// Submits, claims and finishes one job at a time, like a worker with one slot.
    pub fn single_jobs(local: bool) -> Self {
        Self {
            mode: Workload::Lifecycle { take_next: false },
            batch: 1,
            payload: 200,
            connections: None,
            keys: KeyMode::Numbered,
            connection_options: ConnectionOptions::default(),
            local,
            response_timeout: DISRUPTED_RESPONSE_TIMEOUT,
        }
    }
}

/// What all loops of a run share.
#[derive(Clone, Copy)]
pub struct LoadRun<'a> {
    pub target: &'a TargetCluster,
    pub requests: &'a RequestFactory,
    pub downtime: &'a DowntimeMeter,
    pub stop: &'a StopSignal,
    pub window: MeasurementWindow,
    pub load: LoadConfig,
    /// Records every operation on individual jobs ([`LoadConfig::single_jobs`]).
    pub recorder: Option<&'a HistoryRecorder>,
}

impl LoadRun<'_> {
    /// Runs this many loops until the window has closed or the stop signal is set.
    pub async fn execute(self, in_flight: usize) -> Result<Samples, LoadError> {
        let before = cpu_time();
        let connections = self.load.connections.unwrap_or(in_flight);
        let shared: Vec<SharedConnection> = (0..connections.min(in_flight)).map(|_| Rc::default()).collect();
        let options = self.load.connection_options;
        let is_multiplexed = connections < in_flight || options.http2;
        let connections_of = |number: usize| {
            if is_multiplexed {
                LoopConnections::shared(&shared[number % shared.len()], options)
            } else {
                LoopConnections::dedicated(connections.div_ceil(in_flight), options)
            }
        };

        let mut loops: FuturesUnordered<_> =
            (0..in_flight).map(|number| LoadLoop::new(self, number, connections_of(number)).run()).collect();
        let mut samples = Samples::default();
        while let Some(ended) = loops.next().await {
            samples.merge(ended?);
        }

        samples.window = self.window.to.min(Instant::now()).saturating_duration_since(self.window.from);
        samples.longest_silence = self.downtime.longest();
        samples.client_cpu = cpu_time().saturating_sub(before);
        samples.sort();
        Ok(samples)
    }

    fn is_over(&self) -> bool {
        self.stop.is_set() || self.window.is_over()
    }
}

/// User and system time of this process.
fn cpu_time() -> Duration {
    let Ok(usage) = getrusage(UsageWho::RUSAGE_SELF) else { return Duration::ZERO };
    let micros = |time: nix::sys::time::TimeVal| time.tv_sec() as u64 * 1_000_000 + time.tv_usec() as u64;
    Duration::from_micros(micros(usage.user_time()) + micros(usage.system_time()))
}

/// What a request does after it has finished its jobs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AfterFinish {
    Nothing,
    Claim,
}

struct LoadLoop<'a> {
    run: LoadRun<'a>,
    client: LoopClient<'a>,
    batch: u64,
    /// The bodies of a submission and a claim, which are the same in every round.
    submission: Vec<u8>,
    claim: Rc<str>,
    samples: Samples,
    number: usize,
}

impl<'a> LoadLoop<'a> {
    fn new(run: LoadRun<'a>, number: usize, connections: LoopConnections) -> Self {
        let batch = u64::from(run.load.batch);
        let options = SendOptions {
            receiver: run.load.mode.destination(number),
            keys: run.load.keys,
            local: run.load.local,
            response_timeout: run.load.response_timeout,
        };
        Self {
            run,
            client: LoopClient::new(run.target, options, connections),
            batch,
            submission: run.requests.submission(batch, run.load.payload),
            claim: run.requests.claim(batch).into(),
            samples: Samples::default(),
            number,
        }
    }

    async fn run(mut self) -> Result<Samples, LoadError> {
        match self.run.load.mode {
            Workload::Submit => self.repeat_submit().await?,
            Workload::Lifecycle { take_next: false } => self.repeat_lifecycle().await?,
            Workload::Lifecycle { take_next: true } => self.repeat_lifecycle_combined().await?,
            Workload::Read { .. } | Workload::Page | Workload::Stats => self.repeat_read().await?,
        }
        self.samples.repeats = self.client.repeats;
        Ok(self.samples)
    }

    async fn repeat_submit(&mut self) -> Result<(), LoadError> {
        while !self.run.is_over() {
            self.submit(self.batch).await?;
        }
        Ok(())
    }

    /// Sends three requests per round: submit, claim and start, and finish.
    async fn repeat_lifecycle(&mut self) -> Result<(), LoadError> {
        while !self.run.is_over() {
            let began = Instant::now();
            self.submit(0).await?;

            let claim = Rc::clone(&self.claim);
            let started_at = self.now();
            let claimed: ClaimResponse = self.post(Claim::ROUTE.path, claim.as_bytes(), 0).await?;
            self.samples.granted.extend(claimed.jobs.iter().map(|granted| granted.job.id.0));
            for granted in &claimed.jobs {
                granted.lease.inspect(|lease| self.record(granted.job.id, started_at, Operation::Grant(*lease)));
            }

            self.finish(&claimed.jobs, AfterFinish::Nothing).await?;
            self.samples.record_round(self.run.window, began);
        }
        Ok(())
    }

    /// Sends two requests per round: submit, and a combined finish and claim.
    async fn repeat_lifecycle_combined(&mut self) -> Result<(), LoadError> {
        let mut grants = Vec::new();
        while !self.run.is_over() {
            let began = Instant::now();
            self.submit(0).await?;
            grants = self.finish(&grants, AfterFinish::Claim).await?;
            self.samples.record_round(self.run.window, began);
        }
        self.finish(&grants, AfterFinish::Nothing).await.map(drop)
    }

    async fn repeat_read(&mut self) -> Result<(), LoadError> {
        let mut round = self.number;
        while !self.run.is_over() {
            let (path, jobs) = match self.run.load.mode {
                Workload::Page => requests::page_path(),
                Workload::Stats => requests::stats_path(),
                Workload::Submit | Workload::Lifecycle { .. } | Workload::Read { .. } => {
                    self.run.requests.read_path(round, self.batch)
                }
            };
            round = round.wrapping_add(7919);

            let sent_at = Instant::now();
            let body = self.client.read(&path).await?;
            self.run.downtime.record_response(Instant::now(), self.run.window);
            self.samples.record_request(self.run.window, sent_at, jobs);
            requests::check_read(&body, jobs)?;
        }
        Ok(())
    }

    /// Returns the recorder's current timestamp, or 0 if there is no recorder.
    fn now(&self) -> u64 {
        self.run.recorder.map_or(0, HistoryRecorder::now)
    }

    fn record(&self, job: JobId, started_at: u64, operation: Operation) {
        self.run.recorder.inspect(|recorder| recorder.record_success(job, started_at, operation));
    }

    /// Submits jobs and adds `counted` to the job total. Pass 0 if jobs are counted when they finish.
    async fn submit(&mut self, counted: u64) -> Result<(), LoadError> {
        let sent = Instant::now();
        let started_at = self.now();
        let body = self.client.post(SubmitJobs::ROUTE.path, &self.submission).await?;
        self.run.downtime.record_response(Instant::now(), self.run.window);
        self.samples.record_request(self.run.window, sent, counted);
        for result in decode::<SubmitAnswer>(&body)?.results {
            let id = requests::submitted_id(result)?;
            self.samples.submitted.push(id);
            self.record(JobId(id), started_at, Operation::Submit);
        }
        self.run.stop.count_submitted(self.batch);
        Ok(())
    }

    /// Finishes jobs with success. Returns the jobs that the same request claims, if any.
    async fn finish(&mut self, grant: &[Grant], next: AfterFinish) -> Result<Vec<Grant>, LoadError> {
        let finished = grant.iter().filter(|grant| grant.lease.is_some()).count() as u64;
        if finished == 0 && next == AfterFinish::Nothing {
            return Ok(Vec::new());
        }

        let request = requests::finish(grant, (next == AfterFinish::Claim).then_some(&*self.claim));
        let started_at = self.now();
        let response: FinishResponse = self.post(UpdateLeases::ROUTE.path, request.as_bytes(), finished).await?;

        for (grant, result) in grant.iter().zip(response.results) {
            if let Some(error) = result.error {
                return Err(LoadError::Rejected(error));
            }
            self.samples.finished.push(grant.job.id.0);
            if let Some(lease) = grant.lease {
                self.record(grant.job.id, started_at, Operation::End(lease, FinishKind::Success));
            }
        }
        self.samples.granted.extend(response.jobs.iter().map(|granted| granted.job.id.0));
        Ok(response.jobs)
    }

    async fn post<T: DeserializeOwned>(&mut self, path: &str, body: &[u8], jobs: u64) -> Result<T, LoadError> {
        let sent = Instant::now();
        let response = self.client.post(path, body).await?;
        self.run.downtime.record_response(Instant::now(), self.run.window);
        self.samples.record_request(self.run.window, sent, jobs);
        decode(&response)
    }
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, LoadError> {
    serde_json::from_slice(body).map_err(|error| LoadError::Invalid(format!("an answer of another shape: {error}")))
}

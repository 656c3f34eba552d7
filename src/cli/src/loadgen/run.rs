//! A run: a set of closed loops, each of which waits for a response before sending its next request.

use std::{rc::Rc, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use nix::sys::resource::{UsageWho, getrusage};
use raftq_api::{ClaimAnswer, ClaimedJob, LeasesAnswer, SubmitAnswer};
use raftq_common::checker::{Ask, How, JobId};
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::Instant;

use super::{
    connections::{Connections, Manners, SharedConnection},
    downtime::SilenceMeter,
    error::LoadError,
    loop_client::{Keys, LoopClient, Receiver, SendOptions},
    recorder::Witness,
    requests::{self, Requests},
    samples::{Samples, Window},
    stop::StopSignal,
    target::Target,
};

/// What a loop does in each round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Submit,
    Life { take_next: bool },
    Read { jobs: u64 },
    Page,
    Stats,
}

impl Mode {
    pub fn name(self) -> &'static str {
        match self {
            Mode::Submit => "submit",
            Mode::Life { take_next: false } => "life",
            Mode::Life { take_next: true } => "life, take next",
            Mode::Read { .. } => "read",
            Mode::Page => "page",
            Mode::Stats => "stats",
        }
    }

    /// Returns the node that loop `number` sends to. Any member can serve reads.
    fn receiver(self, number: usize) -> Receiver {
        match self {
            Mode::Submit | Mode::Life { .. } => Receiver::Leader,
            Mode::Read { .. } | Mode::Page | Mode::Stats => Receiver::Member(number),
        }
    }
}

/// The response timeouts under normal load and during leader disruption. A drill cannot measure downtime shorter than
/// the second timeout.
pub const ANSWER_TIMEOUT: Duration = Duration::from_millis(1500);
pub const ANSWER_TIMEOUT_DISTURBED: Duration = Duration::from_millis(100);

/// The load that a run puts on the cluster.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    pub mode: Mode,
    /// Jobs in each request.
    pub batch: u32,
    /// Bytes in a job's body.
    pub payload: usize,
    /// The number of connections. `None` is one for each loop.
    pub connections: Option<usize>,
    pub keys: Keys,
    pub manners: Manners,
    /// Whether nodes serve reads from their local state.
    pub local: bool,
    /// How long a loop waits for a response before retrying, possibly on another node.
    pub answer_timeout: Duration,
}

impl Load {
    /// Submits, claims and finishes one job at a time, like a worker with one slot.
    pub fn single_jobs(local: bool) -> Self {
        Self {
            mode: Mode::Life { take_next: false },
            batch: 1,
            payload: 200,
            connections: None,
            keys: Keys::Numbered,
            manners: Manners::default(),
            local,
            answer_timeout: ANSWER_TIMEOUT_DISTURBED,
        }
    }
}

/// What all loops of a run share.
#[derive(Clone, Copy)]
pub struct Run<'a> {
    pub target: &'a Target,
    pub requests: &'a Requests,
    pub silence: &'a SilenceMeter,
    pub stop: &'a StopSignal,
    pub window: Window,
    pub load: Load,
    /// Records every operation on individual jobs ([`Load::single_jobs`]).
    pub witness: Option<&'a Witness>,
}

impl Run<'_> {
    /// Runs this many loops until the window has closed or the stop signal is set.
    pub async fn go(self, in_flight: usize) -> Result<Samples, LoadError> {
        let before = cpu_time();
        let connections = self.load.connections.unwrap_or(in_flight);
        let shared: Vec<SharedConnection> = (0..connections.min(in_flight)).map(|_| Rc::default()).collect();
        let connections = |number: usize| match connections < in_flight || self.load.manners.http2 {
            true => Connections::shared(&shared[number % shared.len()], self.load.manners),
            false => Connections::own(connections.div_ceil(in_flight), self.load.manners),
        };
        let mut loops: FuturesUnordered<_> =
            (0..in_flight).map(|number| Loop::new(self, number, connections(number)).run()).collect();
        let mut samples = Samples::default();
        while let Some(ended) = loops.next().await {
            samples.merge(ended?);
        }
        samples.window = self.window.to.min(Instant::now()).saturating_duration_since(self.window.from);
        samples.longest_silence = self.silence.longest();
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

struct Loop<'a> {
    run: Run<'a>,
    client: LoopClient<'a>,
    batch: u64,
    /// The body of a submission, which is the same in every round.
    submission: Vec<u8>,
    samples: Samples,
    number: usize,
}

impl<'a> Loop<'a> {
    fn new(run: Run<'a>, number: usize, connections: Connections) -> Self {
        let batch = u64::from(run.load.batch);
        let options = SendOptions {
            receiver: run.load.mode.receiver(number),
            keys: run.load.keys,
            local: run.load.local,
            answer_timeout: run.load.answer_timeout,
        };
        Self {
            run,
            client: LoopClient::new(run.target, options, connections),
            batch,
            submission: run.requests.submission(batch, run.load.payload),
            samples: Samples::default(),
            number,
        }
    }

    async fn run(mut self) -> Result<Samples, LoadError> {
        match self.run.load.mode {
            Mode::Submit => self.repeat_submit().await?,
            Mode::Life { take_next: false } => self.repeat_life().await?,
            Mode::Life { take_next: true } => self.repeat_life_taking_next().await?,
            Mode::Read { .. } | Mode::Page | Mode::Stats => self.repeat_read().await?,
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
    async fn repeat_life(&mut self) -> Result<(), LoadError> {
        while !self.run.is_over() {
            let began = Instant::now();
            self.submit(0).await?;
            let claim = self.run.requests.claim(self.batch).to_string();
            let begun = self.now();
            let claimed: ClaimAnswer = self.post("/v1/claim", claim.as_bytes(), 0).await?;
            self.samples.granted.extend(claimed.jobs.iter().map(|granted| granted.job.id.0));
            for granted in &claimed.jobs {
                granted.lease.inspect(|lease| self.note(granted.job.id, begun, Ask::Grant(*lease)));
            }
            self.finish(&claimed.jobs, false).await?;
            self.samples.round(self.run.window, began);
        }
        Ok(())
    }

    /// Sends two requests per round: submit, and a combined finish and claim.
    async fn repeat_life_taking_next(&mut self) -> Result<(), LoadError> {
        let mut held = Vec::new();
        while !self.run.is_over() {
            let began = Instant::now();
            self.submit(0).await?;
            held = self.finish(&held, true).await?;
            self.samples.round(self.run.window, began);
        }
        self.finish(&held, false).await.map(drop)
    }

    async fn repeat_read(&mut self) -> Result<(), LoadError> {
        let mut round = self.number;
        while !self.run.is_over() {
            let (path, jobs) = match self.run.load.mode {
                Mode::Page => requests::page_path(),
                Mode::Stats => requests::stats_path(),
                Mode::Submit | Mode::Life { .. } | Mode::Read { .. } => self.run.requests.read_path(round, self.batch),
            };
            round = round.wrapping_add(7919);
            let sent = Instant::now();
            let body = self.client.read(&path).await?;
            self.run.silence.answer_arrived(Instant::now(), self.run.window);
            self.samples.request(self.run.window, sent, jobs);
            requests::check_read(&body, jobs)?;
        }
        Ok(())
    }

    /// Returns the witness's current timestamp, or 0 if there is no witness.
    fn now(&self) -> u64 {
        self.run.witness.map_or(0, Witness::now)
    }

    fn note(&self, job: JobId, begun: u64, ask: Ask) {
        self.run.witness.inspect(|witness| witness.note(job, begun, ask));
    }

    /// Submits jobs and adds `counted` to the job total. Pass 0 if jobs are counted when they finish.
    async fn submit(&mut self, counted: u64) -> Result<(), LoadError> {
        let (sent, begun) = (Instant::now(), self.now());
        let body = self.client.post("/v1/jobs", &self.submission).await?;
        self.run.silence.answer_arrived(Instant::now(), self.run.window);
        self.samples.request(self.run.window, sent, counted);
        for result in decode::<SubmitAnswer>(&body)?.results {
            let id = requests::submitted_id(result)?;
            self.samples.submitted.push(id);
            self.note(JobId(id), begun, Ask::Submit);
        }
        self.run.stop.count_submitted(self.batch);
        Ok(())
    }

    /// Finishes jobs with success. With `take_next`, claims in the same request and returns the claimed jobs.
    async fn finish(&mut self, held: &[ClaimedJob], take_next: bool) -> Result<Vec<ClaimedJob>, LoadError> {
        let items: Vec<_> = held
            .iter()
            .filter_map(|held| Some((held.job.id, held.lease?)))
            .map(|(job, lease)| json!({ "job": job, "lease": lease, "do": "finish", "outcome": "success", "exit_code": 0 }))
            .collect();
        if items.is_empty() && !take_next {
            return Ok(Vec::new());
        }
        let finished = items.len() as u64;
        let mut request = json!({ "items": items });
        if take_next {
            request["claim"] = self.run.requests.claim(self.batch);
        }
        let begun = self.now();
        let answer: LeasesAnswer = self.post("/v1/leases", request.to_string().as_bytes(), finished).await?;
        for (held, result) in held.iter().zip(answer.results) {
            match result.error {
                None => {
                    self.samples.finished.push(held.job.id.0);
                    held.lease.inspect(|lease| self.note(held.job.id, begun, Ask::End(*lease, How::Success)));
                }
                Some(error) => return Err(LoadError::Refused(error)),
            }
        }
        self.samples.granted.extend(answer.jobs.iter().map(|granted| granted.job.id.0));
        Ok(answer.jobs)
    }

    async fn post<T: DeserializeOwned>(&mut self, path: &str, body: &[u8], jobs: u64) -> Result<T, LoadError> {
        let sent = Instant::now();
        let answer = self.client.post(path, body).await?;
        self.run.silence.answer_arrived(Instant::now(), self.run.window);
        self.samples.request(self.run.window, sent, jobs);
        decode(&answer)
    }
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, LoadError> {
    serde_json::from_slice(body).map_err(|error| LoadError::Invalid(format!("an answer of another shape: {error}")))
}

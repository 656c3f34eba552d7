//! Benchmark results and the conditions under which they were measured.

use serde::Serialize;
use serde_json::json;

use super::args::LoadArgs;
use crate::{
    context::CliContext,
    error::CliError,
    loadgen::{Samples, TargetCluster, Workload, percentile},
};

const HEADINGS: [&str; 13] = [
    "in flight",
    "requests/s",
    "jobs/s",
    "p50 ms",
    "p99 ms",
    "max ms",
    "life p50",
    "life p99",
    "silence ms",
    "repeats",
    "acknowledged",
    "missing",
    "client cores",
];

/// The conditions of a run, which are required to interpret the results.
#[derive(Debug, Serialize)]
pub struct RunConditions {
    pub mode: &'static str,
    pub version: String,
    pub nodes: Vec<String>,
    /// The guarantee of every acknowledgment (docs/about/guarantees.md, P1).
    pub durability: &'static str,
    pub cores: usize,
    pub batch: u32,
    pub payload_bytes: usize,
    pub live_jobs: u64,
    pub connections: Option<usize>,
    pub waiting_claims: u64,
    pub waiting_jobs: u64,
    pub idempotency_keys: bool,
    /// The flags that make the load resemble other HTTP clients.
    #[serde(rename = "manners")]
    pub client_flags: Vec<&'static str>,
    /// The duration of each run, or `None` if a run stops after `total_jobs`.
    pub seconds: Option<f64>,
    pub total_jobs: Option<u64>,
    pub warm_up_seconds: f64,
}

impl RunConditions {
    pub fn new(mode: Workload, args: &LoadArgs, target: &TargetCluster) -> Self {
        let client_flags = [
            ("--random-keys", args.random_keys),
            ("--usual-headers", args.usual_headers),
            ("--http2", args.http2),
            ("--reconnect", args.reconnect),
        ];

        Self {
            mode: mode.name(),
            version: target.version.clone(),
            nodes: target.members.clone(),
            durability: "fsync on a majority before the acknowledgement",
            cores: std::thread::available_parallelism().map_or(0, usize::from),
            batch: args.batch,
            payload_bytes: args.payload,
            live_jobs: args.live,
            connections: args.connections,
            waiting_claims: args.waiting.waiting_claims,
            waiting_jobs: args.waiting.waiting_jobs,
            idempotency_keys: !args.without_keys,
            client_flags: client_flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect(),
            seconds: args.total.is_none().then_some(args.duration.as_secs_f64()),
            total_jobs: args.total,
            warm_up_seconds: args.warm_up.as_secs_f64(),
        }
    }

    fn describe(&self) -> String {
        let Self { mode, version, durability, cores, batch, payload_bytes, live_jobs, .. } = self;
        let length = match self.seconds {
            Some(seconds) => format!("{seconds} s after {} s", self.warm_up_seconds),
            None => format!("{} jobs", self.total_jobs.unwrap_or(0)),
        };
        let load = format!("{batch} jobs a request, {payload_bytes} bytes each, {length}");

        let connections = self.connections.map_or_default(|number| format!("{number} connections, "));
        let waiting = format!("{} claims and {} requests for jobs", self.waiting_claims, self.waiting_jobs);
        let background = format!("{connections}{waiting} waiting beside, {live_jobs} other live jobs");

        let keys = if self.idempotency_keys { "on" } else { "off" };
        let flags: String = self.client_flags.iter().map(|flag| format!(", {flag}")).collect();
        let cluster = format!("{} nodes, {cores} cores, {durability}", self.nodes.len());

        format!("{mode}: {load}, {background}, keys {keys}{flags}; {cluster}; raftq {version}")
    }
}

/// The results of one run.
#[derive(Debug, Serialize)]
pub struct RunReport {
    pub in_flight: usize,
    pub requests_per_s: f64,
    pub jobs_per_s: f64,
    /// The latency of one request.
    pub p50_ms: Option<f64>,
    pub p99_ms: Option<f64>,
    pub max_ms: Option<f64>,
    /// The time from a job's submission to its finish, if that takes several requests.
    pub life_p50_ms: Option<f64>,
    pub life_p99_ms: Option<f64>,
    pub longest_silence_ms: f64,
    /// The number of retries caused by a missing response, a missing leader or a leader change.
    pub repeats: u64,
    pub acknowledged: usize,
    /// The number of acknowledged jobs that could not be read back after the run.
    pub missing: u64,
    /// How many cores the load generator itself used.
    pub client_cores: f64,
}

impl RunReport {
    pub fn new(in_flight: usize, args: &LoadArgs, samples: Samples, missing: u64) -> Self {
        let seconds = samples.window.as_secs_f64();
        let total_seconds = (args.warm_up + samples.window).as_secs_f64();
        Self {
            in_flight,
            requests_per_s: (samples.requests as f64 / seconds).round(),
            jobs_per_s: (samples.jobs as f64 / seconds).round(),
            p50_ms: percentile(&samples.latencies, 0.5),
            p99_ms: percentile(&samples.latencies, 0.99),
            max_ms: percentile(&samples.latencies, 1.0),
            life_p50_ms: percentile(&samples.rounds, 0.5),
            life_p99_ms: percentile(&samples.rounds, 0.99),
            longest_silence_ms: samples.longest_silence.as_secs_f64() * 1000.0,
            repeats: samples.repeats,
            acknowledged: samples.submitted.len(),
            missing,
            client_cores: (samples.client_cpu.as_secs_f64() / total_seconds * 100.0).round() / 100.0,
        }
    }

    fn row(&self) -> Vec<String> {
        let ms = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |value| format!("{value:.2}"));
        vec![
            self.in_flight.to_string(),
            format!("{:.0}", self.requests_per_s),
            format!("{:.0}", self.jobs_per_s),
            ms(self.p50_ms),
            ms(self.p99_ms),
            ms(self.max_ms),
            ms(self.life_p50_ms),
            ms(self.life_p99_ms),
            format!("{:.0}", self.longest_silence_ms),
            self.repeats.to_string(),
            self.acknowledged.to_string(),
            self.missing.to_string(),
            format!("{:.2}", self.client_cores),
        ]
    }
}

pub fn print(context: &CliContext, conditions: &RunConditions, reports: &[RunReport]) -> Result<(), CliError> {
    if context.output.is_json() {
        return Ok(context.output.json(&json!({ "conditions": conditions, "runs": reports }))?);
    }
    context.output.note(&conditions.describe());
    let rows: Vec<Vec<String>> = reports.iter().map(RunReport::row).collect();
    Ok(context.output.rows(&HEADINGS, &rows)?)
}

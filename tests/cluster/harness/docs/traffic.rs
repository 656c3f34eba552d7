//! Generates background load during a procedure, and verifies every job afterward.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
    sync::{Arc, Mutex},
};

use serde_json::{Value, json};

use crate::harness::{Call, Client, Cluster, HttpResponse, Load, SETTLE, eventually};

/// No worker serves this queue, so its jobs must still be queued at the end.
const UNCLAIMED_QUEUE: &str = "kept";
/// Most jobs stay queued. The worker and the leader's pool run the rest.
const MIXED: &[&str] = &[UNCLAIMED_QUEUE, UNCLAIMED_QUEUE, "remote", UNCLAIMED_QUEUE, UNCLAIMED_QUEUE, "default"];
const RUNNABLE: &[&str] = &["remote", "default"];
/// The number of jobs that are acknowledged before a procedure starts, so that even a quick procedure has jobs to lose.
const MIN_ACKNOWLEDGED: usize = 20;

/// The responses that the client has received.
#[derive(Default)]
struct Answers {
    /// The queue of each acknowledged job.
    acknowledged: BTreeMap<u64, &'static str>,
    /// The error codes of rejected submissions.
    refused: BTreeSet<String>,
}

/// A client that submits jobs sequentially, each with an idempotency key.
pub struct Traffic {
    load: Load,
    answers: Arc<Mutex<Answers>>,
    runs: PathBuf,
}

impl Traffic {
    pub fn start(cluster: &Cluster) -> Self {
        Self::of(cluster, MIXED)
    }

    /// Starts traffic in which every job runs.
    pub fn of_runnable_jobs(cluster: &Cluster) -> Self {
        Self::of(cluster, RUNNABLE)
    }

    fn of(cluster: &Cluster, queues: &'static [&'static str]) -> Self {
        let client = cluster.client();
        let runs = cluster.directory().join("runs");
        let answers = Arc::<Mutex<Answers>>::default();
        let known = Arc::clone(&answers);
        let file = runs.clone();
        let mut queues = queues.iter().copied().cycle();

        let load = Load::start(move || {
            let queue = queues.next().expect("it has no end");
            let script = format!("sleep 0.1; echo $RAFTQ_JOB_ID $RAFTQ_LEASE >> '{}'", file.display());
            let spec = json!({"name": "traffic", "queue": queue, "argv": ["sh", "-c", script]});
            let response = retry_until_definite(&client, &client.keyed(Call::post("/v1/jobs", &spec)));
            known.lock().expect("no holder of this lock panics").note(queue, &response);
        });

        let traffic = Self { load, answers, runs };
        traffic.wait_for_acknowledged(MIN_ACKNOWLEDGED);
        traffic
    }

    fn wait_for_acknowledged(&self, count: usize) {
        eventually("jobs are accepted", SETTLE, || (self.acknowledged().len() >= count).then_some(()));
    }

    /// Waits until more jobs have been accepted.
    pub fn wait_for_progress(&self) {
        self.load.wait_for_progress();
        self.wait_for_acknowledged(self.acknowledged().len() + 10);
    }

    /// Returns the jobs that have been acknowledged so far.
    pub fn acknowledged(&self) -> Vec<u64> {
        self.answers.lock().expect("no holder of this lock panics").acknowledged.keys().copied().collect()
    }

    /// Waits until a submission is rejected with `code`.
    pub fn wait_for_rejection(&self, code: &str) {
        let refused = || self.answers.lock().expect("no holder of this lock panics").refused.contains(code);
        eventually(&format!("submissions are refused as {code}"), SETTLE, || refused().then_some(()));
    }

    /// Stops submitting, waits until all runnable jobs have finished, and collects the results.
    pub fn finish(self, cluster: &Cluster) -> TrafficReport {
        self.load.end();
        let client = cluster.client();
        eventually("all jobs have run", SETTLE * 3, || {
            let live = "status=queued,delayed,blocked,reserved,running,canceling&name=traffic&fields=id";
            let is_done = |queue: &&str| client.list(&format!("{live}&queue={queue}")).is_empty();
            RUNNABLE.iter().all(is_done).then_some(())
        });

        let jobs = client.list("name=traffic&fields=id,status,lost,attempts");
        let mut runs = BTreeMap::<u64, Vec<String>>::new();
        for line in fs::read_to_string(&self.runs).unwrap_or_default().lines() {
            let (job, lease) = line.split_once(' ').expect("both are there");
            runs.entry(job.parse().expect("an id")).or_default().push(lease.to_owned());
        }

        let jobs = jobs.into_iter().map(|job| (job["id"].as_u64().expect("an id"), job)).collect();
        let answers = std::mem::take(&mut *self.answers.lock().expect("no holder of this lock panics"));
        TrafficReport { answers, jobs, runs }
    }
}

impl Answers {
    fn note(&mut self, queue: &'static str, response: &Value) {
        if let Some(id) = response["results"][0]["id"].as_u64() {
            self.acknowledged.insert(id, queue);
        } else {
            self.refused.insert(response["error"]["code"].as_str().expect("a code").to_owned());
        }
    }
}

/// Retries the request with the same idempotency key until its outcome is known, even through a long outage.
fn retry_until_definite(client: &Client, call: &Call) -> Value {
    let attempt = || client.attempt(call).ok().filter(HttpResponse::is_definite);
    eventually("a definite answer", SETTLE * 5, attempt).body
}

/// The client's responses, the cluster's job records and the observed runs.
pub struct TrafficReport {
    answers: Answers,
    jobs: BTreeMap<u64, Value>,
    /// The leases under which each job has run.
    runs: BTreeMap<u64, Vec<String>>,
}

/// The run limit if no job can be interrupted.
pub fn once(_: &Value) -> usize {
    1
}

/// The run limit if machines fail: one additional run for each lost attempt.
pub fn again_after_a_loss(job: &Value) -> usize {
    1 + job["lost"].as_u64().map_or(0, |lost| usize::try_from(lost).expect("a small number"))
}

impl TrafficReport {
    /// Excludes acknowledged jobs that were lost. The documentation must warn about such a loss.
    pub fn without(mut self, lost: &[u64]) -> Self {
        self.answers.acknowledged.retain(|id, _| !lost.contains(id));
        self
    }

    pub fn acknowledged(&self) -> Vec<u64> {
        self.answers.acknowledged.keys().copied().collect()
    }

    /// Returns the acknowledged jobs that are missing from the cluster.
    pub fn missing(&self) -> Vec<u64> {
        self.answers.acknowledged.keys().filter(|id| !self.jobs.contains_key(id)).copied().collect()
    }

    /// Checks that submissions failed with exactly the codes in `refusals`, that the cluster has exactly the
    /// acknowledged jobs, and that no job ran more often than `max_runs` allows.
    #[track_caller]
    pub fn assert_consistent(&self, refusals: &[&str], max_runs: impl Fn(&Value) -> usize) {
        assert!(self.answers.refused.iter().eq(refusals), "refused as {:?}", self.answers.refused);
        assert!(self.answers.acknowledged.len() >= MIN_ACKNOWLEDGED, "there was no load");
        assert!(self.missing().is_empty(), "acknowledged and lost: {:?}", self.missing());
        for (id, job) in &self.jobs {
            let queue = self.answers.acknowledged.get(id).unwrap_or_else(|| panic!("never acknowledged: {job}"));
            let runs = self.runs.get(id).map_or(&[][..], Vec::as_slice);
            if *queue == UNCLAIMED_QUEUE {
                assert_eq!(job["status"], "queued", "{job} ran: {runs:?}");
                assert!(runs.is_empty(), "{job} ran: {runs:?}");
                continue;
            }

            assert_eq!(job["status"], "success", "{job}");
            let limit = max_runs(job);
            assert!((1..=limit).contains(&runs.len()), "{job} ran under these leases: {runs:?}");
            assert!(job["attempts"].as_u64() <= Some(limit as u64), "{job} was interrupted");
            assert_eq!(runs.iter().collect::<BTreeSet<_>>().len(), runs.len(), "{job} ran twice under one lease");
        }
    }
}

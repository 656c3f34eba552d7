//! Runs each scenario twice: once on a healthy cluster, and once with a leader failure halfway through.
//!
//! The first pass counts the scenario's calls. The second pass uses another queue in the same cluster, kills the leader
//! before the middle call, and must produce the same results. In both passes, calls rotate through the nodes.
//!
//! Independent scenarios share a cluster. In the second pass they run concurrently and meet at a barrier, so that one
//! leader failure affects all scenarios.

use std::{
    cell::Cell,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{
        Once,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::{
    client::{Call, Client, HttpResponse},
    cluster::Cluster,
    wait::eventually,
};

/// The deadline for an operation that is normally immediate, including time for an election.
const SOON: Duration = Duration::from_secs(20);

/// A client with a queue of its own, which checks every response.
pub struct Session<'a> {
    pub cluster: &'a Cluster,
    pub client: Client,
    /// The queue of this pass. The scenario acts as its worker, and the pool does not serve the queue.
    pub queue: String,
    calls: Cell<u32>,
    /// In the second pass, the index of the middle call and the barrier at which the scenarios meet.
    failover: Option<(u32, &'a FailoverBarrier)>,
}

/// A scenario's name and body. The name appears in queue names and failure messages.
pub type Scenario = (&'static str, fn(&Session));

/// Runs both passes of `body` on a three-node cluster.
pub fn scenario(body: fn(&Session)) {
    scenarios(&[("scenario", body)]);
}

/// Runs both passes of independent scenarios on one three-node cluster.
pub fn scenarios(all: &[Scenario]) {
    let cluster = Cluster::start();
    let count_calls = |(name, body): &Scenario| {
        println!("{name}");
        let calm = Session::new(&cluster, &format!("{name}-calm"));
        body(&calm);
        calm.calls.get()
    };
    let calls: Vec<u32> = all.iter().map(count_calls).collect();
    let failover = FailoverBarrier { pending: AtomicUsize::new(all.len()), kill: Once::new() };
    thread::scope(|scope| {
        for (&(name, body), calls) in all.iter().zip(calls) {
            let cluster = &cluster;
            let failover = &failover;
            let run = move || run_with_failover(cluster, name, body, calls / 2, failover);
            thread::Builder::new().name(name.to_owned()).spawn_scoped(scope, run).expect("a thread can be started");
        }
    });
}

fn run_with_failover(cluster: &Cluster, name: &str, body: fn(&Session), middle: u32, failover: &FailoverBarrier) {
    let queue = format!("{name}-disturbed");
    let session = Session { failover: Some((middle, failover)), ..Session::new(cluster, &queue) };
    let ended = catch_unwind(AssertUnwindSafe(|| body(&session)));
    // The scenario exited before the barrier, so the other scenarios must not wait for it.
    if session.calls.get() <= middle {
        failover.arrive();
    }
    ended.unwrap_or_else(|panic| resume_unwind(panic));
}

/// A barrier that kills the leader once all scenarios have arrived.
struct FailoverBarrier {
    pending: AtomicUsize,
    kill: Once,
}

impl FailoverBarrier {
    fn arrive(&self) {
        self.pending.fetch_sub(1, Ordering::Relaxed);
    }

    fn wait(&self, cluster: &Cluster) {
        self.arrive();
        let all_have_arrived = || (self.pending.load(Ordering::Relaxed) == 0).then_some(());
        eventually("all scenarios are halfway", SOON * 3, all_have_arrived);
        self.kill.call_once(|| cluster.leader().kill());
    }
}

impl<'a> Session<'a> {
    /// Creates a pass without a leader failure, for tests that inject their own faults.
    pub fn new(cluster: &'a Cluster, pass: &str) -> Self {
        Self { cluster, client: cluster.client(), queue: pass.to_owned(), calls: Cell::new(0), failover: None }
    }

    /// Returns whether the leader is killed in this pass, in which case short timers can expire between calls.
    pub fn is_disturbed(&self) -> bool {
        self.failover.is_some()
    }

    #[track_caller]
    pub fn call(&self, call: Call) -> HttpResponse {
        let count = self.calls.get();
        self.calls.set(count + 1);
        if let Some((_, failover)) = self.failover.filter(|(middle, _)| *middle == count) {
            failover.wait(self.cluster);
        }
        self.client.call(call)
    }

    #[track_caller]
    pub fn get(&self, path: &str) -> HttpResponse {
        self.call(Call::get(path))
    }

    #[track_caller]
    pub fn post(&self, path: &str, body: &Value) -> HttpResponse {
        self.call(Call::post(path, body))
    }

    #[track_caller]
    pub fn put(&self, path: &str, body: &Value) -> HttpResponse {
        self.call(Call::put(path, body))
    }

    /// Returns a spec with `ops` ops of a kind that only the scripted worker runs.
    pub fn task(&self, ops: usize) -> Value {
        json!({"queue": self.queue, "ops": vec![json!({"kind": "task"}); ops]})
    }

    /// Like [`Self::task`], with the additional fields in `more`.
    pub fn task_with(&self, ops: usize, more: Value) -> Value {
        merged(self.task(ops), more)
    }

    /// Submits specs and returns the result of each spec.
    #[track_caller]
    pub fn submit_all(&self, specs: &[Value]) -> Vec<Value> {
        let response = self.post("/v1/jobs", &json!({"jobs": specs})).ok();
        response["results"].as_array().expect("results in order").clone()
    }

    /// Submits a spec, asserts that the spec is accepted, and returns the job ID.
    #[track_caller]
    pub fn submit(&self, spec: &Value) -> u64 {
        let results = self.submit_all(std::slice::from_ref(spec));
        results[0]["id"].as_u64().unwrap_or_else(|| panic!("{spec} was refused: {}", results[0]))
    }

    #[track_caller]
    pub fn submit_each(&self, specs: &[Value]) -> Vec<u64> {
        let results = self.submit_all(specs);
        results.iter().map(|result| result["id"].as_u64().unwrap_or_else(|| panic!("refused: {result}"))).collect()
    }

    #[track_caller]
    pub fn job(&self, id: u64) -> Value {
        self.get(&format!("/v1/jobs/{id}")).ok()
    }

    #[track_caller]
    pub fn status(&self, id: u64) -> String {
        text(&self.job(id)["status"])
    }

    /// Returns the statuses of a job's ops.
    #[track_caller]
    pub fn op_statuses(&self, id: u64) -> Vec<String> {
        self.job(id)["ops"].as_array().expect("a job has ops").iter().map(|op| text(&op["status"])).collect()
    }

    /// Applies an action to a job and asserts that the action succeeds.
    #[track_caller]
    pub fn verb(&self, id: u64, verb: &str, body: Value) -> Value {
        self.try_verb(id, verb, body).ok()
    }

    #[track_caller]
    pub fn try_verb(&self, id: u64, verb: &str, body: Value) -> HttpResponse {
        self.post(&format!("/v1/jobs/{id}/{verb}"), &body)
    }

    /// Waits until the job has this status.
    #[track_caller]
    pub fn wait_status(&self, id: u64, status: &str) -> Value {
        let mut last_status = String::new();
        let deadline = Instant::now() + SOON;
        eventually(&format!("job {id} is {status}"), SOON * 2, || {
            let job = self.job(id);
            last_status = text(&job["status"]);
            assert!(Instant::now() < deadline, "job {id} is {last_status} and not {status}: {job}");
            (last_status == status).then_some(job)
        })
    }
}

/// Merges the fields of `more` into `base`, replacing existing fields.
pub fn merged(mut base: Value, more: Value) -> Value {
    let fields = base.as_object_mut().expect("specs are objects");
    fields.extend(more.as_object().expect("what is added is an object").clone());
    base
}

/// Returns the contents of a string, or the JSON form of any other value.
fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

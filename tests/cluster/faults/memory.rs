//! No request of any route exhausts a node's memory, even if the jobs together are larger than a request may load.
//!
//! The kernel limits each node's private memory to what the Helm chart allows, so a node that needs more aborts.

use std::{
    fs, io, thread,
    time::{Duration, Instant, SystemTime},
};

use raftq_api::endpoints::{self, Endpoint, Method, ROUTES, Route};
use serde_json::{Value, json};

use crate::harness::{Cluster, Node};

const MIB: u64 = 1 << 20;
const REQUEST_BYTES_MAX: u64 = 256 * MIB;
const JOB_BYTES: usize = 900_000;
const JOBS: u64 = 323;
/// As many jobs as fit into one request, and into one rerun.
const JOBS_PER_BODY: u64 = 17;
const JOBS_PER_RERUN: u64 = 37;
/// An edit stores each job again, and these exceed the limit if they are proposed together.
const JOBS_PER_EDIT: usize = 100;
const CONCURRENT_REQUESTS: usize = 10;
/// Ten requests that each add less than this cannot come near the chart's limit.
const HARMLESS_BYTES: u64 = 32 * MIB;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The job that depends on the group of large jobs.
const MERGE: u64 = JOBS + 1;

/// The allocators return freed memory at once, or a request could hide in what an earlier one has left. The kernel's
/// limit also counts reserved memory, so they reserve little.
const ALLOCATOR_VARIABLES: &str =
    "MIMALLOC_PURGE_DELAY=0 MIMALLOC_ARENA_RESERVE=64MiB MALLOC_TRIM_THRESHOLD_=8388608 MALLOC_MMAP_THRESHOLD_=2097152";
/// The largest requests keep a debug build busy for seconds, which must not cause an election.
const TIMER_VARIABLES: &str = "RAFTQ_ELECTION_MIN_MS=3000 RAFTQ_ELECTION_MAX_MS=4000 RAFTQ_POOL_TIMEOUT_MS=20000";

struct Request {
    method: Method,
    path: String,
    body: Vec<u8>,
}

/// Sends requests to the leader, and records those that add too much memory to any node.
struct Probe<'a> {
    cluster: &'a Cluster,
    leader: &'a Node,
    agent: ureq::Agent,
    excesses: Vec<String>,
}

impl Request {
    fn of<E: Endpoint>(endpoint: &E, query: &str, body: &Value) -> Self {
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        Self { method: E::ROUTE.method, path: format!("{}{query}", endpoint.path()), body }
    }

    /// Builds a request for the job with this ID, or for the group or schedule `large`. Any body is a large job.
    fn generic(route: &Route, job: u64) -> Self {
        let id = if route.path.starts_with("/v1/jobs/") { job.to_string() } else { "99".to_owned() };
        let path = route.path.replace("{id}", &id).replace("{name}", "large").replace(['{', '}'], "");
        // With an empty body, these routes would change the leader.
        let has_body = route.requires_body || (route.method == Method::Post && path.starts_with("/v1/cluster/"));
        Self { method: route.method, path, body: if has_body { large_job("").into_bytes() } else { Vec::new() } }
    }
}

impl Probe<'_> {
    /// Sends the request alone, and then ten times at once. Returns the first response.
    fn measure(&mut self, request: &Request) -> (u16, Value) {
        let (response, added) = self.measure_once(request);
        if added >= HARMLESS_BYTES {
            let ((), added) = added_memory(self.cluster, || {
                thread::scope(|scope| (0..CONCURRENT_REQUESTS).for_each(|_| _ = scope.spawn(|| self.send(request))));
            });
            println!("{:>5} MiB  ten at once", added / MIB);
        }
        response
    }

    fn measure_once(&mut self, request: &Request) -> ((u16, Value), u64) {
        let started = Instant::now();
        let ((status, text), added) = added_memory(self.cluster, || self.send(request));

        let body = String::from_utf8_lossy(&request.body[..request.body.len().min(70)]);
        let (method, path, time) = (request.method.as_str(), &request.path, started.elapsed());
        let line = format!("{:>5} MiB  {time:>8.0?}  {status} {method} {path:.70} {body}", added / MIB);
        println!("{line}");
        if added > REQUEST_BYTES_MAX {
            self.excesses.push(line);
        }
        ((status, serde_json::from_slice(&text).unwrap_or_default()), added)
    }

    #[track_caller]
    fn ok<E: Endpoint>(&mut self, endpoint: &E, query: &str, body: &Value) -> Value {
        let (status, response) = self.measure(&Request::of(endpoint, query, body));
        assert_eq!(status, 200, "{response}");
        response
    }

    /// Like [`Self::ok`], for a request that reads or stores all jobs, and is too slow to repeat.
    #[track_caller]
    fn ok_once<E: Endpoint>(&mut self, endpoint: &E, body: &Value) -> Value {
        let ((status, response), _) = self.measure_once(&Request::of(endpoint, "", body));
        assert_eq!(status, 200, "{response}");
        response
    }

    /// Returns the status and the start of the body. The rest is discarded, because a backup is large.
    fn send(&self, request: &Request) -> (u16, Vec<u8>) {
        let built = ureq::http::Request::builder()
            .method(request.method.as_str())
            .uri(format!("http://{}{}", self.leader.api, request.path))
            .header("content-type", "application/json")
            .header("raftq-timeout-ms", TIMEOUT.as_millis().to_string())
            .body(&request.body[..]);
        let response = self.agent.run(built.expect("the request is valid"));
        let response = response.unwrap_or_else(|error| panic!("{}: {error}", request.path));

        let status = response.status().as_u16();
        let mut start = Vec::new();
        if response.body().mime_type() != Some("text/event-stream") {
            let mut reader = response.into_body().into_reader();
            io::copy(&mut io::Read::take(&mut reader, MIB), &mut start).expect("the response is complete");
            io::copy(&mut reader, &mut io::sink()).expect("the response is complete");
        }
        (status, start)
    }

    /// Changes all large jobs with one request.
    #[track_caller]
    fn change_all(&mut self, mut request: Value) {
        request["select"] = json!({ "ids": all_ids() });
        assert_eq!(self.ok_once(&endpoints::ChangeJobs, &request)["changed"], JOBS, "{request}");
    }

    fn predict_all(&mut self, verb: &str) {
        let request = json!({ "do": verb, "select": { "group": "large" }, "dry_run": true });
        self.ok_once(&endpoints::ChangeJobs, &request);
    }

    fn send_generic_requests(&mut self, job: u64, is_included: impl Fn(&Route) -> bool) {
        // The table lists a route that deletes a thing before other routes that need it.
        let (deletions, others): (Vec<&Route>, _) = ROUTES.iter().partition(|route| route.method == Method::Delete);
        for route in others.into_iter().chain(deletions).filter(|route| is_included(route)) {
            let mut request = Request::generic(route, job);
            if *route == endpoints::WaitJob::ROUTE {
                request.path += "?timeout_ms=0";
            }
            let (status, response) = self.measure(&request);
            assert!(status < 500, "{}: {status} {response}", request.path);
        }
    }
}

/// Returns the result of `work`, and the most memory that it has added to one node until all nodes have applied it.
fn added_memory<T: Send>(cluster: &Cluster, work: impl FnOnce() -> T + Send) -> (T, u64) {
    let before: Vec<u64> = cluster.nodes.iter().map(resident_bytes).collect();
    let mut added = 0;
    thread::scope(|scope| {
        let working = scope.spawn(|| {
            let result = work();
            // A follower answers a read once it has applied every earlier write.
            cluster.nodes.iter().for_each(|node| _ = cluster.client_of(node).get("/v1/drain").ok());
            result
        });
        // Only root can reset the peak that the kernel records for a node.
        while !working.is_finished() {
            let growth = cluster.nodes.iter().zip(&before).map(|(node, old)| resident_bytes(node).saturating_sub(*old));
            added = growth.fold(added, u64::max);
            thread::park_timeout(Duration::from_millis(2));
        }
        (working.join().unwrap_or_else(|panic| panic!("{:?}", panic.downcast_ref::<String>())), added)
    })
}

fn resident_bytes(node: &Node) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", node.pid().expect("the node was started")));
    let status = status.expect("a child has a status until it is reaped");
    let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next()?.parse().ok());
    kib.map_or_else(|| panic!("node {} has exited", node.id), |kib: u64| kib << 10)
}

fn chart_limit_bytes() -> u64 {
    let values = include_str!("../../../packaging/helm/values.yaml");
    let limit = values.lines().find_map(|line| line.strip_prefix("  limits: { memory: ")?.strip_suffix("Gi }"));
    limit.and_then(|gib| gib.parse::<u64>().ok()).expect("the chart limits a node's memory") << 30
}

/// `fields` ends with a comma. The job is text, because a debug build takes long to encode it.
fn large_job(fields: &str) -> String {
    format!(r#"{{{fields} "kind": "x", "args": "{}"}}"#, "x".repeat(JOB_BYTES))
}

fn submission(jobs: impl Iterator<Item = String>) -> Request {
    let body = format!(r#"{{"jobs": [{}]}}"#, jobs.collect::<Vec<_>>().join(","));
    Request { body: body.into_bytes(), ..Request::of(&endpoints::SubmitJobs, "", &Value::Null) }
}

fn all_ids() -> Vec<u64> {
    (1..=JOBS).collect()
}

fn submit_large_jobs(probe: &mut Probe) {
    let job = |id| {
        large_job(&format!(r#""queue": "q", "name": "n", "groups": ["large"], "unique": "key-{id}", "retries": 0,"#))
    };
    for ids in all_ids().chunks(JOBS_PER_BODY as usize) {
        let ((status, response), _) = probe.measure_once(&submission(ids.iter().map(job)));
        assert_eq!((status, &response["results"][0]["id"]), (200, &json!(ids[0])), "{response}");
    }

    let merge =
        json!({ "queue": "merge", "kind": "x", "depends": [["group:large", ["success", "error", "canceled"]]] });
    probe.ok(&endpoints::SubmitJobs, "", &merge);
}

/// Sends the requests that select many jobs, which a generic request does not.
fn read_all_jobs(probe: &mut Probe) {
    let ids = all_ids().iter().map(u64::to_string).collect::<Vec<_>>().join(",");
    for query in [
        "group=large&limit=1000",
        "order=priority&limit=1000&fields=id,ops",
        "similar=1000",
        "words=absent",
        "filter=name%3D%22absent%22",
        &format!("ids={ids}&fields=id,name"),
    ] {
        probe.ok(&endpoints::ListJobs, &format!("?{query}"), &Value::Null);
    }
    probe.ok(&endpoints::SelectJobs, "?purpose=show&group=large", &Value::Null);

    let row = |id| json!({ "key": format!("key-{id}"), "is_unique_key": true });
    let rows: Vec<Value> = (1..=JOBS).map(row).collect();
    probe.ok(&endpoints::PlanRows("large".to_owned()), "", &json!({ "rows": rows }));
}

fn edit_large_jobs(probe: &mut Probe) {
    let edit = json!({ "do": "edit", "set": { "comment": "c" }, "select": { "ids": all_ids()[..JOBS_PER_EDIT] } });
    assert_eq!(probe.ok_once(&endpoints::ChangeJobs, &edit)["changed"], JOBS_PER_EDIT);
}

fn fail_all_jobs(probe: &mut Probe) {
    let claim = json!({ "worker": { "id": "w" }, "queues": ["q"], "max": 1000, "start": true, "lease_ms": 600_000 });
    probe.ok(&endpoints::Claim, "", &claim);
    let client = probe.cluster.client_of(probe.leader);
    while client.get("/v1/jobs?queue=q&status=queued&limit=1&fields=id").ok()["jobs"] != json!([]) {
        probe.send(&Request::of(&endpoints::Claim, "", &claim));
    }
    probe.send_generic_requests(MERGE, |route| route.method == Method::Get && route.path.starts_with("/v1/workers"));

    // The jobs were the first to be granted, in the order of their IDs.
    let failure = |id| json!({ "job": id, "lease": id, "do": "finish", "outcome": "failure", "exit_code": 1 });
    let items: Vec<Value> = (1..=JOBS).map(failure).collect();
    let response = probe.ok_once(&endpoints::UpdateLeases, &json!({ "items": items }));
    assert!(response["results"].as_array().expect("a list").iter().all(|result| result["ok"] == true), "{response}");
}

fn add_large_jobs(probe: &mut Probe) {
    let all = Request::of(&endpoints::RerunJobs, "", &json!({ "ids": all_ids() }));
    assert_eq!(probe.measure(&all).0, 413);

    probe.ok(&endpoints::RerunJobs, "", &json!({ "ids": all_ids()[..JOBS_PER_RERUN as usize] }));
    assert_eq!(probe.measure(&submission((0..JOBS_PER_BODY).map(|_| large_job("")))).0, 200);
}

fn backfill_large_schedule(probe: &mut Probe) {
    let spec: Value = serde_json::from_str(&large_job(r#""queue": "runs","#)).expect("JSON");
    let schedule = json!({ "cron": "* * * * *", "time_zone": "UTC", "paused": true, "spec": spec });
    probe.ok(&endpoints::AddSchedule("large".to_owned()), "", &schedule);

    let now_ms = SystemTime::UNIX_EPOCH.elapsed().expect("the clock is set").as_millis() as u64;
    let range = json!({ "from": now_ms - (JOBS + 1) * 60_000, "to": now_ms - 60_000 });
    let response = probe.ok_once(&endpoints::BackfillSchedule("large".to_owned()), &range);
    assert!(response["runs"][JOBS as usize - 1]["id"].is_u64(), "{response}");
}

#[test]
fn request_of_any_route_with_large_jobs_fits_in_memory() {
    let cluster = Cluster::builder().nodes(2).pool_size(0).configure();
    let prelude = format!("ulimit -d {}; export {ALLOCATOR_VARIABLES} {TIMER_VARIABLES}", chart_limit_bytes() >> 10);
    cluster.nodes.iter().for_each(|node| node.set_shell_prelude(&prelude));
    cluster.start_all();
    cluster.settle();
    cluster.wait_for_newest_level();

    let config =
        ureq::Agent::config_builder().http_status_as_error(false).proxy(None).timeout_global(Some(2 * TIMEOUT));
    let agent = config.build().new_agent();
    let probe = &mut Probe { cluster: &cluster, leader: cluster.leader(), agent, excesses: Vec::new() };
    let is_read = |route: &Route| route.method == Method::Get && *route != endpoints::Backup::ROUTE;

    // The jobs wait.
    submit_large_jobs(probe);
    probe.send_generic_requests(MERGE, is_read);
    read_all_jobs(probe);
    let same_keys: Vec<Value> = (1..=JOBS).map(|id| json!({ "kind": "x", "unique": format!("key-{id}") })).collect();
    probe.ok_once(&endpoints::SubmitJobs, &json!({ "jobs": same_keys }));
    probe.change_all(json!({ "do": "priority", "priority": 5 }));
    edit_large_jobs(probe);

    // The jobs have failed.
    fail_all_jobs(probe);
    probe.send_generic_requests(MERGE, is_read);
    probe.predict_all("retry");
    probe.change_all(json!({ "do": "retry" }));

    // The jobs have finished.
    probe.predict_all("cancel");
    probe.change_all(json!({ "do": "cancel" }));
    probe.change_all(json!({ "do": "retry" }));
    probe.change_all(json!({ "do": "cancel" }));
    read_all_jobs(probe);
    add_large_jobs(probe);
    probe.change_all(json!({ "do": "archive" }));
    probe.ok_once(&endpoints::DeleteJob(raftq_api::JobId(MERGE)), &Value::Null);
    probe.predict_all("delete");
    probe.ok_once(&endpoints::ChangeJobs, &json!({ "do": "delete", "select": { "ids": all_ids()[1..] } }));

    backfill_large_schedule(probe);
    probe.send_generic_requests(1, |_| true);
    assert_eq!(probe.excesses, [""; 0]);
}

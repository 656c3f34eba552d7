//! The number of jobs changes only how long a request takes, and at most in proportion.

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
};

use raftq_api::endpoints::{self, ROUTES, Route};
use raftq_core::query::read_budget::{self, BUDGET};
use raftq_raft::{Consistency, ReadAbandoned, ReadWork, StateView};

use super::*;
use crate::{http::request::read::abort_error, views::stepwise::Stepwise};

/// The number of jobs in a small graph, and in each request that builds a graph.
const SMALL: u64 = 300;
const ANY_OUTCOME: [&str; 3] = ["success", "error", "canceled"];

async fn local_view(cluster: &TestCluster) -> StateView {
    cluster.node(0).view(Consistency::Local, 0, Instant::now() + TEST_TIMEOUT).await.expect("the state is readable")
}

async fn claim(cluster: &TestCluster, queue: &str, max: u64) -> Vec<Value> {
    let request =
        json!({ "worker": { "id": "w" }, "queues": [queue], "start": true, "step_outcomes": true, "max": max });
    cluster.claim(&request.to_string()).await
}

/// The cursor with which a bulk action starts at the newest job.
fn newest_first() -> Value {
    json!(format!("0..{}", u64::MAX))
}

/// Returns the paths and bodies with which a route is measured.
fn requests_for(route: &Route, size: u64) -> Vec<(String, String)> {
    // The event stream never ends, and its events do not come from the state.
    let is_read = route.method == endpoints::Method::Get && route.path != "/v1/events";
    let bodies = match route.path {
        "/v1/jobs/bulk" => ["cancel", "retry", "delete", "hold"]
            .map(|verb| json!({ "do": verb, "select": { "group": "g" }, "dry_run": true }).to_string())
            .to_vec(),
        // The other changes either need a body or concern the cluster instead of its jobs.
        path if is_read || (path.starts_with("/v1/jobs/") && !route.requires_body) => vec![String::new()],
        _ => Vec::new(),
    };
    let ids = if route.path.contains("{id}") { vec![size, 1] } else { vec![1] };

    let mut requests = Vec::new();
    for id in ids {
        let path = route.path.replace("{id}", &id.to_string()).replace("{name}", "g").replace("{file}", "main.js");
        requests.extend(bodies.iter().map(|body| (path.clone(), body.clone())));
    }
    requests
}

/// Measures the routes on a graph whose first job has failed. `spec` receives a job's ID and the graph's size.
async fn measure_routes(size: u64, spec: fn(u64, u64) -> Value) -> BTreeMap<String, ReadWork> {
    let cluster = TestCluster::formed(1).await;
    for part in 0..size / SMALL {
        cluster.submit_all((1..=SMALL).map(|position| spec(part * SMALL + position, size))).await;
    }
    let lease = claim(&cluster, "default", 1).await[0]["lease"].number();
    cluster.finish(1, lease, json!({ "outcome": "failure", "fail_reason": "error", "retryable": false })).await;

    // Reads come first, while the graph is intact.
    let mut routes = ROUTES.to_vec();
    routes.sort_by_key(|route| route.method != endpoints::Method::Get);

    let view = local_view(&cluster).await;
    let mut work = BTreeMap::new();
    view.counters().take();
    for route in routes {
        let method: Method = route.method.as_str().parse().unwrap();
        for (number, (path, body)) in requests_for(&route, size).into_iter().enumerate() {
            let response = cluster.send(0, method.clone(), &path, &[], &body).await;
            let is_aborted = response.status.is_server_error() || response.status == StatusCode::PAYLOAD_TOO_LARGE;
            assert!(!is_aborted, "{path}: {}", response.text);
            work.insert(format!("{method} {} #{number}", route.path), view.counters().take());
        }
    }

    drop(view);
    cluster.end().await;
    work
}

async fn assert_linear_and_bounded(spec: fn(u64, u64) -> Value) {
    let small = measure_routes(SMALL, spec).await;
    let large = measure_routes(10 * SMALL, spec).await;
    assert!(large.values().any(|work| work.total > BUDGET), "the graph must exceed the budget");

    let mut violations = Vec::new();
    for (request, work) in large {
        let is_superlinear = work.total > 15 * small[&request].total.max(read_budget::ROW);
        // The last step of a reader can overdraw its budget.
        let holds_lock_too_long = work.longest_hold > BUDGET + BUDGET / 4;
        if is_superlinear || holds_lock_too_long {
            violations.push(format!("{request}: {:?}, then {work:?}", small[&request]));
        }
    }
    assert!(violations.is_empty(), "{violations:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_on_a_wide_graph_does_linear_work() {
    assert_linear_and_bounded(|id, size| {
        if id <= size / 3 {
            json!({ "kind": "x", "groups": ["g"] })
        } else {
            json!({ "kind": "x", "groups": [format!("own-{id}")], "depends": [["group:g", ["success"]]] })
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_on_a_chain_does_linear_work() {
    assert_linear_and_bounded(|id, _| match id {
        1 => json!({ "kind": "x", "groups": ["g"] }),
        // An ID can refer only to a job of an earlier request.
        _ if id % SMALL == 1 => json!({ "kind": "x", "groups": ["g"], "depends": [[id - 1, ["success"]]] }),
        _ => json!({ "kind": "x", "groups": ["g"], "depends": [[-1, ["success"]]] }),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_on_keyed_jobs_does_linear_work() {
    assert_linear_and_bounded(|_, _| json!({ "kind": "x", "groups": ["g"], "depends": [["group:g", []]] })).await;
}

/// Returns the work of canceling a group in three chunks, while other jobs wait for any outcome of the group.
async fn cancellation_work(cluster: &TestCluster, group: &str, waiters: usize) -> u64 {
    cluster.submit_all(vec![json!({ "kind": "x", "groups": [group] }); 2_001]).await;
    let waiter = |accept: &[&str]| json!({ "kind": "x", "depends": [[format!("group:{group}"), accept]] });
    cluster.submit_all([waiter(&[]), waiter(&ANY_OUTCOME)].into_iter().cycle().take(waiters)).await;

    let view = local_view(cluster).await;
    view.counters().take();
    let mut request = json!({ "do": "cancel", "select": { "group": group } });
    for _ in 0..3 {
        request["after"] = cluster.bulk(&request).await["next"].take();
    }
    let work = view.counters().take().total;

    assert_eq!(cluster.get(0, &format!("/v1/groups/{group}")).await.ok()["counts"]["canceled"], 2_001);
    work
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_cancel_of_group_does_not_visit_its_waiters_for_each_chunk() {
    let cluster = TestCluster::formed(1).await;

    let few = cancellation_work(&cluster, "few", 2).await;
    let many = cancellation_work(&cluster, "many", 1_000).await;

    assert!(many <= few + 1_000 * read_budget::JOB, "{few}, then {many}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn endless_reader_lets_writes_pass_and_stops_with_its_client_or_its_access() {
    let cluster = TestCluster::formed(1).await;
    let read_forever = |view: StateView| tokio::task::spawn_blocking(move || view.repeat(|_, _| Some(())));
    let mut view = local_view(&cluster).await;
    let client = view.abort_on_drop();
    let abandoned = read_forever(view);
    let view = local_view(&cluster).await.guarded(|state| (state.live_count() == 0).then_some(()).ok_or("revoked"));
    let unauthorized = read_forever(view);

    // The first job ends the second reader's access.
    cluster.submit(r#"{"kind": "x"}"#).await;
    drop(client);

    assert!(abandoned.await.expect_err("the read is aborted").into_panic().is::<ReadAbandoned>());
    let reason = unauthorized.await.expect_err("the read is aborted").into_panic();
    assert_eq!(reason.downcast_ref::<&str>(), Some(&"revoked"));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reader_that_never_releases_the_lock_is_aborted() {
    let cluster = TestCluster::formed(1).await;
    cluster.submit(r#"{"kind": "x"}"#).await;
    let view = local_view(&cluster).await.guarded(|_| Ok::<(), ()>(()));

    let keep_lock = || view.step(|state, _| while state.job(JobId(1)).is_some() {});
    let payload = catch_unwind(AssertUnwindSafe(keep_lock)).expect_err("the read is aborted");

    assert!(abort_error(payload).is_ok());

    // The node still accepts writes.
    drop(view);
    cluster.submit(r#"{"kind": "x"}"#).await;
    cluster.end().await;
}

/// Submits jobs that wait for older and for newer jobs. Only the waiting jobs are in the queue `served`.
async fn submit_follow_ups(cluster: &TestCluster, size: usize) -> Vec<u64> {
    let middle = size / 2;
    let spec = |position: usize| {
        let label = format!("j{position}");
        if position == middle {
            return json!({ "kind": "x", "as": label });
        }
        let awaited = if position < middle { (position + 2).min(middle) } else { position - 1 };
        json!({ "kind": "x", "as": label, "queue": "served", "depends": [[format!("@j{awaited}"), ANY_OUTCOME]] })
    };
    cluster.submit_all((0..size).map(spec)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_cancel_with_any_chunk_size_starts_no_selected_job() {
    let cluster = TestCluster::formed(1).await;

    for limit in 1..=12 {
        submit_follow_ups(&cluster, 12).await;
        let mut after = newest_first();
        let mut requests = 0;
        let mut changed = 0;

        while !after.is_null() {
            requests += 1;
            let key = format!("cancel-{limit}-{requests}");
            let body = json!({ "do": "cancel", "select": {}, "limit": limit, "after": after }).to_string();
            let response = cluster.post_with_key("/v1/jobs/bulk", &key, &body).await.ok();
            assert!(claim(&cluster, "served", 1).await.is_empty(), "chunks of {limit}");
            changed += response["changed"].number();
            after = response["next"].clone();

            // A job that appears meanwhile, as a workflow's continuation does, must not escape.
            if requests == 1 && !after.is_null() {
                cluster.submit(r#"{"kind": "x"}"#).await;
            }
        }

        assert_eq!(changed, 12 + u64::from(requests > 1), "chunks of {limit}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_cancel_of_many_ids_reports_each_job_once_even_if_retried() {
    let cluster = TestCluster::formed(1).await;
    let ids = submit_follow_ups(&cluster, 2_200).await;
    let request = json!({ "do": "cancel", "select": { "ids": ids } }).to_string();

    for attempt in ["first", "retry"] {
        let response = cluster.post_with_key("/v1/jobs/bulk", "cancel", &request).await.ok();

        assert_eq!(response["matched"], 2_200, "{attempt}");
        assert_eq!(response["changed"], 2_200, "{attempt}");
        assert_eq!(response["next"], Value::Null, "{attempt}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancel_of_workflows_predicts_their_shared_child_and_resumes_none() {
    let cluster = TestCluster::formed(1).await;
    let parents = cluster.submit_all(vec![json!({ "kind": "x", "queue": "served" }); 5]).await;
    let steps = json!([{ "name": "load", "type": "children", "jobs": [{ "kind": "x", "unique": "shared" }] }]);
    for (position, grant) in claim(&cluster, "served", 5).await.iter().enumerate() {
        // The first workflow keeps running while it waits.
        let action = if position == 0 { "record" } else { "suspend" };
        let item = json!({ "do": action, "steps": steps });
        cluster.call_lease(grant["job"]["id"].number(), grant["lease"].number(), item).await;
    }
    let child = parents[4] + 1;

    // The child is a dependent only of a selection that has all of its parents.
    for (ids, dependents) in [(&parents[1..], Value::Null), (&parents[..], json!([child]))] {
        let dry_run = cluster.bulk(&json!({ "do": "cancel", "select": { "ids": ids }, "dry_run": true })).await;
        assert_eq!(dry_run["dependents"], dependents);
    }

    // This chunk has only the child, and must take all of its parents along.
    let response = cluster.bulk(&json!({ "do": "cancel", "select": {}, "limit": 1, "after": newest_first() })).await;
    assert_eq!(response["changed"], 6);
    assert!(claim(&cluster, "served", 1).await.is_empty());
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kill_in_chunks_signals_a_running_parent_once() {
    let cluster = TestCluster::formed(1).await;
    let parent = cluster.submit(r#"{"kind": "x", "queue": "served"}"#).await;
    let lease = claim(&cluster, "served", 1).await[0]["lease"].number();
    let steps = json!([{ "name": "load", "type": "children", "jobs": [{ "kind": "x" }] }]);
    cluster.call_lease(parent, lease, json!({ "do": "record", "steps": steps })).await;
    let kill_chunk = |after: &Value| json!({ "do": "cancel", "kill": true, "select": {}, "limit": 1, "after": after });

    let first = cluster.bulk(&kill_chunk(&newest_first())).await;
    let second = cluster.bulk(&kill_chunk(&first["next"])).await;

    assert_eq!(first["changed"], 2, "{first}");
    assert_eq!(second["changed"], 0, "{second}");
    cluster.end().await;
}

//! The size of jobs and requests changes how many requests are needed, but not how much one request loads.

use raftq_core::query::read_budget::{BYTES_PER_UNIT, PAGE_BYTES};
use raftq_raft::Consistency;

use super::*;

/// Together, the jobs exceed both a page and a log entry.
const JOBS: u64 = 60;
const JOB_BYTES: usize = 900_000;

/// Returns the result of `request`, and checks that it has loaded at most one page of rows.
async fn within_page<T>(cluster: &TestCluster, request: impl Future<Output = T>) -> T {
    let view = cluster.node(0).view(Consistency::Local, 0, Instant::now() + TEST_TIMEOUT).await.expect("is readable");
    view.counters().take();
    let result = request.await;

    let loaded_bytes = view.counters().take().total * BYTES_PER_UNIT;
    assert!(loaded_bytes < PAGE_BYTES + PAGE_BYTES / 4, "loaded {loaded_bytes} bytes");
    result
}

/// Returns the pages of a query.
async fn pages(cluster: &TestCluster, query: &str) -> Vec<Value> {
    let mut pages = Vec::new();
    let mut path = query.to_owned();
    loop {
        let page = within_page(cluster, cluster.get(0, &path)).await.ok();
        let next = page["next"].as_str().map(|next| format!("{query}&after={next}"));
        pages.push(page);

        let Some(next) = next else { return pages };
        path = next;
    }
}

fn listed_ids(pages: &[Value]) -> Vec<u64> {
    pages.iter().flat_map(|page| page["jobs"].items()).map(|job| job["id"].number()).collect()
}

async fn assert_lists_page(cluster: &TestCluster, ids: &[u64]) {
    for query in ["order=id", "order=newest", "order=priority", "group=g", "name=n", "words=n"] {
        let mut listed = listed_ids(&pages(cluster, &format!("/v1/jobs?fields=id,name&{query}")).await);
        listed.sort_unstable();
        assert_eq!(listed, ids, "{query}");
    }

    let examples = pages(cluster, "/v1/jobs?fields=id,name&similar=1000").await;
    assert_eq!(listed_ids(&examples), ids);

    let selected = pages(cluster, "/v1/selection?purpose=show&group=g").await;
    assert_eq!(selected.iter().map(|page| page["ids"].items().len()).sum::<usize>(), ids.len());
}

async fn assert_ids_page_only_if_large(cluster: &TestCluster) {
    let large = pages(cluster, "/v1/jobs?fields=id,ops&ids=7,6,5,4,3,2,1,999").await;
    assert_eq!(large.len(), 2);
    assert_eq!(listed_ids(&large), [7, 6, 5, 4, 3, 2, 1, 999]);

    let all: Vec<String> = (1..=JOBS).map(|id| id.to_string()).collect();
    let small = cluster.get(0, &format!("/v1/jobs?fields=id,name&ids={}", all.join(","))).await.ok();
    assert_eq!((small["jobs"].items().len(), &small["next"]), (all.len(), &Value::Null));
}

async fn assert_rerun_is_rejected_unread(cluster: &TestCluster, ids: &[u64]) {
    for ids in [ids, &vec![1; ids.len()]] {
        for dry_run in [true, false] {
            let request = json!({ "ids": ids, "dry_run": dry_run });
            within_page(cluster, cluster.post_json("/v1/jobs/rerun", &request)).await.assert_error(413, "too_large");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_of_large_jobs_load_one_page_and_miss_no_job() {
    let cluster = TestCluster::formed(1).await;
    let spec = format!(r#"{{"kind": "x", "name": "n", "groups": ["g"], "body": "{}"}}"#, "x".repeat(JOB_BYTES));
    let mut ids = Vec::new();
    for _ in 0..JOBS {
        ids.push(cluster.submit(&spec).await);
    }

    assert_lists_page(&cluster, &ids).await;
    assert_ids_page_only_if_large(&cluster).await;
    assert_rerun_is_rejected_unread(&cluster, &ids).await;

    let mut request = json!({ "do": "delete", "select": { "group": "g" } });
    let first = within_page(&cluster, cluster.bulk(&request)).await;
    request["after"] = first["next"].clone();
    let second = cluster.bulk(&request).await;
    assert_eq!((first["changed"].number() + second["changed"].number(), &second["next"]), (JOBS, &Value::Null));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn request_with_too_many_values_or_log_lines_is_rejected() {
    let cluster = TestCluster::formed(1).await;
    let list = |element: &str, count: usize| vec![element; count].join(",");
    let objects = list("{}", 300_000);

    cluster.post(0, "/v1/jobs", &format!(r#"{{"ops": [{objects}]}}"#)).await.assert_error(413, "too_large");
    let registration = format!(r#"{{"metadata": {{"a": [{objects}]}}}}"#);
    cluster.put(0, "/v1/workers/w", &registration).await.assert_error(413, "too_large");

    let id = cluster.submit(&format!(r#"{{"kind": "x", "args": [{objects}]}}"#)).await;
    let lease = cluster.claim_and_start(id).await;
    let lines = list(r#"{"text":""}"#, 100_001);
    let touch = format!(r#"{{"items": [{{"job": {id}, "lease": {lease}, "do": "touch", "log": [{lines}]}}]}}"#);
    cluster.post(0, "/v1/leases", &touch).await.assert_invalid("items[0].log");

    let lines = list(r#"{"text":""}"#, 50_001);
    let touches = list(&format!(r#"{{"job": {id}, "lease": {lease}, "do": "touch", "log": [{lines}]}}"#), 2);
    cluster.post(0, "/v1/leases", &format!(r#"{{"items": [{touches}]}}"#)).await.assert_error(413, "too_large");
    cluster.end().await;
}

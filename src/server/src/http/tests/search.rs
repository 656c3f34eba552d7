//! GET /v1/jobs by name, queue and status, which uses the search index, and by priority.

use raftq_raft::{Consistency, StateView};
use raftq_types::{command::CancelHow, job::Status};

use super::*;
use crate::views::jobs::select::{IdCursor, JobSelector};

/// More jobs than one page examines, even after the first 500 are archived.
const JOBS: u64 = 5_000;

/// Pairs of a field and its required value.
type Conditions = &'static [(&'static str, &'static str)];

#[tokio::test(flavor = "multi_thread")]
async fn search_with_few_matches_needs_one_page() {
    let cluster = TestCluster::formed(1).await;
    fill_history(&cluster).await;
    submit_in_chunks(&cluster, (0..JOBS).map(|_| json!({ "kind": "x", "name": "live" })).collect()).await;
    let view = open_view(&cluster).await;

    for (selection, matches) in [
        (JobSelector { queue: Some("rare".into()), ..JobSelector::default() }, 5),
        (JobSelector { queue: Some("rare".into()), archived: true, ..JobSelector::default() }, 6),
        (JobSelector { name: Some("rare".into()), ..JobSelector::default() }, 7),
        (JobSelector { name: Some("missing".into()), ..JobSelector::default() }, 0),
        (JobSelector { statuses: [Status::Success].into(), ..JobSelector::default() }, 2),
    ] {
        for start in [IdCursor::After(JobId(0)), IdCursor::Before(JobId(u64::MAX))] {
            let page = selection.page(&view, start, 100, &[]);

            assert_eq!(page.jobs.len(), matches, "{selection:?} from {start:?}");
            assert_eq!(page.next, None, "{selection:?} from {start:?}");
        }
    }

    drop(view);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn search_before_and_after_changes_matches_scan() {
    let cluster = TestCluster::formed(1).await;
    fill_history(&cluster).await;
    assert_searches_match_scan(&cluster).await;

    cluster.propose(Command::Requeue { ids: vec![JobId(1), JobId(4_901)] }).await;
    cluster.propose(Command::Delete { ids: vec![JobId(701), JobId(4_001)] }).await;
    assert_searches_match_scan(&cluster).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn search_with_limited_token_reveals_no_other_jobs() {
    let cluster = SecuredCluster::start(1).await;
    for (queue, name) in [("build", "nightly"), ("build", "weekly"), ("prod", "nightly"), ("prod", "nightly")] {
        cluster.submit_as(&cluster.admin, &json!({ "kind": "x", "queue": queue, "name": name }).to_string()).await;
    }
    cluster.post_as(&cluster.admin, "/v1/jobs/3/cancel", "").await.ok();
    let reader = cluster.token("reader", &["read"], &["build"]).await;

    // Both names get a cursor, although only one name matches a hidden job.
    for (query, jobs, next) in [
        ("name=nightly", json!([{ "id": 1 }]), json!("1")),
        ("name=weekly", json!([{ "id": 2 }]), json!("2")),
        ("status=canceled", json!([]), Value::Null),
    ] {
        let page = cluster.get_as(&reader, &format!("/v1/jobs?{query}&limit=1&fields=id")).await.ok();

        assert_eq!(page["jobs"], jobs, "{query}");
        assert_eq!(page["next"], next, "{query}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn list_by_priority_merges_queues_across_pages() {
    let cluster = TestCluster::formed(1).await;
    let priority = |id: u64| id * 7 % 5;
    let spec = |id: u64| json!({ "kind": "x", "queue": format!("q{}", id % 13), "priority": priority(id) });
    cluster.submit_all((1..=200).map(spec)).await;

    let all_queues = list(&cluster, "order=priority&limit=17").await;
    let one_queue = list(&cluster, "order=priority&limit=3&queue=q4").await;

    let mut expected: Vec<u64> = (1..=200).collect();
    expected.sort_by_key(|id| priority(*id));
    assert_eq!(ids(&all_queues), expected);
    expected.retain(|id| id % 13 == 4);
    assert_eq!(ids(&one_queue), expected);
    cluster.end().await;
}

/// Submits jobs, of which every 1,000th is in the queue `rare` and every 700th is named `rare`, starting with job 1.
/// The last job is also in that queue. Two jobs succeed, the last 99 stay live, and the rest are canceled. The first
/// 500 jobs are archived.
async fn fill_history(cluster: &TestCluster) {
    let spec = |id: u64| {
        let queue = if id % 1_000 == 1 || id == JOBS { "rare" } else { "common" };
        let name = if id % 700 == 1 { "rare".to_owned() } else { format!("name{}", id % 20) };
        json!({ "kind": "x", "queue": queue, "name": name })
    };
    submit_in_chunks(cluster, (1..=JOBS).map(spec).collect()).await;

    let successes = [1_001, 4_500];
    for id in successes {
        cluster.run(id, success()).await;
    }

    let canceled: Vec<JobId> = (1..=JOBS - 99).filter(|id| !successes.contains(id)).map(JobId).collect();
    for ids in canceled.chunks(1_000) {
        cluster.propose(Command::Cancel { ids: ids.to_vec(), how: CancelHow::Waiting, reason: None }).await;
    }
    cluster.propose(Command::Archive { ids: (1..=500).map(JobId).collect() }).await;
}

async fn submit_in_chunks(cluster: &TestCluster, specs: Vec<Value>) {
    for jobs in specs.chunks(1_000) {
        cluster.submit_json(&json!({ "jobs": jobs })).await;
    }
}

/// Compares searches in both directions with the unfiltered list, which does not use the index.
async fn assert_searches_match_scan(cluster: &TestCluster) {
    let searches: [(Conditions, usize); 7] = [
        (&[("queue", "rare")], 2),
        (&[("name", "rare")], 2),
        (&[("name", "name3")], 64),
        (&[("status", "success")], 1),
        (&[("queue", "rare"), ("status", "canceled")], 1),
        (&[("name", "name3"), ("status", "queued")], 2),
        (&[("name", "name1"), ("queue", "common"), ("status", "canceled")], 100),
    ];

    for archived in [false, true] {
        let all = list(cluster, &format!("archived={archived}&limit=1000")).await;
        for (conditions, limit) in searches {
            let query: String = conditions.iter().map(|(field, value)| format!("{field}={value}&")).collect();
            let query = format!("{query}archived={archived}&limit={limit}");
            let is_match = |job: &&Value| conditions.iter().all(|(field, value)| job[*field] == *value);
            let mut expected = ids(all.iter().filter(is_match));
            assert!(!expected.is_empty(), "{query}");

            assert_eq!(ids(&list(cluster, &query).await), expected, "{query}");
            expected.reverse();
            assert_eq!(ids(&list(cluster, &format!("{query}&order=newest")).await), expected, "{query}, newest first");
        }
    }
}

/// Returns the jobs of all pages.
async fn list(cluster: &TestCluster, query: &str) -> Vec<Value> {
    let mut jobs = Vec::new();
    let mut after = String::new();
    loop {
        let page = cluster.get(0, &format!("/v1/jobs?fields=id,queue,name,status&{query}{after}")).await.ok();
        jobs.extend_from_slice(page["jobs"].items());

        let Some(next) = page["next"].as_str() else { return jobs };
        after = format!("&after={next}");
    }
}

fn ids<'a>(jobs: impl IntoIterator<Item = &'a Value>) -> Vec<u64> {
    jobs.into_iter().map(|job| job["id"].number()).collect()
}

async fn open_view(cluster: &TestCluster) -> StateView {
    let deadline = Instant::now() + TEST_TIMEOUT;
    cluster.node(0).view(Consistency::Linearizable, 0, deadline).await.expect("the node is the leader")
}

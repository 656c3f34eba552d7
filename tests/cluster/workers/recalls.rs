//! Tests of how `hold`, `cancel` and `pause` recall prefetched jobs from the pool and from `raftq worker`.

use serde_json::{Value, json};

use crate::harness::{Cluster, Process, SETTLE, Session, eventually};

/// Returns the prefetched job of the queue that would start last. Submits more short jobs if none is running.
fn last_prefetched(session: &Session, queue: &str) -> u64 {
    eventually("a job is prefetched", SETTLE, || {
        let running = list(session, queue, "running");
        if running.is_empty() {
            session.submit_each(&vec![json!({"queue": queue, "sleep": 0.002}); 200]);
        }
        running.iter().filter(|job| job["lease_phase"] == "prefetched").filter_map(|job| job["id"].as_u64()).max()
    })
}

fn list(session: &Session, queue: &str, status: &str) -> Vec<Value> {
    let page = session.get(&format!("/v1/jobs?queue={queue}&status={status}&fields=id,lease_phase,attempts")).ok();
    page["jobs"].as_array().expect("a list").clone()
}

/// A recall races with the job's start, so each verb is repeated until it wins.
fn check_recalls(session: &Session, queue: &str) {
    for (verb, status) in [("hold", "buried"), ("cancel", "canceled")] {
        eventually("a recalled job is returned", 2 * SETTLE, || {
            let id = last_prefetched(session, queue);
            let is_recalled = session.try_verb(id, verb, json!({})).body["job"]["status"] == "running";
            let job = eventually("the lease ends", SETTLE, || {
                Some(session.job(id)).filter(|job| job["status"] == "success" || job["status"] == status)
            });
            assert_eq!(job["attempts"], u64::from(job["status"] == "success"), "{job}");
            (is_recalled && job["status"] == status).then_some(())
        });
    }
    last_prefetched(session, queue);
    assert_eq!(Process::output(session.cluster, &["pause", queue]).0, Some(0));
    eventually("no job is leased", SETTLE, || list(session, queue, "running").is_empty().then_some(()));
    assert!(list(session, queue, "queued").iter().all(|job| job["attempts"] == 0));
}

#[test]
fn pool_returns_recalled_jobs_unstarted() {
    let cluster = Cluster::builder().nodes(1).pool_size(1).start();
    check_recalls(&Session::new(&cluster, "q"), "default");
}

#[test]
fn worker_returns_recalled_jobs_unstarted() {
    let cluster = Cluster::of_one();
    let _worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "1"]);
    check_recalls(&Session::new(&cluster, "q"), "remote");
}

#[test]
fn hold_and_cancel_of_prefetched_jobs_report_recall() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let ids = session.submit_each(&vec![session.task_with(1, json!({"groups": ["night"]})); 3]);
    assert_eq!(session.claim_with(json!({"max": 2, "prefetch": 2, "start": true})).len(), 2);

    let (code, note) = Process::stderr(&cluster, &["hold", &ids[0].to_string()]);
    assert_eq!(code, Some(0), "{note}");
    assert!(note.contains("is being recalled; it will be put on hold unless"), "{note}");

    let (code, note) = Process::stderr(&cluster, &["cancel", "-g", "night"]);
    assert_eq!(code, Some(0), "{note}");
    assert!(note.contains("still recalling 2 prefetched jobs"), "{note}");
    assert_eq!(ids.iter().map(|id| session.status(*id)).collect::<Vec<_>>(), ["running", "running", "canceled"]);
}

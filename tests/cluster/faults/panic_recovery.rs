//! A request that panics on every node must not stop any node, either immediately or after a restart.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::harness::{Cluster, SETTLE, Session, eventually, metrics::metric_or_zero};

/// The version that makes debug builds panic on changes to jobs in the queue `panics`.
const VERSION: &str = "1+panics";

#[test]
fn request_that_panics_on_all_nodes_is_rejected_without_crash() {
    let cluster = Cluster::builder().configure();
    cluster.nodes.iter().for_each(|node| node.set_shell_prelude(&format!("export RAFTQ_TEST_VERSION={VERSION}")));
    cluster.start_all();
    cluster.settle();
    for node in &cluster.nodes {
        let has_logged = || node.log().contains("all members run the same version").then_some(());
        eventually("the nodes know that they run the same version", SETTLE, has_logged);
    }

    let bad = Session::new(&cluster, "panics");
    let good = Session::new(&cluster, "other");
    let stuck = bad.submit(&bad.task(1));
    let free = good.submit(&good.task(1));
    let pids = || cluster.nodes.iter().map(|node| node.pid()).collect::<Vec<_>>();
    let before = pids();
    bad.try_verb(stuck, "cancel", json!({})).assert_error(400, "invalid");
    good.verb(free, "cancel", json!({}));
    assert_eq!(bad.status(stuck), "queued");
    assert_eq!(good.status(free), "canceled");
    for node in &cluster.nodes {
        let has_logged = || node.log().contains("all members skip it").then_some(());
        eventually("each node says what it has left out", Duration::from_secs(10), has_logged);
        assert!(node.log().contains(&format!("cancel, at job {stuck}")), "{}", node.log());
    }
    assert_eq!(pids(), before);

    assert!(bad.claim().is_none(), "nobody gets a job on which the queue fails");
    let put_off = || metric_or_zero(&cluster, cluster.leader(), "raftq_put_off");
    assert_eq!(put_off(), 1);
    assert!(metric_or_zero(&cluster, cluster.leader(), "raftq_left_out_index") > 0);
    let health = good.get("/v1/health").ok();
    let problems = health["problems"].as_array().unwrap();
    let fault = problems.iter().find(|problem| problem["code"] == "fault").unwrap_or_else(|| panic!("{health}"));
    assert!(fault["text"].as_str().is_some_and(|text| text.contains(&format!(": job {stuck}."))), "{health}");

    // Delays still expire while a job is deferred and other entries arrive continuously.
    let later = good.submit(&json!({ "queue": "other", "kind": "x", "delay_ms": 100 }));
    let path = format!("/v1/jobs/{later}");
    let until = Instant::now() + SETTLE;
    while good.get(&path).ok()["status"] == "delayed" {
        assert!(Instant::now() < until, "the delay does not end");
        good.put("/v1/limits/busy", &json!({ "max": 1 })).ok();
    }

    cluster.kill_all();
    // The next version does not panic on the entry, but must still skip it.
    cluster.nodes.iter().for_each(|node| node.set_program(None));
    cluster.heal();
    assert_eq!(bad.status(stuck), "queued");
    assert_eq!(good.status(free), "canceled");
    eventually("the new version can do it", SETTLE, || {
        (bad.try_verb(stuck, "cancel", json!({})).status == 200).then_some(())
    });
    eventually("nothing is put off any more", SETTLE, || (put_off() == 0).then_some(()));
}

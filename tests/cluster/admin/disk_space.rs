//! Tests that deleting jobs frees their disk space.

use std::time::Duration;

use serde_json::json;

use crate::harness::{Cluster, Session, eventually, table_bytes};

const SOON: Duration = Duration::from_secs(60);

#[test]
fn delete_frees_space_although_other_jobs_were_written_since() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let state = cluster.leader().data_dir().join("state");
    let bulk = |action: &str, queue: &str| {
        session.post("/v1/jobs/bulk", &json!({"do": action, "select": {"queue": queue}})).ok()
    };
    for requests_snapshot in [true, false] {
        session.submit_each(&vec![json!({"queue": "large", "kind": "task", "body": "x".repeat(32_000)}); 300]);
        bulk("cancel", "large");
        session.post("/v1/cluster/snapshot", &json!({})).ok();
        assert!(table_bytes(&state) > 9_000_000);
        session.submit_each(&vec![session.task(1); 200]);
        bulk("cancel", "q");

        bulk("delete", "large");
        if requests_snapshot {
            session.post("/v1/cluster/snapshot", &json!({})).ok();
        }
        eventually("the space is free", SOON, || (table_bytes(&state) < 1_000_000).then_some(()));
    }
    assert_eq!(session.client.list("queue=q&status=canceled").len(), 400);
}

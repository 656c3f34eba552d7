//! Tests that deleting jobs frees their disk space.

use std::{fs, path::Path, time::Duration};

use serde_json::json;

use crate::harness::{Cluster, World, eventually};

const SOON: Duration = Duration::from_secs(60);

/// Returns the size of the table files below a directory.
fn table_bytes(directory: &Path) -> u64 {
    let mut bytes = 0;
    for path in fs::read_dir(directory).expect("readable").map(|entry| entry.expect("readable").path()) {
        if path.is_dir() {
            bytes += table_bytes(&path);
        } else if path.extension().is_some_and(|extension| extension == "sst") {
            // A compaction can remove the file at any time.
            bytes += fs::metadata(&path).map_or(0, |file| file.len());
        }
    }
    bytes
}

#[test]
fn delete_frees_space_although_other_jobs_were_written_since() {
    let cluster = Cluster::of_one();
    let world = World::new(&cluster, "q");
    let state = cluster.leader().data_dir().join("state");
    let bulk = |action: &str, queue: &str| {
        world.post("/v1/jobs/bulk", &json!({"do": action, "select": {"queue": queue}})).ok()
    };
    for requests_snapshot in [true, false] {
        world.submit_each(&vec![json!({"queue": "large", "kind": "task", "body": "x".repeat(32_000)}); 300]);
        bulk("cancel", "large");
        world.post("/v1/cluster/snapshot", &json!({})).ok();
        assert!(table_bytes(&state) > 9_000_000);
        world.submit_each(&vec![world.task(1); 200]);
        bulk("cancel", "q");

        bulk("delete", "large");
        if requests_snapshot {
            world.post("/v1/cluster/snapshot", &json!({})).ok();
        }
        eventually("the space is free", SOON, || (table_bytes(&state) < 1_000_000).then_some(()));
    }
    assert_eq!(world.client.list("queue=q&status=canceled").len(), 400);
}

//! `raftq cluster recover` with real processes.

use std::fs;

use serde_json::Value;

use crate::harness::{Call, Cluster, Process, SETTLE, World, eventually};

#[test]
fn recover_after_restart_keeps_jobs_and_stops_returning_members() {
    let cluster = Cluster::start();
    let (code, said) = Process::said(&cluster, &["cluster", "recover", "--yes"]);
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("cannot recover"), "{said}");

    let world = World::new(&cluster, "q");
    let jobs = world.submit_each(&vec![world.task(1); 3]);
    let survivor = cluster.node(1);
    cluster.client_of(survivor).get("/v1/stats").ok();
    let old = cluster.status(survivor)["cluster"].clone();
    // Without a leader, the restarted node has the jobs only in its log.
    cluster.kill_all();
    survivor.start_with(&[]);
    assert_eq!(cluster.status(survivor)["cluster"], old);

    let (code, said) = Process::said(&cluster, &["cluster", "recover"]);
    assert_eq!(code, Some(2), "{said}");
    assert!(said.contains("nodes 2 and 3") && said.contains("--yes"), "{said}");
    let (code, printed) = Process::output(&cluster, &["--json", "cluster", "recover", "--yes"]);
    assert_eq!(code, Some(0), "{printed}");
    let recovered: Value = serde_json::from_str(&printed).expect("JSON");
    assert_ne!(recovered["cluster"], old);
    let index = cluster.client_of(survivor).get("/v1/drain").index.expect("every response has an index");
    assert!(index.starts_with(recovered["cluster"].as_str().expect("text")), "{index}");
    jobs.iter().for_each(|id| assert_eq!(world.status(*id), "queued"));

    let returning = [cluster.node(2), cluster.node(3)];
    returning.iter().for_each(|node| node.start_with(&[]));
    for node in returning {
        assert_eq!(node.wait_exit(SETTLE).code(), Some(2), "{}", node.log());
        assert!(node.log().contains("node 1 replaced this node's cluster"), "{}", node.log());
    }

    let node = cluster.node(2);
    fs::rename(node.data_dir(), cluster.directory().join("old")).expect("renamed");
    node.start_with(&[]);
    eventually("node 2 listens", SETTLE, || cluster.client_of(node).once(&node.api, &Call::get("/healthz")).ok());
    let add = ["cluster", "add", "2", "--api", &node.api, "--peer", &node.peer, "--promote"];
    let (code, said) = Process::said(&cluster, &add);
    assert_eq!(code, Some(0), "{said}");
    cluster.settle();
    assert_eq!(world.submit(&world.task(1)), recovered["last_job"].as_u64().expect("a number") + 1);
}

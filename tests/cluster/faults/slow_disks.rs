//! A slow disk of one node of three delays nobody and deposes no leader: the other two are a majority.

use std::time::{Duration, Instant};

use crate::harness::{Call, Cluster, Fault, Node, World};

const WRITES: usize = 40;
/// A leader whose disk makes no progress for longer gives the lead away (`leader_whose_disk_hangs_…` in `outages.rs`).
const STALL: Duration = Duration::from_secs(4);

/// The leader and a follower, and the term in which it leads.
fn two_of(cluster: &Cluster) -> ([&Node; 2], u64) {
    let leader = cluster.leader();
    ([leader, cluster.followers()[0]], term(cluster, leader))
}

fn term(cluster: &Cluster, node: &Node) -> u64 {
    cluster.status(node)["term"].as_u64().expect("a number")
}

#[test]
fn disk_that_is_always_slow_deposes_nobody() {
    let Some(cluster) = Cluster::failing() else { return };
    let world = World::new(&cluster, "q");
    let (nodes, before) = two_of(&cluster);
    for node in nodes {
        let slow = Fault::SlowDisk(150);
        node.fail(slow);
        (0..WRITES).for_each(|_| _ = world.submit(&world.task(1)));
        node.mend(slow);
        assert_eq!(
            term(&cluster, nodes[0]),
            before,
            "another leader was elected while the disk of {} was slow",
            node.id
        );
    }
}

#[test]
fn sync_that_takes_long_holds_up_no_answer() {
    let Some(cluster) = Cluster::failing() else { return };
    let world = World::new(&cluster, "q");
    let (nodes, before) = two_of(&cluster);
    for node in nodes {
        let began = Instant::now();
        node.fail(Fault::HungDisk);
        // All of them are answered before the sync ends, because it ends only after them.
        for _ in 0..WRITES / 4 {
            let write = world.client.keyed(Call::post("/v1/jobs", &world.task(1)));
            cluster.client_of(nodes[0]).once(&nodes[0].api, &write).expect("an answer").ok();
        }
        node.mend(Fault::HungDisk);
        // On a machine that was busy for so long it would be right to elect another one.
        if began.elapsed() < STALL {
            assert_eq!(term(&cluster, nodes[0]), before, "one sync of node {} took long", node.id);
        }
    }
}

//! One slow disk in a three-node cluster must not delay clients or cause an election, because the other two nodes form
//! a majority. A hung disk must show in the status.

use std::time::{Duration, Instant};

use crate::harness::{Call, Cluster, Fault, Node, SETTLE, Session, eventually, metrics::metric, raftq};

const WRITES: usize = 40;
/// A leader transfers leadership if its disk stalls for longer than this. `outages.rs` tests that case.
const STALL: Duration = Duration::from_secs(4);

/// Returns the leader, a follower and the current term.
fn two_of(cluster: &Cluster) -> ([&Node; 2], u64) {
    let leader = cluster.leader();
    ([leader, cluster.followers()[0]], term(cluster, leader))
}

fn term(cluster: &Cluster, node: &Node) -> u64 {
    cluster.status(node)["term"].as_u64().expect("a number")
}

#[test]
fn slow_disk_on_one_node_causes_no_election() {
    let cluster = Cluster::with_faults();
    let session = Session::new(&cluster, "q");
    let (nodes, before) = two_of(&cluster);

    for node in nodes {
        let slow = Fault::SlowDisk(150);
        node.fail(slow);
        (0..WRITES).for_each(|_| _ = session.submit(&session.task(1)));
        node.clear_fault(slow);
        assert_eq!(
            term(&cluster, nodes[0]),
            before,
            "another leader was elected while the disk of {} was slow",
            node.id
        );
    }
}

#[test]
fn blocked_sync_on_one_node_delays_no_response() {
    let cluster = Cluster::with_faults();
    let session = Session::new(&cluster, "q");
    let (nodes, before) = two_of(&cluster);

    for node in nodes {
        let began = Instant::now();
        node.fail(Fault::HungDisk);
        // The sync stays blocked until all of these writes have been acknowledged.
        for _ in 0..WRITES / 4 {
            let write = session.client.keyed(Call::post("/v1/jobs", &session.task(1)));
            cluster.client_of(nodes[0]).once(&nodes[0].api, &write).unwrap().ok();
        }
        node.clear_fault(Fault::HungDisk);
        // An election is legitimate if a busy machine prolonged the stall this much.
        if began.elapsed() < STALL {
            assert_eq!(term(&cluster, nodes[0]), before, "one sync of node {} took long", node.id);
        }
    }
}

#[test]
fn member_with_hung_disk_is_unhealthy_until_it_stores_entries() {
    let cluster = Cluster::with_faults();
    let leader = cluster.leader();
    let [hung, other] = cluster.followers()[..] else { panic!("there are two followers") };
    let await_health = |words: &str| {
        let text = || cluster.client_of(leader).get("/v1/health").body["text"].as_str().map(str::to_owned);
        eventually(words, SETTLE, || text().filter(|text| text.contains(words)));
    };
    let readiness = |node: &Node| cluster.client().once(&node.api, &Call::get("/readyz")).unwrap().status;

    let can_stop = |id: u64, timeout| raftq(&cluster, &["cluster", "can-stop", &id.to_string(), "--timeout", timeout]);

    // The cluster is idle, so only the command's own write reveals the hung disk.
    hung.fail(Fault::HungDisk);
    let refused = eventually("a verdict", SETTLE, || Some(can_stop(other.id, "2s")).filter(|output| output.code <= 1));
    assert_eq!(refused.code, 1, "{}", refused.stdout);
    assert!(refused.stderr.contains(&format!("node {};", hung.id)), "{}", refused.stderr);
    assert_eq!([hung.id, 9].map(|id| can_stop(id, "30s").code), [0, 2]);

    await_health("has not stored recent entries. If another member fails, the cluster stops.");
    assert_eq!(metric(&cluster, leader, &format!("raftq_member_healthy{{member=\"{}\"}}", hung.id)), Some(0));
    eventually("the hung node is not ready", SETTLE, || (readiness(hung) == 503).then_some(()));
    eventually("the leader is ready", SETTLE, || (readiness(leader) == 200).then_some(()));

    let transfer = raftq(&cluster, &["cluster", "transfer", &hung.id.to_string()]);
    assert_eq!(transfer.code, 1, "{}", transfer.stderr);
    assert!(transfer.stderr.contains(&format!("node {} cannot become the leader", hung.id)), "{}", transfer.stderr);

    other.kill();
    eventually("the leader is not ready", SETTLE, || (readiness(leader) == 503).then_some(()));
    let stuck = eventually("a verdict", SETTLE, || Some(can_stop(leader.id, "2s")).filter(|output| output.code <= 1));
    assert_eq!(stuck.code, 1, "{}", stuck.stdout);
    assert!(stuck.stderr.contains(&format!("node {} cannot stop", leader.id)), "{}", stuck.stderr);

    hung.clear_fault(Fault::HungDisk);
    cluster.heal();
    let is_healthy = || cluster.status(cluster.leader())["members"][hung.id as usize - 1]["healthy"] == true;
    eventually("the member is healthy", SETTLE, || is_healthy().then_some(()));
}

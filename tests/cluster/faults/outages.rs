//! Tests in which networks and disks fail while the processes keep running.

use std::{fs, time::Duration};

use serde_json::{Value, json};

use crate::harness::{Call, Cluster, Fault, Session, eventually, stays};

const SOON: Duration = Duration::from_secs(30);

#[test]
fn partitioned_leader_rejects_requests_and_kills_commands_before_rerun() {
    let cluster = Cluster::builder().wired().start();
    let session = Session::new(&cluster, "q");
    let directory = cluster.directory();
    // Each run records any surviving processes of earlier runs, then waits until the file `end` exists.
    let script = format!(
        "cd {}; for pid in $(cat pids 2>/dev/null); do grep -qs '^State:.[^ZX]' /proc/$pid/status && echo $pid >> overlap; done; \
         (sleep 300 | cat) & setsid sleep 300 & echo $$ $(jobs -p) >> pids; echo run >> runs; \
         until test -f end; do sleep 0.05; done; kill $(jobs -p)",
        directory.display()
    );
    let id = session.submit(&json!({"shell": script}));
    let runs = || fs::read_to_string(directory.join("runs")).map_or(0, |text| text.lines().count());
    eventually("the command runs", SOON, || (runs() == 1).then_some(()));

    let old = cluster.leader();
    cluster.nodes.iter().filter(|node| node.id != old.id).for_each(|node| cluster.wires.cut(old.id, node.id));
    let write = session.client.keyed(Call::post("/v1/jobs", &session.task(1)).header("raftq-timeout-ms", "2000"));
    let read = Call::get(&format!("/v1/jobs/{id}")).header("raftq-timeout-ms", "2000");
    for (call, codes) in [(&write, ["no_leader", "outcome_unknown"]), (&read, ["no_leader", "timeout"])] {
        let response = cluster.client_of(old).once(&old.api, &call.clone().within(SOON)).expect("it can be reached");
        assert!(codes.contains(&response.code()), "{} {}", response.status, response.text);
    }
    let others = cluster.client_without(old.id);
    eventually("the next leader runs the job again", SOON, || (runs() == 2).then_some(()));
    assert!(!directory.join("overlap").exists(), "two runs overlapped");
    let submitted = others.call(write.clone()).ok()["results"][0]["id"].clone();

    cluster.wires.heal();
    fs::write(directory.join("end"), "").unwrap();
    cluster.settle();
    let job = session.wait_status(id, "success");
    assert_eq!(job["lost"], 1, "{job}");
    assert_eq!(runs(), 2, "{job}");
    assert_eq!(session.client.call(write).ok()["results"][0]["id"], submitted, "one key, one job");
    cluster.wait_for_equal_hashes(SOON);
}

#[test]
fn partition_between_leader_and_one_follower_causes_no_election() {
    let cluster = Cluster::builder().wired().start();
    let session = Session::new(&cluster, "q");
    let leader = cluster.leader();
    let term = cluster.status(leader)["term"].clone();

    let isolated = cluster.followers()[0];
    cluster.wires.cut(leader.id, isolated.id);
    let client = cluster.client_of(leader);
    stays("the leader leads on", Duration::from_secs(4), || {
        client.post("/v1/jobs", &session.task(1)).ok();
        cluster.leader().id == leader.id
    });
    assert_eq!(cluster.status(leader)["term"], term, "somebody was elected");

    cluster.wires.heal();
    cluster.wait_ready(isolated);
    cluster.wait_for_equal_hashes(SOON);
}

#[test]
fn leader_with_hung_disk_steps_down_and_rejoins() {
    let cluster = Cluster::with_faults();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&session.task(1));

    let hung = cluster.leader();
    hung.fail(Fault::HungDisk);
    let others = cluster.client_without(hung.id);
    // The other two nodes form a majority, so the leader keeps serving for a while before another node takes over.
    let write = others.keyed(Call::post("/v1/jobs", &session.task(1)));
    let response =
        eventually("writes go on", SOON, || others.attempt(&write).ok().filter(|response| response.status == 200));
    let later = response.ok()["results"][0]["id"].as_u64().unwrap();
    assert_eq!(later, id + 1, "the write was taken twice");

    eventually("another node leads", SOON, || (cluster.leader().id != hung.id).then_some(()));
    eventually("the old leader finds its successor", SOON, || (cluster.status(hung)["role"] != "leader").then_some(()));

    hung.clear_fault(Fault::HungDisk);
    assert_eq!(hung.exited(), None, "{}", hung.log());
    cluster.heal();
    cluster.wait_for_equal_hashes(SOON);
}

#[test]
fn node_with_full_disk_exits_with_error_and_recovers() {
    let cluster = Cluster::with_faults();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&session.task(1));

    let full = cluster.leader();
    full.fail(Fault::FullDisk);
    let others = cluster.client_without(full.id);
    let write = others.keyed(Call::post("/v1/jobs", &session.task(1)));
    eventually("writes go on", SOON, || others.attempt(&write).ok().filter(|response| response.status == 200));

    assert_eq!(full.wait_exit(SOON).code(), Some(1), "{}", full.log());
    assert!(full.log().contains("no space is left"), "it does not say why");

    full.clear_fault(Fault::FullDisk);
    cluster.heal();
    assert_eq!(session.status(id), "queued");
    cluster.wait_for_equal_hashes(SOON);
}

#[test]
fn low_space_on_majority_rejects_writes_until_space_is_freed() {
    const LOW: Fault = Fault::LowSpace(256 << 20);
    const FULL: Fault = Fault::LowSpace(64 << 20);
    let cluster = Cluster::with_faults();
    let session = Session::new(&cluster, "q");
    session.submit_each(&vec![session.task(1); 2]);
    let first = session.take();
    let second = session.take();
    let refusal = |call: &dyn Fn() -> Value| {
        eventually("the watermark is noticed", SOON, || {
            Some(call()).filter(|response| response["error"]["code"] == "no_space")
        })
    };

    cluster.nodes[0].fail(LOW);
    eventually("the leader knows of the first small disk", SOON, || {
        (cluster.status(cluster.leader())["members"][0]["disk_free_mb"] == 256).then_some(())
    });
    session.post("/v1/jobs", &session.task(1)).ok();

    cluster.nodes[1].fail(LOW);
    let refused = refusal(&|| session.post("/v1/jobs", &session.task(1)).body);
    let message = refused["error"]["message"].as_str().unwrap();
    for id in [cluster.nodes[0].id, cluster.nodes[1].id] {
        assert!(message.contains(&format!("node {id} has 256 MB free and needs 512 MB")), "{message}");
    }
    let status = cluster.status(cluster.leader());
    assert_eq!(status["space"], "low", "{status}");
    assert_eq!(status["members"][0]["disk_free_mb"], 256, "{status}");
    session.succeed(&first, json!(null));

    cluster.nodes.iter().take(2).for_each(|node| node.fail(FULL));
    let finish = json!({"items": [second.item("finish", json!({"outcome": "success"}))]});
    eventually("the disks are full", SOON, || (cluster.status(cluster.leader())["space"] == "full").then_some(()));
    session.touch(&second);
    session.post("/v1/leases", &finish).assert_error(507, "no_space");
    let waiting = session.client.list("queue=q&status=queued");
    session.verb(waiting[0]["id"].as_u64().unwrap(), "cancel", json!({}));

    cluster.nodes.iter().take(2).for_each(|node| node.clear_fault(FULL));
    eventually("there is room again", SOON, || {
        (session.post("/v1/jobs", &session.task(1)).status == 200).then_some(())
    });
    session.post("/v1/leases", &finish).ok();
    assert_eq!(session.status(second.job), "success");
}

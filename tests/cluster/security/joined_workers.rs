//! What a joined worker and its commands can access.

use std::fs;

use serde_json::json;

use crate::harness::{joined::JoinedCluster, skip_unless_root};

const JOIN: &str = "$(raftq cluster join-command --worker)";

#[track_caller]
fn assert_fails(cluster: &JoinedCluster, line: &str, message: &str) {
    let output = cluster.shell(line).run();
    assert_ne!(output.code, 0, "{output:?}");
    assert!(output.stderr.contains(message), "{output:?}");
}

#[test]
fn join_with_queues_restricts_worker_and_its_clone_is_reported() {
    let cluster = JoinedCluster::init("90d");
    cluster.run(&format!("{JOIN} --dir w1"));
    let restricted = "$(raftq cluster join-command --worker --queue build) --json";
    let original = cluster.json(&format!("{restricted} --dir w1"));
    assert_fails(&cluster, "raftq worker --credentials w1/worker/credentials --queue prod --exit-when-idle", "prod");

    cluster.run("mkdir -p w2/worker && cp -r w1/worker/credentials w2/worker");
    let record = json!({ "host": "image", "machine_id": "", "queues": ["build"] });
    fs::write(cluster.path("w2/worker/credentials/join.json"), record.to_string()).unwrap();
    let is_reported = || {
        let output = cluster.shell("raftq worker --credentials w2/worker/credentials --exit-when-idle").run_ok();
        output.stderr.contains("copied from another machine")
    };
    assert!(is_reported());
    assert_ne!(cluster.json(&format!("{restricted} --dir w2"))["token"], original["token"]);
    assert!(!is_reported());

    cluster.kill("w2");
    cluster.run("raftq --timeout 60s submit --queue build --wait -- true");
}

#[test]
fn join_with_only_a_pattern_warns() {
    let cluster = JoinedCluster::init("90d");
    let output = cluster.shell("$(raftq cluster join-command --worker --queue 'b*') --dir w1").run();
    assert!(output.stderr.contains("unless you name its queues"), "{output:?}");
}

#[test]
fn join_again_without_restriction_says_how_to_lift_it() {
    let cluster = JoinedCluster::init("90d");
    let joined = cluster.json("$(raftq cluster join-command --worker --queue build) --json --dir w1");
    let revoke = format!("raftq token revoke {}", joined["token"].as_str().unwrap());

    let repeated = cluster.shell(&format!("{JOIN} --dir w1")).run_ok();
    assert!(repeated.stderr.contains(&revoke), "{repeated:?}");

    cluster.run(&format!("{revoke} && {JOIN} --dir w1"));
    cluster.run("raftq worker --credentials w1/worker/credentials --queue prod --exit-when-idle");
}

#[test]
fn join_as_user_of_node_requires_consent() {
    let cluster = JoinedCluster::init("90d");
    assert_fails(&cluster, &format!("{JOIN} --dir m1"), "--same-user");
    cluster.run(&format!("{JOIN} --dir m1 --same-user"));

    let trial = cluster.shell(&format!("{JOIN} --dir m2")).run_ok();
    assert!(trial.stderr.contains("could read the CA keys"), "{trial:?}");
    assert_fails(&cluster, &format!("$(raftq cluster join-command) {}", cluster.node_flags(2)), "--same-user");
}

#[test]
fn joined_worker_with_run_as_shares_only_its_ca() {
    if skip_unless_root() {
        return;
    }
    let cluster = JoinedCluster::init("90d");
    cluster.run(&format!("chmod 711 . && {JOIN} --dir w1"));
    cluster.kill("w1");

    let token = cluster.path("w1/worker/credentials/token");
    let job = cluster.run(&format!("raftq submit -q own --cwd / --shell 'cat $RAFTQ_CA {}'", token.display()));
    cluster.run(
        "raftq worker -q own --credentials w1/worker/credentials --run-as nobody --scratch-dir s --exit-when-idle",
    );
    assert_eq!(cluster.run(&format!("raftq logs {job} --stdout")), cluster.run("raftq cluster ca"));
}

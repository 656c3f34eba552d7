//! Tests of the credentials that a login stores, and of the admin socket that replaces them on a node.

use std::fs;

use serde_json::Value;

use crate::harness::{Cli, Cluster, SETTLE, eventually, joined::JoinedCluster, tokens::create_admin_token};

/// Prepares a shell line for a user who has nothing but the results of earlier logins.
fn laptop(cluster: &JoinedCluster, line: &str) -> Cli {
    cluster.shell(line).env("RAFTQ_CREDENTIALS", "").env("XDG_CONFIG_HOME", cluster.path("laptop"))
}

#[track_caller]
fn user_with(cluster: &JoinedCluster, flags: &str) -> Value {
    laptop(cluster, &format!("raftq {flags} auth --json")).run_ok().json()["you"]["user"].clone()
}

#[test]
fn login_and_follower_socket_administer_joined_cluster() {
    let cluster = JoinedCluster::init("90d");
    cluster.grow();
    let address = |id| &cluster.layout.node(id).api;
    cluster.run("raftq cluster ca > ca.pem; raftq token create ann --role admin > ann");
    laptop(&cluster, &format!("raftq --server {} --ca ca.pem login < ann", address(1))).run_ok();
    assert_eq!(user_with(&cluster, ""), "ann");
    assert_eq!(user_with(&cluster, &format!("--server {}", address(3))), "ann");

    let socket = |id: u64| format!("RAFTQ_CREDENTIALS= raftq --server unix:m{id}/data/admin.sock --timeout 60s");
    cluster.run(&format!("{} cluster transfer 3", socket(2)));
    eventually("a follower shows what the leader knows", SETTLE, || {
        let status = cluster.shell(&format!("{} cluster status --json", socket(2))).run().json();
        let is_healthy = status["members"].as_array()?.iter().all(|member| member["reachable"] == true);
        (status["id"] == 3 && is_healthy).then_some(())
    });
    cluster.run(&format!("{} cluster verify", socket(2)));
    cluster.run(&format!("{} cluster remove 1", socket(1)));

    assert_eq!(user_with(&cluster, ""), "ann");
    let servers = fs::read_to_string(cluster.path("laptop/raftq/cluster/servers")).unwrap();
    assert!(servers.contains(address(1)), "the user has supplied this address: {servers}");
}

#[test]
fn stored_tokens_go_only_to_their_own_clusters() {
    let cluster = JoinedCluster::init("90d");
    cluster.run(&format!("raftq cluster init --host 127.0.0.1 {}", cluster.node_flags(1)));
    let tokens = cluster.json("raftq token list --json");
    let administrators = tokens["tokens"].as_array().unwrap().iter().filter(|token| token["name"] == "admin");
    assert_eq!(administrators.count(), 1, "a repeated setup reuses its token");

    let own = &cluster.layout.node(1).api;
    laptop(&cluster, &format!("raftq --server {own} --ca m1/admin/ca.pem login < m1/admin/token")).run_ok();
    let other = Cluster::of_one();
    let token_file = create_admin_token(&other, other.node(1));
    let flags = format!("--server {}", other.node(1).api);
    cluster.run(&format!(
        "RAFTQ_CREDENTIALS= raftq {flags} --token-file {} auth require --same-user",
        token_file.display()
    ));
    let rejected = laptop(&cluster, &format!("raftq {flags} list")).run();
    assert!(rejected.stderr.contains("this cluster requires a token"), "{rejected:?}");

    laptop(&cluster, &format!("raftq {flags} login < {}", token_file.display())).run_ok();
    assert_eq!(user_with(&cluster, &flags), "ops");

    laptop(&cluster, &format!("raftq {flags} token create bob --role read | raftq {flags} login")).run_ok();
    assert_eq!(user_with(&cluster, &flags), "bob");
    assert_eq!(user_with(&cluster, ""), "admin");
}

#[test]
fn bundle_with_cas_of_two_clusters_keeps_their_logins_apart() {
    let cluster = JoinedCluster::init("90d");
    cluster.run(&format!("raftq cluster init --host 127.0.0.1 {}", cluster.node_flags(2)));
    cluster.run("cat m1/admin/ca.pem m2/admin/ca.pem > both.pem; raftq token create ann --role read > ann");
    let [first, second] = [1, 2].map(|id| format!("--server {} --ca both.pem", cluster.layout.node(id).api));

    laptop(&cluster, &format!("raftq {first} login < ann")).run_ok();
    let rejected = laptop(&cluster, &format!("raftq {second} list")).run();
    assert!(rejected.stderr.contains("this cluster requires a token"), "{rejected:?}");

    laptop(&cluster, &format!("raftq {second} login < m2/admin/token")).run_ok();
    assert_eq!(user_with(&cluster, &second), "admin");
    assert_eq!(user_with(&cluster, &first), "ann");
    assert_eq!(user_with(&cluster, ""), "ann");
}

#[test]
fn restore_with_keys_from_before_rotation_warns() {
    let cluster = JoinedCluster::init("90d");
    cluster.run("cp m1/data/pki/keyring.json old.json && raftq cluster rotate-ca");
    cluster.run("$(raftq cluster join-command --worker) --dir w1 && raftq cluster backup --out backup");
    cluster.kill("m1");

    for (machine, keys, warns) in [(2, "old.json", true), (3, "m1/data/pki/keyring.json", false)] {
        let flags = format!("--restore backup --keep-tokens --keys {keys} {}", cluster.node_flags(machine));
        let restored = cluster.shell(&format!("raftq cluster init --host 127.0.0.1 {flags}")).run_ok();
        assert_eq!(restored.stderr.contains("The CA keys are older"), warns, "{restored:?}");
    }
}

#[test]
fn commands_for_restored_copy_leave_login_unchanged() {
    let cluster = JoinedCluster::init("90d");
    cluster.run(
        "raftq cluster ca > ca.pem && raftq token create ann --role admin > ann && raftq cluster backup --out backup",
    );
    let restore = format!("--restore backup --keep-tokens --keys m1/data/pki/keyring.json {}", cluster.node_flags(2));
    cluster.run(&format!("raftq cluster init --host 127.0.0.1 {restore}"));
    let [original, copy] = [1, 2].map(|id| format!("--server {} --ca ca.pem", cluster.layout.node(id).api));
    laptop(&cluster, &format!("raftq {original} login < ann")).run_ok();
    let stored = || cluster.run("sha256sum laptop/raftq/cluster/*");
    let before = stored();

    for command in ["list", "cluster rotate-ca --prepare", "login < m2/admin/token"] {
        laptop(&cluster, &format!("raftq {copy} {command}")).run_ok();
        assert_eq!(stored(), before, "{command}");
    }

    assert_eq!(user_with(&cluster, &copy), "admin");
    assert_eq!(user_with(&cluster, ""), "ann");
}

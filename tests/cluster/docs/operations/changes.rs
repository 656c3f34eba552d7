//! Tests of adding, moving, replacing and removing nodes.

use std::fs;

use crate::harness::{
    Cluster, SETTLE,
    docs::{
        operations::commands,
        site::Site,
        traffic::{Traffic, again_after_a_loss, once},
    },
};

/// Returns a node's role as reported by the leader.
fn role(site: &Site, id: u64) -> String {
    let members = site.cluster.status(site.cluster.leader())["members"].clone();
    let member = members.as_array().expect("a list").iter().find(|member| member["id"] == id).cloned();
    member
        .map_or_else(|| "none".to_owned(), |member| member["role"].as_str().expect("the value is a string").to_owned())
}

#[test]
fn cluster_grows_to_five_and_shrinks_again() {
    let [_certificate, add, promote] = commands("Add a node manually");
    let [remove] = commands("Remove a node");
    let mut site = Site::new(Cluster::start());
    let traffic = Traffic::start(&site.cluster);
    for id in [4, 5] {
        site.cluster.configure_new_node(id);
        site.place(id, id);
        site.start(id);
    }

    site.run(1, &add);
    assert_eq!(role(&site, 4), "voter");
    site.run(1, &add);

    let for_5 = |command: &str| command.replace(" 4", " 5").replace(".4:", ".5:");
    site.run(1, &for_5(&add).replace(" --promote", ""));
    assert_eq!(role(&site, 5), "learner");
    site.run(1, &for_5(&promote));
    assert_eq!(role(&site, 5), "voter");
    traffic.wait_for_progress();

    site.run(1, "raftq cluster transfer 4");
    assert_eq!(site.cluster.leader().id, 4);
    traffic.wait_for_progress();
    for (id, remove) in [(4, remove.clone()), (5, for_5(&remove))] {
        site.run(1, &remove);
        let node = site.cluster.node(id);
        assert!(node.wait_exit(SETTLE).success(), "{}", node.log());
        assert_eq!(role(&site, id), "none");
    }
    traffic.wait_for_progress();
    traffic.finish(&site.cluster).assert_consistent(&[], once);
}

#[test]
fn node_moves_to_another_machine() {
    let [_certificate, announce] = commands("Move a node manually");
    let mut site = Site::new(Cluster::start());
    let traffic = Traffic::start(&site.cluster);
    traffic.wait_for_progress();
    site.stop(3, "raftq");
    let node = site.cluster.node(3);
    let path = node.config_path();
    let api = node.api.clone();
    let peer = node.peer.clone();
    let file = fs::read_to_string(&path).expect("the file is there");

    site.cluster.relocate(3);
    site.place(3, 33);
    let node = site.cluster.node(3);
    fs::write(&path, file.replace(&api, &node.api).replace(&peer, &node.peer)).unwrap();
    site.start(33);
    site.run(1, &announce);
    site.wait_for_catch_up(33, "raftq cluster status");
    traffic.wait_for_progress();
    traffic.finish(&site.cluster).assert_consistent(&[], once);
    site.cluster.wait_for_equal_hashes(SETTLE);
}

#[test]
fn start_with_lost_disk_prints_working_replace_command() {
    let [replace] = commands("Replace a node manually");
    let mut site = Site::new(Cluster::start());
    let traffic = Traffic::start(&site.cluster);
    traffic.wait_for_progress();
    let lost = site.node(3);
    lost.kill();
    lost.wipe();
    lost.start_with(&[]);
    // The disk might just be unmounted, so the exit code makes systemd restart the node.
    assert_eq!(lost.wait_exit(SETTLE).code(), Some(1), "{}", lost.log());
    let says = format!("raftq cluster replace 3 NEW_ID --peer {} --api {}", lost.peer, lost.api);
    assert!(lost.log().contains(&says), "{}", lost.log());

    site.cluster.configure_replacement(4, 3);
    site.place(4, 3);
    site.start(3);
    site.run(1, &replace);
    assert_eq!(role(&site, 3), "none");
    assert_eq!(role(&site, 4), "voter");
    traffic.wait_for_progress();
    // The new node must vote, because there would be no majority without it.
    site.node(2).kill();
    traffic.wait_for_progress();
    site.start(2);
    traffic.finish(&site.cluster).assert_consistent(&[], again_after_a_loss);
    site.cluster.wait_for_equal_hashes(SETTLE);
}

//! Tests of the same procedures in a cluster that requires TLS and tokens.

use crate::harness::{
    SETTLE,
    docs::{
        operations::commands,
        recovery::{add_two_machines, lose_two_and_recover},
        security_procedure::configure,
        site::Site,
    },
    tls::{ca_file, start_tls_cluster},
    tokens::create_admin_token,
};

fn site() -> Site {
    let cluster = start_tls_cluster();
    let ops = create_admin_token(&cluster, cluster.node(1));
    let mut site = Site::without_worker(cluster);
    let ca = ca_file(&site.cluster);
    site.export("RAFTQ_CA", &ca);
    site.export("RAFTQ_TOKEN_FILE", &ops);
    site.run(1, "raftq auth require --same-user");
    site
}

/// Returns the IDs of all jobs.
fn jobs(site: &Site) -> Vec<u64> {
    let listed = site.run(1, "raftq list --output id --limit 1000");
    listed.lines().filter_map(|line| line.trim().parse().ok()).collect()
}

#[test]
fn add_node_and_recover_work_with_tls_and_tokens() {
    let [certificate, add_node, _promote] = commands("Add a node manually");
    let [recover, list, resume] = commands("Two of three are down");
    let [add_2, add_3] = commands("Add nodes after a recovery");
    let [remove] = commands("Remove a node");
    let [moved, _announce] = commands("Move a node manually");
    let mut site = site();
    assert_eq!(site.run(1, &moved).trim(), "node3/api.pem");
    (0..5).for_each(|_| drop(site.run(1, "raftq submit -q kept -- true")));
    let submitted = jobs(&site);
    assert_eq!(submitted.len(), 5);

    site.cluster.configure_new_node(4);
    site.place(4, 4);
    site.run(1, &certificate);
    let node = site.cluster.node(4);
    configure(node, &format!("[tls]\ndir = \"{}\"\n", site.cluster.directory().join("node4").display()));
    site.start(4);
    site.run(1, &add_node);
    site.wait_for_catch_up(4, "raftq cluster status");
    site.run(1, &remove);
    assert!(site.cluster.node(4).wait_exit(SETTLE).success());

    site.wait_for_catch_up(1, "raftq cluster status");
    lose_two_and_recover(&site, &recover);
    site.run(1, &list);
    site.run(1, &resume);
    add_two_machines(&site, [&add_2, &add_3]);
    assert_eq!(jobs(&site), submitted);
}

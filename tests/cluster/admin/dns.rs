//! Tests with members that use hostnames, as containers do. After a restart, a container can have another member's
//! address while DNS still returns stale records.

use std::{fmt::Write, fs, net::Ipv4Addr, time::Duration};

use crate::harness::{Call, Cluster, Node, SETTLE, Session, eventually, stays};

const NAMES: [&str; 3] = ["n1", "n2", "n3"];

/// Returns three addresses that no other test uses. The first is the cluster's own address.
fn machines(cluster: &Cluster) -> [Ipv4Addr; 3] {
    let (host, _) = cluster.nodes[0].api.split_once(':').expect("host and port");
    let [_, own, middle, low] = host.parse::<Ipv4Addr>().expect("an address").octets();
    [own, own ^ 0x40, own ^ 0xc0].map(|own| Ipv4Addr::new(127, own, middle, low))
}

/// Prepares a cluster whose nodes use the same ports on separate addresses. Returns `None` if name resolution cannot be
/// overridden.
fn named() -> (Cluster, [Ipv4Addr; 3]) {
    let mut cluster = Cluster::builder().configure();
    let machines = machines(&cluster);
    move_to(&mut cluster, machines);
    let port = |address: &str| address.rsplit(':').next().expect("a port").to_owned();
    let [api, peer] = [&cluster.nodes[0].api, &cluster.nodes[0].peer].map(|address| port(address));
    for node in &cluster.nodes {
        let mut text = format!("id = {}\ndata_dir = \"{}\"\ninsecure = true\n", node.id, node.data_dir().display());
        for (id, name) in (1..).zip(NAMES) {
            write!(text, "[[member]]\nid = {id}\napi = \"{name}:{api}\"\npeer = \"{name}:{peer}\"\n")
                .expect("a string can be written to");
        }
        fs::write(node.config_path(), text + "[raft]\nprofile = \"test\"\n").expect("a file can be written");
    }
    (cluster, machines)
}

/// Assigns each node its address from `machines`. The nodes must be stopped.
fn move_to(cluster: &mut Cluster, machines: [Ipv4Addr; 3]) {
    let at = |address: &str, machine: Ipv4Addr| format!("{machine}:{}", address.rsplit(':').next().expect("a port"));
    let api = cluster.nodes[0].api.clone();
    let peer = cluster.nodes[0].peer.clone();
    let directory = cluster.directory().to_owned();
    let nodes =
        (1..).zip(machines).map(|(id, machine)| Node::at(id, at(&api, machine), at(&peer, machine), &directory));
    cluster.nodes = nodes.collect();
    cluster.enable_faults();
}

#[test]
fn members_with_swapped_addresses_reconnect_after_dns_update() {
    let (mut cluster, old) = named();
    cluster.nodes.iter().for_each(|node| node.set_hosts(NAMES.into_iter().zip(old)));
    cluster.start_all();
    cluster.settle();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&session.task(1));
    drop(session);

    cluster.kill_all();
    let new = [old[1], old[2], old[0]];
    move_to(&mut cluster, new);
    for (own, node) in cluster.nodes.iter().enumerate() {
        // A container resolves its own name correctly from the start.
        let known = NAMES.into_iter().enumerate().map(|(at, name)| (name, if at == own { new[at] } else { old[at] }));
        node.set_hosts(known);
    }

    cluster.start_all();
    let is_ready = |node: &Node| {
        let response = cluster.client_of(node).once(&node.api, &Call::get("/readyz"));
        response.is_ok_and(|answer| answer.status == 200)
    };
    stays("nobody leads, as each name leads to another node", Duration::from_secs(2), || {
        !cluster.nodes.iter().any(is_ready)
    });

    cluster.nodes.iter().for_each(|node| node.set_hosts(NAMES.into_iter().zip(new)));
    cluster.settle();
    assert_eq!(Session::new(&cluster, "q").status(id), "queued");
    cluster.wait_for_equal_hashes(SETTLE);
}

/// Installers commonly map the machine's hostname to a loopback address in /etc/hosts.
#[test]
fn start_with_hostname_on_loopback_logs_hint() {
    let (cluster, machines) = named();
    let node = &cluster.nodes[0];
    node.set_hosts(NAMES.into_iter().zip(machines));

    node.start();

    eventually("the log says it of both ports", SETTLE, || {
        let address_text = |port: &str| format!("the {port} address n1:");
        let log = node.log();
        let lines = ["api", "peer"]
            .map(|port| log.lines().any(|line| line.contains(&address_text(port)) && line.contains("/etc/hosts")));
        (lines == [true; 2]).then_some(())
    });
}

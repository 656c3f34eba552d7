//! Starts a cluster with TLS, by following the documented procedure.

use std::path::PathBuf;

use super::{
    cluster::{Cluster, SETTLE},
    docs::security_procedure::{NEW_CLUSTER, Operator, configure, steps},
    process::Process,
    wait::eventually,
};

/// Starts a cluster that requires TLS. All nodes are on one machine, so tokens are not required yet.
pub fn start_tls_cluster() -> Cluster {
    let cluster = Cluster::builder().configure();
    let mut operator = Operator::new(&cluster);
    steps(NEW_CLUSTER)[..2].iter().for_each(|step| operator.follow(step));

    for node in &cluster.nodes {
        configure(node, &format!("[tls]\ndir = \"{}\"\n", operator.etc(node).join("tls").display()));
    }
    cluster.start_all();

    let ca = ca_file(&cluster);
    let ca = [("RAFTQ_CA", ca.to_str().expect("the path is UTF-8"))];
    eventually("the cluster serves", SETTLE, || {
        let status = Process::output_with(&cluster, &ca, &["--timeout", "2s", "cluster", "status"]);
        (status.0 == Some(0)).then_some(())
    });
    cluster
}

/// Returns the CA file that the documented procedure distributes to clients.
pub fn ca_file(cluster: &Cluster) -> PathBuf {
    cluster.directory().join("etc1/api-ca.pem")
}

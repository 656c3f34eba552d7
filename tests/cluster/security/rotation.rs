//! Tests the rotation of certificates and CAs from docs/reference/manual-setup.md while clients keep running.

use std::{fs, path::Path};

use crate::harness::{
    BINARY, Cli, Cluster, Load, Process,
    docs::{
        examples::{console_blocks, run_example},
        security_procedure::Operator,
    },
    tls::{ca_file, start_tls_cluster},
};

#[test]
fn rotate_certificates_and_cas_fails_no_request() {
    let cluster = start_tls_cluster();
    let mut operator = Operator::new(&cluster);
    let trusted = cluster.directory().join("trusted.pem");
    give(&ca_file(&cluster), &trusted);
    // The pool passes the TLS settings to its commands.
    let inner = format!("'{BINARY}' submit -q hold -- true");
    let environment = [("RAFTQ_CA", trusted.to_str().unwrap())];
    let follow = ["submit", "--follow", "--timeout", "30s", "--shell", &inner];
    assert_eq!(Process::output_with(&cluster, &environment, &follow).0, Some(0));
    let load = whole_lives(&cluster, &trusted);
    load.wait_for_progress();

    let blocks = console_blocks("docs/reference/manual-setup.md", "\n## When certificates expire\n");
    // The four steps are: renew the certificates, trust both CAs, switch to the new CAs, and remove the old CAs.
    for (step, block) in blocks[..4].iter().enumerate() {
        for example in block {
            // Without `--all`, these recent certificates would not be renewed.
            let all = if step == 0 { " --all" } else { "" };
            run_example(&cluster, &format!("{}{all}", example.command));
        }
        operator.install_certificates();
        load.wait_for_progress();
        give(&ca_file(&cluster), &trusted);
        load.wait_for_progress();
    }

    // The command validates files in the same way as the nodes.
    let node = cluster.directory().join("node1");
    let show = ["certs", "show", node.to_str().unwrap()];
    assert_eq!(Process::stderr(&cluster, &show).0, Some(0));
    fs::copy(cluster.directory().join("node2/peer.key"), node.join("peer.key")).unwrap();
    let (code, printed) = Process::stderr(&cluster, &show);
    assert_ne!(code, Some(0), "{code:?} {printed}");
    assert!(printed.contains("does not match the certificate"), "{code:?} {printed}");

    let old = cluster.directory().join("ca/api-ca.pem");
    let (code, printed) = Process::stderr(&cluster, &["--ca", old.to_str().unwrap(), "--timeout", "2s", "list"]);
    assert_eq!(code, Some(3), "{printed}");
    assert!(printed.contains("not signed by any CA"), "{printed}");
    cluster.node(1).kill();
    load.wait_for_progress();
    load.end();
}

/// Replaces the trusted CA file atomically, so that clients always find a complete file.
fn give(ca: &Path, trusted: &Path) {
    let new = trusted.with_extension("new");
    fs::copy(ca, &new).and_then(|_| fs::rename(&new, trusted)).expect("the file can be copied");
}

/// Starts a load that submits jobs and waits for them to finish.
fn whole_lives(cluster: &Cluster, ca: &Path) -> Load {
    let servers = cluster.servers().join(",");
    let ca = ca.to_owned();
    Load::start(move || {
        let arguments = ["--server", &servers, "--timeout", "60s", "submit", "--wait", "--", "true"];
        Cli::new(&arguments).env("RAFTQ_CA", &ca).run_ok();
    })
}

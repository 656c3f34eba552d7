//! The optional certificate in `tls.api` of a node that issues its own.

use std::fs;

use crate::harness::joined::JoinedCluster;

const NEW_CERTIFICATE: &str = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -days 90 \
                               -subj /CN=jobs -addext subjectAltName=DNS:jobs.test -keyout jobs.key -out jobs.pem";

/// The node reads `jobs.pem` and `jobs.key` at its next start.
fn configured_cluster() -> JoinedCluster {
    let cluster = JoinedCluster::init("90d");
    let path = cluster.path("m1/node.toml");
    let config = fs::read_to_string(&path).expect("the file was written");
    let files = cluster.path("jobs").display().to_string();
    fs::write(path, format!("{config}\n[tls.api]\ncertificate = '{files}.pem'\nkey = '{files}.key'\n"))
        .expect("the file is writable");
    cluster
}

fn restart(cluster: &JoinedCluster) {
    cluster.kill("m1");
    cluster.start_node("m1", "");
    cluster.await_voters(1);
}

#[test]
fn start_with_unusable_company_certificate_serves_reports_and_rotates() {
    let cluster = configured_cluster();
    cluster.run("echo damaged > jobs.pem");
    restart(&cluster);

    cluster.run("raftq --timeout 60s cluster rotate-ca");

    let status = cluster.await_voters(1);
    assert!(status["problems"].to_string().contains("`tls.api`"), "{status}");
}

#[test]
fn start_with_ordinary_company_certificates_serves_them() {
    let cluster = configured_cluster();
    let signed = |curve: &str, digest: &str| {
        format!(
            "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:{curve} -subj /CN=company -keyout ca.key \
             -out ca.pem && {NEW_CERTIFICATE} -CA ca.pem -CAkey ca.key -{digest} -addext basicConstraints=CA:FALSE"
        )
    };
    let self_signed = format!("{NEW_CERTIFICATE} && cp jobs.pem ca.pem");
    let with_bom = format!("{self_signed} && sed -i '1s/^/\u{feff}/' jobs.pem jobs.key");
    let address = &cluster.layout.node(1).api;

    for create in [self_signed, with_bom, signed("P-521", "sha256"), signed("P-256", "sha512")] {
        cluster.run(&create);
        restart(&cluster);

        let handshake = cluster
            .run(&format!("openssl s_client -connect {address} -servername jobs.test -CAfile ca.pem </dev/null"));
        assert!(handshake.contains("Verification: OK"), "{create}: {handshake}");
    }
}

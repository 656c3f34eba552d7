//! Certificates for tests.

use std::path::PathBuf;

use tempfile::TempDir;

use crate::{
    clock::Clock,
    tls::{ClusterCas, PortFiles, PortSettings, PortTlsMode, TlsPorts, TlsSettings, cert_dir},
};

pub fn now() -> u64 {
    Clock::system().wall_ms() / 1000
}

/// The files of a cluster: `ca/`, `node1/`, ...
pub struct Certificates(pub TempDir);

impl Certificates {
    /// Creates certificates for `nodes`, signed by new CAs at time `at`.
    pub fn new(nodes: &[u64], at: u64) -> Self {
        let certificates = Self(tempfile::tempdir().expect("a directory"));
        let authorities = ClusterCas::generate("prod", None, at).expect("created");
        cert_dir::write_authorities(&certificates.path("ca"), &authorities).expect("written");
        for &id in nodes {
            let pairs = authorities.sign_node(id, &["n.example".to_owned()], at).expect("signed");
            cert_dir::write_node(&certificates.path(&format!("node{id}")), &pairs, &authorities).expect("written");
        }
        certificates
    }

    pub fn path(&self, below: &str) -> PathBuf {
        self.0.path().join(below)
    }

    pub fn settings(&self, node: u64, mode: PortTlsMode) -> TlsSettings {
        let directory = self.path(&format!("node{node}"));
        let [api, peer] =
            ["api", "peer"].map(|port| PortSettings { files: PortFiles::in_directory(&directory, port), mode });
        TlsSettings { api, peer, names: None, host: Some("n.example".to_owned()), external: None }
    }

    pub fn ports(&self, node: u64, mode: PortTlsMode) -> TlsPorts {
        TlsPorts::open(&self.settings(node, mode), node, now()).expect("valid")
    }
}

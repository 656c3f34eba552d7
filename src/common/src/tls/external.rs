//! Serves a certificate of an external CA next to the one that the node issues.
//!
//! A client receives the external certificate if it asks for one of that certificate's hostnames (SNI). Nodes, workers
//! and joining machines can use the same hostnames but trust only the cluster's CA. They announce that with an
//! additional ALPN protocol, which no server ever selects, and receive the node's own certificate.

use std::{net::IpAddr, sync::Arc};

use rustls::{
    RootCertStore,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

use super::{
    certificate::CertificateInfo,
    error::TlsError,
    files::{Credentials, PortFiles, read_certified_key},
};

/// The name of the external certificate in reports and metrics.
pub(super) const PURPOSE: &str = "api-external";
pub(super) const CLUSTER_CA_PROTOCOL: &[u8] = b"raftq-ca";

#[derive(Clone, Debug)]
pub struct ExternalCertificate {
    certified: Arc<CertifiedKey>,
    pub certificate: CertificateInfo,
}

#[derive(Debug)]
pub(super) struct CertificateSelector {
    pub own: Credentials,
    pub external: Option<ExternalCertificate>,
}

impl ExternalCertificate {
    /// Does not verify the chain: only other programs must trust it, and they accept more forms than rustls does.
    pub(super) fn load(files: &PortFiles, now: u64) -> Result<Self, TlsError> {
        let unusable = |why: String| TlsError::Unusable { path: files.certificate.clone(), why };
        let (certified, certificate) = read_certified_key(files, now).map_err(|error| match error {
            // The usual advice, `raftq certs renew`, cannot renew another CA's certificate.
            TlsError::Expired { ended, .. } => unusable(format!("it expired on {ended}; get a new one from its CA")),
            error => error,
        })?;

        if certificate.names.iter().all(|name| name.parse::<IpAddr>().is_ok()) {
            let why = "clients can ask for it only by hostname, but its subject alternative names include none";
            return Err(unusable(why.to_owned()));
        }
        Ok(Self { certified: Arc::new(certified), certificate })
    }
}

impl CertificateSelector {
    fn external_for(&self, hello: &ClientHello<'_>) -> Option<&ExternalCertificate> {
        let host = hello.server_name()?;
        let external = self.external.as_ref().filter(|external| external.certificate.covers(host))?;

        let trusts_cluster = hello.alpn().into_iter().flatten().any(|protocol| protocol == CLUSTER_CA_PROTOCOL);
        let prefers_own = trusts_cluster && self.own.certificate.covers(host);
        (!prefers_own).then_some(external)
    }
}

impl ResolvesServerCert for CertificateSelector {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(self.external_for(&hello).map_or(&self.own.certified, |external| &external.certified)))
    }
}

/// Looks for the name `raftq CLUSTER api`. The result only selects a certificate, which the client then verifies as usual.
pub(super) fn has_cluster_ca(roots: &RootCertStore) -> bool {
    let mut subjects = roots.roots.iter().map(|root| &*root.subject);
    subjects.any(|subject| subject.ends_with(b" api") && String::from_utf8_lossy(subject).contains("raftq "))
}

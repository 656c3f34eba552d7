//! The two private CAs of a cluster, and the certificates that they sign (`raftq certs`).
//!
//! One CA signs for the peer port and the other for the API port, so the peer port never accepts a certificate that a
//! client can obtain. This module only generates PEM strings. [`super::cert_dir`] writes them to disk.

use std::{net::Ipv6Addr, time::Duration};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, NameConstraints, PKCS_ECDSA_P256_SHA256,
};
use rustls::{
    CertificateError, Error,
    pki_types::{CertificateDer, pem::PemObject},
};

use super::{
    error::TlsError,
    files,
    keyring::CertKeyPair,
    peer_names::{self, PeerNamePattern},
};

const DAY: Duration = Duration::from_hours(24);
/// Long enough that a cluster can run for its lifetime without rotating its CAs.
const CA_LIFETIME: Duration = Duration::from_secs(3650 * DAY.as_secs());
/// Browsers reject certificates that are valid for much longer.
const NODE_CERT_LIFETIME: Duration = Duration::from_secs(365 * DAY.as_secs());
/// A new certificate is backdated by an hour to allow for clock skew.
const CLOCK_SKEW_ALLOWANCE: Duration = Duration::from_secs(3_600);
/// The maximum length of a DNS label.
const LABEL_BYTES_MAX: usize = 63;

/// The certificates of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCertificates {
    pub peer: CertKeyPair,
    pub api: CertKeyPair,
}

/// Both CAs, ready to sign.
pub struct ClusterCas {
    /// The cluster's name, which is part of its peer certificates.
    cluster: String,
    peer: CertificateAuthority,
    api: CertificateAuthority,
    /// The lifetime of the certificates that these CAs sign.
    lifetime: Duration,
}

struct CertificateAuthority {
    issuer: Issuer<'static, KeyPair>,
    pair: CertKeyPair,
}

impl ClusterCas {
    /// Creates new CAs for a cluster. `now` is in seconds since 1970. `only_for` restricts the API CA to names in that
    /// domain, because a browser otherwise trusts a CA for all sites.
    pub fn generate(cluster: &str, only_for: Option<&str>, now: u64) -> Result<Self, TlsError> {
        check_cluster_name(cluster)?;
        let domain = peer_names::domain(cluster);
        let within = |names: &[&str]| {
            let permitted_subtrees = names.iter().map(|name| GeneralSubtree::DnsName((*name).to_owned())).collect();
            NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() }
        };
        let api_names = only_for.map(|domain| within(&[domain, "localhost"]));
        Ok(Self {
            peer: CertificateAuthority::generate(&domain, Some(within(&[&domain])), now)?,
            api: CertificateAuthority::generate(&format!("raftq {cluster} api"), api_names, now)?,
            cluster: cluster.to_owned(),
            lifetime: NODE_CERT_LIFETIME,
        })
    }

    /// Parses the PEM strings that [`Self::pairs`] returned.
    pub fn from_pem(peer: CertKeyPair, api: CertKeyPair) -> Result<Self, TlsError> {
        let peer = CertificateAuthority::from_pem(peer)?;
        let subject = first_certificate(&peer.pair.certificate).map(|certificate| certificate.subject);
        let cluster = subject.as_deref().and_then(|name| name.strip_prefix("peer.")?.strip_suffix(".raftq.internal"));
        let cluster =
            cluster.ok_or_else(|| TlsError::Rejected("this CA was not created by `raftq certs init`".to_owned()))?;
        Ok(Self {
            cluster: cluster.to_owned(),
            peer,
            api: CertificateAuthority::from_pem(api)?,
            lifetime: NODE_CERT_LIFETIME,
        })
    }

    pub(super) fn with_lifetime(self, lifetime: Duration) -> Self {
        Self { lifetime, ..self }
    }

    pub(super) fn cluster_name(&self) -> &str {
        &self.cluster
    }

    /// Returns the peer CA and the API CA.
    pub fn pairs(&self) -> (&CertKeyPair, &CertKeyPair) {
        (&self.peer.pair, &self.api.pair)
    }

    /// Issues both certificates of a node. `hosts` are the names and addresses that clients connect to.
    pub fn sign_node(&self, id: u64, hosts: &[String], now: u64) -> Result<NodeCertificates, TlsError> {
        Ok(NodeCertificates { peer: self.sign_peer(id, now)?, api: self.sign_api(hosts, now)? })
    }

    /// How the peer certificates of this cluster name its nodes.
    pub(super) fn peer_names(&self) -> PeerNamePattern {
        PeerNamePattern::for_cluster(&self.cluster)
    }

    pub(super) fn sign_peer(&self, id: u64, now: u64) -> Result<CertKeyPair, TlsError> {
        let names = vec![self.peer_names().name(id)];
        let uses = [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.peer.sign(names, &uses, self.lifetime, now)
    }

    pub(super) fn sign_api(&self, hosts: &[String], now: u64) -> Result<CertKeyPair, TlsError> {
        let mut names = hosts.iter().map(|host| host_name(host)).collect::<Result<Vec<_>, _>>()?;
        for local in ["localhost", "127.0.0.1", "::1"] {
            if !names.iter().any(|name| name == local) {
                names.push(local.to_owned());
            }
        }

        let first = names[0].clone();
        let signed = self.api.sign(names, &[ExtendedKeyUsagePurpose::ServerAuth], self.lifetime, now)?;

        // Verify the certificate now, so that an error does not first appear when the node loads it.
        files::verify(
            &parse_der_chain(&signed)?,
            &files::build_root_store(parse_der_chain(&self.api.pair)?),
            &first,
            now,
        )
        .map_err(|error| match error {
            Error::InvalidCertificate(CertificateError::Other(_)) => TlsError::Rejected(format!(
                "this CA is restricted to one domain (`--only-for`) and cannot sign for all of {}",
                hosts.join(", ")
            )),
            error => TlsError::Rejected(format!("cannot use this CA: {error}")),
        })?;
        Ok(signed)
    }
}

impl CertificateAuthority {
    fn generate(name: &str, constraints: Option<NameConstraints>, now: u64) -> Result<Self, TlsError> {
        let mut params = params(name, Vec::new(), CA_LIFETIME, now)?;
        // The CA can sign node certificates but no intermediate CAs.
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.name_constraints = constraints;
        let key = new_key()?;
        let certificate = params.self_signed(&key).map_err(generation_error)?;
        let pair = CertKeyPair { certificate: certificate.pem(), key: key.serialize_pem() };
        Ok(Self { issuer: Issuer::new(params, key), pair })
    }

    fn from_pem(pair: CertKeyPair) -> Result<Self, TlsError> {
        let key = KeyPair::from_pem(&pair.key).map_err(generation_error)?;
        let issuer = Issuer::from_ca_cert_pem(&pair.certificate, key).map_err(generation_error)?;
        Ok(Self { issuer, pair })
    }

    fn sign(
        &self,
        names: Vec<String>,
        uses: &[ExtendedKeyUsagePurpose],
        lifetime: Duration,
        now: u64,
    ) -> Result<CertKeyPair, TlsError> {
        let first = names.first().cloned().unwrap_or_default();
        let mut params = params(&first, names, lifetime, now)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = uses.to_vec();
        params.use_authority_key_identifier_extension = true;
        let key = new_key()?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(generation_error)?;
        Ok(CertKeyPair { certificate: certificate.pem(), key: key.serialize_pem() })
    }
}

/// Every browser supports P-256 keys, and a handshake costs half as much as with longer keys.
fn new_key() -> Result<KeyPair, TlsError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(generation_error)
}

fn params(subject: &str, names: Vec<String>, life: Duration, now: u64) -> Result<CertificateParams, TlsError> {
    let mut params = CertificateParams::new(names).map_err(generation_error)?;
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let now = Duration::from_secs(now);
    // A machine without a clock battery starts at the epoch, and verifiers reject an earlier date.
    params.not_before = epoch + now.saturating_sub(CLOCK_SKEW_ALLOWANCE);
    params.not_after = epoch + now + life;
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, subject);
    Ok(params)
}

/// Validates a host and converts it to its form in a certificate, which has no brackets around an IPv6 address.
fn host_name(host: &str) -> Result<String, TlsError> {
    let address = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let name = address.filter(|address| address.parse::<Ipv6Addr>().is_ok()).unwrap_or(host);
    match files::server_name(name) {
        Ok(_) => Ok(name.to_owned()),
        Err(_) => {
            let advice = "omit the scheme, port and path, as in n1.example.org or 10.0.0.1";
            Err(TlsError::Rejected(format!("invalid host '{host}': expected a host name or an IP address; {advice}")))
        }
    }
}

/// The cluster name becomes part of host names, so it must be a valid DNS label.
fn check_cluster_name(name: &str) -> Result<(), TlsError> {
    let is_plain = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '-';
    let is_label = (1..=LABEL_BYTES_MAX).contains(&name.len()) && name.chars().all(is_plain);
    if is_label && !name.starts_with('-') && !name.ends_with('-') {
        return Ok(());
    }

    let why = "expected at most 63 lowercase letters, digits and hyphens, because the cluster name appears \
               in host names";
    Err(TlsError::Rejected(format!("invalid name '{name}': {why}")))
}

fn first_certificate(pem: &str) -> Option<super::certificate::CertificateInfo> {
    super::certificate::CertificateInfo::parse(&CertificateDer::from_pem_slice(pem.as_bytes()).ok()?)
}

pub(super) fn parse_der_chain(pair: &CertKeyPair) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pair.certificate.as_bytes()).collect();
    read.map_err(|error| TlsError::Rejected(format!("cannot read the certificate: {error}")))
}

fn generation_error(error: rcgen::Error) -> TlsError {
    TlsError::Rejected(format!("cannot create the certificate: {error}"))
}

//! Loads the files of one port and checks that they are consistent before they are used.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use rustls::{
    CertificateError, Error, RootCertStore,
    client::{WebPkiServerVerifier, danger::ServerCertVerifier},
    pki_types::{CertificateDer, InvalidDnsNameError, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    sign::CertifiedKey,
};

use super::{certificate::CertificateInfo, error::TlsError, provider::provider};
use crate::{encoding, small_file};

/// The locations of the system CA bundle on Debian and Alpine, Fedora, and SUSE.
const SYSTEM_BUNDLES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem"];

/// The files of one port. The default has no files, which suits a port with TLS off.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PortFiles {
    /// The certificate, followed by any intermediate certificates.
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// The CAs to trust. `None` selects the system's CAs.
    pub ca: Option<PathBuf>,
}

impl PortFiles {
    /// The files of `raftq certs` for the port `api` or `peer`.
    pub fn in_directory(directory: &Path, port: &str) -> Self {
        let file = |name: &str| directory.join(format!("{port}{name}"));
        Self { certificate: file(".pem"), key: file(".key"), ca: Some(file("-ca.pem")) }
    }

    pub fn all(&self) -> impl Iterator<Item = &Path> {
        [Some(&self.certificate), Some(&self.key), self.ca.as_ref()].into_iter().flatten().map(PathBuf::as_path)
    }
}

/// The validated contents of one port's files.
#[derive(Clone, Debug)]
pub struct Credentials {
    pub certified: Arc<CertifiedKey>,
    pub roots: Arc<RootCertStore>,
    /// The node's own certificate.
    pub certificate: CertificateInfo,
    /// The trusted CAs. Empty if the system's CAs are used.
    pub authorities: Vec<CertificateDer<'static>>,
    /// The file that contains `authorities`.
    pub authorities_path: Option<PathBuf>,
    /// The earliest expiry time among `authorities`.
    pub ca_ends: Option<u64>,
}

impl Credentials {
    /// Reads and checks the files. `now` is in seconds since 1970.
    pub fn load(files: &PortFiles, now: u64) -> Result<Self, TlsError> {
        let (certified, certificate) = read_certified_key(files, now)?;
        let authorities = files.ca.as_deref().map(certificates).transpose()?;
        let ends = |der: &CertificateDer<'_>| CertificateInfo::parse(der).map(|ca| ca.ends);
        let ca_ends = authorities.iter().flatten().filter_map(ends).min();

        let roots = match &authorities {
            Some(authorities) => build_root_store(authorities.clone()),
            None => system_roots()?,
        };
        check_chain(files, &certified, &certificate, &roots, now)?;

        let authorities = authorities.unwrap_or_default();
        Ok(Self {
            certified: Arc::new(certified),
            roots,
            certificate,
            authorities,
            authorities_path: files.ca.clone(),
            ca_ends,
        })
    }

    /// Whether clients that connect to this host accept the certificate.
    pub fn is_valid_for_host(&self, host: &str, now: u64) -> bool {
        let host = host.trim_start_matches('[').trim_end_matches(']');
        verify(&self.certified.cert, &self.roots, host, now).is_ok()
    }
}

/// Reads a certificate that is valid at `now`, and its key. This does not check who has signed it.
pub(super) fn read_certified_key(files: &PortFiles, now: u64) -> Result<(CertifiedKey, CertificateInfo), TlsError> {
    let path = &files.certificate;
    let chain = certificates(path)?;
    let certificate = CertificateInfo::parse(&chain[0])
        .ok_or_else(|| TlsError::malformed(path, "no certificate that raftq can read"))?;
    check_validity_period(path, &certificate, now)?;

    let key = PrivateKeyDer::from_pem_slice(&read_pem(&files.key)?)
        .map_err(|error| TlsError::unreadable(&files.key, error))?;
    let certified =
        CertifiedKey::from_der(chain, key, &provider()).map_err(|error| key_mismatch_error(files, &error))?;
    Ok((certified, certificate))
}

/// The CAs in a file.
pub fn read_roots(path: &Path) -> Result<Arc<RootCertStore>, TlsError> {
    Ok(build_root_store(certificates(path)?))
}

/// The CAs that this system trusts.
pub fn system_roots() -> Result<Arc<RootCertStore>, TlsError> {
    let named = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    let found = named.into_iter().chain(SYSTEM_BUNDLES.map(PathBuf::from)).find(|path| path.exists());
    match found {
        Some(path) => read_roots(&path),
        None => Err(TlsError::Rejected(
            "this system has no list of trusted CAs; specify the cluster's CA with --ca or RAFTQ_CA".to_owned(),
        )),
    }
}

/// All certificates in a file. There is at least one.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let bytes = read_pem(path)?;
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    let read = read.map_err(|error| TlsError::malformed(path, format!("a corrupt certificate ({error})")))?;
    if read.is_empty() { Err(TlsError::malformed(path, "no certificate in PEM format")) } else { Ok(read) }
}

/// Formats a Unix time for display.
pub fn format_date(seconds: u64) -> String {
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(seconds))
}

/// Builds a root store. Malformed CAs are skipped, because some system bundles still contain them.
pub fn build_root_store(authorities: Vec<CertificateDer<'static>>) -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    let _counts = roots.add_parsable_certificates(authorities);
    Arc::new(roots)
}

/// Drops byte order marks. A chain that was concatenated from several files can have one before each certificate.
fn read_pem(path: &Path) -> Result<Vec<u8>, TlsError> {
    let bytes = small_file::read(path).map_err(|error| TlsError::unreadable(path, error))?;
    Ok(String::from_utf8_lossy(&encoding::decode_with_bom(&bytes)).replace('\u{feff}', "").into_bytes())
}

/// Why certificate and key can't be used together.
fn key_mismatch_error(files: &PortFiles, error: &Error) -> TlsError {
    let certificate = files.certificate.clone();
    let key = files.key.clone();
    match error {
        Error::InconsistentKeys(_) => TlsError::KeyMismatch { certificate, key },
        Error::InvalidCertificate(_) => TlsError::Unusable { path: certificate, why: error.to_string() },
        _ => TlsError::malformed(&key, "an unsupported key; use ECDSA (P-256 or P-384), Ed25519 or RSA"),
    }
}

fn check_validity_period(path: &Path, certificate: &CertificateInfo, now: u64) -> Result<(), TlsError> {
    if certificate.ends <= now {
        return Err(TlsError::Expired { path: path.to_owned(), ended: format_date(certificate.ends) });
    }
    if certificate.begins > now {
        return Err(TlsError::NotYetValid { path: path.to_owned(), begins: format_date(certificate.begins) });
    }
    Ok(())
}

fn check_chain(
    files: &PortFiles,
    certified: &CertifiedKey,
    own: &CertificateInfo,
    roots: &Arc<RootCertStore>,
    now: u64,
) -> Result<(), TlsError> {
    let path = &files.certificate;
    let unusable = |why: String| TlsError::Unusable { path: path.clone(), why };
    let other_authority = || TlsError::CaMismatch {
        certificate: path.clone(),
        ca: files.ca.clone().unwrap_or_else(|| "this system's list".into()),
    };
    let name = own.names.first().ok_or_else(|| unusable("it has no host name".to_owned()))?;
    match verify(&certified.cert, roots, name, now) {
        Ok(()) => Ok(()),
        Err(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)) => {
            Err(other_authority())
        }
        Err(error) => Err(unusable(error.to_string())),
    }
}

/// Verifies a certificate chain as a client that connects to `name` would.
pub fn verify(chain: &[CertificateDer<'_>], roots: &Arc<RootCertStore>, name: &str, now: u64) -> Result<(), Error> {
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::clone(roots), provider()).build();
    // The list of CAs is empty.
    let verifier = verifier.map_err(|_| Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
    let name = server_name(name).map_err(|_| Error::InvalidCertificate(CertificateError::NotValidForName))?;
    let now = UnixTime::since_unix_epoch(Duration::from_secs(now));
    verifier.verify_server_cert(&chain[0], &chain[1..], &name, &[], now).map(|_| ())
}

/// Parses a server name. A wildcard is replaced with an arbitrary label, so that wildcard certificates can be verified.
pub fn server_name(name: &str) -> Result<ServerName<'static>, InvalidDnsNameError> {
    ServerName::try_from(name.replacen('*', "any", 1))
}

//! Performs the client and server sides of the TLS handshake, and turns failures into readable messages.

use std::{
    io,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::{Arc, RwLock},
    time::Duration,
};

use rustls::{
    AlertDescription, CertificateError, ClientConfig, Error, RootCertStore, ServerConfig, SupportedProtocolVersion,
    client::Resumption,
    pki_types::{CertificateDer, ServerName, pem::PemObject},
    version::{TLS12, TLS13},
};
use tokio::{io::AsyncWriteExt, net::TcpStream, time::timeout};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::{
    error::TlsError,
    external::{CLUSTER_CA_PROTOCOL, CertificateSelector, ExternalCertificate, has_cluster_ca},
    files::{self, Credentials, format_date},
    provider::provider,
    stream::MaybeTlsStream,
};

/// A handshake takes two round trips and a millisecond of work. A much slower peer only ties up a connection.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The first byte of every TLS connection. No HTTP request and no frame between nodes begins with it.
const HANDSHAKE_FIRST_BYTE: u8 = 0x16;
/// The fatal `protocol_version` alert, which tells a TLS client that this port does not use TLS.
const NO_TLS_ALERT: [u8; 7] = [0x15, 3, 3, 0, 2, 2, 70];

/// The TLS versions for clients. A proxy in front of a node might support only TLS 1.2.
const VERSIONS: [&SupportedProtocolVersion; 2] = [&TLS13, &TLS12];

const UNKNOWN_ISSUER: &str = "its certificate is not signed by any CA";

/// Whether these bytes start a TLS handshake.
pub fn is_client_hello(bytes: &[u8]) -> bool {
    bytes.first() == Some(&HANDSHAKE_FIRST_BYTE)
}

/// Tells a TLS client that this port does not use TLS.
pub async fn send_no_tls_alert(mut stream: TcpStream) {
    // Ignore write errors, because the handshake fails either way.
    _ = stream.write_all(&NO_TLS_ALERT).await;
}

/// Performs the server side of the handshake.
pub async fn accept(config: Arc<ServerConfig>, stream: TcpStream) -> io::Result<MaybeTlsStream> {
    let accepted = timeout(TIMEOUT, TlsAcceptor::from(config).accept(stream)).await.map_err(|_| timeout_error())?;
    Ok(tokio_rustls::TlsStream::from(accepted.map_err(explain_error)?).into())
}

/// Performs the client side of the handshake. The server must present a certificate for `host`.
pub async fn connect_tls(config: Arc<ClientConfig>, host: &str, stream: TcpStream) -> io::Result<MaybeTlsStream> {
    client_handshake(config, host, stream).await.map_err(explain_error)
}

/// Like [`connect_tls`], but returns the TLS library's errors unchanged.
async fn client_handshake(config: Arc<ClientConfig>, host: &str, stream: TcpStream) -> io::Result<MaybeTlsStream> {
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    let name = ServerName::try_from(host).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
    let greeted =
        timeout(TIMEOUT, TlsConnector::from(config).connect(name, stream)).await.map_err(|_| timeout_error())?;
    Ok(tokio_rustls::TlsStream::from(greeted?).into())
}

fn timeout_error() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the TLS handshake timed out")
}

/// Replaces an error from the TLS library with a readable message. Socket errors are returned unchanged.
pub fn explain_error(error: io::Error) -> io::Error {
    match library_error(&error) {
        Some(inner) => io::Error::new(error.kind(), describe_error(inner)),
        None => error,
    }
}

fn library_error(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref::<Error>()
}

fn is_unknown_issuer(error: &io::Error) -> bool {
    matches!(
        library_error(error),
        Some(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature))
    )
}

fn describe_error(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(error) => describe_certificate_error(error),
        Error::InvalidMessage(_) | Error::AlertReceived(AlertDescription::ProtocolVersion) => {
            "it does not use TLS".to_owned()
        }
        Error::AlertReceived(AlertDescription::CertificateExpired) => {
            "it rejected the local certificate: expired, or not valid yet".to_owned()
        }
        // The peer sends `DecryptError` if both CAs have the same name.
        Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::DecryptError) => {
            "it rejected the local certificate: signed by a CA that it does not trust".to_owned()
        }
        Error::AlertReceived(alert) => format!("it closed the TLS connection ({alert:?})"),
        Error::NoCertificatesPresented => "it presented no certificate".to_owned(),
        other => other.to_string(),
    }
}

fn describe_certificate_error(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            format!("{UNKNOWN_ISSUER} that is trusted here")
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names: Vec<String> = presented.iter().map(|name| plain_name(name)).collect();
            format!("its certificate is for {}, not for {}", names.join(", "), expected.to_str())
        }
        CertificateError::ExpiredContext { time, not_after } => {
            let ended = format_date(not_after.as_secs());
            let now = format_date(time.as_secs());
            format!("its certificate expired on {ended}; this machine's clock shows {now}")
        }
        CertificateError::NotValidYetContext { time, not_before } => {
            let begins = format_date(not_before.as_secs());
            let now = format_date(time.as_secs());
            format!("its certificate is not valid until {begins}; this machine's clock shows {now}")
        }
        other => format!("its certificate is invalid: {other}"),
    }
}

/// The library writes `DnsName("n1.example")` and `IpAddress(10.0.0.1)`.
fn plain_name(name: &str) -> String {
    let inner = name.split_once('(').map_or(name, |(_, inner)| inner.trim_end_matches(')'));
    let inner = inner.trim_matches('"');
    // The library formats `::1` as `0::1`.
    inner.parse::<IpAddr>().map_or_else(|_| inner.to_owned(), |address| address.to_string())
}

/// Builds the server configuration for the client port, which does not request client certificates.
pub fn server_config(own: &Credentials, external: Option<&ExternalCertificate>) -> Result<Arc<ServerConfig>, TlsError> {
    let builder =
        ServerConfig::builder_with_provider(provider()).with_protocol_versions(&VERSIONS).map_err(config_error)?;
    let resolver = Arc::new(CertificateSelector { own: own.clone(), external: external.cloned() });
    let mut config = builder.with_no_client_auth().with_cert_resolver(resolver);
    // Some load balancers use HTTP/1.0 for health checks.
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()];
    Ok(Arc::new(config))
}

/// Builds the configuration for connecting to a client port.
pub fn client_config(roots: Arc<RootCertStore>) -> Result<Arc<ClientConfig>, TlsError> {
    let builder =
        ClientConfig::builder_with_provider(provider()).with_protocol_versions(&VERSIONS).map_err(config_error)?;
    let announcement = has_cluster_ca(&roots).then(|| CLUSTER_CA_PROTOCOL.to_vec());
    let mut config = builder.with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    config.alpn_protocols.extend(announcement);
    config.resumption = Resumption::in_memory_sessions(16);
    Ok(Arc::new(config))
}

pub fn config_error(error: Error) -> TlsError {
    TlsError::Rejected(format!("cannot use TLS: {error}"))
}

/// The CAs that a client trusts, either from a file or from the system.
#[derive(Clone, Debug)]
pub struct TrustStore {
    config: Arc<RwLock<Arc<ClientConfig>>>,
    file: Option<PathBuf>,
}

impl TrustStore {
    pub fn new(ca: Option<&Path>) -> Result<Self, TlsError> {
        let roots = match ca {
            Some(path) => files::read_roots(path)?,
            None => files::system_roots()?,
        };
        Ok(Self { file: ca.map(Path::to_owned), ..Self::from_config(client_config(roots)?) })
    }

    /// Trusts the CAs in this file from now on, in all clones.
    pub fn reload(&self, ca: &Path) -> Result<(), TlsError> {
        let config = client_config(files::read_roots(ca)?)?;
        *self.config.write().expect("no holder of this lock panics") = config;
        Ok(())
    }

    /// Trusts the CAs in this PEM bundle from now on, in all clones.
    pub fn replace(&self, bundle: &str) -> Result<(), TlsError> {
        let authorities = CertificateDer::pem_slice_iter(bundle.as_bytes()).flatten().collect();
        let config = client_config(files::build_root_store(authorities))?;
        *self.config.write().expect("no holder of this lock panics") = config;
        Ok(())
    }

    pub fn from_config(config: Arc<ClientConfig>) -> Self {
        Self { config: Arc::new(RwLock::new(config)), file: None }
    }

    pub async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<MaybeTlsStream> {
        let config = Arc::clone(&self.config.read().expect("no holder of this lock panics"));
        client_handshake(config, host, stream).await.map_err(|error| match &self.file {
            Some(file) if is_unknown_issuer(&error) => {
                io::Error::new(error.kind(), format!("{UNKNOWN_ISSUER} in {}", file.display()))
            }
            _ => explain_error(error),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = include_str!("../../../../docs/operations/security.md");

    /// Users search the documentation for the error message, so the page must quote it exactly.
    #[test]
    fn documentation_quotes_handshake_errors() {
        let expected = ServerName::try_from("n1").unwrap();
        let presented = vec![r#"DnsName("n1.example.org")"#.to_owned()];
        let other_node = TlsError::NodeIdMismatch { path: "peer.pem".into(), found: 2, own: 1 }.to_string();
        let (_, other_node) = other_node.split_once("peer.pem ").expect("it names the file");
        for error_text in [
            describe_certificate_error(&CertificateError::NotValidForNameContext { expected, presented }),
            describe_certificate_error(&CertificateError::UnknownIssuer),
            describe_error(&Error::AlertReceived(AlertDescription::ProtocolVersion)),
            other_node.split(';').next().unwrap_or_default().to_owned(),
        ] {
            assert!(PAGE.contains(&format!("| `{error_text}` |")), "{error_text}");
        }
    }
}

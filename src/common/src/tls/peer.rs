//! Mutual TLS between nodes. Both sides present a certificate from the peer CA and read each other's node ID from it.
//!
//! Addresses change, so the dialed host name does not identify the peer. A certificate is accepted if the CA signed it
//! and it identifies any node. The sender of a request then checks the ID.

use std::{io, sync::Arc, time::Duration};

use rustls::{
    ClientConfig, DigitallySignedStruct, Error, ServerConfig, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{NoServerSessionStorage, WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::SingleCertAndKey,
    version::TLS13,
};

use super::{
    agreed_time::{AgreedTime, delegate_signature_checks},
    certificate::CertificateInfo,
    error::TlsError,
    files::Credentials,
    handshake::config_error,
    peer_names::PeerNamePattern,
    provider::provider,
    stream::MaybeTlsStream,
};

/// Checks that the certificate is valid for client authentication. A node acts as both server and client, but loading
/// the credentials only checks server authentication.
pub fn check_client_use(credentials: &Credentials, now: u64) -> Result<(), String> {
    let verifier = client_verifier(credentials).map_err(|error| error.to_string())?;
    let (first, between) = credentials.certified.cert.split_first().ok_or("the certificate chain is empty")?;
    let now = UnixTime::since_unix_epoch(Duration::from_secs(now));
    verifier.verify_client_cert(first, between, now).map(|_| ()).map_err(|error| {
        format!("other nodes would reject it ({error}). It needs both extended key usages, serverAuth and clientAuth")
    })
}

fn client_verifier(credentials: &Credentials) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&credentials.roots), provider()).build();
    verifier.map_err(|error| TlsError::Rejected(error.to_string()))
}

pub fn server_config(credentials: &Credentials, time: &AgreedTime) -> Result<Arc<ServerConfig>, TlsError> {
    let verifier = time.client_verifier(client_verifier(credentials)?);
    let builder =
        ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]).map_err(config_error)?;
    let resolver = Arc::new(SingleCertAndKey::from(Arc::clone(&credentials.certified)));
    let mut config = builder.with_client_cert_verifier(verifier).with_cert_resolver(resolver);
    // Disable session tickets. They would arrive unsolicited and look like a response on an idle connection. Disabling
    // them also prevents a peer from resuming a session after its certificate has expired.
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(Arc::new(config))
}

pub fn client_config(
    credentials: &Credentials,
    names: &PeerNamePattern,
    time: &AgreedTime,
) -> Result<Arc<ClientConfig>, TlsError> {
    let chain = time.server_verifier(&credentials.roots)?;
    let builder =
        ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]).map_err(config_error)?;
    let verifier = Arc::new(ClusterNodeVerifier { chain, names: names.clone() });
    let resolver = Arc::new(SingleCertAndKey::from(Arc::clone(&credentials.certified)));
    let mut config = builder.dangerous().with_custom_certificate_verifier(verifier).with_client_cert_resolver(resolver);
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    Ok(Arc::new(config))
}

/// Returns the node ID in the certificate that the peer presented.
pub fn peer_node_id(stream: &MaybeTlsStream, names: &PeerNamePattern) -> io::Result<u64> {
    let MaybeTlsStream::Tls(stream) = stream else { return Err(io::ErrorKind::InvalidInput.into()) };
    let shown = stream.get_ref().1.peer_certificates().and_then(|chain| CertificateInfo::parse(chain.first()?));
    let shown = shown.map_or_else(Vec::new, |certificate| certificate.names);
    names.find_id(&shown).ok_or_else(|| {
        let message =
            format!("its certificate does not match the node name pattern {names}: it is for {}", shown.join(", "));
        io::Error::new(io::ErrorKind::PermissionDenied, message)
    })
}

/// Accepts the certificate of any node of this cluster.
#[derive(Debug)]
struct ClusterNodeVerifier {
    chain: Arc<dyn ServerCertVerifier>,
    names: PeerNamePattern,
}

impl ServerCertVerifier for ClusterNodeVerifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        _dialed: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let names = CertificateInfo::parse(shown).map_or_else(Vec::new, |certificate| certificate.names);
        let credentials = names.into_iter().find(|name| self.names.id(name).is_some());
        let name = credentials.and_then(|name| ServerName::try_from(name).ok());
        let unnamed = || Error::InvalidCertificate(rustls::CertificateError::NotValidForName);
        self.chain.verify_server_cert(shown, between, &name.ok_or_else(unnamed)?, ocsp, now)
    }

    delegate_signature_checks!(chain);
}

//! Obtains a cluster's CA certificate from a node that is not trusted yet, given the certificate's fingerprint.
//!
//! A node presents its CA in the TLS handshake. This module records the presented certificates and always aborts the
//! handshake, so the connection can never carry data. The certificate is public and proves nothing about the node. The
//! caller uses it as the only trusted CA of later connections, which rustls verifies as usual.

use std::{fmt, io, str::FromStr, sync::Arc};

use base64::{Engine, engine::general_purpose::STANDARD};
use ring::digest::{SHA256, digest};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject},
};

use super::{external::CLUSTER_CA_PROTOCOL, handshake::connect_tls, provider::provider};
use crate::{net, sync::Mutex};

const FINGERPRINT_DIGITS: usize = 64;
const PEM_LINE_CHARS: usize = 64;
const ABORT: Error = Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure);

/// The SHA-256 digest of a certificate, in hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaFingerprint(String);

#[derive(Debug, thiserror::Error)]
pub enum PinError {
    #[error("{0}")]
    Unreachable(#[from] io::Error),
    #[error("it does not have the CA that the join token names")]
    OtherCa,
}

impl CaFingerprint {
    /// Returns the fingerprint of each certificate in a PEM bundle.
    pub fn all_in(bundle: &str) -> Vec<Self> {
        CertificateDer::pem_slice_iter(bundle.as_bytes()).flatten().map(|der| Self::of(&der)).collect()
    }

    fn of(der: &[u8]) -> Self {
        Self(digest(&SHA256, der).as_ref().iter().map(|byte| format!("{byte:02x}")).collect())
    }
}

impl FromStr for CaFingerprint {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let is_valid = text.len() == FINGERPRINT_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_valid.then(|| Self(text.to_ascii_lowercase())).ok_or(())
    }
}

impl fmt::Display for CaFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Returns the certificate with this fingerprint in PEM format, and the local address that reaches `address`.
pub async fn fetch_pinned_ca(address: &str, pin: &CaFingerprint) -> Result<(String, std::net::IpAddr), PinError> {
    let recorder = Arc::new(ChainRecorder::default());
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder = builder.map_err(io::Error::other)?.dangerous();
    let mut config = builder.with_custom_certificate_verifier(recorder.clone()).with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec(), CLUSTER_CA_PROTOCOL.to_vec()];

    let socket = net::connect(address).await?;
    let local = socket.local_addr()?.ip().to_canonical();
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let aborted = connect_tls(Arc::new(config), host, socket).await;
    let Some(chain) = recorder.0.lock().take() else {
        return Err(aborted.err().map_or(PinError::OtherCa, PinError::Unreachable));
    };
    let ca = chain.iter().find(|der| CaFingerprint::of(der) == *pin).ok_or(PinError::OtherCa)?;
    Ok((to_pem(ca), local))
}

fn to_pem(der: &[u8]) -> String {
    let lines: String = der.chunks(PEM_LINE_CHARS / 4 * 3).map(|chunk| STANDARD.encode(chunk) + "\n").collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}

/// Records the issuers that a server presents, and rejects every server.
#[derive(Debug, Default)]
struct ChainRecorder(Mutex<Option<Vec<Vec<u8>>>>);

impl ServerCertVerifier for ChainRecorder {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        *self.0.lock() = Some(issuers.iter().map(|der| der.to_vec()).collect());
        Err(ABORT)
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(ABORT)
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(ABORT)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::tls::{CaPair, Credentials, Keyring, PortFiles, TrustStore, accept, handshake, testing::now};

    fn keyring() -> Keyring {
        Keyring::new(CaPair::generate("prod", now()).unwrap(), 3_600, now() * 1_000).unwrap()
    }

    #[tokio::test]
    async fn connect_to_server_with_another_key_completes_no_handshake() {
        let genuine = keyring();
        let pin = CaFingerprint::all_in(&genuine.api_bundle()).remove(0);
        let directory = tempfile::tempdir().unwrap();
        let files = PortFiles::in_directory(directory.path(), "api");
        keyring().issue(directory.path(), 1, &[], &(now()..=now())).unwrap();

        // Anyone can append the public CA certificate to an unrelated chain.
        let chain = std::fs::read_to_string(&files.certificate).unwrap() + &genuine.api_bundle();
        std::fs::write(&files.certificate, chain).unwrap();
        let config = handshake::server_config(&Credentials::load(&files, now()).unwrap(), None).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().unwrap().to_string();

        let server = async {
            for _ in 0..3 {
                let (socket, _) = listener.accept().await.unwrap();
                assert!(accept(Arc::clone(&config), socket).await.is_err());
            }
        };

        let client = async {
            let absent = CaFingerprint::all_in(&keyring().api_bundle()).remove(0);
            assert!(matches!(fetch_pinned_ca(&address, &absent).await, Err(PinError::OtherCa)));
            let (ca, _) = fetch_pinned_ca(&address, &pin).await.expect("it is in the chain");
            assert_eq!(ca, genuine.api_bundle());
            let trust = TrustStore::new(files.ca.as_deref()).unwrap();
            trust.replace(&ca).unwrap();
            assert!(trust.connect("127.0.0.1", net::connect(&address).await.unwrap()).await.is_err());
        };
        tokio::join!(server, client);
    }
}

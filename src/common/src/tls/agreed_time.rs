//! Verifies certificates by the time that the members agree on, so that a node with a wrong clock keeps its peers.
//!
//! A certificate that is valid by the machine's clock is accepted too. The agreed time is stale after a virtual machine
//! was paused, and only a connection to a peer can correct it.

use std::sync::{Arc, OnceLock};

use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
    time_provider::TimeProvider,
};

use super::{error::TlsError, provider::provider};

/// The source of the agreed time, which all clones share. Until it is set, only the machine's clock counts.
#[derive(Clone, Debug, Default)]
pub struct AgreedTime(Arc<OnceLock<Box<dyn TimeProvider>>>);

#[derive(Debug)]
struct AgreedTimeVerifier<V: ?Sized> {
    inner: Arc<V>,
    time: AgreedTime,
}

impl AgreedTime {
    /// # Panics
    /// If a clock is already set.
    #[cfg(feature = "unix")]
    pub fn set_clock(&self, clock: crate::clock::Clock) {
        self.0.set(Box::new(clock)).expect("a node has one clock");
    }

    pub(super) fn server_verifier(&self, roots: &Arc<RootCertStore>) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
        let inner = WebPkiServerVerifier::builder_with_provider(Arc::clone(roots), provider()).build();
        let inner = inner.map_err(|error| TlsError::Rejected(error.to_string()))?;
        Ok(Arc::new(AgreedTimeVerifier { inner, time: self.clone() }))
    }

    pub(super) fn client_verifier(&self, inner: Arc<dyn ClientCertVerifier>) -> Arc<dyn ClientCertVerifier> {
        Arc::new(AgreedTimeVerifier { inner, time: self.clone() })
    }

    /// Returns the error at the machine's time, because its message quotes the machine's clock.
    fn verify<T>(&self, own: UnixTime, verify_at: impl Fn(UnixTime) -> Result<T, Error>) -> Result<T, Error> {
        verify_at(own).or_else(|error| {
            let agreed = self.0.get().and_then(|clock| clock.current_time());
            agreed.and_then(|agreed| verify_at(agreed).ok()).ok_or(error)
        })
    }
}

#[cfg(feature = "unix")]
impl TimeProvider for crate::clock::Clock {
    fn current_time(&self) -> Option<UnixTime> {
        self.agreed_wall_ms().map(|ms| UnixTime::since_unix_epoch(std::time::Duration::from_millis(ms)))
    }
}

/// Implements the methods that both verifier traits have, and that do not depend on the time.
macro_rules! delegate_signature_checks {
    ($inner:ident) => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            shown: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.$inner.verify_tls12_signature(message, shown, signature)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            shown: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.$inner.verify_tls13_signature(message, shown, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.$inner.supported_verify_schemes()
        }
    };
}
pub(super) use delegate_signature_checks;

impl ServerCertVerifier for AgreedTimeVerifier<WebPkiServerVerifier> {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.time.verify(now, |at| self.inner.verify_server_cert(shown, between, name, ocsp, at))
    }

    delegate_signature_checks!(inner);
}

impl ClientCertVerifier for AgreedTimeVerifier<dyn ClientCertVerifier> {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        shown: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.time.verify(now, |at| self.inner.verify_client_cert(shown, between, at))
    }

    delegate_signature_checks!(inner);
}

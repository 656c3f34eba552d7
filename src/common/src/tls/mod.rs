//! Certificates and TLS (docs/operations/security.md).
//!
//! ```text
//!   raftq certs ──► ca ──► cert_dir ──► files of a node ──► Credentials
//!                                                                │ validated
//!   configuration ──► TlsSettings ──► TlsPorts ◄─────────────────┤
//!                                      │    ▲                    │
//!                 connections ◄────────┘    └──── reload ◄───────┘ new files
//! ```
//!
//! A cluster has two private CAs, one for the peer port and one for the API port, so the peer port never accepts a
//! certificate that a client can obtain. A peer certificate contains the node's ID (`peer_names`) instead of an
//! address.
//!
//! A node that holds the CA keys (`keyring`) writes its own files (`issue`). A joining machine finds the API CA by its
//! fingerprint (`pin`).
//!
//! The [`PortTlsMode`] of a port is `off`, `optional` or `require`. The first byte of a connection shows whether it
//! uses TLS, so a cluster can migrate from `off` to `require` one node at a time.

mod agreed_time;
#[cfg(feature = "unix")]
mod ca;
#[cfg(feature = "unix")]
pub mod cert_dir;
mod certificate;
mod connector;
mod error;
mod external;
mod files;
mod handshake;
mod handshake_limit;
#[cfg(feature = "unix")]
mod issue;
mod keyring;
mod mode;
mod node;
mod peer;
mod peer_names;
mod pin;
mod plaintext_tracker;
mod port;
mod provider;
mod reload;
mod report;
mod stream;
#[cfg(feature = "testing")]
pub mod testing;
#[cfg(test)]
mod tests;

pub use agreed_time::AgreedTime;
#[cfg(feature = "unix")]
pub use ca::{ClusterCas, NodeCertificates};
pub use certificate::CertificateInfo;
pub use connector::Connector;
pub use error::TlsError;
pub use files::{Credentials, PortFiles, format_date};
pub use handshake::{TrustStore, accept, is_client_hello, send_no_tls_alert};
pub use keyring::{CaPair, CertKeyPair, Keyring, KeyringSlot, Rotation};
pub use mode::PortTlsMode;
pub use node::{ActiveCertificate, NEW_HOST_HINT, PortSettings, TlsPorts, TlsSettings};
pub use peer_names::PeerNamePattern;
pub use pin::{CaFingerprint, PinError, fetch_pinned_ca};
pub use plaintext_tracker::PlaintextGuard;
pub use port::{PeerIdentity, PeerStream, PortConfigWatch, TlsPort};
pub use reload::{CertReloader, renewal_hint};
pub use report::{CLIENT_PLAINTEXT_WINDOW, CertificateReport, PEER_PLAINTEXT_WINDOW};
pub use stream::{MaybeTlsStream, TlsTcpStream};

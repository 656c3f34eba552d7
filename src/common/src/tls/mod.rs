//! Certificates and TLS (docs/security.md).
//!
//! ```text
//!   raftq certs ──► issue ──► directory ──► files of a node ──► files::Credentials
//!                                                                    │ checked
//!   configuration ──► node::Settings ──► node::Ports ◄───────────────┤
//!                                         │      ▲                   │
//!                    connections ◄────────┘      └── reload ◄────────┘ new files
//! ```
//!
//! A cluster has two private CAs, one for the peer port and one for the API port, so the peer port never accepts a
//! certificate that a client can obtain. A peer certificate contains the node's ID ([`names`]) instead of an address.
//!
//! The [`Mode`] of a port is `off`, `optional` or `require`. The first byte of a connection shows whether it uses TLS,
//! so a cluster can migrate from `off` to `require` one node at a time.

#[cfg(feature = "node")]
mod ca;
#[cfg(feature = "node")]
pub mod cert_dir;
mod certificate;
mod connector;
mod error;
mod files;
mod handshake;
mod handshake_limit;
mod mode;
mod node;
mod peer;
mod peer_names;
mod plaintext_tracker;
mod port;
mod provider;
mod reload;
mod stream;
#[cfg(feature = "testing")]
pub mod testing;
#[cfg(test)]
mod tests;

#[cfg(feature = "node")]
pub use ca::{Authorities, NodePairs};
pub use certificate::Certificate;
pub use connector::Connector;
pub use error::TlsError;
pub use files::{Credentials, PortFiles, date};
pub use handshake::{Trust, accept, is_greeting, refuse};
pub use mode::Mode;
pub use node::{InUse, NEW_HOST, PortSettings, Ports, Settings};
pub use peer_names::PeerNames;
pub use plaintext_tracker::PlainGuard;
pub use port::{Changes, PeerFacts, PeerStream, Port};
pub use reload::{Reloader, replacement};
pub use stream::{Secure, Stream};

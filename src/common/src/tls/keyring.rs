//! The CA keys of a cluster whose nodes issue their own certificates.
//!
//! Every node stores a copy in its data directory, outside the replicated state, so the keys never enter the log, a
//! snapshot or a backup. Nodes pass newer versions to each other over the peer port. A rotation has three steps, and
//! each begins only after every member uses the previous one, so that any two members always trust each other:
//!
//! | [`Rotation`] | Signs | Trusted |
//! |---|---|---|
//! | `Prepared` | old CAs | both |
//! | `Switched` | new CAs | both |
//! | `Finished` | new CAs | new CAs |

use std::{fmt, sync::Arc};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// A certificate and its key in PEM format. The `Debug` output omits the key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertKeyPair {
    pub certificate: String,
    pub key: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaPair {
    pub peer: CertKeyPair,
    pub api: CertKeyPair,
}

/// The layout is part of the peer protocol and of the data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keyring {
    /// The time of the last change in milliseconds since 1970, or higher. Unlike a counter, this also orders the changes
    /// of two leaders that did not know of each other.
    pub version: u64,
    /// The lifetime of the nodes' certificates and of the joined workers' tokens.
    pub lifetime_s: u64,
    pub signer: CaPair,
    pub rotation: Rotation,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rotation {
    Finished,
    Prepared { next: CaPair },
    Switched { previous: CaPair },
}

/// Passes a keyring to the task that installs it, and tells which keyring the ports use.
#[derive(Debug, Default)]
pub struct KeyringSlot {
    offered: watch::Sender<Option<Arc<Keyring>>>,
    active: watch::Sender<Option<Arc<Keyring>>>,
}

impl fmt::Debug for CertKeyPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertKeyPair").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

impl Keyring {
    /// How long a certificate or token is used before it is renewed. The rest of its lifetime covers outages.
    pub fn renew_after_s(&self) -> u64 {
        self.lifetime_s / 3
    }

    /// The certificates that clients must trust.
    pub fn api_bundle(&self) -> String {
        self.trusted().map(|pair| pair.api.certificate.as_str()).collect()
    }

    pub fn peer_bundle(&self) -> String {
        self.trusted().map(|pair| pair.peer.certificate.as_str()).collect()
    }

    /// The order is the same in both steps of a rotation, so that switching does not change the bundles.
    fn trusted(&self) -> impl Iterator<Item = &CaPair> {
        let pairs = match &self.rotation {
            Rotation::Finished => [Some(&self.signer), None],
            Rotation::Prepared { next } => [Some(&self.signer), Some(next)],
            Rotation::Switched { previous } => [Some(previous), Some(&self.signer)],
        };
        pairs.into_iter().flatten()
    }
}

impl KeyringSlot {
    /// The keyring that is on disk and that both ports use.
    pub fn active(&self) -> Option<Arc<Keyring>> {
        self.active.borrow().clone()
    }

    /// The newest keyring that this node knows.
    pub fn offered(&self) -> Option<Arc<Keyring>> {
        self.offered.borrow().clone()
    }

    /// Does nothing unless `keyring` is newer than every earlier offer.
    pub fn offer(&self, keyring: Keyring) {
        let version = Some(keyring.version);
        self.offer_if(keyring, |known| known < version);
    }

    /// Does nothing unless the last offer has the version `base`, from which `keyring` was derived.
    pub fn offer_successor(&self, base: Option<u64>, keyring: Keyring) {
        self.offer_if(keyring, |known| known == base);
    }

    fn offer_if(&self, keyring: Keyring, accepts: impl FnOnce(Option<u64>) -> bool) {
        self.offered.send_if_modified(|offered| {
            let is_accepted = accepts(offered.as_ref().map(|known| known.version));
            if is_accepted {
                *offered = Some(Arc::new(keyring));
            }
            is_accepted
        });
    }

    pub fn activate(&self, keyring: Arc<Keyring>) {
        self.active.send_replace(Some(keyring));
    }

    pub fn watch_offered(&self) -> watch::Receiver<Option<Arc<Keyring>>> {
        self.offered.subscribe()
    }

    pub fn watch_active(&self) -> watch::Receiver<Option<Arc<Keyring>>> {
        self.active.subscribe()
    }
}

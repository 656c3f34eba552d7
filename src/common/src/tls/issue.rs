//! Creates and rotates a [`Keyring`], and issues a node's certificates from it.

use std::{ops::RangeInclusive, path::Path, time::Duration};

use super::{
    ca::{ClusterCas, parse_der_chain},
    cert_dir,
    error::TlsError,
    files::{self, PortFiles},
    keyring::{CaPair, Keyring, Rotation},
    node::TlsPorts,
};
use crate::small_file::PUBLIC_MODE;

/// With less, a busy node could miss its renewal.
const LIFETIME_MIN_S: u64 = 10;
/// Browsers reject certificates that are valid for much longer.
const LIFETIME_MAX_S: u64 = 365 * 86_400;

impl CaPair {
    pub fn generate(cluster: &str, now: u64) -> Result<Self, TlsError> {
        let authorities = ClusterCas::generate(cluster, None, now)?;
        let (peer, api) = authorities.pairs();
        Ok(Self { peer: peer.clone(), api: api.clone() })
    }

    fn parse(&self) -> Result<ClusterCas, TlsError> {
        ClusterCas::from_pem(self.peer.clone(), self.api.clone())
    }
}

impl Keyring {
    /// Checks the lifetime, and that each key belongs to its certificate.
    pub fn new(signer: CaPair, lifetime_s: u64, now_ms: u64) -> Result<Self, TlsError> {
        if !(LIFETIME_MIN_S..=LIFETIME_MAX_S).contains(&lifetime_s) {
            return Err(TlsError::Rejected("invalid lifetime: expected between 10 seconds and 365 days".to_owned()));
        }
        let now = now_ms / 1_000;
        let authorities = signer.parse()?;
        let sample = authorities.sign_node(1, &[], now)?;
        let roots = files::build_root_store(parse_der_chain(&signer.peer)?);
        files::verify(&parse_der_chain(&sample.peer)?, &roots, &authorities.peer_names().name(1), now)
            .map_err(|error| TlsError::Rejected(format!("cannot use this CA: {error}")))?;
        Ok(Self { version: now_ms, lifetime_s, signer, rotation: Rotation::Finished })
    }

    /// Returns the next step of a rotation. After a finished rotation, that is the first step of another one.
    pub fn next_step(&self, now_ms: u64) -> Result<Self, TlsError> {
        let current = self.signer.clone();
        let (signer, rotation) = match &self.rotation {
            Rotation::Finished => {
                let next = CaPair::generate(self.signer.parse()?.cluster_name(), now_ms / 1_000)?;
                (current, Rotation::Prepared { next })
            }
            Rotation::Prepared { next } => (next.clone(), Rotation::Switched { previous: current }),
            Rotation::Switched { .. } => (current, Rotation::Finished),
        };
        Ok(Self { version: now_ms.max(self.version + 1), lifetime_s: self.lifetime_s, signer, rotation })
    }

    /// Checks that these CAs signed the certificates that both ports use, so that no peer notices the change of issuer.
    pub fn check_signed(&self, ports: &TlsPorts, now: u64) -> Result<(), TlsError> {
        for (name, port, ca) in [("peer", &ports.peer, &self.signer.peer), ("client", &ports.api, &self.signer.api)] {
            let roots = files::build_root_store(parse_der_chain(ca)?);
            let is_signed = port.config().credentials.as_ref().is_some_and(|credentials| {
                let host = credentials.certificate.names.first().map_or("", String::as_str);
                files::verify(&credentials.certified.cert, &roots, host, now).is_ok()
            });
            if !is_signed {
                return Err(TlsError::Rejected(format!(
                    "these CAs did not sign the certificate of this node's {name} port; use the directory that you \
                     passed to `raftq certs node --ca`"
                )));
            }
        }
        Ok(())
    }

    /// Writes new certificates for node `id`, and the CA bundles, under the names that `raftq certs node` uses. `now`
    /// is the range of possible times, and the certificates last for their lifetime after each of them.
    pub fn issue(
        &self,
        directory: &Path,
        id: u64,
        hosts: &[String],
        now: &RangeInclusive<u64>,
    ) -> Result<(), TlsError> {
        let lifetime = Duration::from_secs(now.end() - now.start() + self.lifetime_s);
        let mut node = self.signer.parse()?.with_lifetime(lifetime).sign_node(id, hosts, *now.start())?;
        // A joining machine knows only the fingerprint of the CA, and finds the certificate in the handshake.
        node.api.certificate.push_str(&self.signer.api.certificate);
        for (port, pair, bundle) in [("peer", &node.peer, self.peer_bundle()), ("api", &node.api, self.api_bundle())] {
            let files = PortFiles::in_directory(directory, port);
            cert_dir::write(files.ca.as_deref().expect("a directory has all files"), &bundle, PUBLIC_MODE)?;
            cert_dir::write_pair(&files, pair)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::{
        Credentials, KeyringSlot, PortTlsMode,
        testing::{Certificates, now},
    };

    fn keyring() -> Keyring {
        Keyring::new(CaPair::generate("prod", now()).unwrap(), 60, now() * 1_000).unwrap()
    }

    fn credentials(keyring: &Keyring, port: &str) -> Credentials {
        let directory = tempfile::tempdir().unwrap();
        keyring.issue(directory.path(), 1, &[], &(now()..=now())).unwrap();
        Credentials::load(&PortFiles::in_directory(directory.path(), port), now()).unwrap()
    }

    fn trusts(verifier: &Keyring, presenter: &Keyring) -> bool {
        ["peer", "api"].into_iter().all(|port| {
            let shown = credentials(presenter, port);
            let roots = credentials(verifier, port).roots;
            files::verify(&shown.certified.cert, &roots, &shown.certificate.names[0], now()).is_ok()
        })
    }

    #[test]
    fn rotate_adjacent_steps_trust_each_other_and_the_old_cas_end() {
        let mut steps = vec![keyring()];
        for index in 0..3 {
            steps.push(steps[index].next_step(now() * 1_000).unwrap());
        }
        for pair in steps.windows(2) {
            assert!(pair[0].version < pair[1].version);
            assert!(trusts(&pair[0], &pair[1]));
            assert!(trusts(&pair[1], &pair[0]));
        }
        assert!(!trusts(&steps[3], &steps[0]));
        assert!(!format!("{steps:?}").contains("PRIVATE KEY"));
    }

    #[test]
    fn offer_outdated_keyring_changes_nothing() {
        let first = keyring();
        let prepared = first.next_step(0).unwrap();
        let slot = KeyringSlot::default();
        slot.offer(prepared.clone());
        slot.offer(first.clone());
        slot.offer_successor(Some(first.version), first.next_step(now() * 2_000).unwrap());
        assert_eq!(slot.offered().as_deref(), Some(&prepared));
    }

    #[test]
    fn adopt_foreign_or_mismatched_cas_is_rejected() {
        let ports = Certificates::new(&[1], now()).ports(1, PortTlsMode::Require);
        assert!(keyring().check_signed(&ports, now()).is_err());
        let mut mismatched = keyring().signer;
        mismatched.peer.key = keyring().signer.peer.key;
        assert!(Keyring::new(mismatched, 60, now() * 1_000).is_err());
    }
}

//! Keeps a node's certificates current.
//!
//! Without a keyring, the operator provides the files, and the node only reloads them. With a keyring, the node issues
//! its own at each start, when the keyring changes, and after a third of their lifetime. That needs no other node, so a
//! node that was off past its expiry, or has a new address, starts normally.
//!
//! A wrong clock must not cost a node its peers, so a new certificate is valid both at the time that the members agree
//! on and by the machine's clock. Until the agreed time is known, the validity of the old certificate takes its place.

use std::{
    ops::RangeInclusive,
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use raftq_common::{
    clock::Clock,
    tls::{CertReloader, Keyring, PortFiles, PortSettings, PortTlsMode, TlsError, TlsPorts, TlsSettings, cert_dir},
};
use raftq_raft::Node;
use tokio::time::timeout;

use crate::{config::Config, keyring_file};

const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// A short lifetime is checked this many times.
const CHECKS_PER_LIFETIME: u32 = 20;
/// How often a node looks for members that have missed a change to the keyring.
const SHARE_INTERVAL: Duration = Duration::from_secs(5);

/// The parts of the configuration that determine the certificates.
#[derive(Clone)]
pub struct CertificateConfig {
    id: u64,
    data_dir: PathBuf,
    settings: TlsSettings,
    names: Vec<String>,
}

pub struct NodeCertificates {
    config: CertificateConfig,
    ports: TlsPorts,
    reloader: CertReloader,
    clock: Clock,
    /// When the node last issued its certificates. `None` if that is overdue.
    issued_at: Option<ClockReading>,
}

/// One moment, in seconds since 1970.
#[derive(Clone, Copy)]
struct ClockReading {
    local: u64,
    /// `None` until a majority of the members has agreed on the time.
    agreed: Option<u64>,
}

impl ClockReading {
    fn now(clock: &Clock) -> Self {
        Self { local: clock.local_wall_ms() / 1_000, agreed: clock.agreed_wall_ms().map(|ms| ms / 1_000) }
    }

    fn seconds(self) -> u64 {
        self.agreed.unwrap_or(self.local)
    }

    /// A clock that was set back is not within the period either, because it can make a certificate invalid too.
    fn is_within(self, period_s: u64, start: Self) -> bool {
        let is_within = |now: u64, start: u64| (start..start + period_s).contains(&now);
        self.agreed.is_some() == start.agreed.is_some()
            && is_within(self.seconds(), start.seconds())
            && is_within(self.local, start.local)
    }
}

impl CertificateConfig {
    /// `None` if the node has no `[tls]` section.
    pub fn of(config: &Config) -> Option<Self> {
        Some(Self {
            id: config.id,
            data_dir: config.data_dir.clone(),
            settings: config.tls.clone()?,
            names: config.names.iter().cloned().collect(),
        })
    }

    fn directory(&self) -> PathBuf {
        keyring_file::directory(&self.data_dir)
    }

    /// The configured modes, with the files that the node issues. Call this after [`Self::issue`].
    fn issued_settings(&self) -> TlsSettings {
        let external = self.is_external("api", &self.settings.api).then(|| self.settings.api.files.clone());
        let mut settings = TlsSettings { names: None, external, ..self.settings.clone() };
        for (name, port) in [("api", &mut settings.api), ("peer", &mut settings.peer)] {
            if port.mode != PortTlsMode::Off {
                port.files = PortFiles::in_directory(&self.directory(), name);
            }
        }
        settings
    }

    fn names_issued_files(&self) -> bool {
        [&self.settings.api, &self.settings.peer].iter().any(|port| self.is_issued(port))
    }

    fn is_issued(&self, port: &PortSettings) -> bool {
        port.files.certificate.starts_with(self.directory())
    }

    /// Whether a port's configured certificate is from another CA. After an adoption, the configuration still names
    /// the old certificates of the cluster's own CA, which may have been deleted. A rotation keeps that CA's name.
    fn is_external(&self, name: &str, port: &PortSettings) -> bool {
        if port.mode == PortTlsMode::Off || self.is_issued(port) {
            return false;
        }

        let issuer = |files: &PortFiles| cert_dir::read_certificate(&files.certificate).ok().map(|read| read.issuer);
        let provided = issuer(&port.files);
        let own = issuer(&PortFiles::in_directory(&self.directory(), name));
        self.names_issued_files() || provided.is_some() && provided != own
    }

    fn check_peer_settings(&self) -> Result<(), TlsError> {
        let message = "cannot use `tls.peer`: this node holds the CA keys and issues its own peer certificate; remove \
                       the setting";
        if self.is_external("peer", &self.settings.peer) { Err(TlsError::Rejected(message.to_owned())) } else { Ok(()) }
    }

    /// The times at which a new certificate must be valid for its whole lifetime.
    fn possible_times(&self, keyring: &Keyring, now: ClockReading) -> RangeInclusive<u64> {
        let mut times = vec![now.local];
        if let Some(agreed) = now.agreed {
            times.push(agreed);
        } else if let Ok(old) =
            cert_dir::read_certificate(&PortFiles::in_directory(&self.directory(), "peer").certificate)
        {
            times.extend([old.begins, old.ends.saturating_sub(keyring.lifetime_s)]);
        }

        times.sort_unstable();
        times[0]..=times[times.len() - 1]
    }

    /// The certificate also has the names of the one that the operator provides, or provided before an adoption.
    fn issue(&self, keyring: &Keyring, now: ClockReading) -> Result<(), TlsError> {
        let provided = cert_dir::read_certificate(&self.settings.api.files.certificate).ok();
        let provided = provided.filter(|_| !self.is_issued(&self.settings.api)).map(|certificate| certificate.names);
        let advertised: Vec<String> = self.settings.host.iter().cloned().collect();
        let required = provided.clone().filter(|_| !self.names_issued_files()).unwrap_or(advertised);

        let mut hosts = required.clone();
        for name in self.names.iter().chain(provided.iter().flatten()) {
            if !hosts.contains(name) {
                hosts.push(name.clone());
            }
        }

        let times = self.possible_times(keyring, now);
        match keyring.issue(&self.directory(), self.id, &hosts, &times) {
            // An adopted CA can be restricted to one domain.
            Err(error @ TlsError::Rejected(_)) => {
                tracing::warn!(%error, "the certificate omits the additional names of this node");
                keyring.issue(&self.directory(), self.id, &required, &times)
            }
            issued => issued,
        }
    }
}

impl NodeCertificates {
    pub fn open(config: CertificateConfig, clock: Clock) -> Result<(TlsPorts, Self), TlsError> {
        let now = ClockReading::now(&clock);
        let keyring = keyring_file::read(&config.data_dir)?;
        let settings = match &keyring {
            Some(keyring) => {
                config.issue(keyring, now)?;
                config.check_peer_settings()?;
                config.issued_settings()
            }
            None if config.names_issued_files() && !config.directory().exists() => {
                return Err(TlsError::Rejected(format!(
                    "cannot start: {} is missing. If this node's disk is lost, run `raftq cluster join-command` on \
                     the cluster, and then run its output on this machine",
                    config.directory().display()
                )));
            }
            None => config.settings.clone(),
        };

        let (ports, reloader) = CertReloader::open(settings, config.id, now.seconds())?;
        ports.agreed_time.set_clock(clock.clone());
        if let Some(keyring) = keyring {
            ports.keyring.offer(keyring.clone());
            ports.keyring.activate(Arc::new(keyring));
        }
        Ok((ports.clone(), Self { config, ports, reloader, clock, issued_at: Some(now) }))
    }

    /// How long to wait before the next call of [`Self::refresh`].
    pub fn check_interval(&self) -> Duration {
        let lifetime = self.ports.keyring.offered().map(|keyring| Duration::from_secs(keyring.lifetime_s));
        lifetime.map_or(RELOAD_INTERVAL, |lifetime| RELOAD_INTERVAL.min(lifetime / CHECKS_PER_LIFETIME))
    }

    /// Renews or reloads the certificates if that is due. `reread` is the configuration after a SIGHUP. This blocks on
    /// the disk.
    pub fn refresh(&mut self, reread: Option<CertificateConfig>) {
        let now = ClockReading::now(&self.clock);
        let is_reread = reread.is_some();
        if let Some(CertificateConfig { settings, names, .. }) = reread {
            // A new ID or data directory takes effect only after a restart.
            self.config.settings = settings;
            self.config.names = names;
        }

        if let Some(keyring) = self.ports.keyring.offered().filter(|keyring| is_reread || self.is_due(keyring, now)) {
            match self.install(keyring, now) {
                Ok(()) => return,
                Err(error) => {
                    self.issued_at = None;
                    self.ports.reload_failed.store(true, Ordering::Relaxed);
                    tracing::error!(%error, "cannot issue new certificates; keeping the old certificates");
                }
            }
        }

        match self.ports.keyring.active() {
            None if is_reread => self.reloader.apply_settings(self.config.settings.clone(), now.seconds()),
            _ => self.reloader.reload_if_changed(now.seconds()),
        }
    }

    fn is_due(&self, keyring: &Keyring, now: ClockReading) -> bool {
        let is_active = self.ports.keyring.active().is_some_and(|active| active.version == keyring.version);
        let is_fresh = self.issued_at.is_some_and(|at| now.is_within(keyring.renew_after_s(), at));
        !is_active || !is_fresh
    }

    /// The keyring becomes active last, because the other members then take the next step of a rotation.
    fn install(&mut self, keyring: Arc<Keyring>, now: ClockReading) -> Result<(), TlsError> {
        let active = self.ports.keyring.active();
        if active.is_none() {
            keyring.check_signed(&self.ports, now.seconds())?;
        }
        if active.as_ref() != Some(&keyring) {
            keyring_file::write(&self.config.data_dir, &keyring)?;
        }

        self.config.issue(&keyring, now)?;
        self.reloader.apply_settings(self.config.issued_settings(), now.seconds());
        self.config.check_peer_settings()?;
        // An invalid external certificate must not hold up a rotation.
        if !self.ports.reload_failed.load(Ordering::Relaxed) {
            self.issued_at = Some(now);
            self.ports.keyring.activate(keyring);
        }
        Ok(())
    }
}

/// Passes this node's keyring to members that lack it. Every node does this, because a new leader can be the member
/// that has missed a change.
pub async fn share_keyring(node: Node, ports: TlsPorts) {
    let mut changes = ports.keyring.watch_active();
    loop {
        node.share_keyring().await;
        // A timeout means that the keyring has not changed.
        drop(timeout(SHARE_INTERVAL, changes.changed()).await);
    }
}

#[cfg(test)]
mod tests {
    use raftq_common::tls::{CaPair, Credentials, testing::now};
    use tempfile::TempDir;

    use super::*;

    const DAY_S: u64 = 86_400;
    const LIFETIME_S: u64 = 90 * DAY_S;
    const WRONG_BY_MS: [i64; 3] = [400 * 86_400_000, 132 * 60_000, -2 * 86_400_000];

    /// The data directory of a node that holds the CA keys.
    fn node_with_keyring() -> (TempDir, CertificateConfig) {
        let directory = TempDir::new().unwrap();
        let data_dir = directory.path().to_owned();
        let keyring = Keyring::new(CaPair::generate("prod", now()).unwrap(), LIFETIME_S, now() * 1_000).unwrap();
        keyring_file::write(&data_dir, &keyring).unwrap();

        let [api, peer] = ["api", "peer"].map(|port| PortSettings {
            files: PortFiles::in_directory(&keyring_file::directory(&data_dir), port),
            mode: PortTlsMode::Require,
        });
        let settings = TlsSettings { api, peer, names: None, host: None, external: None };
        (directory, CertificateConfig { id: 1, data_dir, settings, names: Vec::new() })
    }

    #[track_caller]
    fn assert_valid_at(config: &CertificateConfig, time: u64) {
        Credentials::load(&config.settings.peer.files, time).unwrap();
        Credentials::load(&config.settings.api.files, time).unwrap();
    }

    #[test]
    fn refresh_with_wrong_clock_follows_agreed_time() {
        for wrong_by_ms in WRONG_BY_MS {
            let (_directory, config) = node_with_keyring();
            let clock = Clock::with_skew(0);
            let correct_offset_ms = clock.local_offset_ms();
            let (_, mut certificates) = NodeCertificates::open(config.clone(), clock.clone()).unwrap();
            clock.set_agreed_offset(correct_offset_ms);

            clock.set_skew(wrong_by_ms);
            certificates.refresh(None);
            assert_valid_at(&config, now());

            clock.set_agreed_offset(correct_offset_ms + (LIFETIME_S * 1_000).cast_signed());
            certificates.refresh(None);
            assert_valid_at(&config, now() + LIFETIME_S + DAY_S);
        }
    }

    #[test]
    fn open_with_wrong_clock_keeps_old_validity_until_time_is_agreed() {
        for wrong_by_ms in WRONG_BY_MS {
            let (_directory, config) = node_with_keyring();
            NodeCertificates::open(config.clone(), Clock::with_skew(0)).unwrap();

            let clock = Clock::with_skew(wrong_by_ms);
            let (_, mut certificates) = NodeCertificates::open(config.clone(), clock.clone()).unwrap();
            certificates.refresh(Some(config.clone()));
            assert_valid_at(&config, now());
            assert_valid_at(&config, now() + LIFETIME_S - DAY_S);

            clock.set_skew(0);
            clock.set_agreed_offset(clock.local_offset_ms());
            certificates.refresh(None);
            let issued = cert_dir::read_certificate(&config.settings.api.files.certificate).unwrap();
            assert!(issued.ends - issued.begins < LIFETIME_S + DAY_S, "{issued:?}");
        }
    }
}

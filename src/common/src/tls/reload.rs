//! Detects changes to certificate files and loads the new files without a restart.
//!
//! New files are validated as at startup, and only a consistent set is used. Copying two files is not atomic, so an
//! inconsistent set is reported as an error only after a grace period. The old set stays in use until a valid set
//! appears.

use std::{os::unix::fs::MetadataExt, path::Path, sync::atomic::Ordering};

use super::{
    error::TlsError,
    external,
    files::PortFiles,
    mode::PortTlsMode,
    node::{TlsPorts, TlsSettings, api_port_config, peer_port_config},
};

/// The number of failed checks after which invalid files are reported as an error.
const FAILED_CHECKS_MAX: u32 = 3;
const DAY_S: u64 = 86_400;
/// A warning is logged when a certificate expires within each of these numbers of days.
const WARN_DAYS: [u64; 4] = [1, 3, 7, 30];

/// The modification time, size and inode number of each file. `None` for a missing file.
type FileStamps = Vec<Option<(i64, i64, u64, u64)>>;

pub struct CertReloader {
    settings: TlsSettings,
    id: u64,
    ports: TlsPorts,
    /// The state of the files when they were last loaded or reported as invalid.
    done: FileStamps,
    /// The number of failed checks since then.
    check_count: u32,
    /// The threshold in days of the last warning for each certificate.
    warned: Vec<(&'static str, u64)>,
}

impl CertReloader {
    /// Reads and checks the files of both ports. `now` is in seconds since 1970.
    pub fn open(settings: TlsSettings, id: u64, now: u64) -> Result<(TlsPorts, Self), TlsError> {
        // Before the files are read, so that a change right after that is noticed.
        let done = stamps(&settings);
        let ports = TlsPorts::open(&settings, id, now)?;
        Ok((ports.clone(), Self { settings, id, ports, done, check_count: 0, warned: Vec::new() }))
    }

    /// Reloads the files if they have changed. `now` is in seconds since 1970.
    pub fn reload_if_changed(&mut self, now: u64) {
        self.warn_if_expiring(now);
        let stamps = stamps(&self.settings);
        if stamps == self.done {
            return;
        }
        self.check_count += 1;
        match self.read(now) {
            Ok(()) => self.finish(stamps),
            Err(error) if self.check_count < FAILED_CHECKS_MAX => {
                tracing::debug!(%error, "new certificates are not consistent yet");
            }
            Err(error) => {
                (self.done, self.check_count) = (stamps, 0);
                self.fail(&error);
            }
        }
    }

    /// Uses these settings from now on, and reads all files again.
    pub fn apply_settings(&mut self, settings: TlsSettings, now: u64) {
        let old = std::mem::replace(&mut self.settings, settings);
        let stamps = stamps(&self.settings);
        match self.read(now) {
            Ok(()) => self.finish(stamps),
            // `done` is unchanged, because it describes the old settings, which are restored here.
            Err(error) => {
                self.settings = old;
                self.fail(&error);
            }
        }
    }

    fn read(&self, now: u64) -> Result<(), TlsError> {
        let TlsSettings { api, peer, names, host, .. } = &self.settings;

        // A bad external certificate must not prevent the renewal of the certificates that the cluster depends on.
        let loaded = self.settings.load_external(now);
        let external = loaded.as_ref().map_or_else(|_| self.ports.api.config().external.clone(), Clone::clone);

        let api = api_port_config(api, external, host.as_deref(), now)?;
        let peer = peer_port_config(peer, names.as_ref(), self.id, now)?;
        self.ports.api.set_config(api);
        self.ports.peer.set_config(peer);
        loaded.map(drop)
    }

    fn finish(&mut self, stamps: FileStamps) {
        (self.done, self.check_count) = (stamps, 0);
        self.ports.reload_failed.store(false, Ordering::Relaxed);
        let api = self.ports.api.mode().name();
        let peer = self.ports.peer.mode().name();
        tracing::info!(api, peer, "certificates reloaded");
    }

    fn fail(&self, error: &TlsError) {
        self.ports.reload_failed.store(true, Ordering::Relaxed);
        tracing::error!(%error, "cannot use the new certificates; keeping the old certificates");
    }

    fn warn_if_expiring(&mut self, now: u64) {
        for certificate in self.ports.certificates() {
            let purpose = certificate.purpose;
            let left = certificate.ends.saturating_sub(now) / DAY_S;
            let due = WARN_DAYS.into_iter().find(|days| left < *days);
            let Some(due) = due.filter(|_| certificate.expires_soon(now)) else {
                self.warned.retain(|(known, _)| *known != purpose);
                continue;
            };
            if self.warned.contains(&(purpose, due)) {
                continue;
            }
            self.warned.retain(|(known, _)| *known != purpose);
            self.warned.push((purpose, due));
            let hint = renewal_hint(purpose, self.ports.keyring.active().as_ref().map(|keyring| keyring.version));
            tracing::warn!(certificate = purpose, days = left, "a certificate expires soon; {hint}");
        }
    }
}

/// Returns advice on replacing an expiring certificate from [`TlsPorts::certificates`]. `keyring_version` is set if the
/// node issues its own certificates.
pub fn renewal_hint(purpose: &str, keyring_version: Option<u64>) -> &'static str {
    match (purpose.ends_with("-ca"), keyring_version) {
        _ if purpose == external::PURPOSE => "replace the files that `tls.api` names",
        (true, Some(_)) => "replace the CAs with `raftq cluster rotate-ca`",
        (true, None) => "replace this CA as in docs/reference/manual-setup.md, `When certificates expire`",
        (false, Some(_)) => "its automatic renewal has failed, so see the node's log",
        (false, None) => "renew it with `raftq certs renew` or your own CA",
    }
}

fn stamps(settings: &TlsSettings) -> FileStamps {
    let used = [&settings.api, &settings.peer].into_iter().filter(|port| port.mode != PortTlsMode::Off);
    used.map(|port| &port.files).chain(&settings.external).flat_map(PortFiles::all).map(stamp).collect()
}

fn stamp(path: &Path) -> Option<(i64, i64, u64, u64)> {
    let known = path.metadata().ok()?;
    Some((known.mtime(), known.mtime_nsec(), known.size(), known.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::testing::{Certificates, now};

    #[test]
    fn expiry_warnings_start_thirty_days_ahead() {
        let place = Certificates::new(&[1], now());
        let (_ports, mut reloader) =
            CertReloader::open(place.settings(1, PortTlsMode::Require), 1, now()).expect("valid");
        for (days_left, warned) in [(31, None), (29, Some(30)), (6, Some(7)), (2, Some(3)), (0, Some(1))] {
            reloader.reload_if_changed(now() + (365 - days_left) * DAY_S);
            for purpose in ["api", "peer"] {
                let last = reloader.warned.iter().find(|(known, _)| *known == purpose).map(|(_, days)| *days);
                assert_eq!(last, warned, "{purpose}, {days_left} days before");
            }
        }
    }
}

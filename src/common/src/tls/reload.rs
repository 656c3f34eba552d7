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
    node::{TlsPorts, TlsSettings},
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
        if stamps == self.done && !self.has_external_recovered(now) {
            return;
        }

        self.check_count += 1;
        match self.ports.load(&self.settings, self.id, now) {
            Ok(Some(error)) | Err(error) if self.check_count < FAILED_CHECKS_MAX => {
                tracing::debug!(%error, "new certificates are not consistent yet");
            }
            Ok(external_error) => self.finish(stamps, external_error.as_ref()),
            Err(error) => {
                self.done = stamps;
                self.check_count = 0;
                self.fail(&error);
            }
        }
    }

    /// Uses these settings from now on, and reads all files again.
    pub fn apply_settings(&mut self, settings: TlsSettings, now: u64) {
        let old = std::mem::replace(&mut self.settings, settings);
        let stamps = stamps(&self.settings);
        match self.ports.load(&self.settings, self.id, now) {
            Ok(external_error) => self.finish(stamps, external_error.as_ref()),
            // `done` is unchanged, because it describes the old settings, which are restored here.
            Err(error) => {
                self.settings = old;
                self.fail(&error);
            }
        }
    }

    /// Unchanged files become usable when their permissions are corrected, or when their validity begins.
    fn has_external_recovered(&self, now: u64) -> bool {
        self.ports.external_failed.load(Ordering::Relaxed) && self.settings.load_external(now).is_ok()
    }

    fn finish(&mut self, stamps: FileStamps, external_error: Option<&TlsError>) {
        self.ports.set_external_error(external_error);
        self.done = stamps;
        self.check_count = 0;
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
            let days_left = certificate.ends.saturating_sub(now) / DAY_S;
            let due = WARN_DAYS.into_iter().find(|days| days_left < *days);
            let Some(due) = due.filter(|_| certificate.expires_soon(now)) else {
                self.warned.retain(|(other, _)| *other != purpose);
                continue;
            };
            if self.warned.contains(&(purpose, due)) {
                continue;
            }

            self.warned.retain(|(other, _)| *other != purpose);
            self.warned.push((purpose, due));
            let hint = renewal_hint(purpose, self.ports.keyring.active().as_ref().map(|keyring| keyring.version));
            tracing::warn!(certificate = purpose, days = days_left, "a certificate expires soon; {hint}");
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
        let certificates = Certificates::new(&[1], now());
        let (_ports, mut reloader) =
            CertReloader::open(certificates.settings(1, PortTlsMode::Require), 1, now()).unwrap();
        for (days_left, warned) in [(31, None), (29, Some(30)), (6, Some(7)), (2, Some(3)), (0, Some(1))] {
            reloader.reload_if_changed(now() + (365 - days_left) * DAY_S);
            for purpose in ["api", "peer"] {
                let last = reloader.warned.iter().find(|(known, _)| *known == purpose).map(|(_, days)| *days);
                assert_eq!(last, warned, "{purpose}, {days_left} days before");
            }
        }
    }

    #[test]
    fn open_with_external_certificate_outside_its_validity_reports_it_until_it_is_valid() {
        let own = Certificates::new(&[1], now());
        let later = now() + 10 * DAY_S;

        for (issued_at, becomes_valid) in [(now() - 400 * DAY_S, false), (later, true)] {
            let company = Certificates::new(&[1], issued_at);
            let external = Some(PortFiles::in_directory(&company.path("node1"), "api"));
            let settings = TlsSettings { external, ..own.settings(1, PortTlsMode::Require) };
            let error = settings.load_external(now()).unwrap_err().to_string();
            assert!(!error.contains("raftq certs"), "{error}");

            let (ports, mut reloader) = CertReloader::open(settings, 1, now()).expect("the node starts");
            assert!(ports.api.config().external.is_none());
            assert!(ports.report(now()).reload_failed);

            reloader.reload_if_changed(later);
            assert_eq!(ports.api.config().external.is_some(), becomes_valid);
            assert_eq!(ports.report(later).reload_failed, !becomes_valid);
        }
    }
}

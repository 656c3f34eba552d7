//! Reloads the settings that can change without a restart: certificates, the TLS modes of the ports, and the maximum
//! feature level. The node rereads its configuration on SIGHUP. It also keeps its certificates current.

use std::time::Duration;

use raftq_common::{
    clock::Clock, net::local_users::LocalUsers, os::abort_on_panic::abort_on_panic, task, tls::TlsPorts,
};
use raftq_raft::LevelLimit;
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    task::{JoinHandle, spawn_blocking},
    time::sleep,
};

use super::{
    ServerError,
    certificates::{CertificateConfig, NodeCertificates},
    logging,
    terminal::Terminal,
};
use crate::config::{Config, ConfigError};

const FAILURE: &str = "the configuration reload task failed; exiting without data loss";

/// Reads the configuration again, from the same files, variables and flags.
pub type ConfigLoader = Box<dyn Fn() -> Result<Config, ConfigError> + Send + Sync>;

/// The task that reads the configuration again.
pub type ReloadTask = JoinHandle<()>;

/// The settings that may change while the node runs.
pub struct ReloadableSettings {
    /// The node's clock. The certificates need it before the node is opened.
    pub clock: Clock,
    pub tls: TlsPorts,
    pub level_max: LevelLimit,
}

/// Loads the certificates and keeps the settings current until the returned task is aborted. An embedded node has no
/// reload task, so SIGHUP terminates it.
///
/// Call this before the node opens its data. Opening can take minutes, and SIGHUP must not terminate the node during
/// that time.
pub fn open(config: &Config, reread: ConfigLoader) -> Result<(ReloadableSettings, Option<ReloadTask>), ServerError> {
    let clock = Clock::system();
    let level_max = LevelLimit::default();
    if config.is_alone {
        return Ok((ReloadableSettings { clock, tls: TlsPorts::default(), level_max }, None));
    }

    level_max.set(config.feature_level_max);
    let terminal = Terminal::at_start();
    let hangup = signal(SignalKind::hangup()).map_err(ServerError::Runtime)?;
    let opened =
        CertificateConfig::of(config).map(|config| NodeCertificates::open(config, clock.clone())).transpose()?;
    let (tls, certificates) = opened.unzip();
    let tls = tls.unwrap_or_default();

    let local_users = config.local_users.clone();
    let watcher = ConfigWatcher { certificates, level_max: level_max.clone(), local_users, terminal, reread };
    let settings = ReloadableSettings { clock, tls: tls.clone(), level_max };
    let reload_task = task::spawn(abort_on_panic(FAILURE, watcher.run(hangup, tls)));
    Ok((settings, Some(reload_task)))
}

struct ConfigWatcher {
    /// `None` for a node that was started without a `[tls]` section.
    certificates: Option<NodeCertificates>,
    level_max: LevelLimit,
    /// The setting at startup, which stays in effect.
    local_users: Option<LocalUsers>,
    terminal: Terminal,
    reread: ConfigLoader,
}

impl ConfigWatcher {
    async fn run(mut self, mut hangup: Signal, tls: TlsPorts) {
        let mut keyrings = tls.keyring.watch_offered();
        loop {
            let interval = self.certificates.as_ref().map_or(Duration::MAX, NodeCertificates::check_interval);
            let settings = tokio::select! {
                () = sleep(interval) => None,
                Ok(()) = keyrings.changed() => None,
                Some(()) = hangup.recv() => {
                    // For backward compatibility, a node with certificates keeps running when its terminal closes.
                    if self.certificates.is_none() && self.terminal.is_closed() {
                        tracing::info!("stopping because the node's terminal was closed");
                        nix::sys::signal::raise(nix::sys::signal::Signal::SIGTERM).expect("a process may signal itself");
                        continue;
                    }
                    self.reload()
                }
            };

            let Some(mut certificates) = self.certificates.take() else { continue };
            // The files might be on a slow disk.
            let reloaded = spawn_blocking(move || {
                certificates.refresh(settings);
                certificates
            });
            self.certificates = Some(reloaded.await.expect("reading certificates does not panic"));
        }
    }

    /// Rereads the configuration and returns its TLS settings. Returns `None` if it is invalid or has no TLS settings.
    fn reload(&self) -> Option<CertificateConfig> {
        let config = match (self.reread)() {
            Ok(config) => config,
            Err(error) => {
                let advice = "cannot reload the configuration; the previous settings remain in effect. Correct the error and reload again";
                tracing::error!(%error, "{advice}");
                return None;
            }
        };

        tracing::info!("configuration reloaded");
        logging::warn_ignored_settings(&config);
        self.level_max.set(config.feature_level_max);

        if config.local_users != self.local_users {
            tracing::error!("local_users was changed; restart the node to apply this change");
        }
        match (&self.certificates, &config.tls) {
            (Some(_), None) => tracing::error!("the [tls] section was removed; restart the node to apply this change"),
            (None, Some(_)) => tracing::error!("a [tls] section was added; restart the node to apply this change"),
            _ => {}
        }
        CertificateConfig::of(&config)
    }
}

//! Records when a client last confirmed that it received a complete backup.
//!
//! Only the node that received the confirmation knows the time, and stores it in a separate file in the data directory.
//! A log entry would not work, because backups are also taken when there is no leader.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

const FILE: &str = "last-backup";

#[derive(Debug)]
pub struct LastBackup {
    path: PathBuf,
    /// Milliseconds since the Unix epoch, or 0 if no backup has been confirmed.
    at: AtomicU64,
}

impl LastBackup {
    pub fn open(data: &Path) -> Self {
        let path = data.join(FILE);
        let at = match fs::read_to_string(&path) {
            Ok(text) => text.trim().parse().unwrap_or(0),
            Err(error) => {
                if error.kind() != io::ErrorKind::NotFound {
                    tracing::warn!(path = %path.display(), %error, "cannot read the time of the last backup");
                }
                0
            }
        };
        Self { path, at: AtomicU64::new(at) }
    }

    pub fn confirmed_at_ms(&self) -> Option<u64> {
        Some(self.at.load(Ordering::Relaxed)).filter(|at| *at > 0)
    }

    /// Records a backup. If the disk is full, the record is lost at the next restart.
    pub fn confirm(&self, at: u64) {
        self.at.store(at, Ordering::Relaxed);
        let incoming = self.path.with_extension("new");
        let written = fs::write(&incoming, format!("{at}\n")).and_then(|()| fs::rename(&incoming, &self.path));
        if let Err(error) = written {
            tracing::warn!(path = %self.path.display(), %error, "cannot write the time of the last backup");
        }
    }

    /// Clears the record, which refers to a cluster that this data directory previously belonged to.
    pub fn clear(&self) {
        self.at.store(0, Ordering::Relaxed);
        if let Err(error) = fs::remove_file(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove the previous cluster's backup time");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confirmed_time_persists_across_restart() {
        let data = tempfile::tempdir().unwrap();
        let last = LastBackup::open(data.path());
        assert_eq!(last.confirmed_at_ms(), None);

        last.confirm(4711);
        last.confirm(4712);
        assert_eq!(last.confirmed_at_ms(), Some(4712));
        assert_eq!(LastBackup::open(data.path()).confirmed_at_ms(), Some(4712));

        last.clear();
        assert_eq!(last.confirmed_at_ms(), None);
        assert_eq!(LastBackup::open(data.path()).confirmed_at_ms(), None);

        fs::write(data.path().join(FILE), "").unwrap();
        assert_eq!(LastBackup::open(data.path()).confirmed_at_ms(), None, "a file that a crash left empty");
    }
}

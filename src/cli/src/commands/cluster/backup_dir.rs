//! Naming and retention of backups in the directory of `raftq cluster backup --into`.
//!
//! ```text
//!   raftq-2026-12-23T200000Z.raftq            a complete backup, named after its start time in UTC
//!   raftq-2026-12-23T210000Z.raftq.partial    a backup in progress, locked by its writer
//! ```
//!
//! Other files in the directory are never modified, and neither are the backups of another cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, DirBuilder, File, OpenOptions},
    io,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use jiff::{SignedDuration, Timestamp, ToSpan, civil, tz::TimeZone};
use nix::fcntl::{Flock, FlockArg};
use raftq_common::os::disk::{DiskSpace, disk_space};

const NAME: &str = "raftq-%Y-%m-%dT%H%M%SZ.raftq";
const PARTIAL: &str = ".partial";
/// The number of recent days whose newest backup is never deleted to free space.
const PROTECTED_DAYS: usize = 7;
/// The space that a backup leaves free, capped at a quarter of the disk. At half of this amount, a node with data on
/// the same disk rejects new jobs.
const RESERVED_BYTES_MAX: u64 = 1 << 30;

/// The start time of a backup, in UTC.
type BackupTime = civil::DateTime;

/// The number of hourly and daily backups to retain. Hours and days without a backup are not counted.
///
/// All backups of the last `hourly` hours stay too, so that a backup after a mistake never replaces the good one.
#[derive(Clone, Copy, Debug)]
pub struct RetentionPolicy {
    pub hourly: usize,
    pub daily: usize,
}

pub struct BackupDir {
    path: PathBuf,
    keep: RetentionPolicy,
    now: BackupTime,
    is_own: OwnerCheck,
}

/// Returns whether a file is a backup of the cluster that is being backed up.
type OwnerCheck = Box<dyn Fn(&Path) -> bool + Send + Sync>;

/// A backup in progress, which is renamed when complete.
pub struct PartialBackup {
    pub file: Flock<File>,
    pub partial: PathBuf,
    pub destination: PathBuf,
}

impl BackupDir {
    /// Creates the directory if necessary, with access for the owner only.
    pub fn open(path: &Path, keep: RetentionPolicy, now: Timestamp, is_own: OwnerCheck) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        Ok(Self { path: path.to_owned(), keep, now: now.to_zoned_datetime(TimeZone::UTC).datetime(), is_own })
    }

    /// Starts a backup, allowing for another backup that started in the same second.
    pub fn begin(&mut self) -> io::Result<PartialBackup> {
        loop {
            let destination = self.path.join(backup_file_name(self.now));
            let partial = self.path.join(backup_file_name(self.now) + PARTIAL);
            let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&partial);
            match file {
                Ok(file) if !destination.exists() => {
                    let file = Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, errno)| errno)?;
                    return Ok(PartialBackup { file, partial, destination });
                }
                Ok(_) => fs::remove_file(&partial)?,
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
            self.now = self.now.checked_add(1.second()).map_err(io::Error::other)?;
        }
    }

    /// Deletes the files of interrupted backups. A locked file is still being written.
    pub fn delete_abandoned(&self) -> io::Result<()> {
        for name in self
            .file_names()?
            .iter()
            .filter(|name| name.strip_suffix(PARTIAL).is_some_and(|name| parse_backup_time(name).is_some()))
        {
            let path = self.path.join(name);
            let Ok(file) = OpenOptions::new().write(true).open(&path) else { continue };
            if let Ok(_lock) = Flock::lock(file, FlockArg::LockExclusiveNonblock) {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    /// Deletes the backups that the next backup would make obsolete. The newest backup is always retained.
    pub fn prune_before_backup(&self) -> io::Result<Vec<String>> {
        let existing = self.backups()?;
        let mut with_next = existing.clone();
        with_next.insert(self.now);
        self.delete(
            self.keep.expired_backups(&with_next, self.now).into_iter().filter(|old| Some(old) != existing.last()),
        )
    }

    /// Deletes the backups that the retention policy does not cover.
    pub fn prune(&self) -> io::Result<Vec<String>> {
        self.delete(self.keep.expired_backups(&self.backups()?, self.now).into_iter())
    }

    /// Deletes additional backups, least valuable first, to free space for a backup of `bytes`. If that would not be
    /// enough, deletes nothing and returns the shortfall in bytes.
    pub fn free_space(&self, bytes: u64) -> io::Result<Result<Vec<String>, u64>> {
        let DiskSpace { free, total, .. } = disk_space(&self.path)?;
        let mut shortfall = (bytes + RESERVED_BYTES_MAX.min(total / 4)).saturating_sub(free);
        let mut chosen = Vec::new();
        let candidates = eviction_candidates(&self.backups()?);
        for old in candidates.into_iter().filter(|old| !self.keep.is_recent(*old, self.now)) {
            if shortfall == 0 {
                break;
            }
            shortfall = shortfall.saturating_sub(fs::metadata(self.path.join(backup_file_name(old)))?.len());
            chosen.push(old);
        }
        if shortfall > 0 { Ok(Err(shortfall)) } else { self.delete(chosen.into_iter()).map(Ok) }
    }

    fn delete(&self, backups: impl Iterator<Item = BackupTime>) -> io::Result<Vec<String>> {
        let delete = |name: String| fs::remove_file(self.path.join(&name)).map(|()| name);
        backups.map(backup_file_name).map(delete).collect()
    }

    /// Returns the cluster's backups. Those that a wrong clock dated in the future are neither counted nor deleted.
    fn backups(&self) -> io::Result<BTreeSet<BackupTime>> {
        Ok(self
            .file_names()?
            .iter()
            .filter_map(|name| parse_backup_time(name))
            .filter(|start_time| *start_time <= self.now)
            .filter(|start_time| (self.is_own)(&self.path.join(backup_file_name(*start_time))))
            .collect())
    }

    /// The names of all regular files.
    fn file_names(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                names.extend(entry.file_name().into_string());
            }
        }
        Ok(names)
    }
}

impl RetentionPolicy {
    /// Returns the backups that the retention policy does not cover. The newest backup is always retained.
    fn expired_backups(self, backups: &BTreeSet<BackupTime>, now: BackupTime) -> BTreeSet<BackupTime> {
        let mut retained = newest_per_period(backups, hour, self.hourly);
        retained.extend(newest_per_period(backups, civil::DateTime::date, self.daily));
        retained.extend(backups.iter().filter(|start_time| self.is_recent(**start_time, now)));
        retained.extend(backups.last());
        backups - &retained
    }

    fn is_recent(self, start_time: BackupTime, now: BackupTime) -> bool {
        let hours = i32::try_from(self.hourly).unwrap_or(i32::MAX);
        now.duration_since(start_time) < SignedDuration::from_hours(hours.into())
    }
}

/// Returns the backups that can be deleted to free space, least valuable first: all but the newest backup of each day,
/// and then the oldest days.
fn eviction_candidates(backups: &BTreeSet<BackupTime>) -> Vec<BackupTime> {
    let days = newest_per_period(backups, civil::DateTime::date, usize::MAX);
    let spared = newest_per_period(backups, civil::DateTime::date, PROTECTED_DAYS);
    (backups - &days).into_iter().chain(&days - &spared).collect()
}

/// Returns the newest backup from each of the last `count` periods that have a backup.
fn newest_per_period<Span: Ord>(
    backups: &BTreeSet<BackupTime>,
    span: fn(BackupTime) -> Span,
    count: usize,
) -> BTreeSet<BackupTime> {
    let newest: BTreeMap<Span, BackupTime> =
        backups.iter().map(|start_time| (span(*start_time), *start_time)).collect();
    newest.into_values().rev().take(count).collect()
}

fn hour(start_time: BackupTime) -> (civil::Date, i8) {
    (start_time.date(), start_time.hour())
}

fn backup_file_name(start_time: BackupTime) -> String {
    start_time.strftime(NAME).to_string()
}

/// Parses the start time from a file name. Returns `None` unless the name has exactly the format of a backup.
fn parse_backup_time(file: &str) -> Option<BackupTime> {
    BackupTime::strptime(NAME, file).ok().filter(|start_time| backup_file_name(*start_time) == file)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> BackupTime {
        text.parse().unwrap()
    }

    fn directory(path: &Path, hourly: usize, daily: usize, now: &str) -> BackupDir {
        let now = format!("{now}Z").parse().unwrap();
        BackupDir::open(path, RetentionPolicy { hourly, daily }, now, Box::new(|_| true)).unwrap()
    }

    fn names(directory: &BackupDir) -> Vec<String> {
        let mut names = directory.file_names().unwrap();
        names.sort();
        names
    }

    #[test]
    fn retention_keeps_newest_hourly_and_daily_backups() {
        let times = [
            "2026-12-01T23:00",
            "2026-12-18T22:00",
            "2026-12-18T23:00",
            "2026-12-21T07:00",
            "2026-12-21T08:00",
            "2026-12-21T08:30",
        ];
        let backups: BTreeSet<BackupTime> = times.map(at).into();
        let pattern = |hourly, daily| {
            let retained =
                &backups - &RetentionPolicy { hourly, daily }.expired_backups(&backups, at("2027-01-01T00:00"));
            times.iter().map(|time| if retained.contains(&at(time)) { 'k' } else { '-' }).collect::<String>()
        };

        assert_eq!(pattern(2, 0), "---k-k");
        assert_eq!(pattern(0, 2), "--k--k");
        assert_eq!(pattern(2, 9), "k-kk-k");
        assert_eq!(pattern(0, 0), "-----k", "the newest stays");
    }

    #[test]
    fn retention_keeps_every_recent_backup() {
        let times =
            ["2026-12-19T08:10", "2026-12-19T08:20", "2026-12-19T09:10", "2026-12-19T09:20", "2026-12-21T08:50"];
        let policy = RetentionPolicy { hourly: 48, daily: 30 };

        let expired = policy.expired_backups(&times.map(at).into(), at("2026-12-21T09:00"));

        assert_eq!(expired, [at("2026-12-19T08:10")].into());
    }

    #[test]
    fn prune_deletes_only_exact_backup_file_names() {
        let root = tempfile::tempdir().unwrap();
        let old = "raftq-2026-12-01T000000Z.raftq";
        let others = [
            "2026-12-01T000000.raftq",
            "raftq-2026-12-01T000000Z.raftq.gz",
            "raftq-2026-12-1T000000Z.raftq",
            "raftq-2026-12-01T000000Z.raftq.partial.partial",
            "raftq-2099-01-01T000000Z.raftq",
            "x.partial",
        ];
        for name in others.iter().chain([&old, &"raftq-2026-12-02T000000Z.raftq.partial"]) {
            fs::write(root.path().join(name), "").unwrap();
        }
        fs::create_dir(root.path().join("raftq-2026-12-01T000001Z.raftq")).unwrap();

        let mut directory = directory(root.path(), 1, 0, "2026-12-23T20:00:00");
        directory.delete_abandoned().unwrap();
        assert_eq!(directory.prune_before_backup().unwrap(), Vec::<String>::new(), "there is no newer one yet");

        let next = directory.begin().unwrap();
        directory.delete_abandoned().unwrap();
        fs::rename(&next.partial, &next.destination).expect("it is still there");
        assert_eq!(directory.prune().unwrap(), [old]);

        let mut remaining = [&others[..], &["raftq-2026-12-23T200000Z.raftq"]].concat();
        remaining.sort_unstable();
        assert_eq!(names(&directory), remaining);
    }

    #[test]
    fn backups_in_same_second_get_unique_names() {
        let place = tempfile::tempdir().unwrap();
        let mut directory = directory(place.path(), 1, 0, "2026-12-23T23:59:59");
        let first = directory.begin().unwrap();
        let second = directory.begin().unwrap();
        fs::rename(&first.partial, &first.destination).unwrap();
        assert!(second.destination.ends_with("raftq-2026-12-24T000000Z.raftq"), "{}", second.destination.display());
        assert!(directory.begin().unwrap().destination.ends_with("raftq-2026-12-24T000001Z.raftq"));
    }

    #[test]
    fn low_space_prunes_hourly_first_and_spares_last_week() {
        let days = (1..=9).map(|day| at(&format!("2026-12-{day:02}T23:00")));
        let backups = days.chain([at("2026-12-09T21:00"), at("2026-12-03T05:00")]).collect();
        let expect = ["2026-12-03T05:00", "2026-12-09T21:00", "2026-12-01T23:00", "2026-12-02T23:00"];
        assert_eq!(eviction_candidates(&backups), expect.map(at));
    }

    #[test]
    fn oversized_backup_deletes_nothing() {
        let place = tempfile::tempdir().unwrap();
        for name in ["raftq-2026-12-01T000000Z.raftq", "raftq-2026-12-01T010000Z.raftq"] {
            fs::write(place.path().join(name), "old").unwrap();
        }
        let directory = directory(place.path(), 48, 30, "2026-12-23T20:00:00");
        assert!(directory.free_space(1 << 60).unwrap().is_err_and(|shortfall| shortfall > 1 << 59));
        assert_eq!(names(&directory).len(), 2);
    }
}

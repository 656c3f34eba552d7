//! Simulates power failures. Synced data survives because `faults.c` copies it, and unsynced data can be lost.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{faults::Fault, node::Node};

/// Selects which unsynced changes survive a power failure.
#[derive(Clone, Copy, Debug)]
pub enum SurvivingWrites {
    /// This is stricter than most file systems, because a new file survives only if its directory was also synced.
    Nothing,
    /// A random subset survives, based on this seed. A renamed file can be empty, a write can be torn, and a deletion
    /// can be undone.
    Some(u64),
}

impl Node {
    /// Tracks syncs from the next start on. Existing files are treated as durable.
    pub fn forget_unsynced(&self) {
        fs::create_dir_all(self.data_dir()).expect("a directory can be created");
        self.keep_all();
        self.fail(Fault::VolatileWrites);
    }

    /// Simulates a power failure on the node's machine.
    pub fn lose_power(&self, surviving: SurvivingWrites) {
        self.kill();
        let data = self.data_dir();
        let survived = self.faults().join("survived");
        Disk::of(self.durable(), &data, surviving).restore(&durable_name(&data), &survived);
        fs::remove_dir_all(&data).expect("the data directory can be removed");
        fs::rename(survived, data).expect("a directory can be renamed");
        self.keep_all();
    }

    /// Returns the number of files and directories that were synced since all files were marked as durable.
    pub fn synced(&self) -> usize {
        // Names with a dot are temporary files.
        let durable_copy = fs::read_dir(self.durable()).expect("a directory can be read").flatten();
        durable_copy.filter(|entry| !entry.file_name().to_string_lossy().contains('.')).count()
    }

    fn durable(&self) -> PathBuf {
        self.faults().join("durable")
    }

    /// Marks the current contents of all files as durable.
    fn keep_all(&self) {
        _ = fs::remove_dir_all(self.durable());
        fs::create_dir_all(self.durable()).expect("a directory can be created");
        keep(&self.durable(), &self.data_dir());
    }
}

/// Must agree with the naming scheme in `faults.c`.
fn durable_name(path: &Path) -> String {
    let is = fs::symlink_metadata(path).expect("the file exists");
    let born = is.created().expect("the file system knows it").duration_since(UNIX_EPOCH).expect("after 1970");
    let kind = match is.file_type() {
        kind if kind.is_dir() => 'd',
        kind if kind.is_socket() => 's',
        _ => 'f',
    };
    format!("{kind}{}-{}-{}", is.ino(), born.as_secs(), born.subsec_nanos())
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a directory can be read");
    entries.map(|entry| entry.expect("a directory can be read").path()).collect()
}

/// Returns the durable form of a directory, which has one line per entry.
fn names(directory: &Path) -> String {
    let line = |path: &PathBuf| format!("{} {}\n", durable_name(path), path.file_name().expect("a name").display());
    entries(directory).iter().map(line).collect()
}

fn keep(durable: &Path, path: &Path) {
    let name = durable_name(path);
    let durable_copy = durable.join(&name);
    if name.starts_with('f') {
        _ = fs::copy(path, durable_copy).expect("a file can be copied");
    } else if name.starts_with('d') {
        fs::write(durable_copy, names(path)).expect("a file can be written");
        entries(path).iter().for_each(|entry| keep(durable, entry));
    }
}

/// A disk after a power failure.
struct Disk {
    durable: PathBuf,
    /// The locations of all files that existed at the time of the failure, synced or not.
    last: BTreeMap<String, PathBuf>,
    chance: Option<StdRng>,
}

impl Disk {
    fn of(durable: PathBuf, data: &Path, surviving: SurvivingWrites) -> Self {
        let mut disk = Self { durable, last: BTreeMap::new(), chance: None };
        if let SurvivingWrites::Some(seed) = surviving {
            disk.chance = Some(StdRng::seed_from_u64(seed));
            disk.find(data);
        }
        disk
    }

    fn find(&mut self, path: &Path) {
        self.last.insert(durable_name(path), path.to_owned());
        if path.is_dir() {
            entries(path).iter().for_each(|entry| self.find(entry));
        }
    }

    /// Recreates the named file or directory at `to`. Sockets are skipped because their process has exited.
    fn restore(&mut self, name: &str, to: &Path) {
        if name.starts_with('s') {
            return;
        }

        // A file that was never synced is empty.
        let synced = fs::read(self.durable.join(name)).unwrap_or_default();
        let last = self.last.get(name);
        if name.starts_with('f') {
            let last = last.map(|path| fs::read(path).expect("a file can be read"));
            let bytes = match (last, &mut self.chance) {
                (Some(last), Some(chance)) => torn(&synced, &last, chance),
                _ => synced,
            };
            return fs::write(to, bytes).expect("a file can be written");
        }

        let synced = String::from_utf8(synced).expect("names are text");
        let is_newer = self.chance.as_mut().is_some_and(|chance| chance.random());
        let names = last.filter(|_| is_newer).map_or(synced, |last| names(last));
        fs::create_dir(to).expect("a directory can be created");
        for line in names.lines() {
            let (name, file) = line.split_once(' ').expect("two names");
            self.restore(name, &to.join(file));
        }
    }
}

/// Simulates a partially written file. Each modified page may have been persisted, appended data survives up to a
/// random offset, and a truncation may have been lost.
fn torn(synced: &[u8], last: &[u8], chance: &mut StdRng) -> Vec<u8> {
    const PAGE: usize = 4096;
    let both = synced.len().min(last.len());
    let pages = synced[..both].chunks(PAGE).zip(last[..both].chunks(PAGE));
    let mut bytes: Vec<u8> = pages.flat_map(|(old, new)| if chance.random() { new } else { old }).copied().collect();
    if last.len() > both {
        bytes.extend_from_slice(&last[both..chance.random_range(both..=last.len())]);
    } else if chance.random() {
        bytes.extend_from_slice(&synced[both..]);
    }
    bytes
}

#[test]
fn power_failure_preserves_synced_data() {
    let old = [1; 3 * 4096];
    let new = [2; 3 * 4096];
    let mut chance = StdRng::seed_from_u64(1);
    let mut left =
        |synced: &[u8], last: &[u8]| -> Vec<Vec<u8>> { (0..200).map(|_| torn(synced, last, &mut chance)).collect() };

    let written = left(&old, &new);
    assert!(written.contains(&old.to_vec()));
    assert!(written.contains(&new.to_vec()));
    assert!(written.iter().any(|bytes| bytes[0] != bytes[4096]), "no write was torn");

    let appended = left(b"", &new);
    assert!(appended.iter().all(|bytes| new.starts_with(bytes)));
    assert!(appended.iter().any(|bytes| !bytes.len().is_multiple_of(4096)));

    let cut = left(&old, b"");
    assert!(cut.contains(&Vec::new()));
    assert!(cut.contains(&old.to_vec()));
    assert!(cut.iter().all(|bytes| old.starts_with(bytes)));
}

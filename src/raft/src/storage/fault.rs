//! Fault injection for tests: aborts the process before a write, makes a journal's disk slow or broken, or makes a
//! state store lose unflushed data.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use raftq_common::sync::Mutex;
use rocksdb::Options;

use super::options::with_raw_option;

/// The number of writes until the abort, plus 1. 0 means no abort.
static WRITES_UNTIL_ABORT: AtomicU64 = AtomicU64::new(0);

/// Aborts the process just before the `number`th write from now on, counted from 1. A flush counts as a write, and so
/// does a switch to another state store.
pub fn abort_at_write(number: u64) {
    WRITES_UNTIL_ABORT.store(number + 1, Ordering::SeqCst);
}

pub(super) fn count_write() {
    let remaining = WRITES_UNTIL_ABORT.load(Ordering::SeqCst);
    if remaining == 2 {
        std::process::abort();
    }
    if remaining > 2 {
        WRITES_UNTIL_ABORT.fetch_sub(1, Ordering::SeqCst);
    }
}

/// The disks with a fault, by the directories of their journals.
static FAULTY_DISKS: Mutex<BTreeMap<PathBuf, DiskFault>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// Delays each write by this duration.
    Slow(Duration),
    /// Blocks each write until the fault is cleared.
    Hung,
    Broken,
}

/// The error message of a broken disk.
pub const BROKEN: &str = "a test has broken this disk";

/// Sets or clears the fault for the journal in this directory, starting with its next write.
pub fn set_disk_fault(journal: &Path, fault: Option<DiskFault>) {
    let mut disks = FAULTY_DISKS.lock();
    match fault {
        Some(fault) => _ = disks.insert(journal.to_path_buf(), fault),
        None => _ = disks.remove(journal),
    }
}

/// The number of writes that each slow disk has finished delaying, by the directories of their journals.
static DELAYED_WRITES: Mutex<BTreeMap<PathBuf, u64>> = Mutex::new(BTreeMap::new());

/// Returns how many writes to the journal in this directory have waited out a [`DiskFault::Slow`].
pub fn delayed_writes(journal: &Path) -> u64 {
    DELAYED_WRITES.lock().get(journal).copied().unwrap_or(0)
}

/// Applies the disk's fault, if any, to a write to `file`.
pub(super) fn inject_fault(file: &Path) -> io::Result<()> {
    let journal = file.parent().unwrap_or(file);
    while FAULTY_DISKS.lock().get(journal) == Some(&DiskFault::Hung) {
        std::thread::sleep(Duration::from_millis(10));
    }

    let fault = FAULTY_DISKS.lock().get(journal).copied();
    if let Some(DiskFault::Slow(by)) = fault {
        std::thread::sleep(by);
        *DELAYED_WRITES.lock().entry(journal.to_path_buf()).or_default() += 1;
    }
    match fault {
        None | Some(DiskFault::Slow(_) | DiskFault::Hung) => Ok(()),
        Some(DiskFault::Broken) => Err(io::Error::other(BROKEN)),
    }
}

/// The data directories whose state stores lose unflushed data when they are closed.
static LOSSY_DATA_DIRS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Makes stores that are subsequently opened in this data directory end as in a crash. By default, RocksDB flushes a
/// store when it is closed, and the journal writes a last frame.
pub fn lose_unflushed_on_close(data_dir: &Path) {
    LOSSY_DATA_DIRS.lock().insert(data_dir.to_path_buf());
}

pub(super) fn crashes_on_close(store: &Path) -> bool {
    LOSSY_DATA_DIRS.lock().iter().any(|data_dir| store.starts_with(data_dir))
}

pub(super) fn apply_fault_options(store: &Path, options: Options) -> Options {
    if crashes_on_close(store) { with_raw_option(&options, "avoid_flush_during_shutdown=true") } else { options }
}

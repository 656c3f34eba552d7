//! Reconciles the index with the disk, and deletes output that can no longer be requested.

use std::{collections::BTreeSet, fs, io, path::Path, sync::atomic::Ordering};

use raftq_types::ids::{JobId, LeaseId};

use super::{
    AttemptId, OutputStore,
    layout::{self, JobDirListing},
};

/// A newer empty directory may belong to a copy in progress, because `rsync` creates directories before their files.
const EMPTY_DIRECTORY_AGE_MS: u64 = 10_000;

impl OutputStore {
    /// Lists all files to update the index, and removes empty directories. `now_ms` is the wall clock. Continues after
    /// an error, and returns the first one.
    pub fn scan(&self, now_ms: u64) -> io::Result<()> {
        let is_first = !self.is_scanned.swap(true, Ordering::Relaxed);
        let cutoff_ms = if is_first { u64::MAX } else { now_ms.saturating_sub(EMPTY_DIRECTORY_AGE_MS) };

        let mut jobs = self.jobs();
        let mut scanned = Ok(());
        let groups = layout::list_group_dirs(self.root())?;
        for group in &groups {
            match layout::list_jobs(&group.path()) {
                Ok(found) if found.is_empty() => self.remove_if_stale(&group.path(), cutoff_ms),
                Ok(found) => jobs.extend(found),
                Err(error) => scanned = scanned.and(Err(error)),
            }
        }

        // In ascending order, so that an eviction during the first scan already finds old output.
        for job in jobs {
            match self.synchronize(job) {
                Ok(listing) if listing.segments.is_empty() => self.remove_if_stale(&self.directory(job), cutoff_ms),
                Ok(_) => {}
                Err(error) => scanned = scanned.and(Err(error)),
            }
        }
        scanned
    }

    /// The jobs that have output here.
    pub fn jobs(&self) -> BTreeSet<JobId> {
        self.index().jobs()
    }

    /// The jobs that received output since the last call.
    pub fn take_changed_jobs(&self) -> BTreeSet<JobId> {
        self.index().take_changed()
    }

    /// Deletes the output of a job's closed attempts that `is_obsolete` selects.
    pub fn remove_attempts(&self, job: JobId, is_obsolete: impl Fn(LeaseId) -> bool) -> io::Result<()> {
        let attempts = self.index().usage_of(job);
        let obsolete = attempts.into_keys().filter(|lease| is_obsolete(*lease));
        obsolete.map(|lease| self.remove_attempt(AttemptId { job, lease })).fold(Ok(()), io::Result::and)
    }

    /// Requests a sweep, because jobs may have been deleted without a call to [`Self::schedule_job_cleanup`].
    pub fn request_sweep(&self) {
        self.is_sweep_requested.store(true, Ordering::Relaxed);
    }

    pub fn take_sweep_request(&self) -> bool {
        self.is_sweep_requested.swap(false, Ordering::Relaxed)
    }

    /// Lists a job's files, and corrects the index. Takes the write lock only if something has changed.
    pub(super) fn synchronize(&self, job: JobId) -> io::Result<JobDirListing> {
        let directory = self.directory(job);
        let listing = layout::list(&directory, |_| true)?;
        let indexed = self.index().usage_of(job);
        if !listing.markers.is_empty() || listing.usage(&directory) != indexed {
            let _writers = self.write_lock();
            self.refresh(job)?;
        }
        Ok(listing)
    }

    /// Removes a directory, and then its group, if they are empty and the directory has not changed since `cutoff_ms`.
    fn remove_if_stale(&self, directory: &Path, cutoff_ms: u64) {
        if layout::changed_ms(directory).is_some_and(|changed_ms| changed_ms <= cutoff_ms) {
            let _writers = self.write_lock();
            for empty in directory.ancestors().take_while(|path| *path != self.root()) {
                if fs::remove_dir(empty).is_err() {
                    break;
                }
            }
        }
    }
}

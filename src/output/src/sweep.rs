//! Reconciles the index with the disk, and deletes output that can no longer be requested.

use std::{collections::BTreeSet, fs, io, path::Path, sync::atomic::Ordering};

use raftq_types::ids::{JobId, LeaseId};

use super::{
    AttemptId, OutputStore,
    layout::{self, JobDirListing, JobGroup},
};

/// A newer empty directory may belong to a copy in progress, because `rsync` creates directories before their files.
const EMPTY_DIRECTORY_AGE_MS: u64 = 10_000;

impl OutputStore {
    /// Lists all files to update the index, and removes empty directories. `now_ms` is the wall clock. Continues after
    /// an error, and returns the first one.
    pub fn scan(&self, now_ms: u64) -> io::Result<()> {
        let is_first = !self.is_scanned.swap(true, Ordering::Relaxed);
        let cutoff_ms = if is_first { u64::MAX } else { now_ms.saturating_sub(EMPTY_DIRECTORY_AGE_MS) };

        let mut groups = layout::list_groups(self.root())?;
        groups.append(&mut self.groups());

        // In ascending order, so that an eviction during the first scan already finds old output.
        let mut scanned = Ok(());
        for group in groups {
            if self.list_jobs(group).is_ok_and(|jobs| jobs.is_empty()) {
                self.remove_if_stale(&group.path_in(self.root()), cutoff_ms);
            }
            let loaded = self.load_group(group, |job| {
                if self.synchronize(job)?.segments.is_empty() {
                    self.remove_if_stale(&self.directory(job), cutoff_ms);
                }
                Ok(())
            });
            scanned = scanned.and(loaded);
        }
        scanned
    }

    /// The groups of jobs that have output here.
    pub fn groups(&self) -> BTreeSet<JobGroup> {
        self.index().groups()
    }

    /// Lists the jobs of a group that have a directory here.
    pub fn list_jobs(&self, group: JobGroup) -> io::Result<BTreeSet<JobId>> {
        layout::list_jobs(self.root(), group)
    }

    /// The jobs that received output since the last call.
    pub fn take_changed_jobs(&self) -> BTreeSet<JobId> {
        self.index().take_changed()
    }

    /// Deletes the output of a job's closed attempts that `is_obsolete` selects.
    pub fn remove_attempts(&self, job: JobId, is_obsolete: impl Fn(LeaseId) -> bool) -> io::Result<()> {
        let segments = layout::list(&self.directory(job), |name| is_obsolete(name.lease))?.segments;
        let obsolete: BTreeSet<LeaseId> = segments.iter().map(|segment| segment.name.lease).collect();
        obsolete.into_iter().map(|lease| self.remove_attempt(AttemptId { job, lease })).fold(Ok(()), io::Result::and)
    }

    /// Requests a sweep, because jobs may have been deleted without a call to [`Self::schedule_job_cleanup`].
    pub fn request_sweep(&self) {
        self.is_sweep_requested.store(true, Ordering::Relaxed);
    }

    pub fn take_sweep_request(&self) -> bool {
        self.is_sweep_requested.swap(false, Ordering::Relaxed)
    }

    /// Loads all attempts of a group by calling `update` for each job. Continues after an error, and returns the first
    /// one. Unreadable files stay out of the index until a scan can read them.
    pub(super) fn load_group(&self, group: JobGroup, update: impl Fn(JobId) -> io::Result<()>) -> io::Result<()> {
        self.index().begin_load(group);
        let loaded = self.list_jobs(group).and_then(|mut jobs| {
            jobs.extend(self.index().jobs_in(group));
            jobs.into_iter().map(update).fold(Ok(()), io::Result::and)
        });
        self.index().end_load(group);
        loaded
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

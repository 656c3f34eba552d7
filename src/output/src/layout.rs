//! The names of segment files and their directories.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    ops::RangeInclusive,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};

use nix::sys::{stat::futimens, time::TimeSpec};
use raftq_types::ids::{JobId, LeaseId};
use serde::{Deserialize, Serialize};

use super::Stream;

/// The block size for estimates. Scans use the blocks that the file system reports.
pub const BLOCK_BYTES: u64 = 4096;
/// Job directories are grouped, because some file systems limit the number of subdirectories.
const JOBS_PER_GROUP: u64 = 1000;
/// The unit of `st_blocks`, regardless of the file system.
const STAT_BLOCK_BYTES: u64 = 512;

/// The size and age of a segment, or of all segments of an attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DiskUsage {
    /// The allocated blocks, in bytes.
    pub disk_bytes: u64,
    pub length: u64,
    /// When the last byte was written, in milliseconds since the Unix epoch.
    pub written_ms: u64,
}

/// The inode change time in seconds and nanoseconds, which reveals that something modified a file.
pub type ChangeTime = (i64, i64);

/// The consecutive jobs whose directories share a parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct JobGroup(u64);

/// The length and checksum of a closed segment. They are part of the file name, so they cost no inode and survive any
/// tool that copies files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SegmentSeal {
    pub bytes: u64,
    pub crc: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SegmentName {
    pub lease: LeaseId,
    pub stream: Stream,
    pub offset: u64,
    pub seal: Option<SegmentSeal>,
}

/// A segment file at the time of a listing.
#[derive(Clone, Debug)]
pub struct Segment {
    pub name: SegmentName,
    pub path: PathBuf,
    pub usage: DiskUsage,
    pub changed: ChangeTime,
}

/// The files in one job's directory.
#[derive(Debug, Default)]
pub struct JobDirListing {
    /// Sorted by offset.
    pub segments: Vec<Segment>,
    /// `LEASE.copy.MEMBER` files, in which older versions recorded second copies.
    pub markers: Vec<PathBuf>,
}

impl JobGroup {
    pub(super) fn of(job: JobId) -> Self {
        Self(job.0 / JOBS_PER_GROUP)
    }

    pub(super) fn jobs(self) -> RangeInclusive<JobId> {
        let first = self.0.saturating_mul(JOBS_PER_GROUP);
        JobId(first)..=JobId(first.saturating_add(JOBS_PER_GROUP - 1))
    }

    pub(super) fn path_in(self, root: &Path) -> PathBuf {
        root.join(self.0.to_string())
    }
}

impl SegmentName {
    pub fn path_in(&self, directory: &Path) -> PathBuf {
        let name = format!("{}.{}.{}", self.lease, self.stream.name(), self.offset);
        match self.seal {
            Some(SegmentSeal { bytes, crc }) => directory.join(format!("{name}.{bytes}-{crc:08x}")),
            None => directory.join(name),
        }
    }

    fn parse(name: &str) -> Option<Self> {
        let mut parts = name.splitn(4, '.');
        let lease = LeaseId(parts.next()?.parse().ok()?);
        let stream = parts.next()?;
        let stream = Stream::BOTH.into_iter().find(|known| known.name() == stream)?;
        let offset = parts.next()?.parse().ok()?;
        let seal = match parts.next() {
            Some(seal) => {
                let (bytes, crc) = seal.split_once('-')?;
                Some(SegmentSeal { bytes: bytes.parse().ok()?, crc: u32::from_str_radix(crc, 16).ok()? })
            }
            None => None,
        };
        Some(Self { lease, stream, offset, seal })
    }
}

impl Segment {
    pub fn end(&self) -> u64 {
        self.name.offset.saturating_add(self.usage.length)
    }

    fn new(name: SegmentName, path: PathBuf, metadata: &fs::Metadata) -> Self {
        let usage = DiskUsage {
            disk_bytes: metadata.blocks() * STAT_BLOCK_BYTES,
            length: metadata.len(),
            written_ms: milliseconds(metadata.mtime(), metadata.mtime_nsec()),
        };
        Self { name, path, usage, changed: (metadata.ctime(), metadata.ctime_nsec()) }
    }
}

impl JobDirListing {
    /// The usage of each attempt. The blocks of the directory count toward the first one.
    pub fn usage(&self, directory: &Path) -> BTreeMap<LeaseId, DiskUsage> {
        let mut attempts = BTreeMap::<LeaseId, DiskUsage>::new();
        for segment in &self.segments {
            let usage = attempts.entry(segment.name.lease).or_default();
            usage.disk_bytes += segment.usage.disk_bytes;
            usage.length = usage.length.saturating_add(segment.usage.length);
            usage.written_ms = usage.written_ms.max(segment.usage.written_ms);
        }
        if let Some(first) = attempts.values_mut().next() {
            first.disk_bytes += fs::metadata(directory).map_or(0, |metadata| metadata.blocks() * STAT_BLOCK_BYTES);
        }
        attempts
    }
}

pub fn job_directory(root: &Path, job: JobId) -> PathBuf {
    JobGroup::of(job).path_in(root).join(job.to_string())
}

/// Lists the segments that `is_wanted` selects. Unknown files are ignored, and a missing directory is empty.
pub fn list(directory: &Path, is_wanted: impl Fn(&SegmentName) -> bool) -> io::Result<JobDirListing> {
    'listing: loop {
        let mut listing = JobDirListing::default();
        for entry in entries(directory)? {
            let file_name = entry.file_name();
            let Some(file_name) = file_name.to_str() else { continue };
            if is_marker(file_name) {
                listing.markers.push(entry.path());
            }

            let Some(name) = SegmentName::parse(file_name).filter(&is_wanted) else { continue };
            match entry.metadata() {
                Ok(metadata) if metadata.is_file() => {
                    listing.segments.push(Segment::new(name, entry.path(), &metadata));
                }
                Ok(_) => {}
                // A writer may have renamed the segment. Skipping it would show a gap that does not exist.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue 'listing,
                Err(error) => return Err(error),
            }
        }

        listing.segments.sort_by_key(|segment| segment.name.offset);
        return Ok(listing);
    }
}

pub fn list_groups(root: &Path) -> io::Result<BTreeSet<JobGroup>> {
    numbered_entries(root, JobGroup)
}

pub fn list_jobs(root: &Path, group: JobGroup) -> io::Result<BTreeSet<JobId>> {
    numbered_entries(&group.path_in(root), JobId)
}

/// Removes a job's directory and its group, if they are empty.
pub fn remove_empty_directories(job_directory: &Path) {
    for directory in job_directory.ancestors().take(2) {
        // The call fails if the directory is not empty, which is the check that is needed.
        drop(fs::remove_dir(directory));
    }
}

/// When a file or directory last changed, in milliseconds since the Unix epoch.
pub fn changed_ms(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|metadata| milliseconds(metadata.ctime(), metadata.ctime_nsec()))
}

/// Sets the modification time, which decides the order of eviction.
pub fn set_modified_time(path: &Path, written_ms: u64) -> io::Result<()> {
    let at = TimeSpec::from(Duration::from_millis(written_ms));
    Ok(futimens(fs::File::open(path)?, &TimeSpec::UTIME_OMIT, &at)?)
}

/// Treats the removal of something that does not exist as a success.
pub fn ignore_missing(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if is_missing(&error) => Ok(()),
        removed => removed,
    }
}

fn is_marker(name: &str) -> bool {
    name.split_once(".copy.").is_some_and(|(lease, member)| lease.parse::<u64>().and(member.parse::<u64>()).is_ok())
}

fn numbered_entries<T: Ord>(directory: &Path, from_number: fn(u64) -> T) -> io::Result<BTreeSet<T>> {
    let parse = |entry: fs::DirEntry| entry.file_name().to_str()?.parse().ok().map(from_number);
    match fs::read_dir(directory).and_then(|found| found.filter_map(|entry| entry.map(parse).transpose()).collect()) {
        Err(error) if is_missing(&error) => Ok(BTreeSet::new()),
        numbered => numbered,
    }
}

fn entries(directory: &Path) -> io::Result<Vec<fs::DirEntry>> {
    match fs::read_dir(directory).and_then(|entries| entries.collect::<io::Result<Vec<_>>>()) {
        Err(error) if is_missing(&error) => Ok(Vec::new()),
        entries => entries,
    }
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

fn milliseconds(seconds: i64, nanoseconds: i64) -> u64 {
    u64::try_from(seconds.saturating_mul(1000).saturating_add(nanoseconds / 1_000_000)).unwrap_or(0)
}

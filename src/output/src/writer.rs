//! Appends a stream to its segment files.

use std::{
    fs::{self, DirBuilder, OpenOptions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::PathBuf,
};

use raftq_types::ids::LeaseId;

use super::{
    Stream,
    checksum::checksums,
    layout::{BLOCK_BYTES, Segment, SegmentName, SegmentSeal, ignore_missing},
};

/// A longer stream keeps the first half of this many segments, and the newest segments as the other half.
pub const SEGMENTS_MAX: usize = 16;
const SEGMENT_BYTES_MIN: u64 = 64 << 10;

/// Writes one stream. It keeps no file open, because there may be thousands of writers.
///
/// After an error, part of a piece may be on disk. Drop the writer and create a new one from a fresh listing.
#[derive(Debug)]
pub struct StreamWriter {
    directory: PathBuf,
    lease: LeaseId,
    stream: Stream,
    segment_bytes: u64,
    /// The name and length of each segment.
    segments: Vec<(SegmentName, u64)>,
    /// The running checksum of the last segment, while this writer appends to it.
    crc: Option<u32>,
}

impl StreamWriter {
    /// Continues after the `existing` segments. A stream longer than `stream_bytes` loses its middle.
    pub fn new(directory: PathBuf, lease: LeaseId, stream: Stream, stream_bytes: u64, existing: &[Segment]) -> Self {
        let mut segments: Vec<_> = existing.iter().map(|segment| (segment.name, segment.usage.length)).collect();
        segments.sort_by_key(|(name, length)| name.offset.saturating_add(*length));
        let segment_bytes = (stream_bytes / SEGMENTS_MAX as u64).max(SEGMENT_BYTES_MIN);
        Self { directory, lease, stream, segment_bytes, segments, crc: None }
    }

    /// An estimate of the disk space that the stream uses.
    pub fn disk_bytes(&self) -> u64 {
        self.segments.iter().map(|(_, length)| length.next_multiple_of(BLOCK_BYTES)).sum()
    }

    /// The part of a piece at `offset` that is not stored yet.
    pub fn unwritten<'a>(&self, offset: u64, bytes: &'a [u8]) -> &'a [u8] {
        let stored = usize::try_from(self.end().saturating_sub(offset)).unwrap_or(usize::MAX);
        bytes.get(stored..).unwrap_or_default()
    }

    /// Writes the new part of a piece that starts at `offset`.
    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut rest = self.unwritten(offset, bytes);
        let mut offset = offset.max(self.end());
        while !rest.is_empty() {
            let crc = self.prepare(offset)?;
            let (name, length) = self.segments.last_mut().expect("a segment was just prepared");
            let remaining_bytes = usize::try_from(self.segment_bytes - *length).unwrap_or(usize::MAX);
            let (chunk, remainder) = rest.split_at(remaining_bytes.min(rest.len()));

            OpenOptions::new().append(true).open(name.path_in(&self.directory))?.write_all(chunk)?;
            *length += chunk.len() as u64;
            self.crc = Some(crc32c::crc32c_append(crc, chunk));
            if chunk.len() == remaining_bytes {
                self.seal()?;
            }

            offset += chunk.len() as u64;
            rest = remainder;
        }
        Ok(())
    }

    /// Closes the growing segment by adding its length and checksum to its name.
    pub fn seal(&mut self) -> io::Result<()> {
        let (Some(crc), Some(&(_, bytes))) = (self.crc.take(), self.segments.last()) else { return Ok(()) };
        self.rename_last(Some(SegmentSeal { bytes, crc }))
    }

    fn end(&self) -> u64 {
        self.segments.last().map_or(0, |(name, length)| name.offset.saturating_add(*length))
    }

    /// Makes the last segment ready for bytes at `offset`, and returns its checksum so far.
    fn prepare(&mut self, offset: u64) -> io::Result<u32> {
        match self.segments.last().copied() {
            Some((name, length)) if offset == self.end() && length < self.segment_bytes => {
                match (self.crc, name.seal) {
                    (Some(crc), _) => Ok(crc),
                    // Extending the old checksum keeps earlier corruption detectable.
                    (None, Some(seal)) => self.rename_last(None).map(|()| seal.crc),
                    (None, None) => checksums(&name.path_in(&self.directory), length).map(|(crc, _)| crc),
                }
            }
            _ => {
                self.seal()?;
                self.begin(offset)?;
                Ok(0)
            }
        }
    }

    fn begin(&mut self, offset: u64) -> io::Result<()> {
        let name = SegmentName { lease: self.lease, stream: self.stream, offset, seal: None };
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(name.path_in(&self.directory))?;
        self.segments.push((name, 0));
        while self.segments.len() > SEGMENTS_MAX {
            let (middle, _) = self.segments.remove(SEGMENTS_MAX / 2);
            ignore_missing(fs::remove_file(middle.path_in(&self.directory)))?;
        }
        Ok(())
    }

    fn rename_last(&mut self, seal: Option<SegmentSeal>) -> io::Result<()> {
        let Some((name, _)) = self.segments.last_mut() else { return Ok(()) };
        let renamed = SegmentName { seal, ..*name };
        fs::rename(name.path_in(&self.directory), renamed.path_in(&self.directory))?;
        *name = renamed;
        Ok(())
    }
}

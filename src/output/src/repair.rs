//! Overwrites corrupt segments with bytes from another copy.
//!
//! The repair happens in place. An interrupted or wrong repair leaves a segment that still fails its checksum.

use std::{fs::OpenOptions, io, ops::Range, os::unix::fs::FileExt};

use super::{
    AttemptId, OutputStore, Stream,
    checksum::checksums,
    layout::{self, Segment, SegmentSeal},
};

#[derive(Clone, Debug)]
pub struct CorruptSegment {
    attempt: AttemptId,
    segment: Segment,
    seal: SegmentSeal,
}

impl CorruptSegment {
    pub fn stream(&self) -> Stream {
        self.segment.name.stream
    }

    /// The part of the stream that the segment should contain.
    pub fn range(&self) -> Range<u64> {
        self.segment.name.offset..self.segment.name.offset.saturating_add(self.seal.bytes)
    }
}

impl OutputStore {
    /// The segments of an attempt that are known to be corrupt.
    pub fn corrupt_segments(&self, attempt: AttemptId) -> io::Result<Vec<CorruptSegment>> {
        let corrupt = self.segments(attempt)?.into_iter().filter(|segment| self.verifier.is_corrupt(segment));
        Ok(corrupt
            .filter_map(|segment| segment.name.seal.map(|seal| CorruptSegment { attempt, segment, seal }))
            .collect())
    }

    /// Writes the bytes at stream offset `offset`, which must lie in [`CorruptSegment::range`].
    pub fn overwrite(&self, corrupt: &CorruptSegment, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let _writers = self.write_lock();
        if offset + bytes.len() as u64 > corrupt.segment.end() {
            self.evict_for_write(bytes.len() as u64)?;
        }
        let file = OpenOptions::new().write(true).open(&corrupt.segment.path)?;
        file.write_all_at(bytes, offset - corrupt.segment.name.offset)
    }

    /// Completes a repair, and returns whether the segment matches its checksum now.
    pub fn finish_repair(&self, corrupt: &CorruptSegment) -> io::Result<bool> {
        let CorruptSegment { attempt, segment, seal } = corrupt;
        let writers = self.write_lock();
        OpenOptions::new().write(true).open(&segment.path)?.set_len(seal.bytes)?;
        layout::set_modified_time(&segment.path, segment.usage.written_ms)?;
        self.refresh(attempt.job)?;
        drop(writers);
        self.verifier.invalidate(segment);
        Ok(checksums(&segment.path, seal.bytes)?.0 == seal.crc)
    }
}

//! Reads streams, and skips their corrupt segments.

use std::{
    io,
    time::{Duration, Instant},
};

use super::{AttemptId, OutputChunk, OutputStore, Stream, layout::Segment};

/// How long a lookup verifies the segments that its caller is about to read. A response can then announce the right
/// length. The budget keeps lookups fast on a slow disk, and reads verify their bytes in any case.
const LOOKAHEAD_TIME: Duration = Duration::from_millis(200);
/// Verifying a larger segment could exceed [`LOOKAHEAD_TIME`] by too much.
const LOOKAHEAD_SEGMENT_BYTES_MAX: u64 = 16 << 20;

impl OutputStore {
    /// Reads at most `bytes_max` bytes of a stream, starting at `from` or at the next stored byte. Returns `None` if
    /// nothing of the stream is here. With `bytes_max` of 0, this is a lookup of the stored range.
    pub fn read(
        &self,
        attempt: AttemptId,
        stream: Stream,
        from: u64,
        bytes_max: usize,
    ) -> io::Result<Option<OutputChunk>> {
        // Checked first, so that an attempt that is reported as closed has all its bytes in the listing.
        let is_open = self.index().is_open(attempt);
        loop {
            match self.read_listed(attempt, stream, from, bytes_max as u64) {
                // A writer renamed or dropped a segment after the listing.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                chunk => return Ok(chunk?.map(|chunk| OutputChunk { is_open, ..chunk })),
            }
        }
    }

    /// Records that the command of an open attempt executes on this machine.
    pub fn mark_local(&self, attempt: AttemptId) {
        self.index().mark_local(attempt);
    }

    /// Whether the attempt is open and its command executes on this machine. No other member can have more of it.
    pub fn is_local(&self, attempt: AttemptId) -> bool {
        self.index().is_local(attempt)
    }

    /// Records that no other member has more of an open attempt.
    pub fn mark_compared(&self, attempt: AttemptId) {
        self.index().mark_compared(attempt);
    }

    /// Whether [`Self::mark_compared`] was called recently. It expires, because a worker can switch to another node.
    pub fn was_recently_compared(&self, attempt: AttemptId) -> bool {
        self.index().was_just_compared(attempt)
    }

    pub(super) fn is_usable(&self, segment: &Segment) -> bool {
        segment.usage.length > 0 && !self.verifier.is_corrupt(segment)
    }

    fn read_listed(
        &self,
        attempt: AttemptId,
        stream: Stream,
        from: u64,
        bytes_max: u64,
    ) -> io::Result<Option<OutputChunk>> {
        let mut segments = self.segments(attempt)?;
        segments.retain(|segment| segment.name.stream == stream);
        if bytes_max == 0 {
            self.verify_ahead(&segments, from)?;
        }

        if segments.iter().any(|segment| self.verifier.is_corrupt(segment)) {
            self.index().mark_corrupt(attempt);
        }
        segments.retain(|segment| self.is_usable(segment));

        loop {
            let Some(chunk) = locate(&segments, from) else { return Ok(None) };
            let next = segments.iter().position(|segment| segment.end() > from);
            let Some(next) = next.filter(|_| bytes_max > 0) else { return Ok(Some(chunk)) };

            let segment = &segments[next];
            let start = chunk.begins - segment.name.offset;
            let length = bytes_max.min(segment.end() - chunk.begins);
            if let Some(bytes) = self.verifier.read(segment, start, length)? {
                return Ok(Some(OutputChunk { bytes, ..chunk }));
            }

            // The segment is corrupt, so the read continues without it.
            self.index().mark_corrupt(attempt);
            segments.remove(next);
        }
    }

    fn verify_ahead(&self, segments: &[Segment], from: u64) -> io::Result<()> {
        let started = Instant::now();
        for segment in segments.iter().filter(|segment| segment.end() > from) {
            if started.elapsed() > LOOKAHEAD_TIME || segment.usage.length > LOOKAHEAD_SEGMENT_BYTES_MAX {
                break;
            }
            self.verifier.verify(segment)?;
        }
        Ok(())
    }
}

/// The start and end of each contiguous range. Segments can overlap if an operator merged the files of two nodes.
pub(super) fn ranges(segments: &[Segment]) -> Vec<(u64, u64)> {
    let mut ranges: Vec<(u64, u64)> = Vec::new();
    for segment in segments {
        match ranges.last_mut() {
            Some((_, end)) if segment.name.offset <= *end => *end = segment.end().max(*end),
            _ => ranges.push((segment.name.offset, segment.end())),
        }
    }
    ranges
}

/// Describes the stored range at or after `from`, without its bytes.
fn locate(segments: &[Segment], from: u64) -> Option<OutputChunk> {
    let ranges = ranges(segments);
    let &(_, end) = ranges.last()?;
    let next = ranges.into_iter().find(|(_, to)| *to > from);
    let (begins, whole_to) = next.map_or((end, end), |(start, to)| (start.max(from), to));
    Some(OutputChunk { begins, whole_to, end, ..OutputChunk::default() })
}

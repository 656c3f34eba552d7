//! The wire format for long outputs: chunks of streams, each preceded by a fixed-size header. The supervisor sends them
//! over a dedicated socket, so that a flood of output cannot delay other messages. A thread in the node writes them to
//! files.

use raftq_output::{AttemptId, Stream};
use raftq_types::ids::{JobId, LeaseId};

pub const HEADER_BYTES: usize = 5 * 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHeader {
    pub run: AttemptId,
    pub kind: FrameKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameKind {
    /// A chunk of `bytes` bytes follows, which starts at `offset` in the stream.
    Chunk { stream: Stream, offset: u64, bytes: u64 },
    /// Nothing of this run follows.
    End,
}

const STDOUT: u64 = 0;
const STDERR: u64 = 1;
const END: u64 = 2;

impl FrameHeader {
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        let (tag, offset, bytes) = match self.kind {
            FrameKind::Chunk { stream: Stream::Stdout, offset, bytes } => (STDOUT, offset, bytes),
            FrameKind::Chunk { stream: Stream::Stderr, offset, bytes } => (STDERR, offset, bytes),
            FrameKind::End => (END, 0, 0),
        };
        let mut head = [0; HEADER_BYTES];
        for (field_bytes, number) in
            head.as_chunks_mut::<8>().0.iter_mut().zip([self.run.job.0, self.run.lease.0, tag, offset, bytes])
        {
            field_bytes.copy_from_slice(&number.to_le_bytes());
        }
        head
    }

    /// Returns `None` if the header is invalid.
    pub fn decode(head: &[u8; HEADER_BYTES]) -> Option<Self> {
        let mut numbers = head.as_chunks::<8>().0.iter().map(|bytes| u64::from_le_bytes(*bytes));
        let mut next = || numbers.next().expect("the head has five numbers");

        let run = AttemptId { job: JobId(next()), lease: LeaseId(next()) };
        let tag = next();
        let offset = next();
        let bytes = next();

        let chunk = |stream| FrameKind::Chunk { stream, offset, bytes };
        let kind = match tag {
            STDOUT => chunk(Stream::Stdout),
            STDERR => chunk(Stream::Stderr),
            END => FrameKind::End,
            _ => return None,
        };
        Some(Self { run, kind })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_round_trip() {
        let run = AttemptId { job: JobId(7), lease: LeaseId(1 << 52) };
        for kind in [FrameKind::Chunk { stream: Stream::Stderr, offset: 1 << 40, bytes: 65_536 }, FrameKind::End] {
            let head = FrameHeader { run, kind };
            assert_eq!(FrameHeader::decode(&head.encode()), Some(head));
        }
        assert_eq!(FrameHeader::decode(&[9; HEADER_BYTES]), None);
    }
}

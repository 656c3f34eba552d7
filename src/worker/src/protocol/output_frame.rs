//! The wire format for long outputs: chunks of streams, each preceded by a fixed-size header. The supervisor sends them
//! over a dedicated socket, so that a flood of output cannot delay other messages. A thread in the node writes them to
//! files.

use raftq_common::output_store::{Run, Stream};
use raftq_types::ids::{JobId, LeaseId};

pub const HEAD_BYTES: usize = 5 * 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    pub run: Run,
    pub what: What,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum What {
    /// A chunk of `bytes` bytes follows, which starts at `offset` in the stream.
    Piece { stream: Stream, offset: u64, bytes: u64 },
    /// Nothing of this run follows.
    End,
}

const STDOUT: u64 = 0;
const STDERR: u64 = 1;
const END: u64 = 2;

impl Head {
    pub fn encode(&self) -> [u8; HEAD_BYTES] {
        let (kind, offset, bytes) = match self.what {
            What::Piece { stream: Stream::Stdout, offset, bytes } => (STDOUT, offset, bytes),
            What::Piece { stream: Stream::Stderr, offset, bytes } => (STDERR, offset, bytes),
            What::End => (END, 0, 0),
        };
        let mut head = [0; HEAD_BYTES];
        for (place, number) in head.chunks_exact_mut(8).zip([self.run.job.0, self.run.lease.0, kind, offset, bytes]) {
            place.copy_from_slice(&number.to_le_bytes());
        }
        head
    }

    /// Returns `None` if the header is invalid.
    pub fn decode(head: &[u8; HEAD_BYTES]) -> Option<Self> {
        let mut numbers =
            head.chunks_exact(8).map(|bytes| u64::from_le_bytes(bytes.try_into().expect("chunks of eight")));
        let mut next = || numbers.next().expect("the head has five numbers");
        let run = Run { job: JobId(next()), lease: LeaseId(next()) };
        let (kind, offset, bytes) = (next(), next(), next());
        let piece = |stream| What::Piece { stream, offset, bytes };
        let what = match kind {
            STDOUT => piece(Stream::Stdout),
            STDERR => piece(Stream::Stderr),
            END => What::End,
            _ => return None,
        };
        Some(Self { run, what })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heads_are_read_as_they_were_written() {
        let run = Run { job: JobId(7), lease: LeaseId(1 << 52) };
        for what in [What::Piece { stream: Stream::Stderr, offset: 1 << 40, bytes: 65_536 }, What::End] {
            let head = Head { run, what };
            assert_eq!(Head::decode(&head.encode()), Some(head));
        }
        assert_eq!(Head::decode(&[9; HEAD_BYTES]), None);
    }
}

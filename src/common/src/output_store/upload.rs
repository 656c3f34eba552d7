//! Sends the files of a run to another store, piece by piece. Each response contains the receiver's next offset, so
//! neither a lost response nor a change of receiver needs special handling.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{Lane, NotKept, Outputs, Piece, Run, Stream};

/// Small enough for a slow link to transfer in a second, so that the link is not mistaken for a broken connection.
const PIECE_BYTES: usize = 1 << 18;
/// The number of pieces sent from one stream before other streams get a turn.
const PIECES_AT_ONCE: usize = 64;
/// Shorter than the timeouts of the senders, so that they learn the cause and try another node.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(4);

/// A piece in transit.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Parcel {
    pub run: Run,
    pub stream: Stream,
    /// The stream offset of the first byte.
    pub from: u64,
    /// The sender does not have the bytes before `from`, so the receiver must accept a gap.
    pub skip: bool,
    /// This is the final parcel of the run, for both streams.
    pub last: bool,
    pub bytes: Bytes,
}

/// Who sent a piece. This decides what happens if the store fills up in the middle of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The piece is acknowledged and counted as lost. After a rejection, the worker would start over on the next node
    /// and evict all output there too.
    Worker,
    /// The piece is rejected. It belongs to a second copy, so nothing is lost.
    Member,
}

impl Outputs {
    /// Stores a piece from a worker or another member. Returns the offset at which the sender should continue.
    pub async fn receive(self: &Arc<Self>, parcel: Parcel, origin: Origin) -> Result<u64, NotKept> {
        let taking = self.run_blocking(Lane::Write, move |outputs| Ok(outputs.take(&parcel, origin)));
        let error = match timeout(RECEIVE_TIMEOUT, taking).await {
            Ok(Ok(taken)) => return taken,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("{}: the disk does not respond", self.root().display()),
        };
        self.report_problem(error.clone());
        Err(NotKept { error, is_news: true })
    }

    fn take(&self, parcel: &Parcel, origin: Origin) -> Result<u64, NotKept> {
        let Parcel { run, stream, from, skip, last, bytes } = parcel;
        let read = self.read(*run, *stream, u64::MAX, 0);
        let end = read.map_err(|error| NotKept { error: error.to_string(), is_news: true })?;
        let (mut end, next) = (end.map_or(0, |piece| piece.end), from + bytes.len() as u64);
        if origin == Origin::Worker {
            end = end.max(self.dropped_to(*run, *stream));
        }
        let was_open = self.index().is_open(*run);
        // A store that discards everything must not request the same bytes forever.
        let is_next = *from <= end || *skip || self.limits.stream_bytes == 0;
        if is_next
            && next > end
            && let Err(rejection) = self.put(*run, *stream, *from, bytes)
        {
            let is_dropped = origin == Origin::Worker && self.drop_if_full(*run, *stream, end.max(*from)..next);
            if !is_dropped {
                if !was_open {
                    // An open run is neither evicted nor replicated, and this sender may never return.
                    self.end(*run);
                }
                return Err(rejection);
            }
        }
        if *last {
            self.end(*run);
        }
        Ok(if is_next { next.max(end) } else { end })
    }

    /// Sends the new bytes of a run, and returns whether the receiver has the complete run. `next` holds the receiver's
    /// offset for each stream, and `send` returns the updated offset. The caller must determine `is_open` before the
    /// call.
    pub async fn send<E, F: Future<Output = Result<u64, E>>>(
        self: &Arc<Self>,
        (run, is_open): (Run, bool),
        next: &mut [u64; 2],
        send: impl Fn(Parcel) -> F,
    ) -> Result<bool, E> {
        let mut is_sent = !is_open;
        for stream in Stream::BOTH {
            let next = &mut next[stream as usize];
            for _ in 0..PIECES_AT_ONCE {
                let Some(Piece { begins: from, bytes, .. }) = self.piece(run, stream, *next).await else { break };
                let skip = from > *next;
                *next = send(Parcel { run, stream, from, skip, last: false, bytes }).await?;
            }
            is_sent = is_sent && self.piece(run, stream, *next).await.is_none();
        }
        if is_sent {
            let (stream, from, bytes) = (Stream::Stdout, next[0], Bytes::new());
            send(Parcel { run, stream, from, skip: false, last: true, bytes }).await?;
        }
        Ok(is_sent)
    }

    /// Reads the next non-empty piece at or after `from`.
    async fn piece(self: &Arc<Self>, run: Run, stream: Stream, from: u64) -> Option<Piece> {
        let reading = self.run_blocking(Lane::Read, move |outputs| outputs.read(run, stream, from, PIECE_BYTES));
        let piece = reading.await.ok()??;
        Some(piece).filter(|piece| !piece.bytes.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, convert::Infallible};

    use raftq_types::ids::{JobId, LeaseId};
    use tempfile::TempDir;

    use super::*;
    use crate::output_store::Limits;

    #[tokio::test]
    async fn receiver_has_everything_whatever_was_lost_on_the_way() {
        let directory = TempDir::new().expect("a directory");
        let outputs = |name: &str| Arc::new(Outputs::new(directory.path().join(name), Limits::default()));
        let (sender, first, second) = (outputs("sender"), outputs("first"), outputs("second"));
        let run = Run { job: JobId(1), lease: LeaseId(2) };
        let text: Vec<u8> = (0..5_000_000u32).flat_map(u32::to_le_bytes).collect();
        sender.put(run, Stream::Stdout, 0, &text[..9_000_000]).expect("kept");
        let (mut next, count) = ([0; 2], Cell::new(0));
        let to = |receiver: &Arc<Outputs>, parcel: Parcel| {
            count.set(count.get() + 1);
            // Every third response is lost, so the sender keeps its previous offset.
            let taken = receiver.take(&parcel, Origin::Worker).expect("kept");
            Ok::<_, Infallible>(if count.get() % 3 == 0 { parcel.from } else { taken })
        };
        let sent = sender.send((run, true), &mut next, |parcel| async { to(&first, parcel) }).await;
        assert_eq!((sent, next[0]), (Ok(false), 9_000_000));
        sender.put(run, Stream::Stdout, 9_000_000, &text[9_000_000..]).expect("kept");
        // The first receiver is no longer available.
        while !sender.send((run, false), &mut next, |parcel| async { to(&second, parcel) }).await.expect("sent") {}
        let mut kept = Vec::new();
        while let Some(piece) = second.piece(run, Stream::Stdout, kept.len() as u64).await {
            assert_eq!(piece.begins, kept.len() as u64);
            kept.extend_from_slice(&piece.bytes);
        }
        assert!(kept == text, "{} bytes of {}", kept.len(), text.len());
    }
}

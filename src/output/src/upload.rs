//! Sends the files of an attempt to another store, piece by piece. Each response contains the receiver's next offset,
//! so neither a lost response nor a change of receiver needs special handling.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{AttemptId, IoClass, OutputChunk, OutputStore, StoreError, Stream};

/// Small enough for a slow link to transfer in a second, so that the link is not mistaken for a broken connection.
const CHUNK_BYTES: usize = 1 << 18;
/// The number of pieces sent from one stream before other streams get a turn.
const CHUNKS_PER_TURN: usize = 64;
/// Shorter than the timeouts of the senders, so that they learn the cause and try another node.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(4);

/// A piece in transit.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UploadChunk {
    pub run: AttemptId,
    pub stream: Stream,
    /// The stream offset of the first byte.
    pub from: u64,
    /// The sender does not have the bytes before `from`, so the receiver must accept a gap.
    pub skip: bool,
    /// This is the final piece of the attempt, for both streams.
    pub last: bool,
    pub bytes: Bytes,
}

/// Who sent a piece. This decides what happens if the store fills up in the middle of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkOrigin {
    /// The piece is acknowledged and counted as lost. After a rejection, the worker would start over on the next node
    /// and evict all output there too.
    Worker,
    /// The piece is rejected. It belongs to a second copy, so nothing is lost.
    Member,
}

impl OutputStore {
    /// Stores a piece from a worker or another member. Returns the offset at which the sender should continue.
    pub async fn receive(self: &Arc<Self>, chunk: UploadChunk, origin: ChunkOrigin) -> Result<u64, StoreError> {
        let write = self.run_blocking(IoClass::Write, move |outputs| Ok(outputs.store_upload(&chunk, origin)));
        let error = match timeout(RECEIVE_TIMEOUT, write).await {
            Ok(Ok(result)) => return result,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("{}: the disk does not respond", self.root().display()),
        };
        self.report_problem(error.clone());
        Err(StoreError { error, is_news: true })
    }

    fn store_upload(&self, chunk: &UploadChunk, origin: ChunkOrigin) -> Result<u64, StoreError> {
        let UploadChunk { run: attempt, stream, from, skip, last, ref bytes } = *chunk;
        let chunk_end = from + bytes.len() as u64;

        let stored = self.read(attempt, stream, u64::MAX, 0);
        let stored = stored.map_err(|error| StoreError { error: error.to_string(), is_news: true })?;
        let mut stored_end = stored.map_or(0, |stored| stored.end);
        if origin == ChunkOrigin::Worker {
            stored_end = stored_end.max(self.dropped_end_offset(attempt, stream));
        }

        let was_open = self.index().is_open(attempt);
        // A store that discards everything must not request the same bytes forever.
        let is_next = from <= stored_end || skip || self.limits.stream_bytes == 0;
        if is_next
            && chunk_end > stored_end
            && let Err(rejection) = self.put(attempt, stream, from, bytes)
        {
            let unstored = stored_end.max(from)..chunk_end;
            let is_dropped = origin == ChunkOrigin::Worker && self.drop_if_full(attempt, stream, unstored);
            if !is_dropped {
                if !was_open {
                    // An open attempt is neither evicted nor replicated, and this sender may never return.
                    self.close_attempt(attempt);
                }
                return Err(rejection);
            }
        }

        if last {
            self.close_attempt(attempt);
        }
        Ok(if is_next { chunk_end.max(stored_end) } else { stored_end })
    }

    /// Sends the new bytes of an attempt, and returns whether the receiver has the complete attempt. `next` holds the
    /// receiver's offset for each stream, and `send` returns the updated offset. The caller must determine `is_open`
    /// before the call.
    pub async fn send<E, F: Future<Output = Result<u64, E>>>(
        self: &Arc<Self>,
        (attempt, is_open): (AttemptId, bool),
        next: &mut [u64; 2],
        send: impl Fn(UploadChunk) -> F,
    ) -> Result<bool, E> {
        let mut is_sent = !is_open;
        for stream in Stream::BOTH {
            let next = &mut next[stream as usize];
            for _ in 0..CHUNKS_PER_TURN {
                let Some(OutputChunk { begins: from, bytes, .. }) = self.next_chunk(attempt, stream, *next).await
                else {
                    break;
                };
                let skip = from > *next;
                *next = send(UploadChunk { run: attempt, stream, from, skip, last: false, bytes }).await?;
            }
            is_sent = is_sent && self.next_chunk(attempt, stream, *next).await.is_none();
        }

        if is_sent {
            let end = UploadChunk {
                run: attempt,
                stream: Stream::Stdout,
                from: next[0],
                skip: false,
                last: true,
                bytes: Bytes::new(),
            };
            send(end).await?;
        }
        Ok(is_sent)
    }

    /// Reads the next non-empty piece at or after `from`.
    pub async fn next_chunk(self: &Arc<Self>, attempt: AttemptId, stream: Stream, from: u64) -> Option<OutputChunk> {
        let read_task =
            self.run_blocking(IoClass::Read, move |outputs| outputs.read(attempt, stream, from, CHUNK_BYTES));
        let chunk = read_task.await.ok()??;
        Some(chunk).filter(|chunk| !chunk.bytes.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use raftq_types::ids::{JobId, LeaseId};
    use tempfile::TempDir;

    use super::*;
    use crate::OutputLimits;

    #[tokio::test]
    async fn upload_completes_despite_lost_messages() {
        let directory = TempDir::new().unwrap();
        let outputs = |name: &str| Arc::new(OutputStore::new(directory.path().join(name), OutputLimits::default()));
        let sender = outputs("sender");
        let first = outputs("first");
        let second = outputs("second");
        let attempt = AttemptId { job: JobId(1), lease: LeaseId(2) };
        let text: Vec<u8> = (0..5_000_000u32).flat_map(u32::to_le_bytes).collect();
        sender.put(attempt, Stream::Stdout, 0, &text[..9_000_000]).unwrap();

        let mut next = [0; 2];
        let count = Cell::new(0);
        let deliver = |receiver: &Arc<OutputStore>, upload: UploadChunk| {
            count.set(count.get() + 1);
            // Every third response is lost, so the sender keeps its previous offset.
            let next_offset = receiver.store_upload(&upload, ChunkOrigin::Worker).unwrap();
            Ok::<_, !>(if count.get() % 3 == 0 { upload.from } else { next_offset })
        };

        let sent = sender.send((attempt, true), &mut next, |upload| async { deliver(&first, upload) }).await;
        assert_eq!(sent, Ok(false));
        assert_eq!(next[0], 9_000_000);

        sender.put(attempt, Stream::Stdout, 9_000_000, &text[9_000_000..]).unwrap();
        // The first receiver is no longer available.
        while !sender.send((attempt, false), &mut next, |upload| async { deliver(&second, upload) }).await.unwrap() {}

        let mut stored = Vec::new();
        while let Some(chunk) = second.next_chunk(attempt, Stream::Stdout, stored.len() as u64).await {
            assert_eq!(chunk.begins, stored.len() as u64);
            stored.extend_from_slice(&chunk.bytes);
        }
        assert!(stored == text, "{} bytes of {}", stored.len(), text.len());
    }
}

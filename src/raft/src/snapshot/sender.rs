//! Streams a snapshot while encoding it from pinned rows, so that it needs no space on this node's disk.
//!
//! Encoding a snapshot keeps a core busy for seconds and competes with requests, so the writer sleeps between chunks.
//! The writer is at most [`BUFFERED_CHUNKS`] chunks ahead of the connection. It exits when the receiver disconnects or
//! stalls, when the pinned rows are revoked, or when the node stops.

use std::{
    io::{self, Write},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{
    FutureExt, Stream, StreamExt,
    future::{BoxFuture, Shared, ready},
    stream,
};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{fatal::shutdown_error, storage::PinRevoked};

/// The size of a chunk.
pub const CHUNK_BYTES: usize = 1 << 20;
/// How long a receiver may take to accept one chunk. Until then, it occupies a thread and keeps deleted rows on disk.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Chunks that may wait for the receiver.
const BUFFERED_CHUNKS: usize = 4;
/// The writer sleeps this many times as long as it worked, so it uses at most a third of a core.
const SLEEP_RATIO: u32 = 2;
/// The longest sleep. If a chunk took longer than that, the writer was itself waiting.
const SLEEP_MAX: Duration = Duration::from_millis(100);

/// Gathers written bytes into chunks.
pub struct ChunkWriter {
    chunks: mpsc::Sender<Bytes>,
    chunk: Vec<u8>,
    chunk_started_at: Instant,
    stopping: CancellationToken,
    revoked: Shared<BoxFuture<'static, PinRevoked>>,
    stall_timeout: Duration,
    runtime: Handle,
}

/// Runs `write` on a blocking thread and streams its output in chunks. Writing starts when the first chunk is
/// requested. If `write` fails or `revoked` completes, the stream's last item is an error.
pub fn chunks<W, R>(
    tasks: &TaskTracker,
    stopping: CancellationToken,
    revoked: R,
    stall_timeout: Duration,
    write: W,
) -> impl Stream<Item = io::Result<Bytes>> + use<W, R>
where
    W: FnOnce(&mut ChunkWriter) -> io::Result<()> + Send + 'static,
    R: Future<Output = PinRevoked> + Send + 'static,
{
    let (chunks, mut receiver) = mpsc::channel(BUFFERED_CHUNKS);
    let (request, requested) = oneshot::channel();
    let mut writer = ChunkWriter {
        chunks,
        chunk: Vec::new(),
        chunk_started_at: Instant::now(),
        stopping,
        revoked: revoked.boxed().shared(),
        stall_timeout,
        runtime: Handle::current(),
    };

    // The thread owns `write` from the start, so that it can release the rows even if the stream is never polled.
    let writing = tasks.spawn_blocking(move || {
        writer.wait_for_receiver(requested)?;
        writer.chunk_started_at = Instant::now();
        write(&mut writer).and_then(|()| writer.send())
    });

    let mut request = Some(request);
    let output = stream::poll_fn(move |context| {
        if let Some(request) = request.take() {
            // A writer that has already failed reports that below.
            _ = request.send(());
        }
        receiver.poll_recv(context)
    });

    // The channel also closes after a failure. Without the final error, a partial snapshot would look complete.
    let failure = async move { writing.await.map_err(io::Error::other).flatten().err().map(Err) };
    output.map(Ok).chain(stream::once(failure).filter_map(ready))
}

impl ChunkWriter {
    fn send(&mut self) -> io::Result<()> {
        // An empty chunk would mean the end of the request.
        if self.chunk.is_empty() {
            return Ok(());
        }

        // Waiting for the receiver uses no CPU, so it does not lengthen the sleep.
        let encoding_time = self.chunk_started_at.elapsed();
        let chunk = std::mem::replace(&mut self.chunk, Vec::with_capacity(CHUNK_BYTES)).into();
        self.wait_for_receiver(self.chunks.send(chunk))?;

        std::thread::sleep((encoding_time * SLEEP_RATIO).min(SLEEP_MAX));
        self.chunk_started_at = Instant::now();
        Ok(())
    }

    /// Blocks until `progress` completes, which fails if the receiver is gone.
    fn wait_for_receiver<E>(&self, progress: impl Future<Output = Result<(), E>>) -> io::Result<()> {
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                () = self.stopping.cancelled() => Err(shutdown_error()),
                revoked = self.revoked.clone() => Err(io::Error::new(io::ErrorKind::StorageFull, revoked)),
                sent = timeout(self.stall_timeout, progress) => match sent {
                    Ok(Ok(())) => Ok(()),
                    Ok(Err(_)) => Err(io::Error::new(io::ErrorKind::BrokenPipe, "the receiver disconnected")),
                    Err(_) => {
                        tracing::warn!("aborting a backup or snapshot transfer: the receiver stopped reading");
                        Err(io::Error::new(io::ErrorKind::TimedOut, "the receiver stopped reading"))
                    }
                },
            }
        })
    }
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..count]);
        if self.chunk.len() == CHUNK_BYTES {
            self.send()?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures::{TryStreamExt, future::pending};

    use super::*;

    const BYTES: usize = 5 * CHUNK_BYTES / 2;

    fn written(out: &mut ChunkWriter) -> io::Result<()> {
        (0..BYTES / 100).try_for_each(|number| out.write_all(&[number as u8; 100]))
    }

    #[tokio::test]
    async fn chunks_contain_all_written_data_in_order() {
        let sent = chunks(&TaskTracker::new(), CancellationToken::new(), pending(), STALL_TIMEOUT, written);
        let sent: Vec<Bytes> = sent.try_collect().await.unwrap();
        assert!(sent.iter().all(|chunk| (1..=CHUNK_BYTES).contains(&chunk.len())));
        let expect: Vec<u8> = (0..BYTES / 100).flat_map(|number| [number as u8; 100]).collect();
        assert_eq!(sent.concat(), expect);
    }

    #[tokio::test]
    async fn dropping_chunks_stops_writer() {
        let tasks = TaskTracker::new();
        let mut endless = Box::pin(chunks(&tasks, CancellationToken::new(), pending(), STALL_TIMEOUT, |out| {
            loop {
                out.write_all(&[0; 1000])?;
            }
        }));
        endless.next().await.unwrap().unwrap();
        drop(endless);
        tasks.close();
        tokio::time::timeout(Duration::from_secs(20), tasks.wait()).await.expect("it ends");
    }

    #[tokio::test]
    async fn chunks_with_stalled_receiver_release_the_writer_and_fail() {
        let tasks = TaskTracker::new();
        let mut sent =
            Box::pin(chunks(&tasks, CancellationToken::new(), pending(), Duration::from_millis(10), |out| {
                loop {
                    out.write_all(&[0; 1000])?;
                }
            }));
        sent.next().await.unwrap().unwrap();

        tasks.close();
        timeout(Duration::from_secs(20), tasks.wait()).await.expect("the writer ends while the receiver is connected");

        let error = sent.try_collect::<Vec<Bytes>>().await.expect_err("the transfer is incomplete");
        assert_eq!(error.to_string(), "the receiver stopped reading");
    }

    #[tokio::test]
    async fn chunks_end_with_error_on_shutdown() {
        let stopping = CancellationToken::new();
        stopping.cancel();
        let sent: io::Result<Vec<Bytes>> =
            chunks(&TaskTracker::new(), stopping, pending(), STALL_TIMEOUT, written).try_collect().await;
        assert_eq!(sent.expect_err("the node is stopping").to_string(), "the node is stopping");
    }

    #[tokio::test]
    async fn unread_chunks_do_not_block_shutdown() {
        let tasks = TaskTracker::new();
        let stopping = CancellationToken::new();
        let mut sent = Box::pin(chunks(&tasks, stopping.clone(), pending(), STALL_TIMEOUT, |out| {
            (0..2 * BUFFERED_CHUNKS * CHUNK_BYTES / 1000).try_for_each(|_| out.write_all(&[0; 1000]))
        }));
        sent.next().await.unwrap().unwrap();

        stopping.cancel();
        tasks.close();
        tokio::time::timeout(Duration::from_secs(20), tasks.wait())
            .await
            .expect("it ends, with its reader still there");

        let rest: Vec<io::Result<Bytes>> = sent.collect().await;
        assert!(rest.last().is_some_and(Result::is_err), "what is cut short does not pass for the whole");
    }
}

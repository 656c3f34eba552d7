//! An inactivity timeout for transfers. The total duration is unlimited, because sending gigabytes over a slow link can
//! take hours.

use std::{future::ready, io, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

/// Timeouts for the receiver of a transfer.
#[derive(Clone, Copy, Debug)]
pub struct TransferTimeouts {
    /// The time allowed to accept the next chunk.
    pub chunk: Duration,
    /// The time allowed to respond after the last chunk. This includes verifying the data, loading it into a store and
    /// syncing it.
    pub response: Duration,
    /// Added to `response` for each MiB.
    pub response_per_mib: Duration,
}

impl TransferTimeouts {
    /// Allows for a disk that writes at least 10 MB per second.
    pub const SNAPSHOT: Self = Self {
        chunk: Duration::from_secs(60),
        response: Duration::from_secs(600),
        response_per_mib: Duration::from_millis(100),
    };

    fn response_timeout(self, bytes: usize) -> Duration {
        self.response + self.response_per_mib * u32::try_from(bytes >> 20).unwrap_or(u32::MAX)
    }
}

/// Returns the same chunks, and a future that completes when the next chunk or the final response is overdue.
pub fn with_idle_timeout(
    chunks: impl Stream<Item = io::Result<Bytes>>,
    limits: TransferTimeouts,
) -> (impl Stream<Item = io::Result<Bytes>>, impl Future<Output = ()>) {
    let (due, until) = watch::channel(Instant::now() + limits.chunk);
    let mut bytes = 0;
    let chunks = chunks.map(Some).chain(stream::iter([None])).filter_map(move |chunk| {
        bytes += chunk.as_ref().and_then(|chunk| chunk.as_ref().ok()).map_or(0, Bytes::len);
        let allowance = if chunk.is_some() { limits.chunk } else { limits.response_timeout(bytes) };
        due.send_replace(Instant::now() + allowance);
        ready(chunk)
    });
    (chunks, wait_until_overdue(until))
}

async fn wait_until_overdue(until: watch::Receiver<Instant>) {
    loop {
        let due = *until.borrow();
        sleep_until(due).await;
        if *until.borrow() == due {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const SOME: Duration = Duration::from_millis(200);
    const LIMITS: TransferTimeouts = TransferTimeouts { chunk: SOME, response: SOME, response_per_mib: SOME };

    /// Consumes the chunks and responds after `answered_after`. Returns false if the transfer times out.
    async fn arrives(chunks: impl Stream<Item = io::Result<Bytes>>, answered_after: Duration) -> bool {
        let (chunks, overdue) = with_idle_timeout(chunks, LIMITS);
        let sent = async {
            chunks.for_each(|_| ready(())).await;
            sleep(answered_after).await;
        };
        tokio::select! {
            () = sent => true,
            () = overdue => false,
        }
    }

    fn chunks(count: usize, pause: Duration) -> impl Stream<Item = io::Result<Bytes>> {
        stream::iter(0..count).then(move |_| async move {
            sleep(pause).await;
            Ok(Bytes::from_static(&[0; 1 << 18]))
        })
    }

    #[tokio::test(start_paused = true)]
    async fn progressing_transfer_does_not_time_out() {
        assert!(arrives(chunks(20, SOME / 10), Duration::ZERO).await, "twice as long as any of the limits");
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_transfer_times_out() {
        assert!(!arrives(chunks(2, SOME * 10), Duration::ZERO).await, "no piece");
        assert!(!arrives(chunks(1, Duration::ZERO), SOME * 10).await, "no answer");
    }

    #[tokio::test(start_paused = true)]
    async fn response_timeout_grows_with_transfer_size() {
        assert!(arrives(chunks(40, Duration::ZERO), SOME * 3).await, "ten MiB");
    }
}

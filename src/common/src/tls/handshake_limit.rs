//! Limits the number of unauthenticated connections on the peer port. The newest connection evicts the oldest, so
//! unauthenticated clients can neither exhaust a node's connections nor lock out its peers.

use std::{collections::VecDeque, io, sync::Arc};

use tokio_util::sync::CancellationToken;

use crate::sync::Mutex;

/// Each member opens a few concurrent connections at startup and keeps one idle connection to the leader.
const PENDING_HANDSHAKES_MAX: usize = 64;

#[derive(Debug, Default)]
pub struct PendingHandshakes(Mutex<VecDeque<Arc<CancellationToken>>>);

impl PendingHandshakes {
    /// Awaits `proof`. Fails if newer connections evict this connection first.
    pub async fn admit<T>(&self, proof: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let guest = self.register();
        let proved = guest.removed.run_until_cancelled(proof).await;
        proved
            .unwrap_or_else(|| Err(io::Error::new(io::ErrorKind::ConnectionAborted, "too many concurrent handshakes")))
    }

    fn register(&self) -> HandshakeGuard<'_> {
        let guest = HandshakeGuard { among: self, removed: Arc::default() };
        let mut waiting = self.0.lock();
        waiting.push_back(Arc::clone(&guest.removed));
        if waiting.len() > PENDING_HANDSHAKES_MAX
            && let Some(oldest) = waiting.pop_front()
        {
            oldest.cancel();
        }
        guest
    }
}

struct HandshakeGuard<'a> {
    among: &'a PendingHandshakes,
    removed: Arc<CancellationToken>,
}

impl Drop for HandshakeGuard<'_> {
    fn drop(&mut self) {
        self.among.0.lock().retain(|waiting| !Arc::ptr_eq(waiting, &self.removed));
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, future::join_all};

    use super::*;

    #[tokio::test]
    async fn oldest_handshake_is_evicted_at_limit() {
        let strangers = PendingHandshakes::default();

        let mut silent = Box::pin(strangers.admit(std::future::pending::<io::Result<()>>()));
        assert!(silent.as_mut().now_or_never().is_none());

        let mut others = Box::pin(join_all(
            (0..PENDING_HANDSHAKES_MAX).map(|_| strangers.admit(std::future::pending::<io::Result<()>>())),
        ));
        assert!(others.as_mut().now_or_never().is_none());
        assert!(silent.await.is_err(), "it was the oldest");

        drop(others);
        assert!(strangers.admit(async { Ok(7) }).await.is_ok_and(|proved| proved == 7));
        assert!(strangers.0.lock().is_empty());
    }
}

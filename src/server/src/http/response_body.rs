//! Sends a response body within the node's budget of bytes.
//!
//! hyper gets one small piece at a time, and the next only after it has written the previous one. The rest stays here,
//! where it is counted, and where it can be freed if the client stops reading.

use std::{
    io,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::body::{Body, Bytes};
use futures::FutureExt;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Frame, SizeHint};
use raftq_common::{sync::Mutex, task};
use raftq_raft::{MemoryClass, MemoryPermit, RequestBudget, SMALL_BYTES_MAX};
use tokio::{sync::oneshot, task::AbortHandle};

use super::{HttpState, conn::client_connection::ActiveRequest};

/// A transfer that has not advanced for this long is stalled.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 4 } else { 10 });

pub struct ResponseBody {
    inner: Body,
    http: Arc<HttpState>,
    /// Keeps the request active until hyper has consumed the body, which can be a long stream.
    request: Option<ActiveRequest>,
    /// Present from the first large frame on.
    transfer: Option<Arc<Mutex<Transfer>>>,
    /// Completes when hyper drops the previous piece.
    written: Option<oneshot::Receiver<!>>,
}

#[derive(Default)]
struct Transfer {
    /// The part of a large frame that hyper has not taken yet.
    unsent: Option<(Bytes, MemoryPermit)>,
    pieces_sent: u64,
    is_aborted: bool,
}

/// Bytes that report when they are dropped.
struct Piece {
    bytes: Bytes,
    _written: oneshot::Sender<!>,
}

impl ResponseBody {
    pub fn new(inner: Body, http: Arc<HttpState>, request: Option<ActiveRequest>) -> Self {
        let mut body = Self { inner, http, request, transfer: None, written: None };
        // HTTP/2 does not poll a body while the client's window is closed, so the bytes must be counted now.
        if large_buffer_bytes(&body.inner).is_some()
            && let Some(Some(Ok(frame))) = body.inner.frame().now_or_never()
            && let Ok(bytes) = frame.into_data()
        {
            body.hold(bytes);
        }
        body
    }

    fn hold(&mut self, bytes: Bytes) {
        let budget = self.http.node.request_budget();
        let transfer = self.transfer.get_or_insert_with(|| {
            let transfer = Arc::default();
            let connection = self.request.as_ref().and_then(ActiveRequest::own_task);
            task::spawn(abort_if_stalled(Arc::downgrade(&transfer), Arc::clone(budget), connection));
            transfer
        });
        let permit = budget.charge(MemoryClass::LargeResponse, buffer_bytes(bytes.len()));
        transfer.lock().unsent = Some((bytes, permit));
    }

    fn next_piece(&self) -> io::Result<Option<Bytes>> {
        self.transfer.as_ref().map_or(Ok(None), |transfer| transfer.lock().next_piece())
    }

    fn track(&mut self, bytes: Bytes) -> Frame<Bytes> {
        if self.is_end_stream() {
            return Frame::data(bytes);
        }
        let (sender, receiver) = oneshot::channel();
        self.written = Some(receiver);
        Frame::data(Bytes::from_owner(Piece { bytes, _written: sender }))
    }
}

/// Returns the memory of a body whose length is known and large.
pub fn large_buffer_bytes(body: &Body) -> Option<usize> {
    let length = body.size_hint().exact()? as usize;
    (length > SMALL_BYTES_MAX).then(|| buffer_bytes(length))
}

/// A buffer grows by doubling.
fn buffer_bytes(length: usize) -> usize {
    2 * length
}

impl hyper::body::Body for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if let Some(written) = &mut self.written {
            let Err(_) = ready!(written.poll_unpin(context));
            self.written = None;
        }

        loop {
            if let Some(piece) = self.next_piece().map_err(axum::Error::new)? {
                return Poll::Ready(Some(Ok(self.track(piece))));
            }
            match ready!(Pin::new(&mut self.inner).poll_frame(context)).transpose()?.map(Frame::into_data) {
                Some(Ok(bytes)) if bytes.len() > SMALL_BYTES_MAX => self.hold(bytes),
                Some(Ok(bytes)) => return Poll::Ready(Some(Ok(self.track(bytes)))),
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None => return Poll::Ready(None),
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream() && self.transfer.as_ref().is_none_or(|transfer| transfer.lock().is_complete())
    }

    fn size_hint(&self) -> SizeHint {
        let unsent = self.transfer.as_ref().map_or(0, |transfer| transfer.lock().unsent_bytes());
        self.inner.size_hint().exact().map_or_default(|rest| SizeHint::with_exact(rest + unsent as u64))
    }
}

impl Transfer {
    fn next_piece(&mut self) -> io::Result<Option<Bytes>> {
        if self.is_aborted {
            return Err(io::Error::other("the client stopped reading while the node was short of memory"));
        }
        let Some((bytes, _)) = &mut self.unsent else { return Ok(None) };

        // A slice would keep the whole frame allocated.
        let piece = Bytes::copy_from_slice(&bytes.split_to(bytes.len().min(SMALL_BYTES_MAX)));
        self.unsent.take_if(|(bytes, _)| bytes.is_empty());
        self.pieces_sent += 1;
        Ok(Some(piece))
    }

    fn unsent_bytes(&self) -> usize {
        self.unsent.as_ref().map_or(0, |(bytes, _)| bytes.len())
    }

    fn is_complete(&self) -> bool {
        self.unsent.is_none() && !self.is_aborted
    }
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Aborts a stalled transfer once other requests need its memory. Until then, a reader such as a pager can pause for any
/// time. A long poll holds no bytes, so it never stalls.
async fn abort_if_stalled(
    transfer: Weak<Mutex<Transfer>>,
    budget: Arc<RequestBudget>,
    connection: Option<AbortHandle>,
) {
    let mut pieces_before = 0;
    loop {
        let shortages_before = budget.shortages();
        tokio::time::sleep(STALL_TIMEOUT).await;

        let Some(transfer) = transfer.upgrade() else { return };
        let mut transfer = transfer.lock();
        let is_stalled = transfer.unsent.is_some() && transfer.pieces_sent == pieces_before;
        if is_stalled && (budget.has_waiters() || budget.shortages() > shortages_before) {
            *transfer = Transfer { is_aborted: true, ..Transfer::default() };
            break;
        }
        pieces_before = transfer.pieces_sent;
    }
    if let Some(connection) = connection {
        connection.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn paused_reader_is_aborted_only_during_a_shortage() {
        let budget = RequestBudget::new(1 << 20);
        let unsent = Some((Bytes::from_static(b"rest"), budget.charge(MemoryClass::LargeResponse, 1 << 20)));
        let transfer = Arc::new(Mutex::new(Transfer { unsent, ..Transfer::default() }));
        let mut watch = tokio::spawn(abort_if_stalled(Arc::downgrade(&transfer), Arc::clone(&budget), None));

        assert!(tokio::time::timeout(STALL_TIMEOUT * 1001 / 2, &mut watch).await.is_err());
        assert!(budget.try_reserve(MemoryClass::LargeResponse, 1).is_none());
        watch.await.unwrap();

        assert!(transfer.lock().next_piece().is_err());
        assert_eq!(budget.used_bytes(), 0);
    }
}

//! Drains request bodies that were not fully read because the request was rejected early.
//!
//! In HTTP/2, dropping an unread body makes the node signal the client to stop sending, after the response. The
//! protocol allows this, but some versions of curl then show an error instead of the response. In HTTP/1, hyper closes
//! the connection, and a client that is still sending can lose the response. The rest of the body is therefore read
//! and discarded.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};

/// A client that sends for longer than this is signaled to stop.
const TIME_MAX: Duration = Duration::from_secs(2);

pub struct DrainOnDrop<B: Body + Send + Unpin + 'static>(Option<B>);

impl<B: Body<Data: Send> + Send + Unpin + 'static> DrainOnDrop<B> {
    pub fn new(body: B) -> Self {
        Self(Some(body))
    }
}

impl<B: Body + Send + Unpin + 'static> Body for DrainOnDrop<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        match &mut self.0 {
            Some(body) => Pin::new(body).poll_frame(context),
            None => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or_else(SizeHint::default, Body::size_hint)
    }
}

impl<B: Body + Send + Unpin + 'static> Drop for DrainOnDrop<B> {
    fn drop(&mut self) {
        let Some(body) = self.0.take().filter(|body| !body.is_end_stream()) else { return };
        // Without a runtime, the node is shutting down and the connections are closing anyway.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { tokio::time::timeout(TIME_MAX, drain_body(body)).await });
        }
    }
}

async fn drain_body(mut body: impl Body + Unpin) {
    while let Some(Ok(_)) = body.frame().await {}
}

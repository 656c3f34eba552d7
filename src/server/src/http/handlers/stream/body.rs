//! Produces one client's response body, as fast as that client reads it.

use std::io;

use axum::body::{Body, Bytes};
use futures::{TryStreamExt, stream};

use super::cursor::OutputCursor;
use crate::http::{
    output::{
        output_stream::OutputReader,
        watchers::{StreamContent, StreamUpdate, Subscription},
    },
    request::ApiRequest,
};

/// What to do when bytes are missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnGap {
    /// Insert a line with the number of missing bytes.
    Mark,
    /// Abort the response, so that it does not pass for the whole stream.
    Abort,
}

pub struct BodyReader {
    call: ApiRequest,
    cursor: OutputCursor,
    on_gap: OnGap,
    /// Delivers new bytes to a client that follows the stream. The cursor only fetches what this does not deliver.
    subscription: Option<Subscription>,
    /// The offset up to which the cursor must read before the subscription takes over.
    catch_up_to: u64,
    /// An update that begins at `catch_up_to`.
    pending: Option<StreamUpdate>,
}

impl BodyReader {
    pub fn new(call: ApiRequest, cursor: OutputCursor, on_gap: OnGap) -> Self {
        Self { call, cursor, on_gap, subscription: None, catch_up_to: 0, pending: None }
    }

    /// Reads from `from` until the attempt finishes. The stream is known to have at least `length` bytes.
    pub fn following(call: ApiRequest, reader: OutputReader, from: u64, length: u64, on_gap: OnGap) -> Self {
        let key = (reader.attempt_id(), reader.stream());
        let contents = OutputCursor::following(&call.http, reader.clone(), length).into_contents();
        let subscription = call.http.output_watchers.subscribe(key, length, contents);
        let cursor = OutputCursor::following(&call.http, reader, from);
        let catch_up_to = subscription.start.max(length);
        Self { subscription: Some(subscription), catch_up_to, ..Self::new(call, cursor, on_gap) }
    }

    pub fn into_body(self) -> Body {
        Body::from_stream(chunks(Some(self)))
    }

    /// A body that starts once `reader` resolves, and is empty if that yields no reader.
    pub fn deferred(reader: impl Future<Output = io::Result<Option<Self>>> + Send + 'static) -> Body {
        Body::from_stream(stream::once(reader).map_ok(chunks).try_flatten())
    }

    async fn next_chunk(&mut self) -> io::Result<Option<Bytes>> {
        let content = self.next_content().await?;
        if !self.call.http.is_still_authorized(&self.call.principal) {
            return Err(token_expired());
        }
        match content {
            StreamContent::Bytes(bytes) => Ok(Some(bytes)),
            StreamContent::Gap(_) if self.on_gap == OnGap::Abort => Err(io::Error::other("some bytes are missing")),
            StreamContent::Gap(length) => {
                let newline = if self.cursor.offset() == length { "" } else { "\n" };
                Ok(Some(format!("{newline}... omitting {length} bytes ...\n").into()))
            }
            StreamContent::End => Ok(None),
        }
    }

    async fn next_content(&mut self) -> io::Result<StreamContent> {
        loop {
            let offset = self.cursor.offset();
            let Some(subscription) = self.subscription.as_mut().filter(|_| offset >= self.catch_up_to) else {
                if let Some(content) = self.cursor.read(u64::MAX).await {
                    return Ok(content);
                }
                let Some(waited) = while_connected(&self.call, self.cursor.wait()).await? else {
                    return Ok(StreamContent::End);
                };
                waited?;
                continue;
            };

            if let Some(update) = self.pending.take() {
                if let Some(content) = update.content.skip(offset - update.offset) {
                    self.cursor.advance(content.length());
                    return Ok(content);
                }
                continue;
            }

            let received = while_connected(&self.call, subscription.next()).await?;
            match received {
                Some(Some(update)) => {
                    self.catch_up_to = update.offset;
                    self.pending = Some(update);
                }
                // The watcher has stopped. The cursor finds out whether the stream ended or this node is stopping.
                Some(None) => self.subscription = None,
                None => return Ok(StreamContent::End),
            }
        }
    }
}

/// Awaits `future`. Returns `None` if the client stops sending first.
///
/// # Errors
/// The client's token has expired or was revoked.
pub async fn while_connected<T>(call: &ApiRequest, future: impl Future<Output = T>) -> io::Result<Option<T>> {
    tokio::select! {
        biased;
        value = future => Ok(Some(value)),
        () = call.caller.read_closed() => Ok(None),
        () = call.http.authenticator.until_invalidated(&call.principal) => Err(token_expired()),
    }
}

fn token_expired() -> io::Error {
    io::Error::other("the token is no longer valid")
}

fn chunks(reader: Option<BodyReader>) -> impl futures::Stream<Item = io::Result<Bytes>> + Send + 'static {
    stream::try_unfold(reader, |reader| async move {
        let Some(mut reader) = reader else { return Ok(None) };
        let chunk = reader.next_chunk().await?;
        Ok::<_, io::Error>(chunk.map(|chunk| (chunk, Some(reader))))
    })
}

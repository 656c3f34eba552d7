//! The event stream, which resumes on another node without gaps or duplicates.
//!
//! Each server-sent event has an ID. When a connection closes, the client reconnects to any node and resumes after the
//! last ID that it received.

use std::time::Duration;

use bytes::{Buf, BytesMut};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use raftq_api::{
    ErrorBody,
    endpoints::{EventsQuery, FollowEvents},
};
use raftq_types::error_code::ErrorCode;
use tokio::time::Instant;

use super::{Client, ClientError};

/// One event as the node sent it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Event {
    /// `index.n`: the position after this event.
    pub id: String,
    /// `posted`, `started`, `finished`, `removed`, ...
    pub kind: String,
    /// JSON.
    pub data: String,
}

pub struct Events {
    client: Client,
    from: Option<String>,
    body: Option<Incoming>,
    parser: EventParser,
}

/// How long a stream tries to reach a node before it fails.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// Nodes send their position more often than this, so a stream that is silent for longer is broken.
const IDLE_TIMEOUT: Duration = Duration::from_secs(45);
/// Longer than any event.
const EVENT_BYTES_MAX: usize = 4 << 20;

impl Client {
    /// Streams all events after `from`, or all new events if `from` is `None`.
    pub fn events(&self, from: Option<String>) -> Events {
        Events { client: self.clone(), from, body: None, parser: EventParser::default() }
    }
}

impl Events {
    /// The next event. An error is final: the position is too old (`gone`), or no node could be reached.
    pub async fn next(&mut self) -> Result<Event, ClientError> {
        loop {
            if let Some(event) = self.parser.next() {
                self.from = Some(event.id.clone()).filter(|id| !id.is_empty()).or(self.from.take());
                // An event without data only carries the position.
                if event.data.is_empty() {
                    continue;
                }
                return Ok(event);
            }

            if self.body.is_none() {
                self.body = Some(self.open().await?);
                self.parser = EventParser::default();
            }
            if !self.read_more().await {
                self.body = None;
            }
        }
    }

    /// Reads more bytes. False if the connection can't be used any longer.
    async fn read_more(&mut self) -> bool {
        let Some(body) = &mut self.body else { return false };
        match tokio::time::timeout(IDLE_TIMEOUT, body.frame()).await {
            Ok(Some(Ok(frame))) => {
                if let Ok(data) = frame.into_data() {
                    self.parser.bytes.extend_from_slice(&data);
                }
                self.parser.bytes.len() <= EVENT_BYTES_MAX
            }
            Ok(None | Some(Err(_))) | Err(_) => false,
        }
    }

    /// Opens a stream. A restarted node retains fewer old events than its peers, so the position is treated as too old
    /// only after all nodes have rejected it.
    async fn open(&self) -> Result<Incoming, ClientError> {
        let query = EventsQuery { from: self.from.clone() };
        let nodes = &self.client.shared.nodes;
        let mut best_rejection: Option<ErrorBody> = None;

        for node in nodes.known() {
            nodes.prefer(node);
            let call = self.client.endpoint(FollowEvents).query(&query).deadline(Instant::now() + CONNECT_TIMEOUT);
            match self.client.open(call.into_call()?).await {
                Err(ClientError::Refused(error)) if error.code == ErrorCode::Gone => {
                    let rejections = best_rejection.into_iter().chain([error]);
                    best_rejection = Some(rejections.min_by_key(oldest_position).expect("the list has this error"));
                }
                result => return Ok(result?.into_body()),
            }
        }
        Err(ClientError::Refused(best_rejection.expect("a client knows at least one node")))
    }
}

/// Returns the position after which the node that returned this error has all events.
fn oldest_position(error: &ErrorBody) -> (u64, u32) {
    let position = error.details.get("oldest").and_then(|oldest| oldest.as_str()?.split_once('.'));
    position.and_then(|(index, number)| index.parse().ok().zip(number.parse().ok())).unwrap_or((u64::MAX, u32::MAX))
}

/// Parses events from a stream of bytes that may be split anywhere.
#[derive(Default)]
struct EventParser {
    bytes: BytesMut,
    event: Event,
}

impl EventParser {
    fn next(&mut self) -> Option<Event> {
        while let Some(end) = self.bytes.iter().position(|byte| *byte == b'\n') {
            let line = String::from_utf8_lossy(&self.bytes[..end]).trim_end_matches('\r').to_owned();
            self.bytes.advance(end + 1);
            if !line.is_empty() {
                self.parse_line(&line);
            } else if self.event != Event::default() {
                return Some(std::mem::take(&mut self.event));
            }
        }
        None
    }

    fn parse_line(&mut self, line: &str) {
        let (name, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match name {
            "id" => self.event.id = value.to_owned(),
            "event" => self.event.kind = value.to_owned(),
            "data" if self.event.data.is_empty() => self.event.data = value.to_owned(),
            "data" => self.event.data = format!("{}\n{value}", self.event.data),
            // Comments only keep the connection alive. The client ignores `retry` and chooses its own delays.
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_read_from_chunks() {
        let text = ": hello\r\n\r\nid: 17.0\r\nevent: posted\r\ndata: {\"job\":1}\r\n\r\nid:17.1\nevent:finished\ndata:a\ndata:b\n\n";
        let mut parser = EventParser::default();
        let mut events = Vec::new();
        for chunk in text.as_bytes().chunks(7) {
            parser.bytes.extend_from_slice(chunk);
            events.extend(std::iter::from_fn(|| parser.next()));
        }
        let event = |id: &str, kind: &str, data: &str| Event { id: id.into(), kind: kind.into(), data: data.into() };
        assert_eq!(events, [event("17.0", "posted", "{\"job\":1}"), event("17.1", "finished", "a\nb")]);
    }
}

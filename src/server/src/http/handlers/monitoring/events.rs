//! GET /v1/events: the events of jobs and schedules as server-sent events.
//!
//! A restarted node has no events from before its start. A client must therefore resume from a recent position, even
//! if its last event is old. So the stream also sends its position when the log advances without an event for this
//! client, and before it ends. It ends when the node stops or has no leader, so that the client tries another node.

use std::{sync::Arc, time::Duration};

use axum::{
    body::{Body, Bytes},
    http::{HeaderValue, header},
    response::{IntoResponse, Response},
};
use futures::stream;
use raftq_api::{
    ErrorBody, StatusName, TakenView,
    endpoints::{EventDoc, EventsQuery},
};
use raftq_types::error_code::ErrorCode;
use tokio::{sync::watch, time::Instant};

use crate::{
    http::{
        HttpState,
        auth::Principal,
        conn::disconnect::DisconnectWatcher,
        error::ApiError,
        request::{ApiRequest, params::QueryParams},
    },
    waiters::{Event, EventPosition, EventSubject, PositionTooOld},
};

/// The maximum number of events per write.
const CHUNK: usize = 512;
/// Shorter than the idle timeouts of proxies and clients.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// How far the client's position can lag when this node crashes.
const POSITION_INTERVAL: Duration = Duration::from_secs(1);
/// A leader that loses its majority gets no notification, so an idle stream polls.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const LAST_EVENT_ID: &str = "last-event-id";

struct EventStream {
    http: Arc<HttpState>,
    caller: DisconnectWatcher,
    principal: Principal,
    /// All events up to here were sent or filtered out.
    position: EventPosition,
    /// The last position that the client received.
    sent: EventPosition,
    sent_at: Instant,
    has_ended: bool,
    newest: watch::Receiver<EventPosition>,
    /// The first chunk. If the client gave no position, this is the current position, so that a client that disconnects
    /// before the first event misses nothing. A client that gave a position would mistake that for another event.
    first: Option<Bytes>,
}

pub async fn events(QueryParams(params): QueryParams<EventsQuery>, call: ApiRequest) -> Result<Response, ApiError> {
    let header = call.headers.get(LAST_EVENT_ID).and_then(|value| value.to_str().ok()).map(str::to_owned);
    let from = header.or(params.from).map(|text| parse_position(&text)).transpose()?;
    if call.http.node.no_leader_reason().is_some() {
        // No events will come. Another node in the client's list may have a leader.
        return Err(call.http.no_leader_error());
    }

    let newest = call.http.waiters.events.subscribe();
    let position = from.unwrap_or_else(|| *newest.borrow());
    call.http.waiters.events.read_after(position, 1).map_err(too_old_error)?;

    let first = match from {
        Some(_) => Bytes::from_static(b": goes on\n\n"),
        None => encode_position(position),
    };
    let stream = EventStream {
        http: call.http,
        caller: call.caller,
        principal: call.principal,
        position,
        sent: position,
        sent_at: Instant::now(),
        has_ended: false,
        newest,
        first: Some(first),
    };
    Ok(event_response(stream))
}

fn event_response(events: EventStream) -> Response {
    let body = Body::from_stream(stream::unfold(events, |mut events| async {
        let chunk = events.next().await?;
        Some((Ok::<_, !>(chunk), events))
    }));

    let mut response = body.into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

fn too_old_error(PositionTooOld { oldest: (index, number) }: PositionTooOld) -> ApiError {
    let message = "events after this one are no longer kept here; read the jobs, and go on without a position, or from \
                   the oldest that is kept";
    ApiError::Http(ErrorBody::new(ErrorCode::Gone.as_str(), message).with("oldest", format!("{index}.{number}")))
}

/// Parses `index.n`, or `index` for the position after the entire entry.
fn parse_position(text: &str) -> Result<EventPosition, ApiError> {
    let parsed = match text.split_once('.') {
        Some((index, number)) => index.parse().ok().zip(number.parse().ok()),
        None => text.parse().ok().map(|index| (index, u32::MAX)),
    };
    parsed.ok_or_else(|| ApiError::invalid("from", "expected an event ID in the form INDEX.N"))
}

impl EventStream {
    /// Returns the next chunk. `None` closes the stream, and the client reconnects with the last ID that it received.
    async fn next(&mut self) -> Option<Bytes> {
        let chunk = self.read_chunk().await?;
        self.http.is_still_authorized(&self.principal).then_some(chunk)
    }

    async fn read_chunk(&mut self) -> Option<Bytes> {
        loop {
            if self.has_ended {
                return None;
            }
            if let Some(first) = self.first.take() {
                return Some(first);
            }

            // Read before the events, so that no event up to this position can be missing from them.
            let newest = *self.newest.borrow_and_update();
            let mut events = self.http.waiters.events.read_after(self.position, CHUNK).ok()?;
            if let Some(last) = events.last() {
                self.position = last.at;
                if let Some(scope) = self.principal.read_scope() {
                    events.retain(|event| scope.includes_queue(&event.queue));
                }
                let Some(last) = events.last() else { continue };
                self.mark_sent(last.at);
                return Some(encode_events(&events));
            }

            self.position = self.position.max(newest);
            self.has_ended = self.http.waiters.is_shut_down() || self.http.node.no_leader_reason().is_some();
            let has_advanced = self.position.0 > self.sent.0;
            let due = self.sent_at + if has_advanced { POSITION_INTERVAL } else { KEEP_ALIVE_INTERVAL };
            if self.has_ended || Instant::now() >= due {
                self.mark_sent(self.position);
                return Some(encode_position(self.position));
            }

            tokio::select! {
                () = self.caller.read_closed() => return None,
                () = self.http.authenticator.until_invalidated(&self.principal) => return None,
                changed = self.newest.changed() => changed.ok()?,
                () = tokio::time::sleep_until(due.min(Instant::now() + LEADER_CHECK_INTERVAL)) => {}
            }
        }
    }

    fn mark_sent(&mut self, position: EventPosition) {
        self.sent = position;
        self.sent_at = Instant::now();
    }
}

fn event_doc(event: &Event) -> EventDoc<'_> {
    let empty =
        EventDoc { job: None, was: None, status: None, state: None, schedule: None, slot: None, at: event.time };
    match &event.about {
        EventSubject::Job { id, was, status, state } => EventDoc {
            job: Some(*id),
            was: was.map(StatusName),
            status: status.map(StatusName),
            state: *state,
            ..empty
        },
        EventSubject::Schedule { name, taken } => {
            EventDoc { schedule: Some(name), slot: taken.as_deref().map(TakenView::from), ..empty }
        }
    }
}

fn encode_events(events: &[Event]) -> Bytes {
    let mut text = String::new();
    for event in events {
        let data = serde_json::to_string(&event_doc(event)).expect("plain JSON");
        text.push_str(&format!("id: {}.{}\nevent: {}\ndata: {data}\n\n", event.at.0, event.at.1, event.kind));
    }
    text.into()
}

/// A block without data updates the client's position, and dispatches no event.
fn encode_position((index, number): EventPosition) -> Bytes {
    format!("id: {index}.{number}\n\n").into()
}

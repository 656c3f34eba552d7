//! GET /v1/jobs/{id}/stream: the values that a job emits, as pages or as server-sent events. Any node serves them.

use std::{fmt::Write, time::Duration};

use axum::{
    body::{Body, Bytes},
    http::header,
    response::{IntoResponse, Response},
};
use futures::stream;
use raftq_api::{StreamPage, endpoints::ValueStreamQuery};
use raftq_raft::{Consistency, MemoryClass};
use raftq_types::{ids::JobId, limits::JOB_TOTAL_BYTES_MAX};
use serde_json::json;
use tokio::time::Instant;

use super::{paging::parse_limit, read::find};
use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest,
            params::{JobPath, QueryParams, parse_wait},
            response::JsonResponse,
        },
    },
    views::jobs::value_stream::read_events,
};

const EVENT_STREAM: &str = "text/event-stream";
const LAST_EVENT_ID: &str = "last-event-id";
/// Shorter than the idle timeouts of proxies and clients.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// A request's position in a job's stream.
struct StreamReader {
    call: ApiRequest,
    job: JobId,
    after: u64,
    limit: usize,
    /// The log index of the latest read.
    index: u64,
}

pub async fn read(
    JobPath(job): JobPath,
    QueryParams(params): QueryParams<ValueStreamQuery>,
    mut call: ApiRequest,
) -> Result<Response, ApiError> {
    let until = Instant::now() + parse_wait("wait_ms", params.wait_ms.unwrap_or(0))?;
    let limit = parse_limit(params.limit)?;
    let after = parse_last_event_id(&call)?.unwrap_or(params.after);
    let accepted = call.headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    let wants_events = accepted.is_some_and(|accepted| accepted.contains(EVENT_STREAM));
    call.release_read_buffer();

    // The first read has the requested consistency. Later reads follow the entries that this node applies.
    let index = call.view().await?.min_index();
    let mut reader = StreamReader { call, job, after, limit, index };
    if wants_events {
        // A missing job is an error response, and not an empty stream.
        let first = reader.next_page(Instant::now()).await?;
        return Ok(reader.into_events(first));
    }

    let page = reader.next_page(until).await?;
    Ok(JsonResponse::json(&page).at_index(reader.index).into_response())
}

fn parse_last_event_id(call: &ApiRequest) -> Result<Option<u64>, ApiError> {
    let Some(value) = call.headers.get(LAST_EVENT_ID) else { return Ok(None) };
    let id = value.to_str().ok().and_then(|text| text.parse().ok());
    id.map(Some).ok_or_else(|| ApiError::invalid(LAST_EVENT_ID, "expected the ID of an event"))
}

impl StreamReader {
    /// Waits until there are events or the job has ended. The page is empty if the wait times out.
    async fn next_page(&mut self, until: Instant) -> Result<StreamPage, ApiError> {
        let call = &self.call;
        let waiter = call.http.waiters.jobs.register(self.job);
        loop {
            // Created before the read, so that no change is missed.
            let changed = waiter.changed().notified();
            let page = {
                let view = call
                    .http
                    .unguarded_view(Consistency::Local, self.index, Instant::now() + call.context.timeout)
                    .await?;
                let found = find(call, &view, self.job, &[])?;
                self.index = found.index;
                // A single event needs no share of the budget.
                let budget = call.http.node.request_budget();
                let memory = budget.try_reserve(MemoryClass::LargeResponse, JOB_TOTAL_BYTES_MAX as usize);
                read_events(&*found.rows, &found.value.job, self.after, if memory.is_some() { self.limit } else { 1 })
            };

            call.authorize_read()?;
            self.after = page.next;
            let has_news = page.done || !page.events.is_empty();
            if has_news || call.http.waiters.is_shut_down() || call.wait(until, changed).await.is_none() {
                return Ok(page);
            }
        }
    }

    /// The response ends after `done`. If it ends earlier, the client reconnects with the last ID that it received.
    fn into_events(self, first: StreamPage) -> Response {
        let chunks = stream::unfold(Some((self, Some(first))), |state| async {
            let (mut reader, first) = state?;
            let page = match first {
                Some(page) => page,
                None => reader.follow().await?,
            };
            Some((Ok::<_, !>(encode_events(&page)), (!page.done).then_some((reader, None))))
        });
        let headers = [(header::CONTENT_TYPE, EVENT_STREAM), (header::CACHE_CONTROL, "no-store")];
        (headers, Body::from_stream(chunks)).into_response()
    }

    /// Returns `None` if the client has disconnected or lost access, the job was deleted, or this node is stopping.
    async fn follow(&mut self) -> Option<StreamPage> {
        let until = Instant::now() + KEEP_ALIVE_INTERVAL;
        let page = self.next_page(until).await.ok()?;
        let was_interrupted = !page.done && page.events.is_empty() && Instant::now() < until;
        (!was_interrupted && self.call.http.is_still_authorized(&self.call.principal)).then_some(page)
    }
}

fn encode_events(page: &StreamPage) -> Bytes {
    let mut text = String::new();
    for event in &page.events {
        // In JSON, a line break can only be whitespace between tokens.
        let data = serde_json::to_string(event).expect("plain JSON").replace(['\n', '\r'], " ");
        let _ = write!(text, "id: {}\nevent: {}\ndata: {data}\n\n", event.id, event.kind);
    }

    if page.done {
        let mut end = json!({ "type": "done", "status": page.status, "state": page.state });
        if let Some(successor) = page.successor {
            end["successor"] = json!(successor);
        }
        let _ = write!(text, "event: done\ndata: {end}\n\n");
    }

    if text.is_empty() {
        text.push_str(": waiting\n\n");
    }
    text.into()
}

//! The leader's side of replication: a window of append requests on one connection.
//!
//! The window is bounded in requests and bytes.
//! Requests have no individual timeouts. The connection is closed only when replication stalls, so a follower can catch
//! up over a slow link.
//!
//! Commit notifications are append requests without entries. While the window is not empty, the next request is created
//! only once there is a new entry, so that one request carries all commits that happened in the meantime.

use std::{collections::VecDeque, io, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use raftq_types::codec::{self, Format};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::{
    rpc::{
        message::{Envelope, RpcHeader, RpcKind},
        pipeline::PipelinedConnection,
        pool::{CallError, PeerLink},
        raft_message::{AppendRequest, AppendResponse},
    },
    types::{LogId, TypeConfig},
};

/// The maximum number of requests that await a response.
pub const WINDOW_REQUESTS: usize = 64;
/// No request is added to a window of this size.
const WINDOW_BYTES: usize = 16 << 20;
/// The time for a follower to store a request, and for a proxy to pass it on at 1 Mbit/s. A proxy acknowledges bytes
/// that it has only buffered, which hides the progress of the transfer.
const TIME_PER_KIB: Duration = Duration::from_millis(8);

/// The term and the log range of a request that was sent.
#[derive(Clone, Copy, Debug)]
pub struct SentAppend {
    pub term: u64,
    pub previous: Option<LogId>,
    pub last: Option<LogId>,
}

impl From<&AppendRequest> for SentAppend {
    fn from(request: &AppendRequest) -> Self {
        Self { term: request.vote.leader_id.term, previous: request.prev_log_id, last: request.last_log_id() }
    }
}

/// Replication to one follower. The connection outlives openraft's sessions, each of which ends at a conflict.
pub struct AppendStream {
    link: Arc<PeerLink>,
    /// The index of the last entry in the leader's log.
    last_index: watch::Receiver<u64>,
    stall_timeout: Duration,
    window: Option<Window>,
}

struct Window {
    connection: PipelinedConnection,
    /// The encoded head of every request.
    head: Bytes,
    /// The requests that await a response, oldest first.
    pending: VecDeque<PendingAppend>,
    /// How many of these requests belong to an earlier session.
    obsolete: usize,
    /// When the stall timeout last started over.
    progress_at: Instant,
    transfer_position: Option<u64>,
}

struct PendingAppend {
    sent: SentAppend,
    bytes: usize,
}

enum Event {
    Frame(io::Result<Option<Bytes>>),
    Request(Option<AppendEntriesRequest<TypeConfig>>),
    Overdue,
}

impl AppendStream {
    pub fn new(link: Arc<PeerLink>, last_index: watch::Receiver<u64>, stall_timeout: Duration) -> Self {
        Self { link, last_index, stall_timeout, window: None }
    }

    /// Discards the responses to all requests so far.
    pub fn start_session(&mut self) {
        if let Some(window) = &mut self.window {
            window.obsolete = window.pending.len();
        }
    }

    /// Sends requests until there is a response to report. Returns `None` once `requests` has ended, which sets it to
    /// `None`, and all of them have been answered.
    pub async fn next_response(
        &mut self,
        requests: &mut Option<impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin>,
        envelope: impl Fn() -> Envelope,
    ) -> Result<Option<(SentAppend, AppendResponse)>, CallError> {
        loop {
            // Without a connection, there is nothing to wait for but a request, which opens one.
            let Some(window) = &mut self.window else {
                let Some(request) = next_if_any(requests).await else { return Ok(None) };
                self.send(request, &envelope).await?;
                continue;
            };
            if requests.is_none() && window.pending.len() == window.obsolete {
                return Ok(None);
            }

            // Responses are matched to requests only by their order, so every failure discards the whole window.
            match window.next_event(requests, &mut self.last_index, self.stall_timeout).await {
                Event::Request(Some(request)) => self.send(request, &envelope).await?,
                Event::Request(None) => *requests = None,
                Event::Frame(Ok(Some(frame))) if !window.pending.is_empty() => {
                    let response = self.link.decode_response(&frame).map(|response| window.accept(response));
                    if let Some(response) = response.inspect_err(|_| self.window = None)? {
                        return Ok(Some(response));
                    }
                }
                // A follower closes the connection when its TLS settings change.
                Event::Frame(_) if window.pending.is_empty() => self.window = None,
                Event::Frame(frame) => {
                    self.window = None;
                    let reason = frame.map_or_else(|error| error.to_string(), |_| "it was closed".to_owned());
                    return Err(CallError::Disconnected { address: self.link.address(), reason });
                }
                Event::Overdue if window.is_transfer_advancing() => {}
                Event::Overdue => {
                    self.window = None;
                    return Err(CallError::Timeout { address: self.link.address(), within: self.stall_timeout });
                }
            }
        }
    }

    async fn send(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        envelope: impl Fn() -> Envelope,
    ) -> Result<(), CallError> {
        // A connection with outdated TLS settings is replaced only when it is idle, so that no response is lost.
        let is_usable = |window: &Window| !window.pending.is_empty() || self.link.is_current(&window.connection);
        let window = match self.window.take().filter(is_usable) {
            Some(window) => window,
            None => self.open(envelope()).await?,
        };
        self.window.insert(window).push(&request.into());
        Ok(())
    }

    async fn open(&self, envelope: Envelope) -> Result<Window, CallError> {
        let connection = self.link.open_pipeline(envelope.clone(), self.stall_timeout).await?;
        Ok(Window {
            connection,
            head: codec::encode(Format::PEER, &RpcHeader { envelope, topic: RpcKind::Append }).into(),
            pending: VecDeque::new(),
            obsolete: 0,
            progress_at: Instant::now(),
            transfer_position: None,
        })
    }
}

impl Window {
    async fn next_event(
        &mut self,
        requests: &mut Option<impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin>,
        last_index: &mut watch::Receiver<u64>,
        stall_timeout: Duration,
    ) -> Event {
        let bytes: usize = self.pending.iter().map(|request| request.bytes).sum();
        let has_space = requests.is_some() && self.pending.len() < WINDOW_REQUESTS && bytes < WINDOW_BYTES;

        // While this session has requests in flight, a commit waits for the next entry instead of taking up a request.
        let last_sent = self.pending.iter().skip(self.obsolete).next_back().map(|request| request.sent.last);
        let next_request = async {
            if let Some(last) = last_sent {
                // This fails only if the log is closed, and then the requests end too.
                drop(last_index.wait_for(|&last_index| last.is_none_or(|last| last_index > last.index)).await);
            }
            next_if_any(requests).await
        };

        let allowance = self.pending.front().map(|oldest| stall_timeout + TIME_PER_KIB * (oldest.bytes >> 10) as u32);
        let deadline = allowance.map(|allowance| self.progress_at + allowance);

        // Responses come first, so that one that has already arrived is never reported as overdue.
        tokio::select! {
            biased;
            frame = self.connection.next_frame() => Event::Frame(frame),
            request = next_request, if has_space => Event::Request(request),
            () = async { sleep_until(deadline.expect("checked by the guard")).await }, if deadline.is_some() => Event::Overdue,
        }
    }

    fn push(&mut self, request: &AppendRequest) {
        // Idle time does not count as a stall.
        if self.pending.is_empty() {
            self.progress_at = Instant::now();
        }

        let body = Bytes::from(codec::encode(Format::PEER, request));
        self.pending.push_back(PendingAppend { sent: request.into(), bytes: body.len() });
        self.connection.queue_request(self.head.clone(), body);
    }

    /// Matches a response to the oldest request. Returns `None` if that request belongs to an earlier session.
    fn accept(&mut self, response: AppendResponse) -> Option<(SentAppend, AppendResponse)> {
        let PendingAppend { sent, .. } = self.pending.pop_front()?;
        self.progress_at = Instant::now();

        if self.obsolete > 0 {
            self.obsolete -= 1;
            return None;
        }
        Some((sent, response))
    }

    /// Whether the follower's machine has received more bytes since the last check, and still has some to receive.
    fn is_transfer_advancing(&mut self) -> bool {
        let position = self.connection.transfer_position();
        self.progress_at = Instant::now();
        std::mem::replace(&mut self.transfer_position, position) != position && position.is_some()
    }
}

async fn next_if_any<S: Stream + Unpin>(stream: &mut Option<S>) -> Option<S::Item> {
    stream.as_mut()?.next().await
}

#[cfg(test)]
mod tests;

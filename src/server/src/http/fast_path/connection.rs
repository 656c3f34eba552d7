//! A connection that the fast path serves for as long as its requests are plain.
//!
//! A single task works in rounds. Each round writes the responses that are ready, reads new bytes and starts the
//! requests in them, until no step makes progress. An idle connection has no buffer, because reads go into a
//! thread-local buffer and only the bytes of incomplete requests are retained.

use std::{
    cell::Cell,
    collections::VecDeque,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context as Task, Poll, Waker},
    time::Duration,
};

use futures::future::{BoxFuture, MaybeDone};
use raftq_common::tls::MaybeTlsStream;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep_until},
};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::{
    FastRoute,
    parse::{self, FastRequest, ParseResult},
    pipelining::InFlightRequest,
    response,
    rewind::RewindStream,
};
use crate::http::{
    HttpState,
    conn::{client_connection::ClientConnection, disconnect::DisconnectWatcher},
    error::ApiError,
    middleware::panic_to_response,
    request::{ApiRequest, headers::RequestOptions, response::JsonResponse},
};

/// The maximum size of one read.
const READ_BYTES: usize = 64 << 10;
/// How many bytes are buffered for requests that cannot start yet. The rest waits in the kernel and in the client.
const BUFFERED_BYTES_MAX: usize = 256 << 10;
/// Once a client has this many unread response bytes, further responses and requests wait.
const UNSENT_BYTES_MAX: usize = 256 << 10;
/// The maximum number of in-flight requests per connection.
const IN_FLIGHT_MAX: usize = 128;
/// An empty request queue keeps its allocation up to this capacity.
const IN_FLIGHT_RETAINED_CAPACITY: usize = 32;
/// A busy connection yields to other tasks after this many rounds.
const ROUNDS_MAX: usize = 4;
/// A request that stays incomplete for this long is passed to hyper, which handles slow requests.
const PARTIAL_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

thread_local! {
    static READ_BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Notifies all connections that the listener is closing.
#[derive(Debug, Default)]
pub struct CloseSignal {
    // Checked in every round, because the flag is cheaper to check than the cancellation token.
    begun: AtomicBool,
    closing_notice: CancellationToken,
}

impl CloseSignal {
    pub fn trigger(&self) {
        self.begun.store(true, Ordering::Release);
        self.closing_notice.cancel();
    }
}

/// How long a connection can be idle, and how long requests have to complete once the listener is closing.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionTimeouts {
    pub idle: Duration,
    pub closing: Duration,
}

/// The way in which a connection leaves the fast path.
#[derive(Debug)]
pub enum FastPathExit {
    Closed,
    /// hyper serves the rest of the connection, starting with the buffered bytes of requests that have not started.
    Fallback(RewindStream),
}

pub struct FastConnection {
    /// `Some` until the connection is closed or passed to hyper.
    stream: Option<MaybeTlsStream>,
    is_secure: bool,
    visitor: Arc<ClientConnection>,
    http: Arc<HttpState>,
    /// Buffered bytes of requests that have not started.
    kept: Vec<u8>,
    /// Encoded responses, of which the first `sent` bytes have been sent.
    unsent: Vec<u8>,
    sent: usize,
    /// Whether the TLS layer has flushed all sent bytes.
    is_flushed: bool,
    /// The client has closed its sending side, but may still be waiting for responses.
    is_at_end: bool,
    /// The started requests in arrival order, which is also the order of the responses.
    under_way: VecDeque<PendingResponse>,
    /// Set by the last request once its command is queued for the log.
    is_queued: Arc<AtomicBool>,
    next_is_unusual: bool,
    /// The client has requested that the connection close after the most recently started request.
    has_last: bool,
    /// The last time that a request arrived, a request completed, or the client read a response.
    active: Instant,
    /// Since when `kept` has held an incomplete request.
    part_since: Option<Instant>,
    closing_since: Option<Instant>,
    time_limit: ConnectionTimeouts,
    closing: Arc<CloseSignal>,
    closing_notice: Pin<Box<WaitForCancellationFutureOwned>>,
    timer: Pin<Box<Sleep>>,
    /// The task that `closing_notice` and `timer` wake.
    woken: Option<Waker>,
}

struct PendingResponse {
    route: &'static str,
    fast_route: FastRoute,
    began: Instant,
    begun: InFlightRequest,
    answer: MaybeDone<BoxFuture<'static, ResponseFuture>>,
}

type ResponseFuture = Result<JsonResponse, ApiError>;

impl FastConnection {
    pub fn new(
        stream: MaybeTlsStream,
        visitor: Arc<ClientConnection>,
        http: Arc<HttpState>,
        closing: Arc<CloseSignal>,
        time_limit: ConnectionTimeouts,
    ) -> Self {
        let active = Instant::now();
        Self {
            is_secure: stream.is_tls(),
            stream: Some(stream),
            visitor,
            http,
            kept: Vec::new(),
            unsent: Vec::new(),
            sent: 0,
            is_flushed: true,
            is_at_end: false,
            under_way: VecDeque::new(),
            is_queued: Arc::default(),
            next_is_unusual: false,
            has_last: false,
            active,
            part_since: None,
            closing_since: None,
            time_limit,
            closing_notice: Box::pin(closing.closing_notice.clone().cancelled_owned()),
            closing,
            timer: Box::pin(sleep_until(active + time_limit.idle)),
            woken: None,
        }
    }

    fn stream(&mut self) -> Pin<&mut MaybeTlsStream> {
        Pin::new(self.stream.as_mut().expect("the stream stays until the connection ends"))
    }

    /// Appends the responses that are ready to `unsent`, in order. Returns whether there were any.
    fn poll_responses(&mut self, task: &mut Task<'_>) -> bool {
        let mut now = None;
        while self.can_respond()
            && let Some(first) = self.under_way.front_mut()
            && Pin::new(&mut first.answer).poll(task).is_ready()
        {
            let now = *now.get_or_insert_with(Instant::now);
            let mut first = self.under_way.pop_front().expect("the loop has seen it");
            let answer = Pin::new(&mut first.answer).take_output().expect("it is ready");
            let ends = self.is_closing() && self.under_way.is_empty();
            let status = response::write_result(&mut self.unsent, answer, (&self.http, &self.visitor), ends, now);
            self.http.metrics.record_fast_path(
                first.route,
                status.as_u16(),
                now.saturating_duration_since(first.began),
            );
            self.active = now;
        }
        now.is_some()
    }

    /// A waiting claim is polled even if the client is not reading responses. Otherwise no worker would claim the job
    /// for which the claim was woken.
    fn can_respond(&self) -> bool {
        self.unsent.len() - self.sent < UNSENT_BYTES_MAX || self.waits_for_work()
    }

    /// Returns whether the last request is a claim that is waiting for work. No later request starts until the claim
    /// completes.
    fn waits_for_work(&self) -> bool {
        let last = self.under_way.back();
        last.is_some_and(|last| last.fast_route == FastRoute::Claim && !last.begun.allows_next(self.is_queued()))
    }

    /// Writes to the socket. Returns whether any bytes were written.
    fn send(&mut self, task: &mut Task<'_>) -> io::Result<bool> {
        let unsent = std::mem::take(&mut self.unsent);
        let mut sent = self.sent;
        while sent < unsent.len()
            && let Poll::Ready(written) = self.stream().poll_write(task, &unsent[sent..])
        {
            match written? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                count => sent += count,
            }
        }
        let any = sent > self.sent;
        if any {
            self.active = Instant::now();
        }
        self.is_flushed = self.stream().poll_flush(task)?.is_ready();
        // Free the buffer once everything is sent.
        (self.unsent, self.sent) = if sent < unsent.len() { (unsent, sent) } else { (Vec::new(), 0) };
        Ok(any)
    }

    /// Reads once and starts the complete requests. Returns whether anything arrived, or an error if the connection is
    /// broken.
    fn read(&mut self, task: &mut Task<'_>) -> io::Result<bool> {
        if self.kept.len() >= BUFFERED_BYTES_MAX || self.is_at_end {
            return Ok(false);
        }
        let mut buffer = READ_BUFFER.take();
        buffer.resize(READ_BYTES, 0);
        let mut read = ReadBuf::new(&mut buffer);
        let outcome = match self.stream().poll_read(task, &mut read) {
            Poll::Pending => Ok(false),
            Poll::Ready(Err(error)) => Err(error),
            Poll::Ready(Ok(())) if read.filled().is_empty() => {
                self.is_at_end = true;
                // The client may have disconnected, in which case a job granted now would not run.
                if self.waits_for_work() {
                    self.under_way.pop_back();
                }
                Ok(true)
            }
            Poll::Ready(Ok(())) => {
                self.handle_bytes(read.filled(), task);
                Ok(true)
            }
        };
        READ_BUFFER.set(buffer);
        outcome
    }

    fn handle_bytes(&mut self, bytes: &[u8], task: &mut Task<'_>) {
        self.active = Instant::now();
        if self.kept.is_empty() {
            let begun = self.start_requests_in(bytes, task);
            self.kept.extend_from_slice(&bytes[begun..]);
        } else {
            self.kept.extend_from_slice(bytes);
            self.start_buffered(task);
        }
    }

    fn start_buffered(&mut self, task: &mut Task<'_>) {
        let mut kept = std::mem::take(&mut self.kept);
        let begun = self.start_requests_in(&kept, task);
        if begun < kept.len() {
            kept.drain(..begun);
            self.kept = kept;
        }
    }

    /// Starts the complete requests in `bytes` and returns the number of bytes consumed.
    fn start_requests_in(&mut self, bytes: &[u8], task: &mut Task<'_>) -> usize {
        let http = Arc::clone(&self.http);
        let mut begun = 0;
        while begun < bytes.len() && self.can_start() {
            match parse::parse(&bytes[begun..], &http.names) {
                ParseResult::Incomplete => break,
                ParseResult::Fallback => self.next_is_unusual = true,
                ParseResult::Fast(plain) if self.must_forward(&plain) => self.next_is_unusual = true,
                // TLS requires a closing message, which hyper sends.
                ParseResult::Fast(plain) if plain.is_last && self.is_secure => self.next_is_unusual = true,
                // Do not start a claim after the end of the stream, for the same reason that a waiting claim is
                // dropped.
                ParseResult::Fast(plain) if plain.fast_route == FastRoute::Claim && self.is_at_end => break,
                ParseResult::Fast(plain)
                    if self.last_started().is_some_and(|last| !last.can_overlap_with(plain.fast_route.is_read())) =>
                {
                    break;
                }
                ParseResult::Fast(plain) => {
                    begun += plain.length;
                    self.start_request(plain, task);
                }
            }
        }
        begun
    }

    fn last_started(&self) -> Option<InFlightRequest> {
        self.under_way.back().map(|last| last.begun)
    }

    fn is_queued(&self) -> bool {
        self.is_queued.load(Ordering::Relaxed)
    }

    fn can_start(&self) -> bool {
        let in_turn = self.last_started().is_none_or(|last| last.allows_next(self.is_queued()));
        let has_room = self.under_way.len() < IN_FLIGHT_MAX && self.unsent.len() - self.sent < UNSENT_BYTES_MAX;
        in_turn && has_room && !self.next_is_unusual && !self.is_closing()
    }

    /// Returns whether the connection has stopped starting new requests.
    fn is_closing(&self) -> bool {
        self.has_last || self.closing_since.is_some()
    }

    /// Returns whether the request may have to be forwarded to the leader. The leader can change while a claim waits
    /// for work, so a claim that allows forwarding always goes to hyper.
    fn must_forward(&self, plain: &FastRequest<'_>) -> bool {
        match plain.fast_route {
            FastRoute::Show(_) => false,
            FastRoute::Claim => plain.known.wants_forwarding(),
            FastRoute::Submit | FastRoute::Leases => plain.known.wants_forwarding() && !self.http.is_leader(),
        }
    }

    /// Returns the call, and whether the call can start immediately.
    fn build_request(&self, plain: &FastRequest<'_>) -> Result<(ApiRequest, bool), ApiError> {
        let mut context = RequestOptions::from_headers(&plain.method, plain.path, &plain.known)?;
        let caller = DisconnectWatcher::unwatched(self.is_secure, Arc::clone(&self.visitor));
        self.visitor.record_request();
        let admitted = self.http.try_admit(&mut context, &caller, plain.fast_route.permission()).transpose()?;
        let mut call =
            ApiRequest::from_fast_path(Arc::clone(&self.http), context, plain.body, Arc::clone(&self.is_queued));
        call.caller = caller;
        // Another node may be the leader by the time the command is proposed.
        if plain.known.wants_forwarding() && !plain.fast_route.is_read() {
            call.headers = plain.known.to_forward();
        }
        let is_ready =
            admitted.is_some() && call.context.min_index.is_none() && !self.http.must_wait_for_level(&call.context);
        call.who = admitted.unwrap_or_default();
        Ok((call, is_ready))
    }

    fn start_request(&mut self, plain: FastRequest<'_>, task: &mut Task<'_>) {
        let FastRequest { route, fast_route, is_last, .. } = plain;
        self.has_last = is_last;
        self.is_queued.store(false, Ordering::Relaxed);
        let answer: BoxFuture<'static, ResponseFuture> = match self.build_request(&plain) {
            Err(failure) => Box::pin(std::future::ready(Err(failure))),
            Ok((call, true)) => Box::pin(panic_to_response(route, fast_route.handle(call))),
            Ok((mut call, false)) => Box::pin(panic_to_response(route, async move {
                call.prepare(fast_route.permission()).await?;
                fast_route.handle(call).await
            })),
        };
        let mut answer = MaybeDone::Future(answer);
        let is_answered = Pin::new(&mut answer).poll(task).is_ready();
        let begun = InFlightRequest { is_read: fast_route.is_read(), is_answered };
        self.under_way.push_back(PendingResponse { route, fast_route, began: self.active, begun, answer });
    }

    /// Makes as much progress as possible within a limited number of rounds. Fails if the connection is broken.
    fn drive(&mut self, task: &mut Task<'_>) -> io::Result<()> {
        for _ in 0..ROUNDS_MAX {
            let answered = self.poll_responses(task);
            let sent = self.send(task)?;
            if (answered || sent) && !self.kept.is_empty() {
                self.start_buffered(task);
            }
            let arrived = self.read(task)?;
            if !(answered || sent || arrived) {
                return Ok(());
            }
        }
        task.waker().wake_by_ref();
        Ok(())
    }

    /// Called when no more progress is possible. Sets the timer, and returns `Some` if the fast path is done with the
    /// connection.
    fn park(&mut self, task: &mut Task<'_>) -> Option<FastPathExit> {
        let is_at_rest = self.under_way.is_empty() && self.unsent.is_empty() && self.is_flushed;
        self.visitor.set_idle(is_at_rest);
        if is_at_rest && self.is_closing() {
            return Some(FastPathExit::Closed);
        }
        if is_at_rest && self.next_is_unusual {
            return self.fall_back();
        }
        if is_at_rest && self.is_at_end {
            return Some(FastPathExit::Closed);
        }
        if is_at_rest && self.under_way.capacity() > IN_FLIGHT_RETAINED_CAPACITY {
            self.under_way = VecDeque::new();
        }
        let is_part = is_at_rest && !self.kept.is_empty();
        self.part_since = is_part.then(|| self.part_since.unwrap_or(self.active));
        let deadline = self.deadline();
        if self.timer.is_elapsed() {
            let now = Instant::now();
            match deadline {
                Some(deadline) if now >= deadline && is_part && self.closing_since.is_none() => {
                    return self.fall_back();
                }
                Some(deadline) if now >= deadline => return Some(FastPathExit::Closed),
                _ => self.set_timer(deadline.unwrap_or(now + self.time_limit.idle), task),
            }
        } else if let Some(deadline) = deadline.filter(|deadline| *deadline < self.timer.deadline()) {
            self.set_timer(deadline, task);
        }
        None
    }

    /// Returns `None` while requests are in flight, because requests have separate deadlines. A client that does not
    /// read the responses is treated as idle.
    fn deadline(&self) -> Option<Instant> {
        let closing = self.closing_since.map(|since| since + self.time_limit.closing);
        let part = self.part_since.map(|since| since + PARTIAL_REQUEST_TIMEOUT);
        let idle = self.under_way.is_empty().then(|| self.active + self.time_limit.idle);
        closing.or(part).or(idle)
    }

    fn set_timer(&mut self, deadline: Instant, task: &mut Task<'_>) {
        self.timer.as_mut().reset(deadline);
        if self.timer.as_mut().poll(task).is_ready() {
            task.waker().wake_by_ref();
        }
    }

    fn fall_back(&mut self) -> Option<FastPathExit> {
        Some(FastPathExit::Fallback(RewindStream::new(self.stream.take()?, std::mem::take(&mut self.kept))))
    }

    /// Registers this task's waker with the timer and the closing notice. Both retain the waker, so registering once is
    /// enough.
    fn register_waker(&mut self, task: &mut Task<'_>) {
        if self.woken.as_ref().is_none_or(|woken| !woken.will_wake(task.waker())) {
            self.woken = Some(task.waker().clone());
            // The results are ignored here, because each round checks both conditions.
            let _ = self.closing_notice.as_mut().poll(task);
            let _ = self.timer.as_mut().poll(task);
        }
    }
}

impl Future for FastConnection {
    type Output = FastPathExit;

    fn poll(self: Pin<&mut Self>, task: &mut Task<'_>) -> Poll<FastPathExit> {
        let this = self.get_mut();
        this.register_waker(task);
        if this.closing_since.is_none() && this.closing.begun.load(Ordering::Acquire) {
            this.closing_since = Some(Instant::now());
        }
        let end = match this.drive(task) {
            Ok(()) => this.park(task),
            Err(error) => {
                tracing::debug!(%error, "connection closed");
                Some(FastPathExit::Closed)
            }
        };
        end.map_or(Poll::Pending, Poll::Ready)
    }
}

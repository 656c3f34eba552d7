//! A simple HTTP connection that several loops of a load generator share. Requests are sent without waiting for earlier
//! responses, and responses arrive in request order (RFC 9112, 9.3.2).
//!
//! The connection has no dedicated task. A loop that adds a request first yields so that other loops can add requests,
//! and then writes the entire batch. Any loop that waits for its response also reads the responses for the other loops.
//! If a loop cancels a request, the connection is closed, because the next response would go to the wrong loop.

use std::{
    cell::RefCell,
    collections::VecDeque,
    io,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use raftq_common::net::connection::{AsyncStream, NodeConnection};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::connection::{RESPONSE_BYTES_MAX, RawRequest, parse_head};

const READ_BYTES: usize = 16 << 10;

/// A keep-alive HTTP/1.1 connection to one node; clones share it.
#[derive(Clone)]
pub struct PipelinedConnection {
    shared: Rc<RefCell<PipelineState>>,
    node: Rc<str>,
    headers: Arc<str>,
}

/// The response to one request.
#[derive(Debug)]
pub struct PipelinedAnswer {
    pub status: u16,
    /// The leader's `host:port`, if the response is a redirect.
    pub leader: Option<String>,
    pub body: Vec<u8>,
}

struct PipelineState {
    wire: Box<dyn AsyncStream>,
    unsent: Vec<u8>,
    received: Vec<u8>,
    /// Whether a loop will write the batch once the other loops have added their requests.
    is_gathering: bool,
    /// The requests that await a response, in the order in which they were added.
    pending: VecDeque<Rc<RefCell<PendingResponse>>>,
    is_broken: bool,
}

#[derive(Default)]
struct PendingResponse {
    answer: Option<PipelinedAnswer>,
    waker: Option<Waker>,
}

impl PipelinedConnection {
    /// # Errors
    /// Returns an error if the connection to the node fails.
    pub async fn connect(node: &str) -> io::Result<Self> {
        Ok(Self::over(NodeConnection::connect_plain(node).await?))
    }

    #[doc(hidden)]
    pub fn over(opened: NodeConnection) -> Self {
        let NodeConnection { wire, node, headers } = opened;
        let (unsent, received, pending) = Default::default();
        let shared = PipelineState { wire, unsent, received, is_gathering: false, pending, is_broken: false };
        Self { shared: Rc::new(RefCell::new(shared)), node: node.into(), headers }
    }

    pub fn node(&self) -> &str {
        &self.node
    }

    /// Whether the two are clones of one connection.
    pub fn is(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.shared, &other.shared)
    }

    /// Whether the connection can't be used any longer.
    pub fn is_broken(&self) -> bool {
        self.shared.borrow().is_broken
    }

    /// Sends a request and waits for the response.
    ///
    /// # Errors
    /// Returns an error if the connection has closed or another loop has canceled its request.
    pub async fn exchange(&self, request: RawRequest<'_>) -> io::Result<PipelinedAnswer> {
        let pending = Rc::new(RefCell::new(PendingResponse::default()));
        let turn = {
            let mut shared = self.shared.borrow_mut();
            request.write(&self.node, &self.headers, &mut shared.unsent);
            shared.pending.push_back(Rc::clone(&pending));
            if shared.is_gathering {
                ExchangeStep::Wait
            } else {
                shared.is_gathering = true;
                ExchangeStep::Gather
            }
        };
        Exchange { shared: Rc::clone(&self.shared), pending, turn, is_done: false }.await
    }
}

/// A request that was added to the connection.
struct Exchange {
    shared: Rc<RefCell<PipelineState>>,
    pending: Rc<RefCell<PendingResponse>>,
    turn: ExchangeStep,
    is_done: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ExchangeStep {
    /// Lets the other loops add their requests, to write all of them together.
    Gather,
    Write,
    Wait,
}

impl Future for Exchange {
    type Output = io::Result<PipelinedAnswer>;

    fn poll(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Self::Output> {
        let shared = Rc::clone(&self.shared);
        let mut shared = shared.borrow_mut();
        match self.turn {
            ExchangeStep::Gather => {
                self.turn = ExchangeStep::Write;
                task.waker().wake_by_ref();
                return Poll::Pending;
            }
            ExchangeStep::Write => {
                self.turn = ExchangeStep::Wait;
                shared.is_gathering = false;
            }
            ExchangeStep::Wait => {}
        }

        if self.pending.borrow().answer.is_none() {
            self.pending.borrow_mut().waker = Some(task.waker().clone());
            if let Err(error) = shared.write_and_read(task) {
                shared.mark_broken();
                self.is_done = true;
                return Poll::Ready(Err(error));
            }
        }

        let Some(answer) = self.pending.borrow_mut().answer.take() else { return Poll::Pending };
        self.is_done = true;
        // Another loop must take over reading the socket.
        shared.wake_last();
        Poll::Ready(Ok(answer))
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        if !self.is_done {
            self.shared.borrow_mut().mark_broken();
        }
    }
}

impl PipelineState {
    /// Writes and reads as much as is possible now.
    fn write_and_read(&mut self, task: &mut Context<'_>) -> io::Result<()> {
        if self.is_broken {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }

        while !self.is_gathering
            && !self.unsent.is_empty()
            && let Poll::Ready(sent) = Pin::new(&mut self.wire).poll_write(task, &self.unsent)
        {
            self.unsent.drain(..sent?);
        }
        // The TLS layer might still have buffered data.
        if let Poll::Ready(flushed) = Pin::new(&mut self.wire).poll_flush(task) {
            flushed?;
        }

        while let Poll::Ready(count) = self.read(task) {
            if count? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.deliver()?;
        }
        Ok(())
    }

    fn read(&mut self, task: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.received.len() > RESPONSE_BYTES_MAX {
            return Poll::Ready(Err(io::Error::other("the answer is too long")));
        }
        let before = self.received.len();
        self.received.resize(before + READ_BYTES, 0);
        let mut read = ReadBuf::new(&mut self.received[before..]);
        let outcome = Pin::new(&mut self.wire).poll_read(task, &mut read);
        let count = read.filled().len();
        self.received.truncate(before + count);
        outcome.map_ok(|()| count)
    }

    /// Delivers complete responses to their requests.
    fn deliver(&mut self) -> io::Result<()> {
        let mut delivered = 0;
        while let Some(head) = parse_head(&self.received[delivered..])? {
            let from = delivered + head.length;
            let to = from + head.body_length;
            let Some(body) = self.received.get(from..to) else { break };
            let pending = self.pending.pop_front().ok_or_else(|| io::Error::other("an answer to nothing"))?;
            let mut pending = pending.borrow_mut();
            pending.answer = Some(PipelinedAnswer { status: head.status, leader: head.leader, body: body.to_vec() });
            pending.waker.take().into_iter().for_each(Waker::wake);
            delivered = to;
        }
        self.received.drain(..delivered);
        Ok(())
    }

    fn wake_last(&self) {
        if let Some(last) = self.pending.back() {
            last.borrow().waker.iter().for_each(Waker::wake_by_ref);
        }
    }

    /// Marks the connection as broken and wakes all loops that wait for responses.
    fn mark_broken(&mut self) {
        self.is_broken = true;
        for pending in self.pending.drain(..) {
            pending.borrow().waker.iter().for_each(Waker::wake_by_ref);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hyper::Method;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    fn request(body: &[u8]) -> RawRequest<'_> {
        RawRequest { method: &Method::POST, path: "/", key: None, local: false, timeout_ms: 1000, body }
    }

    /// A connection, and the node's end of it.
    async fn connected() -> (PipelinedConnection, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connection = PipelinedConnection::connect(&listener.local_addr().unwrap().to_string()).await.unwrap();
        (connection, listener.accept().await.unwrap().0)
    }

    /// Reads requests until both bodies have arrived, in any order.
    async fn both_came(node: &mut TcpStream) -> bool {
        let mut received = Vec::new();
        let has = |received: &[u8], body: &[u8]| received.windows(body.len()).any(|window| window == body);
        while !(has(&received, b"first") && has(&received, b"second")) {
            let read = tokio::time::timeout(TIMEOUT, node.read_buf(&mut received)).await;
            assert!(read.expect("in time").unwrap() > 0, "closed");
        }
        received.windows(5).position(|window| window == b"first")
            < received.windows(6).position(|window| window == b"second")
    }

    #[tokio::test]
    async fn responses_match_requests_in_order() {
        let (connection, mut node) = connected().await;
        let answers = async {
            assert!(both_came(&mut node).await, "before either is answered, and in order");
            let answer = |body: &str| format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            let both = answer("one") + &answer("another");
            // The second response arrives in two chunks.
            for chunk in both.as_bytes().chunks(both.len() - 3) {
                node.write_all(chunk).await.unwrap();
                tokio::task::yield_now().await;
            }
        };

        let exchange =
            async { tokio::join!(connection.exchange(request(b"first")), connection.exchange(request(b"second"))) };
        let ((first, second), ()) =
            tokio::time::timeout(TIMEOUT, async { tokio::join!(exchange, answers) }).await.unwrap();
        assert_eq!(first.unwrap().body, b"one".to_vec());
        assert_eq!(second.unwrap().body, b"another".to_vec());
        assert!(!connection.is_broken());
    }

    #[tokio::test]
    async fn canceled_request_breaks_the_connection() {
        let (connection, mut node) = connected().await;
        let given_up = async {
            let exchange = connection.exchange(request(b"first"));
            tokio::select! {
                answer = exchange => panic!("nobody answers: {answer:?}"),
                _ = both_came(&mut node) => {}
            }
        };
        let (other, ()) = tokio::join!(connection.exchange(request(b"second")), given_up);
        assert!(other.is_err());
        assert!(connection.is_broken());
    }

    #[tokio::test]
    async fn node_disconnect_fails_all_requests() {
        let (connection, node) = connected().await;
        drop(node);
        let (first, second) =
            tokio::join!(connection.exchange(request(b"first")), connection.exchange(request(b"second")));
        assert!(first.is_err());
        assert!(second.is_err());
        assert!(connection.is_broken());
    }
}

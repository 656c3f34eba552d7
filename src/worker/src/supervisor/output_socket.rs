//! The supervisor's end of the socket for long outputs. Writing never blocks the supervisor. While the node's disk is
//! slow, commands with a lot of output block as if they were writing to that disk themselves, but only for a limited
//! time. After that they continue, and output that does not fit is dropped. All dropped bytes are counted.

use std::{
    collections::{BTreeMap, VecDeque},
    io::{self, Write},
    os::unix::net::UnixStream,
};

use raftq_common::clock::boottime::Boottime;
use raftq_output::{AttemptId, Stream};

use super::super::protocol::output_frame::{FrameHeader, FrameKind, HEADER_BYTES};

/// Above this size, long streams wait in their pipes.
const OUTBOX_BYTES: usize = 1024 * 1024;
/// How long commands wait for a node that reads nothing at all. A disk that is merely busy makes progress sooner.
const STALL_MS_MAX: u64 = 5_000;
/// The total time that one command waits for a slow node.
const WAIT_MS_MAX: u64 = 30_000;
/// A command can additionally wait for 1/N of the time since its first wait, so that a service can run for months.
const WAIT_TIME_DIVISOR: u64 = 10;

pub struct OutputSocket {
    /// `None` if the node does not store output.
    socket: Option<UnixStream>,
    is_open: bool,
    outbox: VecDeque<Frame>,
    /// How many bytes the outbox still has to write.
    unsent: usize,
    /// How much of the first frame is written.
    written: usize,
    /// The time since which the node has read nothing.
    stuck_since: Option<Boottime>,
    /// The running commands that have had to wait.
    waits: BTreeMap<AttemptId, BackpressureWait>,
    /// How many bytes were dropped since [`Self::take_dropped`].
    dropped: BTreeMap<AttemptId, u64>,
}

/// An encoded header and its payload.
struct Frame {
    run: AttemptId,
    bytes: Vec<u8>,
}

/// How long a command has waited for the node.
struct BackpressureWait {
    first: Boottime,
    waited_ms: u64,
    /// When the current wait began.
    since: Option<Boottime>,
}

impl BackpressureWait {
    fn is_exhausted(&self, now: Boottime) -> bool {
        let waited_ms = self.waited_ms + self.since.map_or(0, |since| now.ms_since(since));
        waited_ms > WAIT_MS_MAX + now.ms_since(self.first) / WAIT_TIME_DIVISOR
    }
}

impl OutputSocket {
    pub fn new(socket: Option<UnixStream>) -> Self {
        Self {
            is_open: socket.is_some(),
            socket,
            outbox: VecDeque::new(),
            unsent: 0,
            written: 0,
            stuck_since: None,
            waits: BTreeMap::new(),
            dropped: BTreeMap::new(),
        }
    }

    /// Queues a chunk, or drops it. Chunks after a dropped chunk leave a gap in the file, which shows how much is
    /// missing.
    pub fn send(&mut self, run: AttemptId, stream: Stream, offset: u64, bytes: &[u8]) {
        if self.socket.is_none() || bytes.is_empty() {
            return;
        }
        if self.is_open && (!self.is_full() || self.may_wait(run)) {
            self.push(FrameHeader { run, kind: FrameKind::Chunk { stream, offset, bytes: bytes.len() as u64 } }, bytes);
        } else {
            *self.dropped.entry(run).or_default() += bytes.len() as u64;
        }
    }

    pub fn send_end(&mut self, run: AttemptId) {
        self.waits.remove(&run);
        if self.is_open {
            self.push(FrameHeader { run, kind: FrameKind::End }, &[]);
        }
    }

    fn push(&mut self, head: FrameHeader, bytes: &[u8]) {
        let frame = Frame { run: head.run, bytes: [&head.encode()[..], bytes].concat() };
        self.unsent += frame.bytes.len();
        self.outbox.push_back(frame);
    }

    /// Whether a long stream of this command must stay in its pipe for now.
    pub fn should_pause(&mut self, run: AttemptId) -> bool {
        if self.is_full() && self.may_wait(run) {
            let now = Boottime::now();
            let wait = self.waits.entry(run).or_insert(BackpressureWait { first: now, waited_ms: 0, since: None });
            wait.since.get_or_insert(now);
            return true;
        }
        if let Some(wait) = self.waits.get_mut(&run)
            && let Some(since) = wait.since.take()
        {
            wait.waited_ms += Boottime::now().ms_since(since);
        }
        false
    }

    fn is_full(&self) -> bool {
        self.unsent > OUTBOX_BYTES
    }

    fn may_wait(&self, run: AttemptId) -> bool {
        let now = Boottime::now();
        let is_stalled = self.stuck_since.is_some_and(|since| now.ms_since(since) > STALL_MS_MAX);
        !is_stalled && self.waits.get(&run).is_none_or(|wait| !wait.is_exhausted(now))
    }

    /// How many bytes of each command were dropped since the last call.
    pub fn take_dropped(&mut self) -> BTreeMap<AttemptId, u64> {
        std::mem::take(&mut self.dropped)
    }

    pub fn socket(&self) -> Option<&UnixStream> {
        self.socket.as_ref()
    }

    pub fn has_unsent(&self) -> bool {
        !self.outbox.is_empty()
    }

    pub fn flush(&mut self) {
        let Some(socket) = &mut self.socket else { return };
        while let Some(frame) = self.outbox.front() {
            match socket.write(&frame.bytes[self.written..]) {
                Ok(count) => {
                    self.written += count;
                    self.unsent -= count;
                    self.stuck_since = None;
                    if self.written == frame.bytes.len() {
                        self.outbox.pop_front();
                        self.written = 0;
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.stuck_since.get_or_insert_with(Boottime::now);
                    return;
                }
                Err(_) => return self.close(),
            }
        }
    }

    /// Discards the unsent frames after the socket has failed.
    fn close(&mut self) {
        self.is_open = false;
        self.unsent = 0;
        self.written = 0;
        for frame in std::mem::take(&mut self.outbox).into_iter().filter(|frame| frame.bytes.len() > HEADER_BYTES) {
            *self.dropped.entry(frame.run).or_default() += (frame.bytes.len() - HEADER_BYTES) as u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use raftq_types::ids::{JobId, LeaseId};

    use super::*;

    const CHUNK: &[u8] = &[b'x'; 64 * 1024];

    fn run(lease: u64) -> AttemptId {
        AttemptId { job: JobId(lease), lease: LeaseId(lease) }
    }

    /// Returns an `OutputSocket` with an overfull outbox, and the node's socket.
    fn full() -> (OutputSocket, UnixStream) {
        let (socket, node) = UnixStream::pair().unwrap();
        socket.set_nonblocking(true).unwrap();
        let mut end = OutputSocket::new(Some(socket));
        while !end.is_full() {
            end.send(run(1), Stream::Stdout, 0, CHUNK);
            end.flush();
        }
        (end, node)
    }

    /// Reads as the node does until everything is written.
    fn take_all(end: &mut OutputSocket, node: &mut UnixStream) {
        let mut chunk = vec![0; 1 << 20];
        while end.has_unsent() {
            assert!(node.read(&mut chunk).expect("the socket is full") > 0);
            end.flush();
        }
    }

    #[test]
    fn output_dropped_for_stalled_node_is_counted() {
        let (mut end, mut node) = full();
        assert!(end.should_pause(run(1)));
        assert!(end.take_dropped().is_empty());

        end.stuck_since = Some(Boottime::ZERO);
        assert!(!end.should_pause(run(1)));

        for (lease, bytes) in [(1, CHUNK), (2, b"two"), (1, b"one")] {
            end.send(run(lease), Stream::Stdout, 0, bytes);
        }
        let dropped = end.take_dropped();
        assert_eq!(dropped, BTreeMap::from([(run(1), CHUNK.len() as u64 + 3), (run(2), 3)]));

        take_all(&mut end, &mut node);
        end.send(run(1), Stream::Stdout, 0, CHUNK);
        assert!(end.has_unsent(), "there is room again");
        assert!(end.take_dropped().is_empty(), "there is room again");
    }

    #[test]
    fn command_resumes_after_wait_budget_while_others_wait() {
        let (mut end, mut node) = full();
        assert!(end.should_pause(run(1)));
        assert!(end.should_pause(run(2)));

        end.waits.get_mut(&run(1)).expect("it waits").waited_ms = u64::MAX / 2;
        assert!(!end.should_pause(run(1)));
        assert!(end.should_pause(run(2)));

        end.send(run(1), Stream::Stdout, 0, CHUNK);
        // The remaining output of a command that has exited.
        end.send(run(2), Stream::Stdout, 0, CHUNK);
        assert_eq!(end.take_dropped(), BTreeMap::from([(run(1), CHUNK.len() as u64)]));

        take_all(&mut end, &mut node);
        assert!(!end.should_pause(run(2)));

        end.send_end(run(1));
        end.send_end(run(2));
        assert!(end.waits.is_empty());
    }

    #[test]
    fn wait_budget_grows_with_run_time() {
        let wait = BackpressureWait { first: Boottime::ZERO, waited_ms: WAIT_MS_MAX + 6_000, since: None };
        assert!(wait.is_exhausted(Boottime::from_ms(59_000)));
        assert!(!wait.is_exhausted(Boottime::from_ms(61_000)));
    }

    #[test]
    fn output_without_receiver_is_counted() {
        let (mut end, node) = full();
        let unsent: usize = end.outbox.iter().map(|frame| frame.bytes.len() - HEADER_BYTES).sum();

        drop(node);
        end.flush();
        assert_eq!(end.take_dropped(), BTreeMap::from([(run(1), unsent as u64)]));

        end.send(run(1), Stream::Stdout, 0, b"later");
        end.send_end(run(1));
        assert_eq!(end.take_dropped(), BTreeMap::from([(run(1), 5)]));
        assert!(!end.has_unsent());
    }

    #[test]
    fn without_files_nothing_counts_as_dropped() {
        let mut end = OutputSocket::new(None);
        end.send(run(1), Stream::Stdout, 0, CHUNK);
        end.send_end(run(1));
        assert!(end.take_dropped().is_empty());
        assert!(!end.has_unsent());
    }
}

//! Best-effort writes to standard error, for processes that must keep running.
//!
//! `eprintln!` panics if the pipe is closed or the disk is full. It also blocks indefinitely if the reader is stopped or
//! the disk hangs. Here, only one thread writes, from a bounded queue, and lines that fail or do not fit are dropped and
//! counted. A caller briefly waits for its line, so that a process that is killed has normally written all of them.

use std::{
    collections::VecDeque,
    io::{self, Write},
    sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock},
    thread,
    time::Duration,
};

/// How long a caller waits for its line. After one timeout, no caller waits until the queue is empty.
const WRITE_TIMEOUT: Duration = Duration::from_millis(20);
/// How long an exiting process waits for the queue.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
const QUEUE_BYTES_MAX: usize = 1 << 20;

static STDERR: OnceLock<Arc<LineQueue>> = OnceLock::new();

/// Returns the number of lines that this process has dropped.
pub fn dropped_line_count() -> u64 {
    STDERR.get().map_or(0, |queue| queue.lock().dropped)
}

/// Writes complete lines, or drops them. Once writing works again, returns the number of lines that were dropped, so
/// that the caller can log the count.
#[must_use]
pub fn write_or_drop(line: &[u8]) -> u64 {
    STDERR.get_or_init(|| LineQueue::start(io::stderr())).push(line, WRITE_TIMEOUT)
}

/// Waits a limited time for the queued lines. Call this before the process exits.
pub fn flush() {
    if let Some(queue) = STDERR.get() {
        queue.flush(FLUSH_TIMEOUT);
    }
}

/// Writes the last line of a process that cannot exit normally.
pub fn write_last_line(text: &str) {
    let _dropped = write_or_drop(format!("raftq: {text}\n").as_bytes());
    flush();
}

#[derive(Default)]
struct LineQueue {
    state: Mutex<QueueState>,
    changed: Condvar,
}

#[derive(Default)]
struct QueueState {
    lines: VecDeque<Vec<u8>>,
    /// The size of `lines`, and of the line that is being written.
    bytes: usize,
    /// How many lines have entered the queue, and how many of them were written or have failed.
    accepted: u64,
    finished: u64,
    is_stuck: bool,
    /// Whether the last write failed.
    has_failed: bool,
    dropped: u64,
    /// The value of `dropped` that a caller has last been told.
    reported: u64,
}

impl LineQueue {
    fn start(out: impl Write + Send + 'static) -> Arc<Self> {
        let queue = Arc::new(Self::default());
        let writer = Arc::clone(&queue);
        // Without a thread, the queue fills up, and lines are dropped as for a stuck reader.
        drop(thread::Builder::new().name("stderr".to_owned()).spawn(move || writer.write_lines(out)));
        queue
    }

    fn push(&self, line: &[u8], timeout: Duration) -> u64 {
        let mut state = self.lock();
        if state.bytes >= QUEUE_BYTES_MAX {
            state.dropped += 1;
            return 0;
        }

        state.lines.push_back(line.to_vec());
        state.bytes += line.len();
        state.accepted += 1;
        let number = state.accepted;
        self.changed.notify_all();

        let mut state = self.wait_while(state, timeout, |state| state.finished < number && !state.is_stuck);
        state.is_stuck |= state.finished < number;
        if state.is_stuck || state.has_failed {
            return 0;
        }
        let dropped = state.dropped;
        dropped - std::mem::replace(&mut state.reported, dropped)
    }

    fn flush(&self, timeout: Duration) {
        drop(self.wait_while(self.lock(), timeout, |state| state.finished < state.accepted));
    }

    fn write_lines(&self, out: impl Write) -> ! {
        let mut writer = LineWriter { out, is_torn: false };
        loop {
            let next = self.wait_while(self.lock(), Duration::MAX, |state| state.lines.is_empty()).lines.pop_front();
            let Some(line) = next else { continue };
            let has_failed = writer.write(&line).is_err();

            let mut state = self.lock();
            state.bytes -= line.len();
            state.finished += 1;
            state.has_failed = has_failed;
            state.dropped += u64::from(has_failed);
            state.is_stuck &= !state.lines.is_empty();
            self.changed.notify_all();
        }
    }

    fn wait_while<'a>(
        &self,
        state: MutexGuard<'a, QueueState>,
        timeout: Duration,
        condition: impl FnMut(&mut QueueState) -> bool,
    ) -> MutexGuard<'a, QueueState> {
        self.changed.wait_timeout_while(state, timeout, condition).expect("no holder of this lock panics").0
    }

    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().expect("no holder of this lock panics")
    }
}

struct LineWriter<W> {
    out: W,
    /// Only the beginning of a line was written.
    is_torn: bool,
}

impl<W: Write> LineWriter<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        if self.is_torn {
            self.out.write_all(b"\n")?;
            self.is_torn = false;
        }

        let mut left = line;
        while !left.is_empty() {
            match self.out.write(left) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => left = &left[written..],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            }
            self.is_torn = !left.is_empty();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{fs::File, io::Read};

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(60);

    #[test]
    fn lines_for_stalled_reader_are_queued_then_dropped_and_reported_once() {
        let (mut reader, writer) = io::pipe().unwrap();
        let queue = LineQueue::start(writer);
        let line = [vec![b'x'; 9999], b"\n".to_vec()].concat();

        while queue.lock().dropped < 3 {
            assert_eq!(queue.push(&line, WRITE_TIMEOUT), 0);
        }

        let accepted = usize::try_from(queue.lock().accepted).unwrap();
        let mut read = vec![0; accepted * line.len()];
        reader.read_exact(&mut read).unwrap();
        assert!(read.chunks(line.len()).all(|chunk| chunk == line));

        queue.flush(PATIENCE);
        assert_eq!([(); 2].map(|()| queue.push(b"again\n", PATIENCE)), [3, 0]);
    }

    #[test]
    fn lines_for_full_disk_are_dropped() {
        let queue = LineQueue::start(File::options().write(true).open("/dev/full").expect("Linux has it"));

        assert_eq!([(); 2].map(|()| queue.push(b"nobody reads this\n", PATIENCE)), [0, 0]);

        assert_eq!(queue.lock().dropped, 2);
    }

    #[test]
    fn write_after_torn_line_starts_new_line() {
        let mut small = [0; 4];
        let mut large = [0; 8];
        let mut writer = LineWriter { out: small.as_mut_slice(), is_torn: false };
        writer.write(b"first line\n").unwrap_err();

        writer.out = large.as_mut_slice();
        writer.write(b"second\n").unwrap();

        assert_eq!(&large, b"\nsecond\n");
    }
}

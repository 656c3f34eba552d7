//! Best-effort writes to standard error, for processes that must keep running.
//!
//! `eprintln!` panics if the pipe is closed or the disk is full. It also blocks indefinitely if the reader is stopped,
//! for example by Ctrl-S in a terminal. This module instead drops and counts the lines that it cannot write. A writer
//! thread was rejected because the last lines of a crashing process would be lost.

use std::{
    io::{self, Write},
    os::fd::AsFd,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use nix::{
    errno::Errno,
    poll::{PollFd, PollFlags, PollTimeout, poll},
};

/// How long a write waits for a busy reader. After a line is dropped, later writes do not wait until one succeeds.
const WRITE_TIMEOUT_MS: u8 = 20;
/// A write of this size does not block once `poll` reports the pipe as writable.
const CHUNK_BYTES: usize = libc::PIPE_BUF;

static LINES: Mutex<LineWriter> = Mutex::new(LineWriter { is_stuck: false, is_torn: false, untold: 0 });
static DROPPED: AtomicU64 = AtomicU64::new(0);

/// Returns the number of lines that this process has dropped.
pub fn dropped_line_count() -> u64 {
    DROPPED.load(Ordering::Relaxed)
}

/// Writes complete lines, or drops them. On success, returns the number of lines dropped since the previous successful
/// write, so that the caller can log the count.
#[must_use]
pub fn write_or_drop(line: &[u8]) -> u64 {
    let mut lines = LINES.lock().expect("no holder of this lock panics");
    lines.write_or_drop(&mut io::stderr(), line)
}

#[derive(Default)]
struct LineWriter {
    /// The last line could not be written.
    is_stuck: bool,
    /// Only the beginning of a line was written.
    is_torn: bool,
    /// The number of dropped lines not yet reported to a caller.
    untold: u64,
}

impl LineWriter {
    fn write_or_drop(&mut self, out: &mut (impl Write + AsFd), line: &[u8]) -> u64 {
        let written = if self.is_torn { self.write(out, &[b"\n", line].concat()) } else { self.write(out, line) };
        self.is_stuck = written.is_err();
        if self.is_stuck {
            DROPPED.fetch_add(1, Ordering::Relaxed);
            self.untold += 1;
            return 0;
        }
        std::mem::take(&mut self.untold)
    }

    fn write(&mut self, out: &mut (impl Write + AsFd), line: &[u8]) -> io::Result<()> {
        let timeout_ms = if self.is_stuck { 0 } else { WRITE_TIMEOUT_MS };
        let mut left = line;
        while !left.is_empty() {
            wait_until_writable(out, timeout_ms)?;
            match out.write(&left[..left.len().min(CHUNK_BYTES)]) {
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

fn wait_until_writable(out: &impl AsFd, timeout_ms: u8) -> io::Result<()> {
    loop {
        let mut poll_fds = [PollFd::new(out.as_fd(), PollFlags::POLLOUT)];
        match poll(&mut poll_fds, PollTimeout::from(timeout_ms)) {
            Ok(0) => return Err(io::ErrorKind::TimedOut.into()),
            Ok(_) => return Ok(()),
            Err(Errno::EINTR) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs::File,
        io::{PipeWriter, Read},
    };

    use super::*;

    #[test]
    fn lines_of_any_length_arrive_intact() {
        let (mut reader, mut writer) = io::pipe().unwrap();
        let mut lines = LineWriter::default();
        let long = [vec![b'x'; 3 * CHUNK_BYTES], b"\n".to_vec()].concat();

        assert_eq!(lines.write_or_drop(&mut writer, b"short\n"), 0);
        assert_eq!(lines.write_or_drop(&mut writer, &long), 0);
        drop(writer);

        let mut read = Vec::new();
        reader.read_to_end(&mut read).unwrap();
        assert_eq!(read, [b"short\n", long.as_slice()].concat());
    }

    #[test]
    fn lines_for_stalled_reader_are_dropped_and_reported_once() {
        let (mut reader, mut writer) = io::pipe().unwrap();
        let mut lines = LineWriter::default();
        let line = [vec![b'x'; 999], b"\n".to_vec()].concat();
        let mut put = |writer: &mut PipeWriter| (lines.write_or_drop(writer, &line), lines.untold);

        while put(&mut writer).1 < 3 {}

        let mut read = vec![0; 64 << 10];
        let taken = reader.read(&mut read).expect("what was written");
        assert_eq!(taken % line.len(), 0, "no line is torn");

        assert_eq!(put(&mut writer), (3, 0));
        assert_eq!(put(&mut writer), (0, 0));
    }

    #[test]
    fn lines_for_closed_pipe_or_full_disk_are_dropped() {
        let (reader, mut closed) = io::pipe().unwrap();
        drop(reader);
        let mut full = File::options().write(true).open("/dev/full").expect("Linux has it");
        let before = dropped_line_count();
        let mut lines = LineWriter::default();

        lines.write_or_drop(&mut closed, b"nobody reads this\n");
        lines.write_or_drop(&mut full, b"nor this\n");

        assert_eq!(lines.untold, 2);
        assert!(dropped_line_count() >= before + 2);
    }

    /// Simulates a disk that fills up partway through a line.
    struct ShortWriter(File);

    impl Write for ShortWriter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            match self.0.metadata()?.len() {
                0 => self.0.write(&bytes[..4]),
                4 => Err(io::ErrorKind::StorageFull.into()),
                _ => self.0.write(bytes),
            }
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl AsFd for ShortWriter {
        fn as_fd(&self) -> std::os::fd::BorrowedFd<'_> {
            self.0.as_fd()
        }
    }

    #[test]
    fn write_after_torn_line_starts_new_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut out = ShortWriter(file.reopen().unwrap());
        let mut lines = LineWriter::default();
        assert_eq!(lines.write_or_drop(&mut out, b"first line\n"), 0);
        out.0.write_all(b"-").expect("space again");
        assert_eq!(lines.write_or_drop(&mut out, b"second\n"), 1);
        assert_eq!(std::fs::read_to_string(file.path()).unwrap(), "firs-\nsecond\n");
    }
}

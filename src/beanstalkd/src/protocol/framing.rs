//! I/O for one connection: reads lines and bodies, and writes responses.

use std::io;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::command::LINE_BYTES_MAX;

const CRLF: &[u8] = b"\r\n";
const READ_BYTES: usize = 16 << 10;
/// The limit on pipelined input buffered while a client waits for a job. The input is read only to detect EOF.
const READ_AHEAD_BYTES_MAX: usize = 1 << 20;

pub struct FramedStream<S> {
    stream: S,
    received: BytesMut,
    /// The client has closed its sending side.
    has_ended: bool,
}

/// What the client has sent.
#[derive(Debug, PartialEq, Eq)]
pub enum InputLine {
    /// A line without its CRLF.
    Complete(Bytes),
    TooLong,
}

impl<S: AsyncRead + AsyncWrite + Unpin> FramedStream<S> {
    pub fn new(stream: S) -> Self {
        Self { stream, received: BytesMut::new(), has_ended: false }
    }

    /// Reads the next line. Returns `None` at EOF.
    pub async fn read_line(&mut self) -> io::Result<Option<InputLine>> {
        let mut is_too_long = false;
        loop {
            if let Some(end) = find_crlf(&self.received) {
                let line = self.received.split_to(end + CRLF.len()).freeze();
                is_too_long |= line.len() > LINE_BYTES_MAX;
                return Ok(Some(if is_too_long { InputLine::TooLong } else { InputLine::Complete(line.slice(..end)) }));
            }

            if self.received.len() >= LINE_BYTES_MAX {
                is_too_long = true;
                // The last byte may be the first half of the CRLF.
                drop(self.received.split_to(self.received.len() - 1));
            }
            if !self.fill_buffer().await? {
                return Ok(None);
            }
        }
    }

    /// Reads the next `size` bytes. Returns `None` if EOF comes first.
    pub async fn read_body(&mut self, size: usize) -> io::Result<Option<Bytes>> {
        while self.received.len() < size {
            self.received.reserve(size - self.received.len());
            if !self.fill_buffer().await? {
                return Ok(None);
            }
        }
        Ok(Some(self.received.split_to(size).freeze()))
    }

    /// Discards the next `size` bytes. Returns `false` if EOF comes first.
    pub async fn skip(&mut self, mut size: u64) -> io::Result<bool> {
        loop {
            let buffered = size.min(self.received.len() as u64);
            drop(self.received.split_to(buffered as usize));
            size -= buffered;
            if size == 0 {
                return Ok(true);
            }
            if !self.fill_buffer().await? {
                return Ok(false);
            }
        }
    }

    /// Waits until the client closes its sending side. Input received before then is buffered.
    pub async fn wait_for_eof(&mut self) {
        while !self.has_ended {
            if self.received.len() >= READ_AHEAD_BYTES_MAX {
                return std::future::pending().await;
            }
            if self.fill_buffer().await.is_err() {
                self.has_ended = true;
            }
        }
    }

    /// Sends a response in one write, because some clients read the first line with a single call.
    pub async fn send(&mut self, answer: &[u8]) -> io::Result<()> {
        self.stream.write_all(answer).await
    }

    /// Reads more input into the buffer. Returns `false` at EOF.
    async fn fill_buffer(&mut self) -> io::Result<bool> {
        if self.has_ended {
            return Ok(false);
        }
        self.received.reserve(READ_BYTES);
        self.has_ended = self.stream.read_buf(&mut self.received).await? == 0;
        Ok(!self.has_ended)
    }
}

fn find_crlf(bytes: &[u8]) -> Option<usize> {
    bytes.windows(CRLF.len()).position(|window| window == CRLF)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn lines(sent: &[u8]) -> Vec<InputLine> {
        let (mut client, server) = tokio::io::duplex(64);
        let mut wire = FramedStream::new(server);
        let sent = async {
            client.write_all(sent).await.expect("the wire reads");
            drop(client);
        };
        let read = async {
            let mut lines = Vec::new();
            while let Ok(Some(line)) = wire.read_line().await {
                lines.push(line);
            }
            lines
        };
        tokio::join!(sent, read).1
    }

    #[tokio::test]
    async fn only_crlf_terminates_a_line() {
        let whole = |text: &'static str| InputLine::Complete(Bytes::from_static(text.as_bytes()));
        assert_eq!(lines(b"a\nb\r\n\r\nrest").await, [whole("a\nb"), whole("")]);
    }

    #[tokio::test]
    async fn oversized_line_is_discarded_up_to_terminator() {
        for (length, is_whole) in [(LINE_BYTES_MAX - 2, true), (LINE_BYTES_MAX - 1, false), (5 * LINE_BYTES_MAX, false)]
        {
            let sent = [&vec![b'a'; length][..], b"\r\nb\r\n"].concat();
            let read = lines(&sent).await;
            assert_eq!(read[0] != InputLine::TooLong, is_whole, "{length}");
            assert_eq!(read[1..], [InputLine::Complete(Bytes::from_static(b"b"))], "{length}");
        }
    }

    #[tokio::test]
    async fn eof_is_detected_after_pipelined_input() {
        let (mut client, server) = tokio::io::duplex(64);
        let mut wire = FramedStream::new(server);
        client.write_all(b"stats\r\n").await.expect("there is room");
        drop(client);
        wire.wait_for_eof().await;
        assert_eq!(wire.read_line().await.unwrap(), Some(InputLine::Complete(Bytes::from_static(b"stats"))));
        assert_eq!(wire.read_line().await.unwrap(), None);
    }
}

//! Writes a large file without delaying requests.
//!
//! If hundreds of megabytes were dirty in the page cache, the log's next fsync would wait for them. Each section of the
//! file is therefore written to disk before the next section starts. When the node stops, the next write fails, so that
//! shutdown does not wait for the entire file.

use std::{
    fs::File,
    io::{self, Write},
    os::fd::AsRawFd,
};

use bytes::Bytes;
use tokio_util::sync::CancellationToken;

use crate::fatal::shutdown_error;

/// The number of dirty bytes that triggers writeback.
const WRITEBACK_BYTES: u64 = 1 << 20;

pub struct ThrottledFile {
    file: File,
    written: u64,
    stretch: u64,
    stopping: CancellationToken,
}

impl ThrottledFile {
    pub fn new(file: File, stopping: CancellationToken) -> Self {
        Self { file, written: 0, stretch: 0, stopping }
    }

    /// Writes a chunk on a blocking thread.
    pub async fn write_chunk(mut self, chunk: Bytes) -> io::Result<Self> {
        let writing = move || self.write(&chunk).map(|()| self);
        tokio::task::spawn_blocking(writing).await.map_err(io::Error::other)?
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.stopping.is_cancelled() {
            return Err(shutdown_error());
        }
        self.file.write_all(bytes)?;
        self.written += bytes.len() as u64;
        self.stretch += bytes.len() as u64;
        if self.stretch >= WRITEBACK_BYTES {
            self.wait_for_writeback();
            self.stretch = 0;
        }
        Ok(())
    }

    /// Waits until the kernel has written the current section to disk. This does not make the file durable. Durability
    /// is unnecessary, because the file is read immediately and is discarded after a crash.
    fn wait_for_writeback(&self) {
        let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
        let from = (self.written - self.stretch).cast_signed();
        let bytes = self.stretch.cast_signed();
        // SAFETY: the descriptor stays open as long as `self.file` does, and the call does not access memory. A failure
        // can be ignored, because the file's reader would hit the same disk error.
        unsafe { libc::sync_file_range(self.file.as_raw_fd(), from, bytes, flags) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn throttled_file_contains_written_data() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let mut file = ThrottledFile::new(File::create(&path).unwrap(), CancellationToken::new());
        let chunk: Vec<u8> = (0..=255).cycle().take(300_000).collect();
        for _ in 0..11 {
            file = file.write_chunk(chunk.clone().into()).await.unwrap();
        }
        assert_eq!(std::fs::read(&path).unwrap(), chunk.repeat(11));
    }

    #[tokio::test]
    async fn throttled_file_rejects_writes_on_shutdown() {
        let stopping = CancellationToken::new();
        let file = ThrottledFile::new(tempfile::tempfile().unwrap(), stopping.clone());
        let file = file.write_chunk(Bytes::from_static(b"begun")).await.unwrap();
        stopping.cancel();
        let error = file.write_chunk(Bytes::from_static(b"more")).await.err().expect("the node is stopping");
        assert_eq!(error.to_string(), "the node is stopping");
    }
}

//! Reads one attempt's stream sequentially, and polls for more while the command runs.

use std::{io, sync::Arc, time::Duration};

use futures::stream;
use raftq_api::Field;
use raftq_output::AttemptId;
use raftq_raft::{CHUNK_BYTES_MAX, Consistency, MemoryClass, SMALL_BYTES_MAX};
use tokio::time::Instant;

use crate::{
    http::{
        HttpState,
        output::{
            output_stream::{OutputReader, SelectedAttempt},
            watchers::StreamContent,
        },
    },
    views::jobs::read,
};

/// The polling interval starts at the minimum, and doubles while the command is silent.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(250);
/// How long a following cursor waits for an unreachable member that may have missing bytes. It may be restarting.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(5);
const VIEW_TIMEOUT: Duration = Duration::from_secs(5);
/// The largest update of a watcher. This bounds the memory that a stalled reader can make it retain.
const UPDATE_BYTES_MAX: u64 = 256 << 10;

pub struct OutputCursor {
    http: Arc<HttpState>,
    reader: OutputReader,
    offset: u64,
    /// Where to stop. `None` while the stream can grow.
    end: Option<u64>,
    poll_interval: Duration,
    /// What remains of [`MEMBER_TIMEOUT`].
    member_timeout: Duration,
}

impl OutputCursor {
    /// Reads from `offset` up to `end`.
    pub fn bounded(http: &Arc<HttpState>, reader: OutputReader, offset: u64, end: u64) -> Self {
        Self { end: Some(end), member_timeout: Duration::ZERO, ..Self::following(http, reader, offset) }
    }

    /// Reads from `offset` until the attempt finishes.
    pub fn following(http: &Arc<HttpState>, reader: OutputReader, offset: u64) -> Self {
        let http = Arc::clone(http);
        Self { http, reader, offset, end: None, poll_interval: POLL_INTERVAL_MIN, member_timeout: MEMBER_TIMEOUT }
    }

    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Moves past bytes that the caller received from a watcher.
    pub fn advance(&mut self, length: u64) {
        self.offset += length;
    }

    /// Reads at most `limit` bytes. Returns `None` if the command has written nothing more yet.
    pub async fn read(&mut self, limit: u64) -> Option<StreamContent> {
        let limit = self.end.map_or(limit, |end| limit.min(end.saturating_sub(self.offset)));
        if limit == 0 {
            return Some(StreamContent::End);
        }

        // Smaller reads are slower, but need no share of the budget.
        let memory = self.http.node.request_budget().try_reserve(MemoryClass::LargeResponse, 2 * CHUNK_BYTES_MAX);
        let limit = if memory.is_some() { limit } else { limit.min(SMALL_BYTES_MAX as u64) };

        let content = loop {
            let started = Instant::now();
            let gap_end = match self.reader.next(self.offset, limit).await {
                Some((offset, bytes)) if offset == self.offset => break StreamContent::Bytes(bytes),
                Some((offset, _)) => offset,
                None => self.end?,
            };

            if self.reader.unasked.is_empty() || self.member_timeout.is_zero() {
                break StreamContent::Gap(gap_end - self.offset);
            }
            tokio::time::sleep(POLL_INTERVAL_MIN).await;
            self.member_timeout = self.member_timeout.saturating_sub(started.elapsed());
        };

        self.advance(content.length());
        self.poll_interval = POLL_INTERVAL_MIN;
        Some(content)
    }

    /// Waits for one polling interval, and then checks whether the attempt has finished.
    ///
    /// # Errors
    /// This node cannot continue, or the attempt is gone. The response must be aborted, so that the client does not
    /// mistake it for complete.
    pub async fn wait(&mut self) -> io::Result<()> {
        tokio::time::sleep(self.poll_interval).await;
        self.poll_interval = (self.poll_interval * 2).min(POLL_INTERVAL_MAX);
        let chosen = current_attempt(&self.http, self.reader.attempt_id()).await?;
        let chosen = chosen.ok_or_else(|| io::Error::other("the attempt was deleted before its end was read"))?;
        self.reader = OutputReader::new(&self.http, &chosen, self.reader.stream()).resume_from(Some(&self.reader));
        if chosen.record.is_some() {
            self.end = Some(self.reader.extent(self.offset).await.end);
        }
        Ok(())
    }

    /// The rest of the stream, for a watcher. It stops without [`StreamContent::End`] if this node cannot continue.
    pub fn into_contents(self) -> impl futures::Stream<Item = StreamContent> + Send + 'static {
        stream::unfold(Some((self, None)), |state: Option<(Self, Option<Duration>)>| async move {
            let (mut cursor, pause) = state?;
            if let Some(pause) = pause {
                tokio::time::sleep(pause).await;
            }
            let content = loop {
                match cursor.read(UPDATE_BYTES_MAX).await {
                    Some(content) => break content,
                    None => cursor.wait().await.ok()?,
                }
            };

            // Batch the lines of a verbose command, because every update wakes every reader.
            let pause = (content.length() < UPDATE_BYTES_MAX).then_some(POLL_INTERVAL_MIN);
            let state = (content != StreamContent::End).then_some((cursor, pause));
            Some((content, state))
        })
    }
}

/// Returns `None` if the job was deleted, or newer attempts have displaced this one's record.
async fn current_attempt(http: &HttpState, attempt_id: AttemptId) -> io::Result<Option<SelectedAttempt>> {
    if http.waiters.is_shut_down() {
        return Err(io::Error::other("this node is stopping"));
    }
    let view = http.unguarded_view(Consistency::Local, 0, Instant::now() + VIEW_TIMEOUT).await;
    let view = view.map_err(|_| io::Error::other("this node cannot serve reads"))?;
    let result = read::read_job(&view, attempt_id.job, &[]);
    let Some(mut parts) = result.value else { return Ok(None) };
    read::load_fields(&*result.rows, &mut parts, &[Field::Ops]);
    Ok(SelectedAttempt::refresh(&parts, attempt_id))
}

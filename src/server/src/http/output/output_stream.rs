//! Reassembles one output stream of an attempt, byte for byte, from the members' files, the attempt's record, and the
//! live output that the leader receives while the command runs.

use std::{char::REPLACEMENT_CHARACTER, collections::BTreeSet, sync::Arc, time::Duration};

use axum::body::Bytes;
use raftq_api::{JobParts, Written};
use raftq_output::{AttemptId, Stream};
use raftq_raft::{CHUNK_BYTES_MAX, OutputLocation};
use raftq_types::{
    fail_reason::LOST_CONTACT,
    job::{Attempt, Status},
    limits::OUTPUT_OMITTED,
};
use tokio::time::Instant;

use crate::http::{HttpState, LiveOutput, LiveText};

/// The attempt that a client requested.
#[derive(Clone, Debug)]
pub struct SelectedAttempt {
    pub attempt_id: AttemptId,
    pub op: u32,
    pub number: u32,
    /// The attempt's record, once the attempt has finished.
    pub record: Option<Attempt>,
}

impl SelectedAttempt {
    /// Selects the matching attempt that is running, or else the newest recorded match. `parts` must include the job's
    /// ops.
    pub fn select(parts: &JobParts, op: Option<u32>, number: Option<u32>) -> Option<Self> {
        let is_selected = |attempt_op: u32, attempt_number: u32| {
            op.is_none_or(|op| op == attempt_op) && number.is_none_or(|number| number == attempt_number)
        };
        let running = Self::running(parts).filter(|running| is_selected(running.op, running.number));
        // An interrupted attempt has number 0, because the next attempt reuses the number. Until then, the interrupted
        // attempt is the most recent run.
        let has_run =
            |attempt: &Attempt| attempt.number > 0 || (number.is_none() && attempt.wall_ms.is_some_and(|ms| ms > 0));
        running.or_else(|| Self::newest(parts, |op, attempt| has_run(attempt) && is_selected(op, attempt.number)))
    }

    /// Looks up the same attempt again. Returns `None` if newer records have evicted the attempt's record.
    pub fn refresh(parts: &JobParts, attempt_id: AttemptId) -> Option<Self> {
        let running = Self::running(parts).filter(|running| running.attempt_id == attempt_id);
        running.or_else(|| Self::newest(parts, |_, attempt| attempt.lease == attempt_id.lease))
    }

    fn running(parts: &JobParts) -> Option<Self> {
        let job = &parts.job;
        let lease = job.lease().filter(|_| matches!(job.status(), Status::Running | Status::Canceling))?;
        let op = job.current() as u32;
        let number = job.current_op().runs().attempts;
        Some(Self { attempt_id: AttemptId { job: job.id, lease: lease.id }, op, number, record: None })
    }

    fn newest(parts: &JobParts, is_selected: impl Fn(u32, &Attempt) -> bool) -> Option<Self> {
        let recorded = parts.attempts.iter().flat_map(|(op, attempts)| attempts.iter().map(|attempt| (*op, attempt)));
        let selected = recorded.filter(|(op, attempt)| is_selected(*op, attempt));
        let (op, attempt) = selected.max_by_key(|(_, attempt)| attempt.lease)?;
        let attempt_id = AttemptId { job: parts.job.id, lease: attempt.lease };
        Some(Self { attempt_id, op, number: attempt.number, record: Some(attempt.clone()) })
    }
}

/// The range of a stream that is readable from a given offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extent {
    /// The offset of the first available byte.
    pub begins: u64,
    /// There are no gaps up to this offset.
    pub whole_to: u64,
    /// The known length of the stream.
    pub end: u64,
    /// The end offset of the data in the files.
    file_end: u64,
    /// Whether the files can still grow.
    is_open: bool,
}

/// How long a worker can take to send the first output bytes after a command has finished.
const FIRST_BYTES_TIMEOUT_MS: u64 = 3_000;
/// How long the upload of a finished command's last bytes can stall before the reader stops waiting.
const LAST_BYTES_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(25);
/// How often to poll for a running command's new output while a member is not responding.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub struct OutputReader {
    http: Arc<HttpState>,
    attempt_id: AttemptId,
    stream: Stream,
    is_running: bool,
    /// The wall-clock time at which the attempt finished.
    ended_ms: u64,
    texts: InlineOutput,
    /// The member with the files.
    holder: Option<u64>,
    /// Members that could not be queried for files.
    pub unasked: BTreeSet<u64>,
}

impl OutputReader {
    pub fn new(http: &Arc<HttpState>, chosen: &SelectedAttempt, stream: Stream) -> Self {
        let texts = chosen.record.as_ref().map_or_default(|record| InlineOutput::from_record(record, stream));
        let ended_ms = chosen.record.as_ref().and_then(|record| record.ended_at).map_or(0, |at| at.0);
        let http = Arc::clone(http);
        let is_running = chosen.record.is_none();
        Self {
            http,
            attempt_id: chosen.attempt_id,
            stream,
            is_running,
            ended_ms,
            texts,
            holder: None,
            unasked: BTreeSet::new(),
        }
    }

    /// Continues an earlier read of the same attempt, querying the member that had the stream first.
    pub fn resume_from(self, before: Option<&Self>) -> Self {
        Self { holder: before.and_then(|before| before.holder), ..self }
    }

    pub fn attempt_id(&self) -> AttemptId {
        self.attempt_id
    }

    pub fn stream(&self) -> Stream {
        self.stream
    }

    /// Returns whether any source for this stream has been found.
    pub fn has_source(&self) -> bool {
        self.holder.is_some() || self.texts.total.is_some()
    }

    /// Returns whether the attempt's record confirms that `extent` has the length and the bytes of the original output.
    pub fn is_confirmed(&self, extent: Extent) -> bool {
        self.is_running || (self.texts.total.is_some() && !(self.texts.is_lossy && extent.file_end < extent.end))
    }

    /// Returns whether the stream is known to differ from the output, or its end may have been lost with its worker.
    pub fn is_inexact(&self, extent: Extent) -> bool {
        match self.texts.source {
            RecordedText::Retained => self.texts.is_lossy && extent.file_end < extent.end,
            RecordedText::Omitted => self.holder.is_none(),
            RecordedText::Lost => true,
        }
    }

    /// Locates the bytes starting at `from`. A finished command's output may still be in transit to a file, so this
    /// method waits briefly for the first bytes, and then for as long as the transfer makes progress.
    pub async fn extent(&mut self, from: u64) -> Extent {
        let mut extent = self.current_extent(from).await;
        let mut moved_at = Instant::now();
        while !self.is_running
            && self.needs_more_file_data(extent, from)
            && moved_at.elapsed() < LAST_BYTES_TIMEOUT
            && (extent.is_open || self.has_just_finished())
        {
            tokio::time::sleep(RETRY_INTERVAL).await;
            let before = std::mem::replace(&mut extent, self.current_extent(from).await);
            if extent.file_end != before.file_end {
                moved_at = Instant::now();
            }
        }
        extent
    }

    /// Returns whether only a file can supply the missing bytes, or the original bytes of an inexact record.
    fn needs_more_file_data(&self, extent: Extent, from: u64) -> bool {
        let awaits_files = self.texts.source == RecordedText::Omitted && (self.holder.is_none() || extent.is_open);
        // A complete file never gains the bytes that it has dropped.
        let is_complete = !extent.is_open && self.texts.total == Some(extent.file_end);
        awaits_files || (extent.begins > from && !is_complete) || (self.texts.is_lossy && extent.file_end < extent.end)
    }

    fn has_just_finished(&self) -> bool {
        self.http.node.clock().wall_ms().saturating_sub(self.ended_ms) < FIRST_BYTES_TIMEOUT_MS
    }

    async fn current_extent(&mut self, from: u64) -> Extent {
        if self.texts.is_whole {
            let end = self.texts.total.unwrap_or(0);
            return Extent { begins: from.min(end), whole_to: end, end, file_end: 0, is_open: false };
        }

        let location = self.locate_files(from).await;
        self.holder = location.node;
        self.unasked = location.unasked;
        if self.is_running && self.holder.is_none() {
            self.texts = InlineOutput::from_live_output(&self.http, self.attempt_id, self.stream).await;
        }
        if self.texts.source == RecordedText::Omitted {
            // The placeholder is not part of the output, so it is served only if there are no files.
            let placeholder = (0, Bytes::from_static(OUTPUT_OMITTED.as_bytes()));
            self.texts.parts = self.holder.is_none().then_some(placeholder).into_iter().collect();
        }

        let stored = location.best_chunk.unwrap_or_default();
        let texts = self.texts.parts.iter().map(|(begins, text)| ((*begins).max(from), begins + text.len() as u64));
        let ranges: Vec<_> = texts
            .chain([(stored.begins, stored.whole_to)])
            .filter(|(begins, end)| begins < end && *end > from)
            .collect();

        let end = ranges.iter().map(|(_, end)| *end).fold(stored.end.max(self.texts.total.unwrap_or(0)), u64::max);
        let begins = ranges.iter().map(|(begins, _)| *begins).min().unwrap_or(end);
        let whole_to = contiguous_end(&ranges, begins);
        Extent { begins, whole_to, end, file_end: stored.end, is_open: stored.is_open }
    }

    /// Searches all members for the files. For a running command, stops waiting for unresponsive members once another
    /// source has new output.
    async fn locate_files(&self, from: u64) -> OutputLocation {
        let outputs = self.http.node.outputs();
        if !self.is_running {
            return outputs.find(self.attempt_id, self.stream, from, self.texts.total).await;
        }
        tokio::select! {
            location = outputs.find(self.attempt_id, self.stream, from, None) => location,
            location = self.wait_for_output(from) => location,
        }
    }

    /// Waits until the next byte is available from the same source as the previous bytes. Only [`Self::locate_files`]
    /// reports gaps.
    async fn wait_for_output(&self, from: u64) -> OutputLocation {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Some(holder) = self.holder {
                let stored = self.http.node.outputs().read(holder, self.attempt_id, self.stream, from, 0).await;
                if stored.as_ref().is_some_and(|stored| stored.begins <= from && stored.whole_to > from) {
                    return OutputLocation { node: Some(holder), best_chunk: stored, unasked: self.unasked.clone() };
                }
            } else {
                // Short output is not in a file yet.
                let texts = InlineOutput::from_live_output(&self.http, self.attempt_id, self.stream).await;
                if texts.read(from, 1).is_some() {
                    return OutputLocation::default();
                }
            }
        }
    }

    /// Reads up to `bytes_max` bytes starting at `at`, or at the next available byte. Returns `None` if no bytes remain.
    pub async fn next(&mut self, at: u64, bytes_max: u64) -> Option<(u64, Bytes)> {
        if let Some(bytes) = self.read(at, bytes_max).await {
            return Some((at, bytes));
        }
        let begins = self.extent(at).await.begins.max(at);
        self.read(begins, bytes_max).await.map(|bytes| (begins, bytes))
    }

    async fn read(&self, at: u64, bytes_max: u64) -> Option<Bytes> {
        let bytes_max = bytes_max.min(CHUNK_BYTES_MAX as u64);
        if let Some(holder) = self.holder
            && let Some(chunk) =
                self.http.node.outputs().read(holder, self.attempt_id, self.stream, at, bytes_max as u32).await
            && chunk.begins == at
            && !chunk.bytes.is_empty()
        {
            return Some(chunk.bytes);
        }
        self.texts.read(at, bytes_max as usize)
    }
}

/// The parts of a stream that are known from the record or from live output.
#[derive(Clone, Debug, Default)]
struct InlineOutput {
    /// The known byte ranges, each with a start offset.
    parts: Vec<(u64, Bytes)>,
    /// The total number of bytes written.
    total: Option<u64>,
    /// Whether the stream is finished and `parts` contains all of it.
    is_whole: bool,
    /// Whether the record has replaced bytes that are not valid UTF-8, so that `parts` lacks them.
    is_lossy: bool,
    source: RecordedText,
}

/// What an attempt's record has in the place of a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum RecordedText {
    #[default]
    Retained,
    /// The job had reached its size limit.
    Omitted,
    /// The worker was lost before it reported.
    Lost,
}

impl InlineOutput {
    fn from_record(record: &Attempt, stream: Stream) -> Self {
        let text = match stream {
            Stream::Stdout => &record.stdout,
            Stream::Stderr => &record.stderr,
        };
        // Without an exit code, the command's exit was not observed, so missing text does not imply empty output.
        let Some(text) = text else {
            let is_whole = record.exit_code.is_some();
            let is_lost = !is_whole && record.fail_reason.as_deref() == Some(LOST_CONTACT);
            let source = if is_lost { RecordedText::Lost } else { RecordedText::Retained };
            return Self { total: is_whole.then_some(0), is_whole, source, ..Self::default() };
        };

        if **text == *OUTPUT_OMITTED {
            return Self { source: RecordedText::Omitted, ..Self::default() };
        }

        let written = Written::kept(text);
        let total = Written::total_of_kept(text);
        let is_lossy = text.contains(REPLACEMENT_CHARACTER);
        let is_whole = written.is_whole() && total.is_some() && !is_lossy;
        let parts = written.parts().into_iter().flat_map(|(begins, part)| exact_ends(begins, part)).collect();
        Self { parts, total, is_whole, is_lossy, source: RecordedText::Retained }
    }

    async fn from_live_output(http: &HttpState, attempt_id: AttemptId, stream: Stream) -> Self {
        let live =
            http.pool.output(attempt_id.job, attempt_id.lease).await.or_else(|| http.live_output.get(attempt_id.lease));
        let Some(LiveOutput { stdout, stderr, .. }) = live else { return Self::default() };
        let LiveText { text, total } = if stream == Stream::Stdout { stdout } else { stderr };
        let begins = total.unwrap_or(0).saturating_sub(text.chars().map(original_char_length).sum());
        // The last character may be truncated, in which case the next poll returns it in full. Non-text output is read
        // from a file.
        let known = text.split(REPLACEMENT_CHARACTER).next().unwrap_or_default();
        Self {
            parts: vec![(begins, Bytes::copy_from_slice(known.as_bytes()))],
            total: Some(begins + known.len() as u64),
            ..Self::default()
        }
    }

    fn read(&self, at: u64, bytes_max: usize) -> Option<Bytes> {
        let (begins, part) =
            self.parts.iter().find(|(begins, part)| (*begins..*begins + part.len() as u64).contains(&at))?;
        let part = part.slice((at - begins) as usize..);
        Some(part.slice(..part.len().min(bytes_max)))
    }
}

/// Returns the end of the bytes that `ranges` cover without a gap, starting at `from`. The ranges can overlap.
fn contiguous_end(ranges: &[(u64, u64)], from: u64) -> u64 {
    let mut offset = from;
    while let Some(end) =
        ranges.iter().filter(|(begins, end)| *begins <= offset && *end > offset).map(|(_, end)| *end).max()
    {
        offset = end;
    }
    offset
}

/// Returns the text before the first and after the last replaced byte, each with its offset. What lies between them is
/// one gap, because binary output would otherwise have thousands.
fn exact_ends(begins: u64, text: &str) -> Vec<(u64, Bytes)> {
    let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    let mut pieces = text.split(REPLACEMENT_CHARACTER);
    let first = pieces.next().map(|first| (begins, bytes(first)));

    let end = begins + text.chars().map(original_char_length).sum::<u64>();
    let last = pieces.next_back().map(|last| (end - last.len() as u64, bytes(last)));
    first.into_iter().chain(last).collect()
}

fn original_char_length(char: char) -> u64 {
    if char == REPLACEMENT_CHARACTER { 1 } else { char.len_utf8() as u64 }
}

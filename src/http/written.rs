//! One stream of an attempt, byte for byte, put together from wherever its parts are: the files of the members, the
//! attempt's record, and what the leader hears of a command while it runs.

use std::{char::REPLACEMENT_CHARACTER, collections::BTreeSet, sync::Arc, time::Duration};

use axum::body::Bytes;
use tokio::time::Instant;

use super::{HttpState, LiveOutput, LiveText};
use crate::{
    api::{JobParts, Written},
    output::{Run, Stream},
    queue::job::{Attempt, Status},
    raft::{OutputPlace, PIECE_BYTES_MAX},
};

/// An attempt that a client asks for.
#[derive(Clone, Debug)]
pub struct Chosen {
    pub run: Run,
    pub op: u32,
    pub number: u32,
    /// Its record, once it has ended.
    pub record: Option<Attempt>,
}

impl Chosen {
    /// The attempt that runs, or else the newest that is recorded, among those that are meant. The job is read with its
    /// ops.
    pub fn of(parts: &JobParts, op: Option<u32>, number: Option<u32>) -> Option<Self> {
        let is_meant = |of: u32, is: u32| op.is_none_or(|op| op == of) && number.is_none_or(|number| number == is);
        let running = Self::running(parts).filter(|running| is_meant(running.op, running.number));
        // One that was interrupted has number 0: the next one takes its own. Until then it is what has run last.
        let has_run =
            |attempt: &Attempt| attempt.number > 0 || (number.is_none() && attempt.wall_ms.is_some_and(|ms| ms > 0));
        running.or_else(|| Self::newest(parts, |op, attempt| has_run(attempt) && is_meant(op, attempt.number)))
    }

    /// The same attempt at a later time. `None` if its record has made room for newer ones.
    pub fn again(parts: &JobParts, run: Run) -> Option<Self> {
        let running = Self::running(parts).filter(|running| running.run == run);
        running.or_else(|| Self::newest(parts, |_, attempt| attempt.lease == run.lease))
    }

    fn running(parts: &JobParts) -> Option<Self> {
        let job = &parts.job;
        let lease = job.lease().filter(|_| matches!(job.status(), Status::Running | Status::Canceling))?;
        let (op, number) = (job.current() as u32, job.current_op().runs().attempts);
        Some(Self { run: Run { job: job.id, lease: lease.id }, op, number, record: None })
    }

    fn newest(parts: &JobParts, is_meant: impl Fn(u32, &Attempt) -> bool) -> Option<Self> {
        let recorded = parts.attempts.iter().flat_map(|(op, attempts)| attempts.iter().map(|attempt| (*op, attempt)));
        let meant = recorded.filter(|(op, attempt)| is_meant(*op, attempt));
        let (op, attempt) = meant.max_by_key(|(_, attempt)| attempt.lease)?;
        let run = Run { job: parts.job.id, lease: attempt.lease };
        Some(Self { run, op, number: attempt.number, record: Some(attempt.clone()) })
    }
}

/// What can be read from some byte on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extent {
    /// The first byte that is there.
    pub begins: u64,
    /// Nothing is missing up to here.
    pub whole_to: u64,
    /// How long the stream is, as far as anybody knows.
    pub end: u64,
    /// How far the files go.
    kept: u64,
    /// They may still grow.
    is_open: bool,
}

/// How long after its end a worker may take to send the first bytes of what its command wrote.
const FIRST_BYTES_MS: u64 = 3_000;
/// How long the last bytes of a command that has ended may stand still on their way to a file.
const LAST_BYTES: Duration = Duration::from_secs(5);
const LOOK_AGAIN: Duration = Duration::from_millis(25);
/// While a member does not answer, how often to ask the others for what a running command has written.
const NEWS_EVERY: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub struct Reading {
    http: Arc<HttpState>,
    run: Run,
    stream: Stream,
    is_running: bool,
    /// When the attempt ended, by the wall clock.
    ended_ms: u64,
    texts: Texts,
    /// The member with the files.
    holder: Option<u64>,
    /// Members that could not be asked for files.
    pub unasked: BTreeSet<u64>,
}

impl Reading {
    pub fn of(http: &Arc<HttpState>, chosen: &Chosen, stream: Stream) -> Self {
        let texts = chosen.record.as_ref().map(|record| Texts::of_record(record, stream)).unwrap_or_default();
        let ended_ms = chosen.record.as_ref().and_then(|record| record.ended_at).map_or(0, |at| at.0);
        let (http, is_running) = (Arc::clone(http), chosen.record.is_none());
        Self { http, run: chosen.run, stream, is_running, ended_ms, texts, holder: None, unasked: BTreeSet::new() }
    }

    /// Goes on after another reading of the same attempt: whoever had the stream is asked first.
    pub fn after(self, before: Option<&Self>) -> Self {
        Self { holder: before.and_then(|before| before.holder), ..self }
    }

    pub fn run(&self) -> Run {
        self.run
    }

    pub fn stream(&self) -> Stream {
        self.stream
    }

    /// Whether anybody has been found who knows of this stream.
    pub fn is_known(&self) -> bool {
        self.holder.is_some() || self.texts.total.is_some()
    }

    /// Looks for the bytes from `from` on. Those of a command that has ended may still be on their way to a file: this waits
    /// for the first ones for a moment, and then as long as they move.
    pub async fn extent(&mut self, from: u64) -> Extent {
        let (mut extent, mut moved_at) = (self.look(from).await, Instant::now());
        while !self.is_running
            && extent.begins > from
            && moved_at.elapsed() < LAST_BYTES
            && (extent.is_open || self.has_just_ended())
        {
            tokio::time::sleep(LOOK_AGAIN).await;
            let before = std::mem::replace(&mut extent, self.look(from).await);
            if extent.kept != before.kept {
                moved_at = Instant::now();
            }
        }
        extent
    }

    fn has_just_ended(&self) -> bool {
        self.http.node.clock().wall_ms().saturating_sub(self.ended_ms) < FIRST_BYTES_MS
    }

    async fn look(&mut self, from: u64) -> Extent {
        if self.texts.is_whole {
            let end = self.texts.total.unwrap_or(0);
            return Extent { begins: from.min(end), whole_to: end, end, kept: 0, is_open: false };
        }
        let place = self.find(from).await;
        (self.holder, self.unasked) = (place.node, place.unasked);
        if self.is_running && self.holder.is_none() {
            self.texts = Texts::of_running(&self.http, self.run, self.stream).await;
        }
        let kept = place.kept.unwrap_or_default();
        let texts = self.texts.parts.iter().map(|(begins, text)| ((*begins).max(from), begins + text.len() as u64));
        let ranges: Vec<_> =
            texts.chain([(kept.begins, kept.whole_to)]).filter(|(begins, end)| begins < end && *end > from).collect();
        let end = ranges.iter().map(|(_, end)| *end).chain([kept.end, self.texts.total.unwrap_or(0)]).max();
        let end = end.unwrap_or(0);
        let begins = ranges.iter().map(|(begins, _)| *begins).min().unwrap_or(end);
        let mut whole_to = begins;
        while let Some(further) =
            ranges.iter().filter(|(begins, end)| *begins <= whole_to && *end > whole_to).map(|(_, end)| *end).max()
        {
            whole_to = further;
        }
        Extent { begins, whole_to, end, kept: kept.end, is_open: kept.is_open }
    }

    /// Looks for the files on all members. Of a running command it waits for no silent member once another has news.
    async fn find(&self, from: u64) -> OutputPlace {
        let outputs = self.http.node.outputs();
        if !self.is_running {
            return outputs.find(self.run, self.stream, from, self.texts.total).await;
        }
        tokio::select! {
            place = outputs.find(self.run, self.stream, from, None) => place,
            place = self.news(from) => place,
        }
    }

    /// Waits until the next byte is where those before it were. Only [`Self::find`] tells of gaps.
    async fn news(&self, from: u64) -> OutputPlace {
        loop {
            tokio::time::sleep(NEWS_EVERY).await;
            let (is_news, place) = match self.holder {
                Some(holder) => {
                    let kept = self.http.node.outputs().read(holder, self.run, self.stream, from, 0).await;
                    let is_news = kept.as_ref().is_some_and(|kept| kept.begins <= from && kept.whole_to > from);
                    (is_news, OutputPlace { node: Some(holder), kept, unasked: self.unasked.clone() })
                }
                // What is short is in no file yet.
                None => {
                    let texts = Texts::of_running(&self.http, self.run, self.stream).await;
                    (texts.read(from, 1).is_some(), OutputPlace::default())
                }
            };
            if is_news {
                return place;
            }
        }
    }

    /// At most `most` bytes from `at` on, or from the next byte that is there. `None` if there is no more.
    pub async fn next(&mut self, at: u64, most: u64) -> Option<(u64, Bytes)> {
        if let Some(bytes) = self.read(at, most).await {
            return Some((at, bytes));
        }
        let begins = self.extent(at).await.begins.max(at);
        self.read(begins, most).await.map(|bytes| (begins, bytes))
    }

    async fn read(&self, at: u64, most: u64) -> Option<Bytes> {
        let most = most.min(PIECE_BYTES_MAX as u64);
        if let Some(holder) = self.holder
            && let Some(piece) = self.http.node.outputs().read(holder, self.run, self.stream, at, most as u32).await
            && piece.begins == at
            && !piece.bytes.is_empty()
        {
            return Some(piece.bytes);
        }
        self.texts.read(at, most as usize)
    }
}

/// What records and live output say of a stream.
#[derive(Clone, Debug, Default)]
struct Texts {
    /// Known bytes, each with the place of the first.
    parts: Vec<(u64, Bytes)>,
    /// How many bytes were written in all.
    total: Option<u64>,
    /// The stream has ended, and the parts are all of it.
    is_whole: bool,
}

impl Texts {
    fn of_record(record: &Attempt, stream: Stream) -> Self {
        let text = match stream {
            Stream::Stdout => &record.stdout,
            Stream::Stderr => &record.stderr,
        };
        // Without an exit code nobody has seen the command's end, and the record has nothing of what it wrote.
        let Some(text) = text else {
            let is_whole = record.exit_code.is_some();
            return Self { parts: Vec::new(), total: is_whole.then_some(0), is_whole };
        };
        let (written, total) = (Written::kept(text), Written::total_of_kept(text));
        let is_whole = written.is_whole() && total.is_some() && !text.contains(REPLACEMENT_CHARACTER);
        Self { parts: written.parts().map(|(begins, part)| (begins, bytes_of(part))).into(), total, is_whole }
    }

    async fn of_running(http: &HttpState, run: Run, stream: Stream) -> Self {
        let live = http.pool.output(run.job, run.lease).await.or_else(|| http.live_output.of(run.lease));
        let Some(LiveOutput { stdout, stderr, .. }) = live else { return Self::default() };
        let LiveText { text, total } = if stream == Stream::Stdout { stdout } else { stderr };
        let begins = total.unwrap_or(0).saturating_sub(text.chars().map(bytes_behind).sum());
        // A character may be cut at the end, and the next look has all of it. What is no text is in a file.
        let known = text.split(REPLACEMENT_CHARACTER).next().unwrap_or_default();
        Self { parts: vec![(begins, bytes_of(known))], total: Some(begins + known.len() as u64), is_whole: false }
    }

    fn read(&self, at: u64, most: usize) -> Option<Bytes> {
        let (begins, part) =
            self.parts.iter().find(|(begins, part)| (*begins..*begins + part.len() as u64).contains(&at))?;
        let part = part.slice((at - begins) as usize..);
        Some(part.slice(..part.len().min(most)))
    }
}

/// Where the record replaced a byte that is no text, a question mark takes its place.
fn bytes_of(text: &str) -> Bytes {
    match text.contains(REPLACEMENT_CHARACTER) {
        true => text.replace(REPLACEMENT_CHARACTER, "?").into(),
        false => Bytes::copy_from_slice(text.as_bytes()),
    }
}

fn bytes_behind(char: char) -> u64 {
    if char == REPLACEMENT_CHARACTER { 1 } else { char.len_utf8() as u64 }
}

//! Prints all or part of a job's output.

use std::{
    cell::Cell,
    collections::{HashMap, HashSet, VecDeque},
};

use futures::future::join_all;
use raftq_api::{Field, endpoints::SelectPurpose};
use raftq_types::job::is_command;

use super::{
    filter::{LineMatcher, OutputFilter},
    follow::follow_filtered,
    gaps, job_log, json_object,
};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::{control_lines::ControlLineFilter, format::pluralize, job_text},
    parse::{selector::SelectorArgs, units::IdRange},
    requests::{
        job_json::JobJson,
        output_reader::{self, AttemptRef, ByteRange, OutputStream, StreamChunk, StreamName},
        pagination::PAGE_MAX,
        resolve_selector,
    },
    waiting,
};

/// The number of additional lines that `--tail` reads on a terminal, to make up for hidden control lines.
const TAIL_EXTRA_LINES: u64 = 1000;
/// The number of jobs that are read concurrently before their output is printed.
const READ_AHEAD_JOBS: usize = 32;
/// How much of each stream is read ahead. This is less than a full chunk, so that the concurrent requests do not time
/// out on a slow network.
const READ_AHEAD_BYTES: u64 = 64 << 10;

/// Prints the existing output of the selected jobs, up to `head` lines of each stream. Fails if a stream that is read
/// whole has a gap.
pub async fn print_selection(
    context: &CliContext,
    jobs: &SelectorArgs,
    purpose: SelectPurpose,
    selection: &OutputFilter,
    head: Option<u64>,
) -> CliResult {
    let mut ids = resolve_selector::resolve_for_printing(context, jobs, purpose).await?;
    let has_several = ids.len() > 1;

    let as_objects = context.output.is_json() && selection.is_everything() && head.is_none();
    let has_headers = context.output.is_terminal() && !as_objects && (has_several || jobs.is_by_property());
    // As an object, even a job without output has a line.
    if has_several && jobs.is_by_property() && !as_objects {
        Box::pin(skip_unstarted(context, &mut ids)).await?;
    }

    let mut is_missing = false;
    // A sliding window would leave requests in flight while printing, and they would time out if a pager blocks stdout.
    for batch in ids.chunks(READ_AHEAD_JOBS) {
        let streamed = if as_objects { &[] } else { batch };
        let mut responses =
            join_all(streamed.iter().map(|&id| ReadAhead::fetch(context, id, selection))).await.into_iter();
        let qualifiers = if has_headers { read_qualifiers(context, batch).await } else { HashMap::new() };

        for &id in batch {
            if has_headers {
                context.output.line(&format!("==> job {id}{} <==", qualifiers.get(&id).map_or("", String::as_str)))?;
            }
            let printed = match responses.next() {
                Some(ahead) => print(context, id, selection, head, ahead).await,
                None => json_object::print(context, id).await,
            };
            match printed {
                Ok(is_whole) => is_missing |= !is_whole,
                Err(failure) if failure.rejection().is_some() && has_several => {
                    context.output.report_rejection("job", id, &failure.body());
                    is_missing = true;
                }
                Err(failure) => return Err(failure),
            }
            context.output.check_stdout_open()?;
        }
    }
    Ok(ExitKind::ok_if(!is_missing))
}

/// Removes the jobs that no worker has held, each of which would take several requests to find nothing.
async fn skip_unstarted(context: &CliContext, ids: &mut Vec<u64>) -> Result<(), CliError> {
    let mut unstarted = HashSet::new();
    // A record takes kilobytes, so only one page is kept at a time.
    for page in ids.chunks(PAGE_MAX) {
        let fields = [Field::Id, Field::StartedAt, Field::Worker];
        let jobs = resolve_selector::read_jobs(&context.between_polls(), &select_ids(page), &fields).await?;
        let found = jobs.iter().filter(|job| !job.missing && job.started_at.is_none() && job.worker.is_none());
        unstarted.extend(found.map(|job| job.id.0));
    }

    if !unstarted.is_empty() {
        context.output.note(&format!("skipped {} that never ran", pluralize(unstarted.len() as u64, "job")));
        ids.retain(|id| !unstarted.contains(id));
    }
    Ok(())
}

fn select_ids(ids: &[u64]) -> SelectorArgs {
    SelectorArgs { ids: ids.iter().copied().map(IdRange::single).collect(), ..SelectorArgs::default() }
}

/// Reads the indexes and parameters for the headers. Ignores errors, which reading the output reports.
async fn read_qualifiers(context: &CliContext, ids: &[u64]) -> HashMap<u64, String> {
    let selection = select_ids(ids);
    let jobs = resolve_selector::read_jobs(&context.between_polls(), &selection, &job_text::SUBJECT_FIELDS).await;
    jobs.iter().flatten().map(|job| (job.id.0, job_text::qualifier(job))).collect()
}

/// Streams the output of one job, or prints the output of several jobs as they finish.
pub async fn follow_selection(
    context: &CliContext,
    jobs: &SelectorArgs,
    purpose: SelectPurpose,
    selection: &OutputFilter,
) -> CliResult {
    match *resolve_selector::resolve_for_printing(context, jobs, purpose).await? {
        [] => Ok(ExitKind::Ok),
        [id] => follow_filtered(context, id, selection).await,
        ref ids => follow_many(context, ids, selection).await,
    }
}

/// Waits for the jobs, and prints each job's output when the job finishes.
pub async fn follow_many(context: &CliContext, ids: &[u64], selection: &OutputFilter) -> CliResult {
    let has_gap = Cell::new(false);
    let print_job = async |id| {
        let is_whole = print(context, id, selection, None, ReadAhead::default()).await?;
        has_gap.set(has_gap.get() || !is_whole);
        Ok(())
    };
    let exit = waiting::follow_jobs(context, ids, &|id| Box::pin(print_job(id))).await?;
    Ok(if has_gap.get() { ExitKind::Failed } else { exit })
}

/// The responses that were fetched before a job's turn to print. They cover a job with short output entirely. Errors
/// are stored as well, so that they are reported in job order.
#[derive(Default)]
struct ReadAhead {
    /// The first chunk of each selected stream.
    chunks: VecDeque<Result<StreamChunk, CliError>>,
    /// Fetched only if a stream is empty, because the job may have redirected that stream to a file.
    job: Option<Result<Box<JobJson>, CliError>>,
}

impl ReadAhead {
    async fn fetch(context: &CliContext, id: u64, selection: &OutputFilter) -> Self {
        let mut chunks = VecDeque::new();
        let mut attempt_ref = selection.attempt();
        for name in StreamName::BOTH.into_iter().filter(|name| selection.includes(*name)) {
            let stream = OutputStream { job: id, attempt_ref, name };
            let chunk = stream.read(context, ByteRange::Between(0, READ_AHEAD_BYTES)).await;
            let attempt = chunk.as_ref().ok().and_then(StreamChunk::attempt);
            chunks.push_back(chunk);
            let Some(attempt) = attempt else { return Self { chunks, job: None } };
            attempt_ref = attempt;
        }

        let is_silent = chunks.iter().any(|chunk| matches!(chunk, Ok(StreamChunk::Empty { .. })));
        let job = if is_silent { Some(read_ops(context, id).await) } else { None };
        Self { chunks, job }
    }
}

async fn read_ops(context: &CliContext, id: u64) -> Result<Box<JobJson>, CliError> {
    context.between_polls().read_job(id, &[Field::Id, Field::Ops]).await.map(Box::new)
}

/// Returns false if a gap may hide some of the selected lines.
async fn print(
    context: &CliContext,
    id: u64,
    selection: &OutputFilter,
    head: Option<u64>,
    mut ahead: ReadAhead,
) -> Result<bool, CliError> {
    let mut stream = OutputStream { job: id, attempt_ref: selection.attempt(), name: StreamName::Stdout };
    let mut is_silent = false;
    let mut has_output = false;
    let mut absent = None;
    let mut is_whole = true;
    for name in StreamName::BOTH.into_iter().filter(|name| selection.includes(*name)) {
        stream.name = name;
        let first = ahead.chunks.pop_front().transpose()?;
        let mut missing = 0;
        let printed = print_stream(context, stream, first, selection, head, &mut absent, &mut missing).await?;
        if missing > 0 {
            gaps::report(context, id, name, missing);
            is_whole = false;
        }
        let (attempt_ref, end) = match printed {
            StreamOutcome::Attempt(attempt_ref, end) => (attempt_ref, end),
            StreamOutcome::NoAttempt => {
                Box::pin(print_without_attempt(context, id, selection, head)).await?;
                return Ok(is_whole);
            }
            StreamOutcome::Done => return Ok(is_whole),
        };
        // Read both streams from the same attempt, even if a new attempt starts in between.
        stream.attempt_ref = attempt_ref;
        is_silent |= end == 0;
        has_output |= end > 0;
    }

    if is_silent || absent.is_some() {
        let job = match ahead.job {
            Some(job) => job?,
            None => read_ops(context, id).await?,
        };

        // An application job writes to its replicated log, so no node has files of it.
        let may_have_files = has_output || job.ops.iter().any(|op| is_command(&op.kind));
        if let Some(members) = absent.filter(|_| may_have_files) {
            output_reader::warn_unreachable_members(context, id, &members);
        }

        if is_silent {
            waiting::report_output_files(context, &job);
        }
        if !has_output && selection.name != Some(StreamName::Stdout) {
            Box::pin(print_job_log(context, &job, selection, head)).await?;
        }
    }
    Ok(is_whole)
}

/// A suspension records no attempt, so a workflow can have a long log without one.
async fn print_without_attempt(
    context: &CliContext,
    id: u64,
    selection: &OutputFilter,
    head: Option<u64>,
) -> Result<(), CliError> {
    let job = read_ops(context, id).await?;
    if !job.ops.iter().any(|op| op.attempts > 0 && !is_command(&op.kind)) {
        context.output.note(&format!("job {id} has not run yet; `raftq show {id}` says why"));
    } else if selection.name != Some(StreamName::Stdout) {
        print_job_log(context, &job, selection, head).await?;
    }
    Ok(())
}

/// Prints an application job's log and error. In a pipe, standard output remains reserved for a command's output.
async fn print_job_log(
    context: &CliContext,
    job: &JobJson,
    selection: &OutputFilter,
    head: Option<u64>,
) -> Result<(), CliError> {
    let Some(text) = job_log::read(context, job, selection).await? else { return Ok(()) };
    if text.is_empty() && context.output.is_terminal() {
        context.output.note(&format!("job {0} has no output, log or error; see `raftq show {0}`", job.id()));
    }
    // With `--json`, every line on standard error is an object.
    if context.output.is_json() {
        return Ok(());
    }

    let mut sink = LineSink::new(context, StreamName::Stderr, selection, head);
    sink.is_error = !context.output.is_terminal();
    sink.last = selection.tail.map(|lines| (VecDeque::new(), usize::try_from(lines).unwrap_or(usize::MAX)));
    sink.put(text.as_bytes())?;
    sink.finish()
}

/// The outcome of printing one stream.
enum StreamOutcome {
    /// The attempt that was printed, and the final offset.
    Attempt(AttemptRef, u64),
    NoAttempt,
    /// The job has nothing more to print.
    Done,
}

impl StreamOutcome {
    fn ended_at(attempt: Option<AttemptRef>, offset: u64) -> Self {
        attempt.map_or(Self::Done, |attempt| Self::Attempt(attempt, offset))
    }
}

/// Adds the size of each gap to `missing`, and sets `absent` to the members that may have those bytes. `first` is the
/// start of the stream, if it was read ahead.
async fn print_stream(
    context: &CliContext,
    mut stream: OutputStream,
    mut first: Option<StreamChunk>,
    selection: &OutputFilter,
    head: Option<u64>,
    absent: &mut Option<String>,
    missing: &mut u64,
) -> Result<StreamOutcome, CliError> {
    let mut sink = LineSink::new(context, stream.name, selection, head);
    stream.attempt_ref = first.as_ref().and_then(StreamChunk::attempt).unwrap_or(stream.attempt_ref);

    // With a pattern, the last matches can be anywhere in the stream, so the sink selects them instead.
    let mut offset = 0;
    let mut attempt: Option<AttemptRef> = None;
    if let Some(lines) = selection.tail.filter(|_| selection.pattern.is_none()) {
        let extra = if sink.control_lines.is_some() { TAIL_EXTRA_LINES } else { 0 };
        let lines = lines.saturating_add(extra);
        first = first.and_then(|chunk| chunk.into_last_lines(lines));
        match first {
            Some(StreamChunk::Bytes { begins, .. }) => offset = begins,
            Some(StreamChunk::Empty { .. }) => {}
            None => (offset, attempt) = output_reader::find_last_lines(context, stream, lines).await?,
        }
    }

    loop {
        // Pin the attempt, because a new attempt can start between reads.
        stream.attempt_ref = attempt.unwrap_or(stream.attempt_ref);
        let chunk = match first.take() {
            Some(chunk) => chunk,
            None => stream.read(context, ByteRange::From(offset)).await?,
        };

        match chunk {
            StreamChunk::Empty { attempt_ref, absent: members, .. } => {
                *absent = members.or(absent.take());
                sink.finish()?;
                return Ok(StreamOutcome::ended_at(attempt.or(attempt_ref), offset));
            }
            StreamChunk::Bytes { attempt_ref: None, .. } => return Ok(StreamOutcome::NoAttempt),
            StreamChunk::Bytes { begins, bytes, total, attempt_ref, absent: members } => {
                *absent = members.or(absent.take());
                *missing += mark_gap(&mut sink, offset, begins)?;
                sink.put(&bytes)?;
                offset = begins + bytes.len() as u64;
                attempt = attempt_ref;

                if total.is_some_and(|total| offset >= total) || sink.is_done() {
                    sink.finish()?;
                    return Ok(StreamOutcome::ended_at(attempt, offset));
                }
            }
        }
        context.output.check_stdout_open()?;
    }
}

/// Marks and counts the bytes that are missing if a read at offset `requested` returned a chunk that starts at
/// `received`.
fn mark_gap(sink: &mut LineSink<'_>, requested: u64, received: u64) -> Result<u64, CliError> {
    if received <= requested {
        return Ok(0);
    }

    let missing = received - requested;
    sink.put(gaps::marker(requested, missing).as_bytes())?;
    Ok(missing)
}

/// Prints the selected lines of a stream.
struct LineSink<'a> {
    context: &'a CliContext,
    is_error: bool,
    /// Hides `::raftq` lines on a terminal. A pipe gets every byte.
    control_lines: Option<ControlLineFilter>,
    matching: LineMatcher,
    /// The number of lines left to print.
    head: Option<u64>,
    /// The most recent matching lines, which are printed at the end, and their maximum number.
    last: Option<(VecDeque<Vec<u8>>, usize)>,
}

impl<'a> LineSink<'a> {
    fn new(context: &'a CliContext, name: StreamName, selection: &OutputFilter, head: Option<u64>) -> Self {
        let hides_control_lines = name == StreamName::Stdout && context.output.is_terminal();
        let capacity = selection.tail.filter(|_| selection.pattern.is_some() || hides_control_lines);
        Self {
            context,
            is_error: name == StreamName::Stderr && selection.name.is_none(),
            control_lines: hides_control_lines.then(ControlLineFilter::default),
            matching: LineMatcher::new(selection.pattern.clone()),
            head,
            last: capacity.map(|capacity| (VecDeque::new(), usize::try_from(capacity).unwrap_or(usize::MAX))),
        }
    }

    fn is_done(&self) -> bool {
        self.head == Some(0)
    }

    fn put(&mut self, bytes: &[u8]) -> Result<(), CliError> {
        let visible = self.control_lines.as_mut().map(|control_lines| control_lines.filter(bytes));
        let passed = self.matching.filter(visible.as_deref().unwrap_or(bytes));
        self.take(&passed)
    }

    fn take(&mut self, passed: &[u8]) -> Result<(), CliError> {
        let Some((last, capacity)) = &mut self.last else {
            let shown = self.head.as_mut().map_or(passed, |left| first_lines(passed, left));
            return self.print(shown);
        };
        for line in passed.split_inclusive(|byte| *byte == b'\n') {
            // A line can span several chunks.
            match last.back_mut().filter(|previous| !previous.ends_with(b"\n")) {
                Some(previous) => previous.extend_from_slice(line),
                None => last.push_back(line.to_vec()),
            }
            if last.len() > *capacity {
                last.pop_front();
            }
        }
        Ok(())
    }

    fn finish(mut self) -> Result<(), CliError> {
        if let Some(control_lines) = self.control_lines.take() {
            self.put(&control_lines.flush())?;
        }
        let rest = self.matching.flush();
        self.take(&rest)?;
        match self.last.take() {
            Some((last, _)) => self.print(&Vec::from(last).concat()),
            None => Ok(()),
        }
    }

    fn print(&self, bytes: &[u8]) -> Result<(), CliError> {
        if self.is_error {
            self.context.output.raw_stderr(bytes);
        } else {
            self.context.output.command_stdout(bytes)?;
        }
        Ok(())
    }
}

/// Returns the first `left` lines of `bytes` and decrements `left` accordingly.
fn first_lines<'b>(bytes: &'b [u8], left: &mut u64) -> &'b [u8] {
    let mut end = 0;
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        if *left == 0 {
            break;
        }
        end += line.len();
        *left -= u64::from(line.ends_with(b"\n"));
    }
    &bytes[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn head_counts_lines_across_chunks() {
        for size in [1, 4, 100] {
            let mut left = 2;
            let shown: Vec<u8> =
                b"one\ntwo\nthree\n".chunks(size).flat_map(|chunk| first_lines(chunk, &mut left).to_vec()).collect();
            assert_eq!(shown.as_slice(), &b"one\ntwo\n"[..], "{size}");
            assert_eq!(left, 0, "{size}");
        }
    }
}

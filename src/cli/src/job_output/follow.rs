//! Streams a job's log and output until the job finishes or requires intervention.
//!
//! Log lines are replicated and have serial numbers. For live output, the leader returns only the tail and the total
//! length in bytes. This module counts the printed bytes and reads anything before the tail from the nodes' output
//! files (`requests::output_reader`). If no node has those bytes, it prints how many are missing, and fails. Log
//! lines that a command writes to its output arrive both ways and are printed only as log lines (`printer.rs`).
//!
//! Attempts are identified by lease, because the next attempt reuses the number of an interrupted attempt.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::anyhow;
use raftq_api::{
    AttemptRecord, JobId, LogDoc, Written,
    endpoints::{OutputQuery, OutputResponse, ShowOutput},
};
use raftq_types::error_code::ErrorCode;

use super::{OutputFilter, gaps, printer::AttemptPrinter};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    parse::units,
    requests::{
        decoded::Decoded,
        job_json::JobJson,
        output_reader::{self, AttemptRef, ByteRange, StreamChunk, StreamName},
    },
    waiting::{self, BlockerLookup, LastSeen},
};

/// Streams log lines and output until the job finishes or requires intervention.
pub async fn follow(context: &CliContext, id: u64) -> CliResult {
    follow_filtered(context, id, &OutputFilter::default()).await
}

/// The poll interval for live output.
const LIVE_POLL: Duration = Duration::from_millis(500);
/// The poll interval during heavy output, so that the leader's buffer does not overflow between requests.
const BUSY_POLL: Duration = Duration::from_millis(50);
/// The number of new bytes per poll that indicates heavy output. The leader buffers 32 KiB of each stream.
const BUSY_THRESHOLD_BYTES: u64 = 4 << 10;
/// The maximum number of log lines per request. The next response contains the rest.
const LOG_LINES_MAX: usize = 1_000;

/// Like `follow`, but for a selection of the output. Log lines are printed only if everything is selected.
pub async fn follow_filtered(context: &CliContext, mut id: u64, selection: &OutputFilter) -> CliResult {
    let mut lacks_output = false;
    loop {
        let mut follower = OutputFollower::new(selection);
        let job = follow_until_settled(context, id, &mut follower).await?;
        lacks_output |= follower.report_gaps(context, id) && selection.tail.is_none();

        // Any successor continues the job's stream, because it answers the signals that the job left unread.
        let Some(successor) = waiting::next_to_print(context, &job).await? else {
            // A failed job's own exit code says more.
            return match report_outcome(context, &job)? {
                ExitKind::Ok if lacks_output => Err(anyhow!("cannot print all output of the job").into()),
                exit => Ok(exit),
            };
        };
        waiting::note_continuation(context, id, successor);
        id = successor.0;
    }
}

async fn follow_until_settled(
    context: &CliContext,
    id: u64,
    follower: &mut OutputFollower<'_>,
) -> Result<JobJson, CliError> {
    let selection = follower.selection;
    if let Some(lines) = selection.tail {
        follower.begin_with_last_lines(context, id, lines).await?;
    }

    let mut last_seen = LastSeen { version: None, log_serial: Some(0) };
    let mut blockers = BlockerLookup::default();
    let mut poll_timeout = waiting::LONG_POLL_TIMEOUT;
    loop {
        let response = waiting::poll_once(context, id, last_seen, blockers.shorten(poll_timeout), None).await?;
        for line in &response.log {
            last_seen.log_serial = Some(line.serial);
            if selection.is_everything() {
                print_log(context, line)?;
            }
        }

        if let Some(job) = &response.job {
            follower.print_finished(context, job).await?;
            last_seen.version = Some(job.version);
            poll_timeout = if job.status.is_executing() { LIVE_POLL } else { waiting::LONG_POLL_TIMEOUT };
        }

        // A full page of log lines may be followed by more, even if the job has settled.
        let is_log_complete = response.log.len() < LOG_LINES_MAX;
        let ended = match response.job {
            Some(job) if job.status.is_settled() && is_log_complete => Some(job),
            job => blockers.check(context, id, job.as_ref()).await?,
        };
        if let Some(job) = ended {
            return Ok(job);
        }

        // Output has its own requests, so the poll is short while the job runs, and shorter while it writes a lot.
        let is_running = poll_timeout != waiting::LONG_POLL_TIMEOUT;
        if is_running {
            let bytes = follower.print_live(context, id).await?;
            poll_timeout = if bytes > BUSY_THRESHOLD_BYTES { BUSY_POLL } else { LIVE_POLL };
        }
        context.output.check_stdout_open()?;
    }
}

fn print_log(context: &CliContext, line: &Decoded<LogDoc>) -> Result<(), CliError> {
    if context.output.is_json() {
        return Ok(context.output.json(&line.raw)?);
    }
    Ok(context.output.line(&format!("{}  {}", units::format_time(line.at.0), line.text))?)
}

fn report_outcome(context: &CliContext, job: &JobJson) -> CliResult {
    if context.output.is_json() {
        context.output.json(&job.raw)?;
    } else {
        waiting::report_output_files(context, job);
        context.output.note(&waiting::describe_outcome(job));
    }
    waiting::report_child_jobs(context, job);
    Ok(waiting::command_exit(job))
}

/// Tracks the printed output of each attempt.
struct OutputFollower<'a> {
    selection: &'a OutputFilter,
    /// The running attempt, as of the last poll.
    newest: Option<AttemptRef>,
    /// The progress of each attempt, keyed by lease.
    running: BTreeMap<Option<u64>, AttemptPrinter>,
    ended: BTreeSet<Option<u64>>,
    /// The attempt and the stream offsets to start from, if earlier output is skipped.
    begins: Option<(AttemptRef, [u64; 2])>,
    /// The number of bytes of standard output and standard error that are no longer available.
    omitted: [u64; 2],
}

/// How long to wait for a worker to fill a gap in a running command's output.
const GAP_TIMEOUT: Duration = Duration::from_secs(10);

/// The output of one attempt.
struct AttemptOutput(OutputResponse);

impl AttemptOutput {
    /// Extracts the output that a finished attempt's report retains.
    fn from_record(op: u32, report: &AttemptRecord) -> Self {
        // The byte count is unknown if the worker was lost.
        let has_exited = report.exit_code.is_some();
        let total = |text: &Option<String>| match text {
            Some(text) => Written::total_of_kept(text),
            None => has_exited.then_some(0),
        };

        Self(OutputResponse {
            op,
            attempt: report.attempt,
            lease: report.lease,
            complete: true,
            stdout: report.stdout.clone(),
            stderr: report.stderr.clone(),
            stdout_bytes: total(&report.stdout),
            stderr_bytes: total(&report.stderr),
            ..OutputResponse::default()
        })
    }

    fn attempt_ref(&self) -> AttemptRef {
        AttemptRef {
            op: Some(self.0.op.into()),
            number: Some(self.0.attempt.into()),
            lease: self.0.lease.map(|lease| lease.0),
        }
    }

    /// Returns the text in the response and the total number of bytes that the command has written.
    fn window(&self, name: StreamName) -> (&str, Option<u64>) {
        let (text, total) = match name {
            StreamName::Stdout => (&self.0.stdout, self.0.stdout_bytes),
            StreamName::Stderr => (&self.0.stderr, self.0.stderr_bytes),
        };
        (text.as_deref().unwrap_or(""), total)
    }
}

impl<'a> OutputFollower<'a> {
    fn new(selection: &'a OutputFilter) -> Self {
        Self {
            selection,
            newest: None,
            running: BTreeMap::new(),
            ended: BTreeSet::new(),
            begins: None,
            omitted: [0; 2],
        }
    }

    /// Skips all but the last lines of the existing output.
    async fn begin_with_last_lines(&mut self, context: &CliContext, id: u64, lines: u64) -> Result<(), CliError> {
        let stream = |name, attempt_ref| output_reader::OutputStream { job: id, attempt_ref, name };
        let attempt_ref = self.selection.attempt();
        let (stdout, attempt) = self.last_lines(context, stream(StreamName::Stdout, attempt_ref), lines).await?;
        let attempt_ref = attempt.unwrap_or(attempt_ref);
        let (stderr, other) = self.last_lines(context, stream(StreamName::Stderr, attempt_ref), lines).await?;
        self.begins = attempt.or(other).map(|attempt_ref| (attempt_ref, [stdout, stderr]));
        Ok(())
    }

    async fn last_lines(
        &self,
        context: &CliContext,
        stream: output_reader::OutputStream,
        lines: u64,
    ) -> Result<(u64, Option<AttemptRef>), CliError> {
        match &self.selection.pattern {
            Some(pattern) => output_reader::find_last_matches(context, stream, lines, pattern).await,
            None => output_reader::find_last_lines(context, stream, lines).await,
        }
    }

    /// Prints new live output and returns its size in bytes.
    async fn print_live(&mut self, context: &CliContext, id: u64) -> Result<u64, CliError> {
        let Some(output) = self.fetch_output(context, id).await? else { return Ok(0) };
        // If this attempt started after the last poll, older attempts may have finished since. Their output must be
        // printed first, and the next poll delivers it.
        match self.newest.filter(|newest| output.attempt_ref().sort_key(newest).is_eq()) {
            Some(newest) => self.print(context, id, newest, &output).await,
            None => Ok(0),
        }
    }

    /// Fetches all available output of the newest attempt. Returns `None` if the job was deleted.
    async fn fetch_output(&self, context: &CliContext, id: u64) -> Result<Option<AttemptOutput>, CliError> {
        match context.between_polls().request(ShowOutput(JobId(id))).query(&OutputQuery { all: true }).send().await {
            Err(failure) if failure.rejection().is_some_and(|error| error.code == ErrorCode::NotFound) => Ok(None),
            response => Ok(Some(AttemptOutput(response?))),
        }
    }

    /// Prints the output of finished attempts that was not printed live.
    async fn print_finished(&mut self, context: &CliContext, job: &JobJson) -> Result<(), CliError> {
        self.newest = running_attempt(job);

        let ops = (0..).zip(&job.ops);
        let attempts = ops.flat_map(|(index, op)| op.history.iter().map(move |report| (index, report)));
        let outputs: Vec<AttemptOutput> =
            attempts.map(|(index, report)| AttemptOutput::from_record(index, report)).collect();

        for stored in outputs {
            let selected_attempt = stored.attempt_ref();
            if context.output.is_json() || self.ended.contains(&selected_attempt.lease) {
                continue;
            }

            self.print(context, job.id(), selected_attempt, &stored).await?;
            self.finish_attempt(context, selected_attempt.lease)?;
        }
        Ok(())
    }

    fn is_selected(&self, attempt_ref: AttemptRef) -> bool {
        let OutputFilter { op, attempt, .. } = self.selection;
        let is_late_enough = self.begins.is_none_or(|(first, _)| attempt_ref.sort_key(&first).is_ge());
        is_late_enough
            && (op.is_none() || *op == attempt_ref.op)
            && (attempt.is_none() || *attempt == attempt_ref.number)
    }

    async fn print(
        &mut self,
        context: &CliContext,
        id: u64,
        attempt_ref: AttemptRef,
        output: &AttemptOutput,
    ) -> Result<u64, CliError> {
        if context.output.is_json() || self.ended.contains(&attempt_ref.lease) || !self.is_selected(attempt_ref) {
            return Ok(0);
        }

        let begins =
            self.begins.filter(|(first, _)| first.sort_key(&attempt_ref).is_eq()).map_or([0; 2], |(_, begins)| begins);
        let selection = self.selection;
        let mut printer =
            self.running.remove(&attempt_ref.lease).unwrap_or_else(|| AttemptPrinter::new(context, selection, begins));
        let bytes_before = printer.bytes();

        for name in StreamName::BOTH.into_iter().filter(|name| selection.includes(*name)) {
            let (window, total) = output.window(name);
            let is_uncounted = output.0.complete && total.is_none() && attempt_ref.lease.is_some();
            let may_have_gap = printer.stream(name).has_gap(window, total) || is_uncounted;
            if may_have_gap {
                let stream = output_reader::OutputStream { job: id, attempt_ref, name };
                print_stored_output(context, &stream, &mut printer, total, output.0.complete).await?;
                continue;
            }

            let new_text = printer.stream(name).new_part(window, total, output.0.complete);
            printer.print(context, name, new_text.as_bytes())?;
        }

        let bytes = printer.bytes() - bytes_before;
        self.running.insert(attempt_ref.lease, printer);
        Ok(bytes)
    }

    /// Marks the attempt as complete after its report was printed.
    fn finish_attempt(&mut self, context: &CliContext, lease: Option<u64>) -> Result<(), CliError> {
        self.ended.insert(lease);
        let Some(printed) = self.running.remove(&lease) else { return Ok(()) };
        let omitted = printed.finish(context)?;
        self.omitted = [self.omitted[0] + omitted[0], self.omitted[1] + omitted[1]];
        Ok(())
    }

    /// Returns whether any stream has a gap.
    fn report_gaps(&self, context: &CliContext, id: u64) -> bool {
        for (name, omitted) in StreamName::BOTH.into_iter().zip(self.omitted).filter(|(_, omitted)| *omitted > 0) {
            gaps::report(context, id, name, omitted);
        }
        self.omitted != [0; 2]
    }
}

/// Returns the job's running attempt.
fn running_attempt(job: &JobJson) -> Option<AttemptRef> {
    let op = job.ops.iter().find(|op| op.status.is_executing())?;
    Some(AttemptRef {
        op: Some(op.index.into()),
        number: Some(op.attempts.into()),
        lease: op.lease.map(|lease| lease.0),
    })
}

/// Prints new output from the nodes' files.
async fn print_stored_output(
    context: &CliContext,
    stream: &output_reader::OutputStream,
    printer: &mut AttemptPrinter,
    total: Option<u64>,
    is_complete: bool,
) -> Result<(), CliError> {
    loop {
        let offset = printer.stream(stream.name).bytes;
        let chunk = match stream.read(context, ByteRange::From(offset)).await {
            // The job has been deleted.
            Err(failure) if failure.rejection().is_some_and(|error| error.code == ErrorCode::NotFound) => {
                return Ok(());
            }
            chunk => chunk?,
        };

        match chunk {
            StreamChunk::Empty { absent, .. } => {
                // Without any output, there is no sign that the attempt wrote files.
                if let Some(members) = absent.filter(|_| is_complete && offset > 0) {
                    output_reader::warn_unreachable_members(context, stream.job, &members);
                }
                return Ok(());
            }
            StreamChunk::Bytes { begins, bytes, absent, .. } => {
                // The worker of a running command may still upload the missing bytes.
                let has_gap = begins > offset;
                if has_gap && !is_complete && printer.stream(stream.name).should_wait_for_gap(GAP_TIMEOUT) {
                    return Ok(());
                }
                if let Some(members) = absent.filter(|_| has_gap) {
                    output_reader::warn_unreachable_members(context, stream.job, &members);
                }

                let gap_notice = printer.stream(stream.name).advance(begins, bytes.len() as u64);
                printer.print(context, stream.name, gap_notice.as_bytes())?;
                printer.print(context, stream.name, &bytes)?;
            }
        }

        context.output.check_stdout_open()?;
        if total.is_some_and(|total| printer.stream(stream.name).bytes >= total) {
            return Ok(());
        }
    }
}

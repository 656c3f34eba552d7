//! `raftq watch`: streams a job's log and output until the job finishes or requires intervention.
//!
//! Log lines are replicated and have serial numbers. For live output, the leader returns only the tail and the total
//! length in bytes. This module counts the printed bytes and reads anything before the tail from the nodes' output
//! files ([`streams`]). If no node has those bytes, it prints how many are missing. Log lines that a command writes to
//! its output arrive both ways and are printed only as log lines (`printed.rs`).
//!
//! Attempts are identified by lease, because the next attempt reuses the number of an interrupted attempt.

mod filter;
mod printer;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::Deserialize;
use serde_json::Value;

pub use self::filter::{Matching, Selection};
use self::printer::Printed;
use raftq_api::Written;

use super::wait::{self, Known, Obstacles};
use crate::{
    context::Context,
    error::{Failure, Outcome},
    output,
    parse::units,
    requests::{
        job_json::{self, Job},
        output_reader::{self, Attempt, Name, Piece, Range},
    },
};

#[derive(Debug, clap::Args)]
pub struct WatchArgs {
    /// Job id
    #[arg(value_parser = units::one_id)]
    id: u64,
}

pub async fn run(context: &Context, args: WatchArgs) -> Outcome {
    follow(context, args.id).await
}

/// Streams log lines and output until the job finishes or requires intervention.
pub async fn follow(context: &Context, id: u64) -> Outcome {
    follow_some(context, id, &Selection::default()).await
}

/// The poll interval for live output.
const LIVE_POLL: Duration = Duration::from_millis(500);
/// The poll interval during heavy output, so that the leader's buffer does not overflow between requests.
const BUSY_POLL: Duration = Duration::from_millis(50);
/// The number of new bytes per poll that indicates heavy output. The leader buffers 32 KiB of each stream.
const MUCH_BYTES: u64 = 4 << 10;
/// The maximum number of log lines per request. The next response contains the rest.
const LOG_LINES_MAX: usize = 1_000;

/// Like `follow`, but for a selection of the output. Log lines are printed only if everything is selected.
pub async fn follow_some(context: &Context, id: u64, selection: &Selection) -> Outcome {
    let mut known = Known { version: None, log_serial: Some(0) };
    let mut obstacles = Obstacles::default();
    let mut shown = Shown::new(selection);
    if let Some(lines) = selection.tail {
        shown.begin_with_last_lines(context, id, lines).await?;
    }
    let mut poll = wait::POLL;
    loop {
        let answer = wait::poll_once(context, id, known, poll).await?;
        for line in &answer.log {
            known.log_serial = line["serial"].as_u64().or(known.log_serial);
            if selection.is_everything() {
                print_log(context, line)?;
            }
        }
        let job = answer.job.map(Job);
        if let Some(job) = &job {
            shown.ended(context, job).await?;
        }
        known.version = job.as_ref().map(Job::version).or(known.version);
        if let Some(job) = &job {
            poll = if matches!(job.status(), "running" | "canceling") { LIVE_POLL } else { wait::POLL };
        }
        match job {
            Some(job) if job.is_settled() && answer.log.len() < LOG_LINES_MAX => {
                shown.tell_of_omissions(context);
                return end(context, &job);
            }
            job => obstacles.warn(context, id, job.as_ref()).await?,
        }
        if poll != wait::POLL {
            let bytes = shown.live(context, id).await?;
            poll = if bytes > MUCH_BYTES { BUSY_POLL } else { LIVE_POLL };
        }
        context.output.check_reader()?;
    }
}

fn print_log(context: &Context, line: &Value) -> Result<(), Failure> {
    if context.output.is_json() {
        return Ok(context.output.json(line)?);
    }
    let (at, text) = (output::cell("at", &line["at"]), output::cell("text", &line["text"]));
    Ok(context.output.line(&format!("{at}  {text}"))?)
}

fn end(context: &Context, job: &Job) -> Outcome {
    if context.output.is_json() {
        context.output.json(&job.0)?;
    } else {
        wait::tell_of_files(context, job);
        context.output.note(&wait::ending(job));
    }
    wait::tell_of_left_jobs(context, job);
    Ok(wait::command_exit(job))
}

/// Tracks the printed output of each attempt.
struct Shown<'a> {
    selection: &'a Selection,
    /// The running attempt, as of the last poll.
    newest: Option<Attempt>,
    /// The progress of each attempt, keyed by lease.
    running: BTreeMap<Option<u64>, Printed>,
    ended: BTreeSet<Option<u64>>,
    /// The attempt and the stream offsets to start from, if earlier output is skipped.
    begins: Option<(Attempt, [u64; 2])>,
    /// The number of bytes of standard output and standard error that are no longer available.
    omitted: [u64; 2],
    /// Whether the cluster's version predates the `all` parameter of the output request.
    is_old: bool,
    /// Whether the cluster's version predates output files.
    is_without_files: bool,
}

/// How long to wait for a worker to fill a gap in a running command's output.
const GAP_PATIENCE: Duration = Duration::from_secs(2);

#[derive(Deserialize)]
struct Output {
    op: u64,
    attempt: u64,
    /// Versions up to bf98193 omit this field.
    lease: Option<u64>,
    complete: bool,
    stdout: Option<String>,
    stderr: Option<String>,
    stdout_bytes: Option<u64>,
    stderr_bytes: Option<u64>,
}

impl Output {
    /// Extracts the output that a finished attempt's report retains.
    fn kept(op: u64, report: &Value) -> Self {
        let text = |name: &str| report[name].as_str().map(str::to_owned);
        let (stdout, stderr) = (text("stdout"), text("stderr"));
        // The byte count is unknown if the worker was lost.
        let is_seen = report["exit_code"].is_i64();
        let total = |text: &Option<String>| match text {
            Some(text) => Written::total_of_kept(text),
            None => is_seen.then_some(0),
        };
        let (stdout_bytes, stderr_bytes) = (total(&stdout), total(&stderr));
        let (attempt, lease) = (report["attempt"].as_u64().unwrap_or(0), report["lease"].as_u64());
        Self { op, attempt, lease, complete: true, stdout, stderr, stdout_bytes, stderr_bytes }
    }

    fn of(&self) -> Attempt {
        Attempt { op: Some(self.op), number: Some(self.attempt), lease: self.lease }
    }

    /// Whether the leader may have more of this output.
    fn is_cut(&self) -> bool {
        let texts = [&self.stdout, &self.stderr];
        texts.into_iter().flatten().any(|text| !Written::kept(text).is_whole())
    }

    /// Returns the text in the response and the total number of bytes that the command has written.
    fn window(&self, name: Name) -> (&str, Option<u64>) {
        let (text, total) = match name {
            Name::Stdout => (&self.stdout, self.stdout_bytes),
            Name::Stderr => (&self.stderr, self.stderr_bytes),
        };
        (text.as_deref().unwrap_or(""), total)
    }
}

impl<'a> Shown<'a> {
    fn new(selection: &'a Selection) -> Self {
        Self {
            selection,
            newest: None,
            running: BTreeMap::new(),
            ended: BTreeSet::new(),
            begins: None,
            omitted: [0; 2],
            is_old: false,
            is_without_files: false,
        }
    }

    /// Skips all but the last lines of the existing output.
    async fn begin_with_last_lines(&mut self, context: &Context, id: u64, lines: u64) -> Result<(), Failure> {
        let stream = |name, of| output_reader::Stream { job: id, of, name };
        let of = self.selection.attempt();
        let (stdout, attempt) = self.last_lines(context, stream(Name::Stdout, of), lines).await?;
        let of = attempt.unwrap_or(of);
        let (stderr, other) = self.last_lines(context, stream(Name::Stderr, of), lines).await?;
        self.begins = attempt.or(other).map(|of| (of, [stdout, stderr]));
        Ok(())
    }

    async fn last_lines(
        &self,
        context: &Context,
        stream: output_reader::Stream,
        lines: u64,
    ) -> Result<(u64, Option<Attempt>), Failure> {
        match &self.selection.pattern {
            Some(pattern) => output_reader::last_matches(context, stream, lines, pattern).await,
            None => output_reader::last_lines(context, stream, lines).await,
        }
    }

    /// Prints new live output and returns its size in bytes.
    async fn live(&mut self, context: &Context, id: u64) -> Result<u64, Failure> {
        let Some(output) = self.ask(context, id).await? else { return Ok(0) };
        // If this attempt started after the last poll, older attempts may have finished since. Their output must be
        // printed first, and the next poll delivers it.
        match self.newest.filter(|newest| output.of().order(newest).is_eq()) {
            Some(newest) => self.print(context, id, newest, &output).await,
            None => Ok(0),
        }
    }

    /// Fetches all available output of the newest attempt. Returns `None` if the job was deleted.
    async fn ask(&mut self, context: &Context, id: u64) -> Result<Option<Output>, Failure> {
        let path = format!("/v1/jobs/{id}/output");
        let is_refused = |failure: &Failure, code: &str| failure.refusal().is_some_and(|error| error.code == code);
        if !self.is_old {
            match context.read_between(&path, &[("all", "true".to_owned())]).await {
                Err(failure) if is_refused(&failure, "invalid") => self.is_old = true,
                Err(failure) if is_refused(&failure, "not_found") => return Ok(None),
                answer => return answer.map(Some),
            }
        }
        context.read_between(&path, &[]).await.map(Some)
    }

    /// Prints the output of finished attempts that was not printed live.
    async fn ended(&mut self, context: &Context, job: &Job) -> Result<(), Failure> {
        self.newest = running(job);
        let ops = job.ops().iter().enumerate();
        let attempts =
            |(op, value)| job_json::attempts(value).iter().map(move |report| Output::kept(op as u64, report));
        for kept in ops.flat_map(attempts) {
            let of = kept.of();
            if context.output.is_json() || self.ended.contains(&of.lease) {
                continue;
            }
            let asks_leader = kept.is_cut() && self.is_without_files;
            let more = if asks_leader { self.ask(context, job.id()).await? } else { None };
            let output = more.filter(|more| more.complete && more.of().order(&of).is_eq()).unwrap_or(kept);
            self.print(context, job.id(), of, &output).await?;
            self.end(context, of.lease)?;
        }
        Ok(())
    }

    fn is_selected(&self, of: Attempt) -> bool {
        let Selection { op, attempt, .. } = self.selection;
        let is_late_enough = self.begins.is_none_or(|(first, _)| of.order(&first).is_ge());
        is_late_enough && (op.is_none() || *op == of.op) && (attempt.is_none() || *attempt == of.number)
    }

    async fn print(&mut self, context: &Context, id: u64, of: Attempt, output: &Output) -> Result<u64, Failure> {
        if context.output.is_json() || self.ended.contains(&of.lease) || !self.is_selected(of) {
            return Ok(0);
        }
        let begins = self.begins.filter(|(first, _)| first.order(&of).is_eq()).map_or([0; 2], |(_, begins)| begins);
        let selection = self.selection;
        let mut printed = self.running.remove(&of.lease).unwrap_or_else(|| Printed::new(selection, begins));
        let before = printed.bytes();
        for name in Name::BOTH.into_iter().filter(|name| selection.has(*name)) {
            let (window, total) = output.window(name);
            let is_uncounted = output.complete && total.is_none() && of.lease.is_some();
            let may_lack = printed.stream(name).lacks(window, total) || is_uncounted;
            if !self.is_without_files && may_lack {
                let stream = output_reader::Stream { job: id, of, name };
                if read_on(context, &stream, &mut printed, total, output.complete).await? {
                    continue;
                }
                self.is_without_files = true;
            }
            let news = printed.stream(name).new_part(window, total, output.complete);
            printed.put(context, name, news.as_bytes())?;
        }
        let bytes = printed.bytes() - before;
        self.running.insert(of.lease, printed);
        Ok(bytes)
    }

    /// Marks the attempt as complete after its report was printed.
    fn end(&mut self, context: &Context, lease: Option<u64>) -> Result<(), Failure> {
        self.ended.insert(lease);
        let Some(printed) = self.running.remove(&lease) else { return Ok(()) };
        let omitted = printed.end(context)?;
        self.omitted = [self.omitted[0] + omitted[0], self.omitted[1] + omitted[1]];
        Ok(())
    }

    fn tell_of_omissions(&self, context: &Context) {
        for (flag, omitted) in ["stdout", "stderr"].into_iter().zip(self.omitted).filter(|(_, omitted)| *omitted > 0) {
            context.output.note(&format!(
                "{omitted} bytes of the output are missing here; to keep all of it, submit the job with --{flag} FILE"
            ));
        }
    }
}

/// Returns the job's running attempt.
fn running(job: &Job) -> Option<Attempt> {
    let runs = |op: &Value| matches!(op["status"].as_str(), Some("running" | "canceling"));
    let (index, op) = job.ops().iter().enumerate().find(|(_, op)| runs(op))?;
    Some(Attempt { op: Some(index as u64), number: op["attempts"].as_u64(), lease: op["lease"].as_u64() })
}

/// Prints new output from the nodes' files. Returns false if the nodes do not store output files.
async fn read_on(
    context: &Context,
    stream: &output_reader::Stream,
    printed: &mut Printed,
    total: Option<u64>,
    is_complete: bool,
) -> Result<bool, Failure> {
    loop {
        let at = printed.stream(stream.name).bytes;
        let piece = match stream.read(context, Range::From(at)).await {
            // The job has been deleted.
            Err(failure) if failure.refusal().is_some_and(|error| error.code == "not_found") => return Ok(true),
            piece => piece?,
        };
        match piece {
            Piece::Unknown => return Ok(false),
            Piece::Nothing { .. } => return Ok(true),
            Piece::Bytes { begins, .. }
                if begins > at && !is_complete && printed.stream(stream.name).may_be_filled(GAP_PATIENCE) =>
            {
                return Ok(true);
            }
            Piece::Bytes { begins, bytes, absent, .. } => {
                if let Some(members) = absent.filter(|_| begins > at) {
                    output_reader::tell_of_absent(context, stream.job, &members);
                }
                let mark = printed.stream(stream.name).take_bytes(begins, bytes.len() as u64);
                printed.put(context, stream.name, mark.as_bytes())?;
                printed.put(context, stream.name, &bytes)?;
            }
        }
        context.output.check_reader()?;
        if total.is_some_and(|total| printed.stream(stream.name).bytes >= total) {
            return Ok(true);
        }
    }
}

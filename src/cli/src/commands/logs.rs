//! `raftq logs`: prints all or part of a job's output.

use std::collections::VecDeque;

use regex::bytes::{Regex, RegexBuilder};

use super::{
    show::{self, ShowArgs},
    wait,
    watch::{self, LineMatcher, OutputFilter},
};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    parse::units::IdRange,
    requests::{
        job_json::JobJson,
        output_reader::{self, AttemptRef, ByteRange, OutputStream, StreamChunk, StreamName},
    },
};

#[derive(Debug, clap::Args)]
pub struct LogsArgs {
    /// Job IDs or ranges, such as `17 20-29`
    #[arg(required = true, value_name = "ID")]
    ids: Vec<IdRange>,
    /// Keep printing output until the job finishes, like `raftq watch`
    #[arg(long, short)]
    follow: bool,
    /// Print only the last N lines of each stream [default: all lines]
    #[arg(long, short = 'n', value_name = "N")]
    tail: Option<u64>,
    /// Print only the first N lines of each stream [default: all lines]
    #[arg(long, value_name = "N", conflicts_with_all = ["tail", "follow"])]
    head: Option<u64>,
    /// Print only lines that match this regular expression [default: all lines]
    #[arg(long, value_name = "PATTERN", value_parser = parse_pattern, allow_hyphen_values = true)]
    grep: Option<Regex>,
    /// Print the output of this attempt. `raftq show` lists the attempts [default: the latest attempt]
    #[arg(long, value_name = "N")]
    attempt: Option<u64>,
    /// Print the output of this op, counting from 0 [default: the op that ran last]
    #[arg(long, value_name = "N")]
    op: Option<u64>,
    /// Print only the command's standard output
    #[arg(long, conflicts_with = "stderr")]
    stdout: bool,
    /// Print only the command's standard error, on standard output
    #[arg(long)]
    stderr: bool,
}

/// Compiles a pattern. An invalid regular expression is matched literally.
fn parse_pattern(text: &str) -> Result<Regex, String> {
    RegexBuilder::new(text).build().or_else(|_| Regex::new(&regex::escape(text))).map_err(|error| error.to_string())
}

impl LogsArgs {
    /// Selects the full output of these jobs' newest attempts.
    pub fn for_jobs(ids: &[IdRange]) -> Self {
        Self {
            ids: ids.to_vec(),
            follow: false,
            tail: None,
            head: None,
            grep: None,
            attempt: None,
            op: None,
            stdout: false,
            stderr: false,
        }
    }

    fn output_filter(&self) -> OutputFilter {
        let name = match (self.stdout, self.stderr) {
            (true, _) => Some(StreamName::Stdout),
            (_, true) => Some(StreamName::Stderr),
            (false, false) => None,
        };
        OutputFilter { op: self.op, attempt: self.attempt, name, pattern: self.grep.clone(), tail: self.tail }
    }
}

pub async fn run(context: &CliContext, args: LogsArgs) -> CliResult {
    if args.follow {
        return follow(context, args).await;
    }
    let selection = args.output_filter();
    // The JSON object stays compatible with the first release.
    if context.output.is_json() && selection.is_everything() && args.head.is_none() {
        return show::run(context, ShowArgs::for_output(args.ids)).await;
    }
    let mut is_missing = false;
    let ids = || args.ids.iter().flat_map(|ids| ids.iter());
    for id in ids() {
        match print(context, id, &selection, args.head).await {
            Ok(()) => {}
            Err(failure) if failure.rejection().is_some() && ids().nth(1).is_some() => {
                context.output.report_rejection("job", id, &failure.body());
                is_missing = true;
            }
            Err(failure) => return Err(failure),
        }
        context.output.check_stdout_open()?;
    }
    Ok(ExitKind::ok_if(!is_missing))
}

/// `raftq logs -f` and `raftq tail`.
pub async fn follow(context: &CliContext, args: LogsArgs) -> CliResult {
    let mut ids = args.ids.iter().flat_map(|ids| ids.iter());
    match (ids.next(), ids.next()) {
        (Some(id), None) => watch::follow_filtered(context, id, &args.output_filter()).await,
        _ => Err(CliError::usage("one job can be followed at a time; `raftq wait` waits for several")),
    }
}

async fn print(context: &CliContext, id: u64, selection: &OutputFilter, head: Option<u64>) -> Result<(), CliError> {
    let mut stream = OutputStream { job: id, of: selection.attempt(), name: StreamName::Stdout };
    let (mut is_silent, mut absent) = (false, None);
    for name in StreamName::BOTH.into_iter().filter(|name| selection.includes(*name)) {
        stream.name = name;
        // Read both streams from the same attempt, even if a new attempt starts in between.
        let printed = print_stream(context, stream, selection, head, &mut absent).await?;
        let Some((of, end)) = printed else { return Ok(()) };
        stream.of = of;
        is_silent |= end == 0;
    }
    if let Some(members) = absent {
        output_reader::warn_unreachable_members(context, id, &members);
    }
    if is_silent {
        let job: JobJson = context.read(&format!("/v1/jobs/{id}"), &[("fields", "id,ops".to_owned())]).await?;
        wait::report_output_files(context, &job);
    }
    Ok(())
}

/// Returns the attempt that was printed and the final offset, or `None` if the job has nothing more to print. Sets
/// `absent` to the members that may have missing output.
async fn print_stream(
    context: &CliContext,
    mut stream: OutputStream,
    selection: &OutputFilter,
    head: Option<u64>,
    absent: &mut Option<String>,
) -> Result<Option<(AttemptRef, u64)>, CliError> {
    let mut sink = LineSink::new(context, stream.name, selection, head);
    let (mut at, mut attempt) = match selection.tail.filter(|_| selection.pattern.is_none()) {
        Some(lines) => output_reader::find_last_lines(context, stream, lines).await?,
        None => (0, None),
    };
    loop {
        // Pin the attempt, because a new attempt can start between reads.
        stream.of = attempt.unwrap_or(stream.of);
        match stream.read(context, ByteRange::From(at)).await? {
            StreamChunk::Unsupported => {
                let id = stream.job;
                context.output.note(&format!("this version of the cluster keeps only the ends of job {id}'s output"));
                show::run(context, ShowArgs::for_output(vec![IdRange::single(id)])).await?;
                return Ok(None);
            }
            StreamChunk::Empty { of, absent: members, .. } => {
                *absent = members.or(absent.take());
                sink.finish()?;
                return Ok(attempt.or(of).map(|of| (of, at)));
            }
            StreamChunk::Bytes { of: None, .. } => {
                context.output.note(&format!("job {} has not run yet", stream.job));
                return Ok(None);
            }
            StreamChunk::Bytes { begins, bytes, total, of, absent: members } => {
                if begins > at && !(at == 0 && selection.tail.is_some()) {
                    *absent = members.or(absent.take());
                    let line_end = if at == 0 { "" } else { "\n" };
                    sink.put(format!("{line_end}... omitting {} bytes ...\n", begins - at).as_bytes())?;
                    if selection.pattern.is_some() {
                        context.output.note(&format!("{} bytes are not kept, and were not searched", begins - at));
                    }
                }
                sink.put(&bytes)?;
                (at, attempt) = (begins + bytes.len() as u64, of);
                if total.is_some_and(|total| at >= total) || sink.is_done() {
                    sink.finish()?;
                    return Ok(attempt.map(|of| (of, at)));
                }
            }
        }
        context.output.check_stdout_open()?;
    }
}

/// Prints the selected lines of a stream.
struct LineSink<'a> {
    context: &'a CliContext,
    is_error: bool,
    matching: LineMatcher,
    /// The number of lines left to print.
    head: Option<u64>,
    /// The most recent matching lines, which are printed at the end, and their maximum number.
    last: Option<(VecDeque<Vec<u8>>, usize)>,
}

impl<'a> LineSink<'a> {
    fn new(context: &'a CliContext, name: StreamName, selection: &OutputFilter, head: Option<u64>) -> Self {
        let most = selection.tail.filter(|_| selection.pattern.is_some());
        Self {
            context,
            is_error: name == StreamName::Stderr && selection.name.is_none(),
            matching: LineMatcher::new(selection.pattern.clone()),
            head,
            last: most.map(|most| (VecDeque::new(), usize::try_from(most).unwrap_or(usize::MAX))),
        }
    }

    fn is_done(&self) -> bool {
        self.head == Some(0)
    }

    fn put(&mut self, bytes: &[u8]) -> Result<(), CliError> {
        let passed = self.matching.filter(bytes);
        self.take(&passed)
    }

    fn take(&mut self, passed: &[u8]) -> Result<(), CliError> {
        let Some((last, most)) = &mut self.last else {
            let shown = self.head.as_mut().map_or(passed, |left| first_lines(passed, left));
            return self.print(shown);
        };
        for line in passed.split_inclusive(|byte| *byte == b'\n') {
            last.push_back(line.to_vec());
            if last.len() > *most {
                last.pop_front();
            }
        }
        Ok(())
    }

    fn finish(mut self) -> Result<(), CliError> {
        let rest = self.matching.flush();
        self.take(&rest)?;
        match self.last.take() {
            Some((last, _)) => self.print(&Vec::from(last).concat()),
            None => Ok(()),
        }
    }

    fn print(&self, bytes: &[u8]) -> Result<(), CliError> {
        match self.is_error {
            true => self.context.output.raw_stderr(bytes),
            false => self.context.output.command_stdout(bytes)?,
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
            assert_eq!((shown.as_slice(), left), (&b"one\ntwo\n"[..], 0), "{size}");
        }
    }

    #[test]
    fn invalid_regex_is_matched_literally() {
        assert!(parse_pattern("foo(").expect("taken").is_match(b"a foo( b"));
        assert!(parse_pattern("a|b").expect("taken").is_match(b"b"));
    }
}

//! Produces the jobs of a list one at a time: specs or shell commands from a file, or the jobs of an array or
//! a table.

use std::{
    io::{self, BufRead},
    ops::Range,
    slice,
};

use raftq_api::{ErrorBody, JobId, Spec, decode};
use raftq_common::encoding;

use super::{
    array::ArrayIndexes,
    files::FileArgs,
    spec_stream::{RawSpec, SpecStream, SyntaxError},
    table::TableJobs,
};
use crate::{
    error::CliError,
    parse::input::{InputFile, SPEC_BYTES_MAX},
    spec_args::{SpecTemplate, shell_text::check_last_command},
};

/// A job, and the line on which it begins or its index in an array.
pub struct InputJob {
    pub line: u64,
    pub parsed: ParsedJob,
    /// The `inputs` and `outputs` of a spec.
    pub files: FileArgs,
}

pub enum ParsedJob {
    Spec(Box<Spec>),
    /// An invalid spec, which the cluster rejects.
    Invalid(Box<str>, ErrorBody),
}

/// The jobs to submit.
pub enum JobList {
    /// Each job is a spec. `directory` is the default working directory.
    Specs {
        input: InputFile,
        directory: Option<String>,
        is_keyed: bool,
    },
    /// Each line is a command line for the shell.
    Commands {
        input: InputFile,
        template: Box<SpecTemplate>,
    },
    Array {
        indexes: ArrayIndexes,
        template: Box<SpecTemplate>,
    },
    /// The input has been read completely.
    Table {
        input: InputFile,
        jobs: Box<TableJobs>,
    },
}

impl JobList {
    pub fn table(&self) -> Option<&TableJobs> {
        if let Self::Table { jobs, .. } = self { Some(jobs) } else { None }
    }

    /// Returns the job of a line that does not have to be sent.
    pub fn finished_job(&self, position: usize) -> Option<JobId> {
        self.table()?.finished_job(position)
    }

    /// Returns which of the first `count` lines a [`JobReader`] produces.
    pub fn sent_positions(&self, count: usize) -> impl Iterator<Item = usize> {
        (0..count).filter(|position| self.finished_job(*position).is_none())
    }

    pub fn input(&self) -> Option<&InputFile> {
        match self {
            Self::Specs { input, .. } | Self::Commands { input, .. } | Self::Table { input, .. } => Some(input),
            Self::Array { .. } => None,
        }
    }

    pub fn template(&self) -> Option<&SpecTemplate> {
        match self {
            Self::Commands { template, .. } | Self::Array { template, .. } => Some(template),
            Self::Table { jobs, .. } => Some(&jobs.template),
            Self::Specs { .. } => None,
        }
    }

    /// Returns whether the jobs get an index and a group.
    pub fn is_sweep(&self) -> bool {
        matches!(self, Self::Array { .. } | Self::Table { .. })
    }

    /// Returns what [`InputJob::line`] counts, for messages and JSON results.
    pub fn position_name(&self) -> &'static str {
        if matches!(self, Self::Array { .. }) { "index" } else { "line" }
    }
}

pub enum JobReader<'l> {
    Specs(Box<SpecStream>, Option<&'l str>, bool),
    Commands(CommandLineReader, &'l SpecTemplate),
    Array(slice::Iter<'l, u64>, &'l SpecTemplate),
    Table(Range<usize>, &'l TableJobs),
}

impl<'l> JobReader<'l> {
    /// Reads from the beginning of `list`.
    pub fn open(list: &'l JobList) -> Result<Self, CliError> {
        let text = |input: &InputFile| {
            input.text().map_err(|error| CliError::usage(format!("cannot read {}: {error}", input.name())))
        };
        Ok(match list {
            JobList::Specs { input, directory, is_keyed } => Self::Specs(
                Box::new(SpecStream::new(text(input)?, input.document_bytes_max())),
                directory.as_deref(),
                *is_keyed,
            ),
            JobList::Commands { input, template } => Self::Commands(CommandLineReader::new(text(input)?), template),
            JobList::Array { indexes, template } => Self::Array(indexes.0.iter(), template),
            JobList::Table { jobs, .. } => Self::Table(0..jobs.count(), jobs),
        })
    }

    pub fn next(&mut self) -> Result<Option<InputJob>, SyntaxError> {
        let job = |line: u64, spec: Spec| InputJob {
            line,
            parsed: ParsedJob::Spec(Box::new(spec)),
            files: FileArgs::default(),
        };
        Ok(match self {
            Self::Specs(specs, directory, is_keyed) => {
                specs.next()?.map(|found| parse_job(found, *directory, *is_keyed))
            }
            Self::Commands(lines, template) => {
                lines.next()?.map(|(line, command)| job(line, template.with_line(command)))
            }
            Self::Array(indexes, template) => indexes.next().map(|index| job(*index, template.with_index(*index))),
            Self::Table(rows, jobs) => {
                let Some(row) = rows.find(|row| jobs.finished_job(*row).is_none()) else { return Ok(None) };
                let line = jobs.line(row);
                Some(job(line, jobs.spec(row).map_err(|message| SyntaxError { line, message })?))
            }
        })
    }

    /// Like [`Self::next`], but fails at an invalid spec. Returns the job with its line.
    pub fn next_spec(&mut self) -> Result<Option<(u64, Box<Spec>)>, CliError> {
        let invalid = |line: u64, cause: &str| CliError::usage(format!("line {line}: {cause}"));
        let Some(job) = self.next().map_err(|error| invalid(error.line, &error.message))? else { return Ok(None) };
        match job.parsed {
            ParsedJob::Spec(spec) => Ok(Some((job.line, spec))),
            ParsedJob::Invalid(_, fault) => Err(invalid(job.line, &fault.message)),
        }
    }

    /// Returns whether the file itself requests an atomic submission.
    pub fn is_atomic(&self) -> bool {
        matches!(self, Self::Specs(specs, ..) if specs.atomic)
    }

    /// Returns whether the file itself requests skipping jobs whose unique key has succeeded.
    pub fn is_once(&self) -> bool {
        matches!(self, Self::Specs(specs, ..) if specs.once)
    }
}

fn parse_job(found: RawSpec, directory: Option<&str>, is_keyed: bool) -> InputJob {
    let mut files = FileArgs::default();
    let decoded = files.take_from(&found.text, is_keyed).and_then(|text| decode::<Spec>(text.as_bytes()));
    let parsed = match decoded {
        Ok(mut spec) => {
            if let Some(directory) = directory {
                spec.submitted_in(directory);
            }
            spec.environment = spec.environment.take().or_else(|| found.environment.as_deref().cloned());
            spec.on_conflict = spec.on_conflict.or(found.on_conflict);
            ParsedJob::Spec(Box::new(spec))
        }
        Err(refusal) => ParsedJob::Invalid(found.text.into(), refusal.into()),
    };
    InputJob { line: found.line, parsed, files }
}

/// Reads command lines as a shell does: blank lines and comments are skipped, and a trailing `\` continues a line.
pub struct CommandLineReader {
    source: Box<dyn BufRead>,
    line: u64,
    /// Whether the previous line ended with `\r`. Looking ahead for a `\n` instead would block on a stream.
    after_carriage_return: bool,
}

impl CommandLineReader {
    fn new(source: Box<dyn BufRead>) -> Self {
        Self { source, line: 0, after_carriage_return: false }
    }

    fn next(&mut self) -> Result<Option<(u64, String)>, SyntaxError> {
        while let Some(mut command) = self.read(SPEC_BYTES_MAX)? {
            let first = self.line;
            while is_continued(&command) {
                command.pop();
                let Some(more) = self.read(SPEC_BYTES_MAX.saturating_sub(command.len() as u64))? else { break };
                command.push_str(&more);
            }

            let begin = command.trim_start();
            if !begin.is_empty() && !begin.starts_with('#') {
                if has_json_options(&command) {
                    let message =
                        "a tab and JSON options follow the command, as for `wr add`; use flags or --file instead";
                    return Err(SyntaxError { line: first, message: message.to_owned() });
                }
                if only_changes_shell(&command) {
                    let message = "`cd`, `export` or an assignment alone has no effect, because each line runs in its \
                                   own shell; use --cwd or --env, or join it to a command with `&&`";
                    return Err(SyntaxError { line: first, message: message.to_owned() });
                }
                check_last_command(&command).map_err(|cause| SyntaxError { line: first, message: cause.to_owned() })?;
                return Ok(Some((first, command)));
            }
        }
        Ok(None)
    }

    /// Reads a line without its `\n`, `\r\n` or `\r`. Fails as soon as it exceeds `limit` bytes.
    fn read(&mut self, limit: u64) -> Result<Option<String>, SyntaxError> {
        let number = self.line + 1;
        let failed = |message: String| SyntaxError { line: number, message };
        let Some(line) = self.read_bytes(limit).map_err(|error| failed(error.to_string()))? else { return Ok(None) };
        if line.len() as u64 > limit {
            return Err(failed("the command is longer than 1 MiB, the limit of a job; put it in a script".to_owned()));
        }
        self.line += 1;
        encoding::decode_text(&line).map(Some).map_err(failed)
    }

    /// Stops early once the line exceeds `limit` bytes. Returns `None` at the end of the input.
    fn read_bytes(&mut self, limit: u64) -> io::Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        while line.len() as u64 <= limit {
            let buffer = match self.source.fill_buf() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                buffer => buffer?,
            };
            if buffer.is_empty() {
                return Ok((!line.is_empty()).then_some(line));
            }

            // The previous line ended at its CR, so the LF of a CRLF must not count as an empty line.
            let start = usize::from(std::mem::take(&mut self.after_carriage_return) && buffer[0] == b'\n');
            let end = buffer[start..].iter().position(|byte| matches!(byte, b'\n' | b'\r')).map(|at| start + at);
            line.extend_from_slice(&buffer[start..end.unwrap_or(buffer.len())]);
            self.after_carriage_return = end.is_some_and(|end| buffer[end] == b'\r');
            let consumed = end.map_or(buffer.len(), |end| end + 1);
            self.source.consume(consumed);
            if end.is_some() {
                break;
            }
        }
        Ok(Some(line))
    }
}

/// A shell would pass the options to the command as arguments.
fn has_json_options(line: &str) -> bool {
    let object = |text: &str| serde_json::from_str::<serde_json::Map<String, serde_json::Value>>(text).ok();
    line.trim().rsplit_once('\t').and_then(|(_, last)| object(last)).is_some_and(|options| !options.is_empty())
}

/// Whether the line is only `cd`, `export` or assignments. An operator or a substitution could run a command.
fn only_changes_shell(line: &str) -> bool {
    let is_name =
        |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let is_assignment = |word: &str| word.split_once('=').is_some_and(|(name, _)| is_name(name));
    let is_setting =
        matches!(line.split_whitespace().next(), Some("cd" | "export")) || line.split_whitespace().all(is_assignment);
    is_setting && !line.contains([';', '&', '|', '<', '>', '(', '`'])
}

/// Whether the line ends with an odd number of `\`. A comment is never continued.
fn is_continued(line: &str) -> bool {
    let slashes = line.bytes().rev().take_while(|byte| *byte == b'\\').count();
    slashes % 2 == 1 && !line.trim_start().starts_with('#')
}

#[cfg(test)]
mod tests {
    use std::io::{BufReader, Cursor};

    use super::*;

    #[test]
    fn read_endless_command_fails_at_the_limit() {
        let continued = format!("{}\\\n", "x".repeat(1 << 16)).repeat(17);
        let sources: [Box<dyn BufRead>; 2] =
            [Box::new(BufReader::new(io::repeat(0))), Box::new(Cursor::new(continued))];
        for source in sources {
            let mut lines = CommandLineReader::new(source);
            assert!(lines.next().is_err_and(|failed| failed.message.contains("1 MiB")));
        }
    }

    #[test]
    fn read_commands_with_any_line_ending_splits_lines() {
        for capacity in [1, 2, 64] {
            let text = Cursor::new("# comment\recho a\r\necho \\\rb\r\recho c");
            let mut lines = CommandLineReader::new(Box::new(BufReader::with_capacity(capacity, text)));
            let read: Vec<_> = std::iter::from_fn(|| lines.next().expect("valid text")).collect();
            assert_eq!(read, [(2, "echo a".to_owned()), (3, "echo b".to_owned()), (6, "echo c".to_owned())]);
        }
    }

    #[test]
    fn read_command_with_json_options_fails() {
        let text = "post\t'{\"a\": 1}'\nxargs -I{} ls\t{}\nalign a\t{\"memory\": \"1G\"}\n";
        let mut lines = CommandLineReader::new(Box::new(Cursor::new(text)));
        assert!(lines.next().is_ok());
        assert!(lines.next().is_ok());
        assert_eq!(lines.next().map_err(|failed| failed.line), Err(3));
    }

    #[test]
    fn read_line_that_only_changes_its_shell_fails() {
        let read = |text: &'static str| CommandLineReader::new(Box::new(Cursor::new(text))).next();
        for text in ["cd sub", "  export X=1", "X=1 Y=$HOME/y"] {
            assert!(read(text).is_err_and(|failed| failed.message.contains("own shell")), "{text}");
        }
        for text in ["cd sub && make", "export X=1; make", "X=1 make Y=2", "X=$(make)", "cdo info", "./lr=1/run"] {
            assert!(read(text).is_ok(), "{text}");
        }
    }

    #[test]
    fn command_lines_are_parsed_with_shell_rules() {
        let text = "\u{feff}sort a\r\n\n# sort b\n  sort c | uniq \\\n  -c\n# no \\\necho '\\\\'\\\\\n";
        let mut lines = CommandLineReader::new(Box::new(Cursor::new(text)));

        let mut read = Vec::new();
        while let Some((line, command)) = lines.next().expect("all is text") {
            read.push(format!("{line}:{command}"));
        }

        assert_eq!(read, ["1:sort a", "4:  sort c | uniq   -c", "7:echo '\\\\'\\\\"]);

        let mut latin = CommandLineReader::new(Box::new(Cursor::new(b"ls\ncat caf\xe9\n")));
        assert!(latin.next().is_ok());
        assert_eq!(latin.next().map_err(|failed| failed.line), Err(2));
    }
}

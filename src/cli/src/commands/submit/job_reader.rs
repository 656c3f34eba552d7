//! Reads jobs from a file, either as specs or as shell commands that share the submission's flags.

use std::{
    collections::BTreeMap,
    io::{BufRead, Read},
};

use raftq_api::{ErrorBody, Spec, decode};
use raftq_common::encoding;

use super::{
    json_splitter::{JsonSplitter, RawSpec, SyntaxError},
    spec_args::SpecTemplate,
};
use crate::{
    error::CliError,
    parse::input::{InputFile, SPEC_BYTES_MAX},
};

/// A job, and the line on which it begins.
pub struct InputJob {
    pub line: u64,
    pub what: ParsedJob,
}

pub enum ParsedJob {
    Spec(Box<Spec>),
    /// An invalid spec, which the cluster rejects.
    Invalid(Box<str>, ErrorBody),
}

/// How a file describes its jobs.
pub enum InputFormat {
    /// Each job is a spec. `directory` is the default working directory.
    Specs { directory: Option<String> },
    /// Each line is a command line for the shell.
    Commands(Box<SpecTemplate>),
}

pub struct JobReader<'f> {
    form: &'f InputFormat,
    source: JobSource,
}

enum JobSource {
    Specs(Box<JsonSplitter>),
    Lines(CommandLineReader),
}

impl<'f> JobReader<'f> {
    /// Reads from the beginning of `input`.
    pub fn open(input: &InputFile, form: &'f InputFormat) -> Result<Self, CliError> {
        let text =
            input.text().map_err(|error| CliError::usage(format!("{} cannot be read: {error}", input.name())))?;
        let source = match form {
            InputFormat::Specs { .. } => {
                JobSource::Specs(Box::new(JsonSplitter::new(text, input.document_bytes_max())))
            }
            InputFormat::Commands(_) => JobSource::Lines(CommandLineReader { source: text, line: 0 }),
        };
        Ok(Self { form, source })
    }

    pub fn next(&mut self) -> Result<Option<InputJob>, SyntaxError> {
        match (&mut self.source, self.form) {
            (JobSource::Specs(specs), InputFormat::Specs { directory }) => {
                Ok(specs.next()?.map(|found| parse_job(found, directory.as_deref())))
            }
            (JobSource::Lines(lines), InputFormat::Commands(template)) => {
                let command = lines.next()?;
                Ok(command.map(|(line, command)| InputJob {
                    line,
                    what: ParsedJob::Spec(Box::new(template.with_line(command))),
                }))
            }
            _ => unreachable!("the source was chosen by the form"),
        }
    }

    /// Returns whether the file itself requests an atomic submission.
    pub fn is_atomic(&self) -> bool {
        matches!(&self.source, JobSource::Specs(specs) if specs.atomic)
    }

    /// Returns whether the file itself requests skipping jobs whose unique key has succeeded.
    pub fn is_once(&self) -> bool {
        matches!(&self.source, JobSource::Specs(specs) if specs.once)
    }

    /// The environment that all of its jobs inherit.
    pub fn environment(&self) -> Option<&BTreeMap<String, String>> {
        match self.form {
            InputFormat::Commands(template) => template.environment.as_ref(),
            InputFormat::Specs { .. } => None,
        }
    }
}

fn parse_job(found: RawSpec, directory: Option<&str>) -> InputJob {
    let what = match decode::<Spec>(found.text.as_bytes()) {
        Ok(mut spec) => {
            if let Some(directory) = directory {
                spec.submitted_in(directory);
            }
            spec.environment = spec.environment.take().or_else(|| found.environment.as_deref().cloned());
            ParsedJob::Spec(Box::new(spec))
        }
        Err(refusal) => ParsedJob::Invalid(found.text.into(), refusal.into()),
    };
    InputJob { line: found.line, what }
}

/// Reads command lines as a shell does: blank lines and comments are skipped, and a trailing `\` continues a line.
struct CommandLineReader {
    source: Box<dyn BufRead>,
    line: u64,
}

impl CommandLineReader {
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
                return Ok(Some((first, command)));
            }
        }
        Ok(None)
    }

    /// Reads a line without its `\n` or `\r\n`. Fails as soon as it exceeds `limit` bytes.
    fn read(&mut self, limit: u64) -> Result<Option<String>, SyntaxError> {
        let mut line = Vec::new();
        let failed = |what: String| SyntaxError { line: self.line + 1, what };
        let read = (&mut self.source).take(limit + 1).read_until(b'\n', &mut line);
        if read.map_err(|error| failed(error.to_string()))? == 0 {
            return Ok(None);
        }
        if line.len() as u64 > limit {
            return Err(failed("the command is longer than 1 MiB, the limit of a job; put it in a script".to_owned()));
        }
        if let Some(fault) = encoding::utf8_error_message(&line) {
            return Err(failed(fault));
        }
        self.line += 1;
        let line = String::from_utf8_lossy(&line);
        Ok(Some(line.trim_start_matches('\u{feff}').trim_end_matches(['\n', '\r']).to_owned()))
    }
}

/// Whether the line ends with an odd number of `\`. A comment is never continued.
fn is_continued(line: &str) -> bool {
    let slashes = line.bytes().rev().take_while(|byte| *byte == b'\\').count();
    slashes % 2 == 1 && !line.trim_start().starts_with('#')
}

#[cfg(test)]
mod tests {
    use std::io::{self, BufReader, Cursor};

    use super::*;

    #[test]
    fn read_endless_command_fails_at_the_limit() {
        let continued = format!("{}\\\n", "x".repeat(1 << 16)).repeat(17);
        let sources: [Box<dyn BufRead>; 2] =
            [Box::new(BufReader::new(io::repeat(0))), Box::new(Cursor::new(continued))];
        for source in sources {
            let mut lines = CommandLineReader { source, line: 0 };
            assert!(lines.next().is_err_and(|failed| failed.what.contains("1 MiB")));
        }
    }

    #[test]
    fn command_lines_are_parsed_with_shell_rules() {
        let text = "\u{feff}sort a\r\n\n# sort b\n  sort c | uniq \\\n  -c\n# no \\\necho '\\\\'\\\\\n";
        let mut lines = CommandLineReader { source: Box::new(Cursor::new(text)), line: 0 };
        let mut read = Vec::new();
        while let Some((line, command)) = lines.next().expect("all is text") {
            read.push(format!("{line}:{command}"));
        }
        assert_eq!(read, ["1:sort a", "4:  sort c | uniq   -c", "7:echo '\\\\'\\\\"]);
        let mut latin = CommandLineReader { source: Box::new(Cursor::new(b"ls\ncat caf\xe9\n")), line: 0 };
        assert!(latin.next().is_ok());
        assert_eq!(latin.next().map_err(|failed| failed.line), Err(2));
    }
}

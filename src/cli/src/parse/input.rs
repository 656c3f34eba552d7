//! Opens the files that command-line options specify.
//!
//! Each path is opened only once, because `<(...)`, a FIFO or /dev/stdin delivers its bytes to a single reader. A
//! regular file can be reread from the position at which it was passed in.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Seek, SeekFrom},
    os::fd::AsFd,
    path::Path,
};

use encoding_rs_io::DecodeReaderBytesBuilder;
use raftq_api::JOB_BYTES_MAX;
use raftq_common::{encoding, home, small_file};

use crate::error::CliError;

/// The size limit of a job's spec.
pub const SPEC_BYTES_MAX: u64 = JOB_BYTES_MAX as u64;
/// The size limit of a spec as JSON text, where an escaped byte takes up to six bytes.
pub const SPEC_TEXT_BYTES_MAX: u64 = 8 * SPEC_BYTES_MAX;
/// Size limits for a multi-spec document that must fit in memory. A stream has a lower limit because it can be endless.
const FILE_DOCUMENT_BYTES_MAX: u64 = 1 << 30;
const STREAM_DOCUMENT_BYTES_MAX: u64 = 256 << 20;

#[derive(Debug)]
pub struct InputFile {
    name: String,
    file: File,
    /// The position at which the input begins. `None` for a stream.
    start: Option<u64>,
    is_stdin: bool,
}

impl InputFile {
    /// Opens a file; `-` is standard input. Also expands `~`, because shells don't do that in `--file=~/jobs` and
    /// `@~/body`.
    pub fn open(path: &Path) -> Result<Self, CliError> {
        let path = &home::expand(path).map_err(|error| CliError::usage(error.to_string()))?;
        let is_stdin = path == Path::new("-");
        let name = if is_stdin { "standard input".into() } else { path.display().to_string() };
        let unreadable = |error: io::Error| CliError::usage(format!("cannot read {name}: {error}"));
        let mut file = open(path).map_err(unreadable)?;
        let kind = file.metadata().map_err(unreadable)?.file_type();
        if kind.is_dir() {
            return Err(CliError::usage(format!("cannot read {name}: it is a directory; specify a file")));
        }
        let start = if kind.is_file() { file.stream_position().ok() } else { None };
        Ok(Self { name, file, start, is_stdin })
    }

    /// The name for messages.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether the input can be read only once.
    pub fn is_stream(&self) -> bool {
        self.start.is_none()
    }

    /// Whether the input is a regular file that the user has named, as opposed to `-` or a pipe.
    pub fn is_named_file(&self) -> bool {
        !self.is_stdin && !self.is_stream()
    }

    /// The number of bytes to read, if it is known.
    pub fn length(&self) -> Option<u64> {
        Some(self.file.metadata().ok()?.len().saturating_sub(self.start?))
    }

    /// The open file, from its beginning. For a stream, from the first byte that was not read yet.
    pub fn reader(&self) -> io::Result<File> {
        let mut file = self.file.try_clone()?;
        if let Some(start) = self.start {
            file.seek(SeekFrom::Start(start))?;
        }
        Ok(file)
    }

    /// Makes the input readable more than once. A stream is copied to a file that disappears when it is closed.
    pub fn make_rereadable(self) -> Result<Self, CliError> {
        if !self.is_stream() {
            return Ok(self);
        }
        let directory = std::env::temp_dir();
        let copied = spool(self.reader()?, &directory).map_err(|error| {
            CliError::usage(format!(
                "cannot copy {} into {}: {error}; set TMPDIR to use another directory",
                self.name,
                directory.display()
            ))
        })?;
        Ok(Self { file: copied, start: Some(0), ..self })
    }

    /// Returns the content as UTF-8, converting from UTF-16 if necessary.
    pub fn text(&self) -> io::Result<Box<dyn BufRead>> {
        // Invalid UTF-8 passes through, so that the reader reports it with its line instead of replacing it.
        let decoder = DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(self.reader()?);
        Ok(Box::new(BufReader::with_capacity(1 << 18, decoder)))
    }

    /// Returns the maximum number of bytes of this input to hold in memory.
    pub fn document_bytes_max(&self) -> u64 {
        if self.is_stream() { STREAM_DOCUMENT_BYTES_MAX } else { FILE_DOCUMENT_BYTES_MAX }
    }

    /// Reads the entire input as the value of a job field. Fails as soon as the input exceeds `limit` bytes.
    pub fn read_job_field(&self, limit: u64) -> Result<Vec<u8>, String> {
        self.reader().and_then(|file| small_file::read_at_most(file, limit)).map_err(|error| {
            let hint = match error.kind() {
                io::ErrorKind::FileTooLarge => "; a job is limited to 1 MiB, so pass the path of the data instead",
                _ => "",
            };
            format!("cannot read {}: {error}{hint}", self.name)
        })
    }
}

fn spool(mut stream: File, directory: &Path) -> io::Result<File> {
    let mut file = tempfile::tempfile_in(directory)?;
    io::copy(&mut stream, &mut file)?;
    Ok(file)
}

fn open(path: &Path) -> io::Result<File> {
    // Some parent processes pass a socket as standard input, and a socket cannot be opened by path.
    match path.to_str() {
        Some("-" | "/dev/stdin" | "/dev/fd/0" | "/proc/self/fd/0") => {
            Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
        }
        _ => File::open(path),
    }
}

/// Opens the file in an option value: `@FILE` is a file and `@-` is standard input.
pub fn open_value(path: &str) -> Result<InputFile, String> {
    match path {
        "" => Err("invalid value '@': expected a file name after `@`, or `@-` for standard input".to_owned()),
        _ => InputFile::open(Path::new(path)).map_err(|failure| failure.to_string()),
    }
}

/// Reads the file in an option value as text.
pub fn read_text(path: &str) -> Result<String, String> {
    let bytes = open_value(path)?.read_job_field(SPEC_TEXT_BYTES_MAX)?;
    encoding::decode_text(&bytes).map_err(|fault| format!("{path}: {fault}"))
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        io::{Read, Write},
    };

    use super::*;

    fn read(input: &InputFile) -> String {
        let mut text = String::new();
        input.text().and_then(|mut reader| reader.read_to_string(&mut text)).unwrap();
        text
    }

    #[test]
    fn file_can_be_reread_but_stream_cannot() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("jobs");
        fs::write(&path, "one\ntwo\n").unwrap();
        let file = InputFile::open(&path).expect("the file exists");
        assert!(!file.is_stream());
        assert_eq!(file.length(), Some(8));
        assert_eq!(&*read(&file), "one\ntwo\n");
        assert_eq!(&*read(&file), "one\ntwo\n", "a file can be read again");

        let (read_end, mut write_end) = std::io::pipe().unwrap();
        write_end.write_all(b"one\n").expect("it has room");
        drop(write_end);
        let path = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&read_end));
        let stream = InputFile::open(Path::new(&path)).expect("the file exists");
        assert!(stream.is_stream());
        assert_eq!(stream.length(), None);
        assert_eq!(&*read(&stream), "one\n");
        assert_eq!(&*read(&stream), "");
    }

    #[test]
    fn read_endless_value_fails_at_the_limit() {
        let body = open_value("/dev/zero").and_then(|input| input.read_job_field(SPEC_BYTES_MAX));
        assert!(body.is_err_and(|error| error.contains("larger than 1 MiB")));
        assert!(read_text("/dev/zero").is_err_and(|error| error.contains("limited to 1 MiB")));
    }

    #[test]
    fn text_is_decoded_in_its_saved_encoding() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("args");
        for (bytes, text) in [
            (&b"{}"[..], Ok("{}")),
            (b"\xef\xbb\xbf{}", Ok("{}")),
            (b"\xff\xfe{\0}\0", Ok("{}")),
            (b"caf\xe9", Err("0xe9")),
        ] {
            fs::write(&path, bytes).unwrap();
            match (read_text(path.to_str().unwrap()), text) {
                (Ok(read), Ok(text)) => assert_eq!(read, text),
                (Err(fault), Err(part)) => assert!(fault.contains(part), "{fault}"),
                (read, _) => panic!("{bytes:x?}: {read:?}"),
            }
        }
        assert!(InputFile::open(directory.path()).is_err_and(|failure| failure.to_string().contains("is a directory")));
    }
}

//! Resolves and opens a job's paths, and explains why a path is unusable.
//!
//! Every function that accesses a path can block indefinitely. Call those functions only from the forked
//! [child](super::child), never from the supervisor's loop.

use std::{
    fs::{File, Metadata},
    io,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
};

use nix::unistd::{AccessFlags, access};
use raftq_api::spec::exec_args::is_shell_builtin;

use super::{
    super::protocol::{CStringArray, ExitKind, StartRequest, failure_reason::FailureReason},
    shebang_errors,
};

impl StartRequest {
    /// The value for `PWD`, unless the job sets that variable. Without `PWD`, the command's shell and a `raftq submit`
    /// in it would see the target of a symbolic link instead of the job's path. Accesses no path.
    pub fn missing_pwd(&self) -> Option<&str> {
        let is_set = self.env.iter().any(|variable| variable.starts_with("PWD="));
        self.cwd.to_str().filter(|directory| directory.starts_with('/') && !is_set)
    }

    /// The paths at which `execvp` would look for the program. Accesses no path.
    pub fn program_candidates(&self) -> Vec<PathBuf> {
        match self.argv.first() {
            "" => Vec::new(),
            name if name.contains('/') => vec![name.into()],
            name => self.path.split(':').map(|directory| self.cwd.join(directory).join(name)).collect(),
        }
    }
}

fn start_rejection(reason: FailureReason, error: String) -> ExitKind {
    ExitKind::Refused { reason, error }
}

pub fn check_cwd(cwd: &Path) -> Result<(), ExitKind> {
    let missing = |error: String| start_rejection(FailureReason::CwdMissing, format!("cwd {}: {error}", cwd.display()));
    let metadata = cwd.metadata().map_err(|error| missing(error.to_string()))?;
    if !metadata.is_dir() {
        return Err(missing("not a directory".into()));
    }
    access(cwd, AccessFlags::X_OK).map_err(|error| missing(error.desc().into()))
}

/// Opens the file relative to the command's directory, as `<file` in a shell does.
pub fn open_stdin(start: &StartRequest) -> Result<Option<File>, ExitKind> {
    let Some(file) = &start.stdin_file else { return Ok(None) };
    let path = start.cwd.join(file);
    let refuse =
        |error: String| start_rejection(FailureReason::EnvInvalid, format!("stdin_file {}: {error}", path.display()));
    // A FIFO without a writer would occupy the job's slot forever.
    if path.metadata().map_err(|error| refuse(error.to_string()))?.is_file() {
        File::open(&path).map(Some).map_err(|error| refuse(error.to_string()))
    } else {
        Err(refuse("not a regular file".into()))
    }
}

/// Opens the files for standard output and standard error, and creates their directories. They are opened for
/// appending, because another attempt or another job may have written to a log. A declared output is data, and
/// starts empty.
pub fn open_outputs(start: &StartRequest) -> Result<[Option<File>; 2], ExitKind> {
    let open = |field: &str, file: &Option<PathBuf>, empties: bool| {
        let Some(file) = file else { return Ok(None) };
        let path = start.cwd.join(file);
        let refuse =
            |error: String| start_rejection(FailureReason::EnvInvalid, format!("{field} {}: {error}", path.display()));
        // A FIFO without a reader would occupy the job's slot forever.
        if path.metadata().is_ok_and(|metadata| metadata.file_type().is_fifo() && !is_own_output(&metadata)) {
            return Err(refuse("expected a file, but found a pipe".into()));
        }
        if let Some(directory) = path.parent().filter(|directory| !directory.exists()) {
            std::fs::create_dir_all(directory).map_err(|error| refuse(error.to_string()))?;
        }
        let is_declared = |file: &Metadata| start.declared_outputs.iter().any(|output| is_file_at(file, output));
        if path.metadata().is_ok_and(|file| file.is_file() && (empties || is_declared(&file))) {
            File::create(&path).map_err(|error| refuse(error.to_string()))?;
        }
        File::options().append(true).create(true).open(&path).map(Some).map_err(|error| refuse(error.to_string()))
    };
    let stdout = open("stdout_file", &start.stdout_file, start.empties_stdout_file)?;
    Ok([stdout, open("stderr_file", &start.stderr_file, false)?])
}

/// Whether this is one of the command's own output pipes, which the supervisor reads.
fn is_own_output(file: &Metadata) -> bool {
    ["/proc/self/fd/1", "/proc/self/fd/2"].into_iter().any(|stream| is_file_at(file, stream))
}

fn is_file_at(file: &Metadata, path: &str) -> bool {
    Path::new(path).metadata().is_ok_and(|other| (other.dev(), other.ino()) == (file.dev(), file.ino()))
}

/// Finds the program as `execvp` does, relative to the command's directory. A name with a slash is not looked up in
/// PATH.
pub fn find_program(start: &StartRequest) -> Result<PathBuf, ExitKind> {
    let name = start.argv.first();
    if name.contains('/') {
        return Ok(PathBuf::from(name));
    }
    let mut existing = start.program_candidates().into_iter().filter(|path| path.is_file()).peekable();
    let first = existing.peek().cloned();
    match (existing.find(|path| access(path, AccessFlags::X_OK).is_ok()), first) {
        (Some(path), _) => Ok(path),
        (None, Some(path)) => {
            Err(start_rejection(FailureReason::NotExecutable, format!("{}: not executable", path.display())))
        }
        (None, None) => Err(start_rejection(
            FailureReason::NotFound,
            format!("{name}: {}not found in {}", shell_syntax_hint(name), start.path),
        )),
    }
}

/// A hint for names that only a shell understands.
fn shell_syntax_hint(name: &str) -> &'static str {
    if is_shell_builtin(name) || name.contains(char::is_whitespace) {
        "this looks like a shell command (use submit --shell, or `shell` in a spec); "
    } else {
        ""
    }
}

/// Returns `None` if the job is not at fault, for example if the machine is out of memory.
pub fn explain_exec_error(start: &StartRequest, program: &Path, error: &io::Error) -> Option<ExitKind> {
    let interpreter = || shebang_errors::describe_interpreter_error(&start.cwd.join(program));
    let cause = match error.raw_os_error() {
        Some(libc::ENOENT | libc::EACCES | libc::ENOEXEC) => interpreter(),
        Some(libc::E2BIG) => Some(describe_oversized_string(start)),
        _ => None,
    };
    let text = format!("{}: {}", program.display(), cause.unwrap_or_else(|| error.to_string()));
    let reason = match error.raw_os_error()? {
        libc::ENOENT | libc::ENOTDIR | libc::ELOOP | libc::ENAMETOOLONG => FailureReason::NotFound,
        libc::EACCES | libc::EPERM | libc::ENOEXEC | libc::EISDIR | libc::ELIBBAD => FailureReason::NotExecutable,
        libc::E2BIG | libc::EINVAL => FailureReason::EnvInvalid,
        _ => return None,
    };
    Some(start_rejection(reason, text))
}

/// Describes the longest argument or variable of a command that exceeds the kernel's size limit.
fn describe_oversized_string(start: &StartRequest) -> String {
    let longest = |texts: &CStringArray| texts.iter().max_by_key(|text| text.len()).unwrap_or_default().to_owned();
    let argument = longest(&start.argv);
    let variable = longest(&start.env);

    let (subject, bytes) = if argument.len() > variable.len() {
        ("an argument".to_owned(), argument.len())
    } else {
        (format!("variable {}", variable.split('=').next().unwrap_or_default()), variable.len())
    };
    format!(
        "the arguments and variables are too long for Linux, which allows less than 128 KiB for each and a few MiB for all; the longest is {subject}, {bytes} bytes"
    )
}

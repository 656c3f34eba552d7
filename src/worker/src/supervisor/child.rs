//! Turns a forked child of the supervisor into a command. Everything here except [`ChildSettings::new`] runs in the
//! child, where blocking delays no other job.
//!
//! The child first releases the supervisor's descriptors and becomes killable. It then switches to the command's user,
//! if there is one, and only then touches the job's paths, so that the kernel checks that user's permissions.

use std::{
    ffi::{CStr, CString, c_int, c_uint},
    fs::{self, File},
    io,
    os::{
        fd::{AsRawFd, OwnedFd, RawFd},
        unix::ffi::OsStrExt,
    },
    path::Path,
};

use nix::{
    sys::{
        prctl,
        resource::{Resource, getrlimit},
        signal::{SigSet, SigmaskHow, sigprocmask},
    },
    unistd::{chdir, dup2_stderr, dup2_stdin, dup2_stdout},
};

use super::{
    super::{
        protocol::{CStringArray, ExitKind, StartRequest, failure_reason::FailureReason},
        runner::scratch,
        sys::inherited_signals,
    },
    env_file, paths, run_as, shebang_errors,
    spawn::start_failed,
    start_status::StartEvent,
};

/// How much higher the nice value of commands is than the node's.
const NICE: i32 = 5;
/// The lowest descriptor that is not a standard stream.
pub const FIRST_EXTRA_DESCRIPTOR: RawFd = 3;
/// Distinguishes a stuck start from the supervisor in `ps`.
pub const STARTING_NAME: &CStr = c"raftq-starting";

/// The settings that all commands share.
pub struct ChildSettings {
    pub dev_null: OwnedFd,
    pub nice: i32,
    /// The signals that the supervisor ignores. `execve` resets handlers, but ignored signals would stay ignored.
    pub ignored_signals: Vec<c_int>,
    /// Lower than the supervisor's own limit.
    pub open_files: libc::rlimit,
}

/// The write ends of a child's pipes.
pub struct ChildPipes {
    pub stdout: OwnedFd,
    pub stderr: OwnedFd,
    pub status: File,
}

/// Exits the child if it panics, so that it cannot unwind into its copy of the supervisor's loop.
struct ExitOnUnwind;

impl ChildSettings {
    /// Call this after the supervisor has set up its signals.
    pub fn new(dev_null: OwnedFd, open_files: u64) -> Self {
        // SAFETY: no memory is passed.
        let own_nice = unsafe { libc::getpriority(libc::PRIO_PROCESS, 0) };
        let hard = getrlimit(Resource::RLIMIT_NOFILE).map_or(open_files, |(_, hard)| hard);
        let open_files = libc::rlimit { rlim_cur: open_files.min(hard), rlim_max: hard };
        Self { dev_null, nice: own_nice + NICE, ignored_signals: inherited_signals::ignored(), open_files }
    }
}

impl Drop for ExitOnUnwind {
    fn drop(&mut self) {
        exit();
    }
}

/// Executes the command, or reports why that is impossible and exits. Call this only in a newly forked child.
pub fn run(settings: &ChildSettings, start: &mut StartRequest, pipes: &ChildPipes) -> ! {
    let _exit_on_unwind = ExitOnUnwind;
    let failure = match prepare(settings, start, pipes) {
        Ok(()) => execute(start),
        Err(failure) => failure,
    };
    StartEvent::Failed(failure).send(&pipes.status);
    exit()
}

fn exit() -> ! {
    // SAFETY: ends the process without running destructors or exit handlers.
    unsafe { libc::_exit(127) }
}

fn prepare(settings: &ChildSettings, start: &mut StartRequest, pipes: &ChildPipes) -> Result<(), ExitKind> {
    detach(settings, pipes).map_err(start_failed)?;
    if let Some(account) = &start.account {
        run_as::switch_to(account).map_err(|(step, error)| step_failed(start, step, error))?;
    }

    // From here on, the kernel checks each path against the permissions of the command's user.
    if let Some(directory) = start.missing_pwd().map(str::to_owned) {
        start.env.push(&["PWD=", &directory]);
    }
    paths::check_cwd(&start.cwd)?;
    chdir(&start.cwd).map_err(|error| step_failed(start, "chdir", error))?;
    check_scratch(start).map_err(|error| {
        let cause = format!("{}: {error}; set another scratch_dir", start.scratch.display());
        step_failed(start, "scratch directory", cause)
    })?;

    env_file::read(start)?;
    redirect(start)
}

/// Replaces the state inherited from the supervisor with that of a command. Nothing here can block.
fn detach(settings: &ChildSettings, pipes: &ChildPipes) -> io::Result<()> {
    // The supervisor keeps 0 to 2 open, so no source is overwritten by an earlier copy.
    dup2_stdin(&settings.dev_null)?;
    dup2_stdout(&pipes.stdout)?;
    dup2_stderr(&pipes.stderr)?;
    close_all_except(pipes.status.as_raw_fd())?;

    // SAFETY: these calls only read the limit. None can fail: the child is not a session leader, and the priority and
    // the limit only decrease.
    unsafe {
        libc::setpgid(0, 0);
        libc::setpriority(libc::PRIO_PROCESS, 0, settings.nice);
        libc::setrlimit(libc::RLIMIT_NOFILE, &raw const settings.open_files);
    }
    _ = prctl::set_name(STARTING_NAME);

    // Ignored and blocked signals survive `execve`, so the command would otherwise never see TERM.
    for signal in &settings.ignored_signals {
        // SAFETY: this process has no handlers for ignored signals.
        unsafe { inherited_signals::set_default_action(*signal) };
    }
    Ok(sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::empty()), None)?)
}

/// Closes every descriptor except the standard streams and `keep`. Close-on-exec is not enough: a stuck child would
/// hold the node's socket and other jobs' pipes open, and a child of another user would expose them to that user.
fn close_all_except(keep: RawFd) -> io::Result<()> {
    let close_range = |first: RawFd, last: RawFd| {
        // SAFETY: the child never uses or drops the owners of these descriptors again.
        first > last || unsafe { libc::syscall(libc::SYS_close_range, first as c_uint, last as c_uint, 0) } == 0
    };
    if close_range(FIRST_EXTRA_DESCRIPTOR, keep - 1) && close_range(keep + 1, RawFd::MAX) {
        return Ok(());
    }

    // Kernels before 5.9 lack `close_range`, and some container runtimes block it.
    let entries = fs::read_dir("/proc/self/fd")?.flatten();
    let open: Vec<RawFd> = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    for descriptor in open {
        if descriptor >= FIRST_EXTRA_DESCRIPTOR && descriptor != keep {
            // SAFETY: as above. The listing's own descriptor is already closed, and closing it again only fails.
            unsafe { libc::close(descriptor) };
        }
    }
    Ok(())
}

fn check_scratch(start: &StartRequest) -> io::Result<()> {
    match start.account {
        // A parent directory may be inaccessible to this user.
        Some(_) => start.scratch.read_dir().map(drop),
        None => scratch::ensure_directory(&start.scratch),
    }
}

fn redirect(start: &StartRequest) -> Result<(), ExitKind> {
    let stdin = paths::open_stdin(start)?;
    let [stdout, stderr] = paths::open_outputs(start)?;
    stdin.map_or(Ok(()), dup2_stdin).map_err(start_failed)?;
    stdout.map_or(Ok(()), dup2_stdout).map_err(start_failed)?;
    stderr.map_or(Ok(()), dup2_stderr).map_err(start_failed)
}

/// Returns only on failure. Like `execvp`, uses `sh` to run a text file that has no `#!` line.
fn execute(start: &StartRequest) -> ExitKind {
    let program = match paths::find_program(start) {
        Ok(program) => program,
        Err(failure) => return failure,
    };

    let mut error = execve(&program, &start.argv, &start.env);
    if error.raw_os_error() == Some(libc::ENOEXEC)
        && let Some(argv) = shebang_errors::argv_for_sh(start, &program)
    {
        error = execve(Path::new(shebang_errors::SH), &argv, &start.env);
    }

    paths::explain_exec_error(start, &program, &error).unwrap_or_else(|| step_failed(start, "execve", error))
}

/// Returns only on failure.
fn execve(program: &Path, argv: &CStringArray, env: &CStringArray) -> io::Error {
    let Ok(program) = CString::new(program.as_os_str().as_bytes()) else {
        return io::Error::from_raw_os_error(libc::EINVAL);
    };

    let argv = argv.pointers();
    let env = env.pointers();
    // SAFETY: the strings and both tables are null-terminated and outlive the call.
    unsafe { libc::execve(program.as_ptr(), argv.as_ptr(), env.as_ptr()) };
    io::Error::last_os_error()
}

fn step_failed(start: &StartRequest, step: &str, error: impl std::fmt::Display) -> ExitKind {
    let user = start.account.as_ref().map_or_default(|account| format!(" as user {}", account.name));
    ExitKind::Refused {
        reason: FailureReason::StartFailed,
        error: format!("cannot start a process{user}: {step}: {error}"),
    }
}

//! The process that owns the commands. The supervisor starts commands at the node's request, and ensures that no
//! process of a command outlives the node's permit to run it. The supervisor has one thread, one epoll loop, no async
//! runtime and no log. It leaves the loop only when no process tree remains.
//!
//! The permit expires when the socket to the node closes (the node is dead), or when the last deadline from the node
//! passes (the node is stopped, or is no longer the leader). The deadline is an absolute time on a clock that both
//! processes read, so messages that waited in the socket while both were frozen cannot extend the permit.
//!
//! ```text
//!   Start ──► running ──main process ends──► only leftovers? ──none──► Ended
//!                │                              │ some: TERM, grace    ▲
//!                │ Stop, timeout, RAM, deadline ▼                      │ last child reaped
//!                └──────────► TERM ──grace──► KILL, again and again ───┘
//! ```
//!
//! A job whose leftovers include a filter still counts as running (`leftovers.rs`).
//!
//! **The loop never touches a job's paths and never waits for `execve`,** because either can block indefinitely. The
//! loop only creates a child, which does the rest and is the job's main process from the start.
//!
//! **Which job does a process belong to?** The supervisor is a child subreaper, so it inherits the processes that
//! commands orphan. Every child that is not a command is an orphan of some job. The supervisor identifies that job from
//! an earlier scan of the tree, the process group, the marker in the environment, or a user who has only this job. It
//! kills a process that matches none of these. A child remains a child until the supervisor reaps it, so "no child
//! belongs to this job" is exact, and costs one small read of /proc. The supervisor scans whole trees only to measure
//! jobs older than 100 ms and to send signals.

mod child;
mod command;
mod control_socket;
mod credential_mask;
mod direct;
mod env_file;
mod event_loop;
pub(crate) mod exit_proof;
mod leftovers;
mod monitor;
mod output_socket;
mod paths;
mod poller;
mod reap;
mod run_as;
mod shebang_errors;
mod spawn;
mod start_status;

use std::{
    ffi::OsString,
    fs,
    io::{self, Write},
    os::{
        fd::{AsFd, FromRawFd, OwnedFd},
        unix::net::UnixStream,
    },
    path::PathBuf,
};

use nix::{
    fcntl::{FcntlArg, fcntl},
    sys::{
        prctl,
        resource::{Resource, getrlimit, setrlimit},
        signal::{SigHandler, SigSet, SigmaskHow, Signal, signal, sigprocmask},
        signalfd::{SfdFlags, SignalFd},
        stat::{Mode, umask},
    },
    unistd::setsid,
};

use super::sys::{cgroup::Cgroup, procfs};
use event_loop::{EventLoop, NodeSockets};
use exit_proof::StateFile;

/// The first argument that makes the binary a supervisor: `raftq __supervisor MARKER LOSS_GRACE_MS MEMINFO STATE_FILE
/// OPEN_FILES UMASK`.
pub const ARGUMENT: &str = "__supervisor";

/// Makes the kernel kill commands first when memory runs out. The supervisor has the same value, but is far smaller.
const OOM_SCORE_ADJ: i32 = 500;
/// The nice value of the whole session, for schedulers that weigh sessions (autogroup). There, the nice value of a
/// process counts only within its session.
const SESSION_NICE: &str = "5";

/// The arguments that the node starts this process with.
struct SupervisorArgs {
    marker: String,
    loss_grace_ms: u64,
    meminfo: PathBuf,
    state_file: PathBuf,
    /// `None` keeps the umask of this process.
    umask: Option<Mode>,
    open_files: u64,
}

impl SupervisorArgs {
    fn parse(mut arguments: impl Iterator<Item = OsString>) -> Option<Self> {
        Some(Self {
            marker: arguments.next()?.into_string().ok()?,
            loss_grace_ms: arguments.next()?.to_str()?.parse().ok()?,
            meminfo: arguments.next()?.into(),
            state_file: arguments.next()?.into(),
            open_files: arguments.next()?.to_str()?.parse().ok()?,
            umask: arguments
                .next()
                .and_then(|digits| u32::from_str_radix(digits.to_str()?, 8).ok())
                .map(Mode::from_bits_truncate),
        })
    }
}

/// Runs the supervisor if this process was started as one, and then never returns. Call this first in `main`, before
/// any thread is started.
pub fn run_if_supervisor() {
    let mut arguments = std::env::args_os().skip(1);
    if arguments.next().is_none_or(|first| first != ARGUMENT) {
        return;
    }

    let result = match SupervisorArgs::parse(arguments) {
        Some(args) => serve(args),
        None => Err(io::Error::other("this command is for internal use only")),
    };
    if let Err(error) = &result {
        _ = writeln!(io::stderr(), "raftq supervisor: {error}");
    }
    #[allow(clippy::exit, reason = "this process is the supervisor and nothing else: there is nothing to return to")]
    std::process::exit(i32::from(result.is_err()));
}

fn serve(args: SupervisorArgs) -> io::Result<()> {
    let dev_null = OwnedFd::from(fs::File::options().read(true).write(true).open("/dev/null")?);
    let control = take_socket(&io::stdin())?;
    nix::unistd::dup2_stdin(&dev_null)?;
    // A node that does not store output files passes no socket here.
    let outputs = take_socket(&io::stdout()).ok().filter(|socket| socket.peer_addr().is_ok());
    nix::unistd::dup2_stdout(&dev_null)?;

    args.umask.map(umask);
    let child_signal = ignore_stop_signals()?;
    configure_process()?;

    // Commands inherit the cgroup, so this process must enter it before the first one starts.
    let cgroup = Cgroup::for_supervisor(&args.marker).filter(|cgroup| cgroup.enter().is_ok());
    let state_file = StateFile::begin(&args.state_file, &args.marker, cgroup.as_ref());
    EventLoop::new(args, dev_null, NodeSockets { control, outputs }, child_signal)?.run(cgroup.as_ref())?;

    // Only a loop that ended without an error proves that no command is left.
    state_file.finish();
    if let Some(cgroup) = cgroup {
        cgroup.leave();
    }
    Ok(())
}

/// Detaches this process from the node, and sets the attributes that it and its commands need.
fn configure_process() -> io::Result<()> {
    // A new session keeps Ctrl-C and terminal hangups from reaching the commands. This fails only if the process is
    // already a process group leader.
    let _already_leads = setsid();
    prctl::set_child_subreaper(true)?;
    prctl::set_name(c"raftq-commands")?;

    // A node disables huge pages, and its commands must not inherit that. If this call fails, so did the node's.
    _ = prctl::set_thp_disable(false);
    lower_priority();
    // This must come after the writes to /proc, because the /proc files of a non-dumpable process belong to root.
    _ = prctl::set_dumpable(false);

    // Each command needs up to three pipes, and the usual limit is 1024. If the limit cannot be raised, fewer commands
    // can run concurrently.
    _ = getrlimit(Resource::RLIMIT_NOFILE).and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard));
    Ok(())
}

/// Moves a socket from a standard stream to another descriptor, so that no command can get it.
fn take_socket(stream: &impl AsFd) -> io::Result<UnixStream> {
    let moved = fcntl(stream, FcntlArg::F_DUPFD_CLOEXEC(3))?;
    // SAFETY: the call has just created the descriptor, and no other code has it.
    let socket = UnixStream::from(unsafe { OwnedFd::from_raw_fd(moved) });
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Makes this process ignore stop signals. The supervisor must outlive its node even when a whole process group or
/// service is signaled, because the commands would otherwise be orphaned. The supervisor still reads these signals,
/// because the commands may have received them too.
fn ignore_stop_signals() -> io::Result<SignalFd> {
    let stop_signals = [Signal::SIGTERM, Signal::SIGINT, Signal::SIGUSR2];
    for ignored in stop_signals.into_iter().chain([Signal::SIGHUP, Signal::SIGQUIT, Signal::SIGPIPE]) {
        // SAFETY: no handler is installed.
        unsafe { signal(ignored, SigHandler::SigIgn) }?;
    }

    // A signal that is blocked reaches the signal descriptor even if it is ignored.
    let watched_signals = stop_signals.into_iter().chain([Signal::SIGCHLD]).collect::<SigSet>();
    sigprocmask(SigmaskHow::SIG_SETMASK, Some(&watched_signals), None)?;
    Ok(SignalFd::with_flags(&watched_signals, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?)
}

/// Lowers the priority of this process and its commands. Commands still run if the kernel does not provide these files
/// or a container hides them.
fn lower_priority() {
    let inherited = procfs::read("/proc/self/oom_score_adj").ok().and_then(|text| text.trim().parse::<i32>().ok());
    let raised = inherited.unwrap_or(0).saturating_add(OOM_SCORE_ADJ).min(1000);
    let _may_be_hidden = fs::write("/proc/self/oom_score_adj", raised.to_string());
    let _may_be_absent = fs::write("/proc/self/autogroup", SESSION_NICE);
}

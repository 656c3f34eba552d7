//! Creates the process for a command, and returns without waiting for it.
//!
//! Any path in a job can block indefinitely, for example on a hung network share, and so can `execve`. All of that work
//! therefore happens in the child. The child is the job's main process from the start, so cancellation, time limits and
//! deadlines apply to a stuck start just as they do to a running command.
//!
//! The supervisor has a single thread, so a forked [child] inherits no held lock and can allocate, no two starts
//! overlap, and each child is registered before the loop can reap it. Simple commands try the cheaper [`DirectStart`]
//! first.
//!
//! Rejected alternatives: `vfork` and `posix_spawn` suspend the caller until `execve` completes. A thread for each
//! start cannot be killed when its job is canceled.

use std::{io, os::fd::OwnedFd, rc::Rc};

use nix::{
    fcntl::{FcntlArg, OFlag, fcntl},
    unistd::{ForkResult, fork, pipe2},
};

use super::{
    super::protocol::{ExitKind, StartRequest, failure_reason::FailureReason},
    child::{self, ChildPipes, ChildSettings},
    direct::DirectStart,
    start_status::StartStatus,
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SpawnMethod {
    /// A [`DirectStart`] if the command allows it, and otherwise a fork.
    PreferDirect,
    Fork,
}

/// A child, and the supervisor's ends of its pipes.
pub struct SpawnedChild {
    pub pid: i32,
    pub stdout: OwnedFd,
    pub stderr: OwnedFd,
    pub status: StartStatus,
}

/// Fails only for lack of processes, memory or descriptors. The child reports all other errors through [`StartStatus`].
pub fn spawn(
    settings: &Rc<ChildSettings>,
    mut start: StartRequest,
    method: SpawnMethod,
) -> Result<SpawnedChild, ExitKind> {
    let (stdout, child_stdout) = pipe().map_err(start_failed)?;
    let (stderr, child_stderr) = pipe().map_err(start_failed)?;
    let (status, child_status) = pipe().map_err(start_failed)?;
    // The parent closes these on return, before the next fork, so no other child inherits a write end.
    let pipes = ChildPipes { stdout: child_stdout, stderr: child_stderr, status: child_status.into() };

    if method == SpawnMethod::PreferDirect && DirectStart::supports(&start) {
        let (pid, direct) = DirectStart::spawn(settings, start, &pipes).map_err(start_failed)?;
        return Ok(SpawnedChild { pid, stdout, stderr, status: StartStatus::new(status, Some(direct)) });
    }

    // SAFETY: this process has a single thread, so no lock is held in the child.
    match unsafe { fork() }.map_err(start_failed)? {
        ForkResult::Parent { child } => {
            Ok(SpawnedChild { pid: child.as_raw(), stdout, stderr, status: StartStatus::new(status, None) })
        }
        ForkResult::Child => child::run(settings, &mut start, &pipes),
    }
}

pub fn start_failed(error: impl Into<io::Error>) -> ExitKind {
    let error: io::Error = error.into();
    ExitKind::Refused { reason: FailureReason::StartFailed, error: format!("cannot start a process: {error}") }
}

/// Returns a nonblocking read end and a blocking write end.
fn pipe() -> nix::Result<(OwnedFd, OwnedFd)> {
    let (read, write) = pipe2(OFlag::O_CLOEXEC)?;
    fcntl(&read, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
    Ok((read, write))
}

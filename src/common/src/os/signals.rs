//! The signal settings that a process inherits from its parent: which signals are ignored, and which are blocked.
//!
//! Both survive `execve`. Many parents ignore SIGCHLD (daemons that never wait for their children) or start their
//! children while signals are blocked. A node with these settings would never learn that a child has exited, or would
//! never receive SIGTERM.

use std::{ffi::c_int, mem::MaybeUninit, process, ptr};

use nix::sys::signal::{SigHandler, SigSet, SigmaskHow, Signal, raise, signal, sigprocmask};

/// Resets SIGCHLD and unblocks all signals. Call this first in `main`. Other ignored signals stay ignored, because that
/// may be intended: `nohup` ignores SIGHUP, and shells ignore SIGINT for processes in the background.
pub fn reset_inherited() {
    // SAFETY: no handler is installed. Both calls fail only for signals that don't exist.
    _ = unsafe { signal(Signal::SIGCHLD, SigHandler::SigDfl) };
    _ = sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::empty()), None);
}

pub fn is_ignored(signal: Signal) -> bool {
    let mut action = MaybeUninit::<libc::sigaction>::zeroed();
    // SAFETY: the call only writes the current action, and a zeroed action is valid if the call fails.
    unsafe {
        libc::sigaction(signal as c_int, ptr::null(), action.as_mut_ptr());
        action.assume_init().sa_sigaction == libc::SIG_IGN
    }
}

/// Terminates this process with a signal that a handler has caught, so that the parent sees the signal instead of an
/// exit code.
#[allow(clippy::exit, reason = "nothing may run after the signal")]
pub fn exit_with_signal(caught: Signal) -> ! {
    super::stderr::flush();
    // SAFETY: the process is about to exit, so the handler is no longer needed.
    _ = unsafe { signal(caught, SigHandler::SigDfl) };
    _ = raise(caught);
    // The signal is blocked, or its default action does not terminate the process.
    process::exit(128 + caught as c_int)
}

//! The signal settings that a process inherits from its parent: which signals are ignored, and which are blocked.
//!
//! Both survive `execve`. Many parents ignore SIGCHLD (daemons that never wait for their children) or start their
//! children while signals are blocked. A node with these settings would never learn that a child has exited, or would
//! never receive SIGTERM.

use std::{ffi::c_int, process, ptr};

use nix::sys::signal::{SigHandler, SigSet, SigmaskHow, Signal, raise, signal, sigprocmask};

/// Resets SIGCHLD and unblocks all signals. Call this first in `main`. Other ignored signals stay ignored, because that
/// may be intended: `nohup` ignores SIGHUP, and shells ignore SIGINT for processes in the background.
pub fn reset_inherited() {
    // SAFETY: no handler is installed. Both calls fail only for signals that don't exist.
    _ = unsafe { signal(Signal::SIGCHLD, SigHandler::SigDfl) };
    _ = sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::empty()), None);
}

/// Returns the signals that this process ignores. This queries the kernel directly, because the C library hides the
/// signals that it uses internally.
pub fn ignored() -> Vec<c_int> {
    (1..=libc::SIGRTMAX()).filter(|signal| is_ignored(*signal)).collect()
}

/// At least as long as the kernel's own structure on every machine. That structure begins with the handler.
type RawSigaction = [usize; 8];

/// The size of the kernel's signal set.
pub const SET_BYTES: usize = 8;
pub static DEFAULT_ACTION: RawSigaction = [libc::SIG_DFL; 8];

fn is_ignored(signal: c_int) -> bool {
    let mut action: RawSigaction = [0; 8];
    // SAFETY: the call only writes, and at most the size of `RawSigaction`.
    let asked = unsafe {
        libc::syscall(libc::SYS_rt_sigaction, signal, ptr::null::<RawSigaction>(), action.as_mut_ptr(), SET_BYTES)
    };
    asked == 0 && action[0] == libc::SIG_IGN
}

/// Sets a signal to its default action.
///
/// # Safety
/// No handler that is still needed may be installed for the signal.
pub unsafe fn set_default_action(signal: c_int) {
    // SAFETY: the call only reads, and at most the size of `RawSigaction`.
    unsafe {
        libc::syscall(libc::SYS_rt_sigaction, signal, DEFAULT_ACTION.as_ptr(), ptr::null::<RawSigaction>(), SET_BYTES)
    };
}

/// Terminates this process with a signal that a handler has caught, so that the parent sees the signal instead of an
/// exit code.
#[allow(clippy::exit, reason = "nothing may run after the signal")]
pub fn exit_with_signal(signal: Signal) -> ! {
    // SAFETY: the process is about to exit, so the handler is no longer needed.
    unsafe { set_default_action(signal as c_int) };
    _ = raise(signal);
    // The signal is blocked, or its default action does not terminate the process.
    process::exit(128 + signal as c_int)
}

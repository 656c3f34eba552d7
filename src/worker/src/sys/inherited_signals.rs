//! Reads and resets the actions of all signals, including those that the C library reserves, so that a command does
//! not inherit an ignored signal.

use std::{ffi::c_int, ptr};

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
    let status = unsafe {
        libc::syscall(libc::SYS_rt_sigaction, signal, ptr::null::<RawSigaction>(), action.as_mut_ptr(), SET_BYTES)
    };
    status == 0 && action[0] == libc::SIG_IGN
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

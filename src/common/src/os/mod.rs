//! Helpers for the process and the operating system.

pub mod abort_on_panic;
pub mod disk;
pub mod rlimit;
pub mod runtime_thread;
pub mod shutdown_signals;
pub mod signals;
pub mod stderr;
#[cfg(feature = "node")]
pub mod systemd;

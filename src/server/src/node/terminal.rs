//! The terminal in which a node was started. SIGHUP has two meanings: it tells a service to reload its configuration,
//! and it tells the programs in a terminal to exit because the terminal has closed.

use std::fs::File;

use nix::sys::signal::Signal;
use raftq_worker::sys::inherited_signals;

pub struct Terminal {
    /// Whether the node should exit when its terminal closes.
    binds: bool,
}

impl Terminal {
    /// Call this before anything handles SIGHUP. `nohup` ignores it, so that a program outlives its terminal.
    pub fn at_start() -> Self {
        let is_ignored = inherited_signals::ignored().contains(&(Signal::SIGHUP as i32));
        Self { binds: !is_ignored && has_terminal() }
    }

    pub fn is_closed(&self) -> bool {
        self.binds && !has_terminal()
    }
}

/// The kernel detaches the terminal from all of its processes before it sends them SIGHUP.
fn has_terminal() -> bool {
    File::open("/dev/tty").is_ok()
}

//! The signals that stop a remote worker.

use std::io;

use raftq_common::os::shutdown_signals::TerminationSignals;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::sys::inherited_signals;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopSignal {
    Terminate,
    /// SIGINT, usually from Ctrl-C.
    Interrupt,
    /// SIGHUP. When a terminal closes, both the kernel and the shell can send this signal.
    Hangup,
    /// SIGUSR2, which LSF sends when an allocation expires, and Slurm if `raftq runners` submitted the worker.
    AllocationExpired,
}

pub struct StopSignals {
    termination: TerminationSignals,
    /// `None` if the process was started with SIGHUP ignored, as `nohup` does.
    hangup: Option<Signal>,
    allocation_expired: Signal,
}

impl StopSignals {
    pub fn listen() -> io::Result<Self> {
        let handles_hangup = !inherited_signals::ignored().contains(&libc::SIGHUP);
        Ok(Self {
            hangup: handles_hangup.then(|| signal(SignalKind::hangup())).transpose()?,
            termination: TerminationSignals::listen()?,
            allocation_expired: signal(SignalKind::user_defined2())?,
        })
    }

    /// Waits for the next signal. This method is cancel safe.
    pub async fn next(&mut self) -> StopSignal {
        let Self { termination, hangup, allocation_expired } = self;
        tokio::select! {
            kind = termination.next() => {
                if kind == SignalKind::interrupt() { StopSignal::Interrupt } else { StopSignal::Terminate }
            }
            Some(()) = async { hangup.as_mut()?.recv().await } => StopSignal::Hangup,
            _ = allocation_expired.recv() => StopSignal::AllocationExpired,
        }
    }
}

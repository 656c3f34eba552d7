//! Maps signals to phases: serving, graceful shutdown and immediate shutdown.

use std::io;

use raftq_common::{os::shutdown_signals::TerminationSignals, task};
use tokio::{signal::unix::SignalKind, sync::watch, task::JoinHandle};

/// The progress of the shutdown. The phase never moves backward.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ShutdownPhase {
    #[default]
    Serving,
    /// Running jobs get time to finish.
    Graceful,
    /// The node waits for nothing.
    Immediate,
}

impl ShutdownPhase {
    fn next(self) -> Self {
        match self {
            Self::Serving => Self::Graceful,
            Self::Graceful | Self::Immediate => Self::Immediate,
        }
    }
}

/// Counts SIGTERM and SIGINT. Each signal moves to the next phase.
pub struct ShutdownSignals {
    phase: watch::Receiver<ShutdownPhase>,
    listener: JoinHandle<()>,
}

impl ShutdownSignals {
    pub fn listen() -> io::Result<Self> {
        let (sender, phase) = watch::channel(ShutdownPhase::default());
        Ok(Self { phase, listener: task::spawn(advance_on_signals(TerminationSignals::listen()?, sender)) })
    }

    pub fn phase(&self) -> watch::Receiver<ShutdownPhase> {
        self.phase.clone()
    }
}

impl Drop for ShutdownSignals {
    fn drop(&mut self) {
        self.listener.abort();
    }
}

async fn advance_on_signals(mut signals: TerminationSignals, phase: watch::Sender<ShutdownPhase>) {
    loop {
        let name = if signals.next().await == SignalKind::terminate() { "SIGTERM" } else { "SIGINT" };
        phase.send_modify(|phase| *phase = phase.next());
        match *phase.borrow() {
            ShutdownPhase::Graceful => {
                tracing::info!(signal = name, "stopping gracefully; send the signal again to stop immediately");
            }
            ShutdownPhase::Immediate | ShutdownPhase::Serving => tracing::warn!(signal = name, "stopping immediately"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn phase_escalates_to_immediate_and_stays() {
        let orderly = ShutdownPhase::default().next();
        assert_eq!(orderly, ShutdownPhase::Graceful);
        assert_eq!(orderly.next().next(), ShutdownPhase::Immediate);
    }
}

//! Maps signals to phases: serving, graceful shutdown and immediate shutdown.

use std::io;

use raftq_common::os::shutdown_signals::Ending;
use tokio::{signal::unix::SignalKind, sync::watch, task::JoinHandle};

/// The progress of the shutdown. The phase never moves backward.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    #[default]
    Serve,
    /// Running jobs get time to finish.
    Orderly,
    /// The node waits for nothing.
    Now,
}

impl Phase {
    fn next(self) -> Self {
        match self {
            Self::Serve => Self::Orderly,
            Self::Orderly | Self::Now => Self::Now,
        }
    }
}

/// Counts SIGTERM and SIGINT. Each signal moves to the next phase.
pub struct Signals {
    phase: watch::Receiver<Phase>,
    listener: JoinHandle<()>,
}

impl Signals {
    pub fn listen() -> io::Result<Self> {
        let (sender, phase) = watch::channel(Phase::default());
        Ok(Self { phase, listener: tokio::spawn(count(Ending::listen()?, sender)) })
    }

    pub fn phase(&self) -> watch::Receiver<Phase> {
        self.phase.clone()
    }
}

impl Drop for Signals {
    fn drop(&mut self) {
        self.listener.abort();
    }
}

async fn count(mut ending: Ending, phase: watch::Sender<Phase>) {
    loop {
        let name = if ending.next().await == SignalKind::terminate() { "SIGTERM" } else { "SIGINT" };
        phase.send_modify(|phase| *phase = phase.next());
        match *phase.borrow() {
            Phase::Orderly => tracing::info!(signal = name, "stopping in order; once more to stop at once"),
            Phase::Now | Phase::Serve => tracing::warn!(signal = name, "stopping at once"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn phase_rises_to_now_and_stays() {
        let orderly = Phase::default().next();
        assert_eq!(orderly, Phase::Orderly);
        assert_eq!(orderly.next().next(), Phase::Now);
    }
}

//! Watches whether this node is the leader. The duties run for one leader term and stop with it.
//!
//! Raft's role is not enough, because a partitioned leader keeps its role until it learns of a successor. A term
//! therefore also ends when the node's [`CommandPermit`] expires. This module passes the permit's deadline to the
//! supervisor, which kills the commands at that deadline even if this process is frozen.

use std::time::Duration;

use raftq_common::clock::boottime::Boottime;
use raftq_raft::{CommandPermit, PermitExtension, PermitGuard};
use raftq_types::job::LeaderTerm;
use raftq_worker::Runner;
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval},
};
use tokio_util::sync::CancellationToken;

use super::queue_handle::QueueHandle;

/// How often leadership is checked: several times within the shortest leader lease. Each check costs a few atomic
/// reads.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Publishes this node's leader term and renews the supervisor's deadline until `stop` is canceled.
pub async fn watch_leadership<Q: QueueHandle>(
    queue: Q,
    runner: Runner,
    leader_term: watch::Sender<Option<LeaderTerm>>,
    stop: CancellationToken,
) {
    let mut polls = interval(POLL_INTERVAL);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut deadline = SupervisorDeadline { runner, until: Boottime::ZERO, extension: None };

    while stop.run_until_cancelled(polls.tick()).await.is_some() {
        let (term, permit) = queue.leadership().map(|leadership| (leadership.leader_term, leadership.permit)).unzip();
        // The supervisor gets the deadline before the duties see the term, so that their first commands can start.
        deadline.update(permit);
        publish_term(&leader_term, term.filter(|_| Boottime::now() < deadline.until));
    }

    deadline.update(None);
    publish_term(&leader_term, None);
}

/// The deadline that was last sent to the supervisor.
struct SupervisorDeadline {
    runner: Runner,
    until: Boottime,
    /// Held while the supervisor might still use an extended deadline.
    extension: Option<HeldExtension>,
}

struct HeldExtension {
    _guard: PermitGuard,
    /// The serial number of the last deadline that relied on the extension.
    serial: u64,
}

impl SupervisorDeadline {
    fn update(&mut self, permit: Option<CommandPermit>) {
        match permit {
            Some(CommandPermit { extension: Some(PermitExtension { until_ms, guard }), .. }) => {
                let serial = self.send(until_ms.map_or(Boottime::NEVER, Boottime::from_ms));
                self.extension = Some(HeldExtension { _guard: guard, serial });
                return;
            }
            Some(CommandPermit { until_ms, extension: None }) => _ = self.send(Boottime::from_ms(until_ms)),
            // An extended deadline can be far away, so it must be revoked. An ordinary deadline just expires.
            None if self.extension.is_some() => _ = self.send(self.until.min(Boottime::now())),
            None => {}
        }

        // Until the supervisor confirms a later message, it may still be using the extension.
        self.extension.take_if(|extension| self.runner.confirmed_deadline() > extension.serial);
    }

    fn send(&mut self, until: Boottime) -> u64 {
        self.until = until;
        self.runner.set_leadership_deadline(until)
    }
}

fn publish_term(sender: &watch::Sender<Option<LeaderTerm>>, leader_term: Option<LeaderTerm>) {
    sender.send_if_modified(|published| {
        if *published == leader_term {
            return false;
        }

        match leader_term {
            Some(leader_term) => tracing::info!(term = leader_term.term, "duties of the leader begin"),
            None => tracing::info!("duties of the leader end"),
        }
        *published = leader_term;
        true
    });
}

/// Runs a duty in every leader term of this node and cancels it when the term is over. Returns when the duties stop.
pub async fn run_in_each_term<F: Future<Output = ()>>(
    leader_term: &watch::Receiver<Option<LeaderTerm>>,
    duty: impl Fn() -> F,
) {
    while let Some(mut term) = ActiveTerm::next(leader_term).await {
        tokio::select! {
            () = duty() => term.wait_for_end().await,
            () = term.wait_for_end() => {}
        }
    }
}

/// One leader term, as a duty sees it.
pub struct ActiveTerm {
    pub leader_term: LeaderTerm,
    term_receiver: watch::Receiver<Option<LeaderTerm>>,
}

impl ActiveTerm {
    /// Waits for the next leader term of this node. `None` once there will be no other.
    pub async fn next(term_receiver: &watch::Receiver<Option<LeaderTerm>>) -> Option<Self> {
        let mut term_receiver = term_receiver.clone();
        let leader_term = term_receiver.wait_for(Option::is_some).await.ok().and_then(|leader_term| *leader_term)?;
        Some(Self { leader_term, term_receiver })
    }

    /// Returns once this node is the leader. Never returns if there will be no further leader term.
    pub async fn wait_for_start(term_receiver: &watch::Receiver<Option<LeaderTerm>>) {
        if Self::next(term_receiver).await.is_none() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns when this node is no longer the leader in this term.
    pub async fn wait_for_end(&mut self) {
        let leader_term = Some(self.leader_term);
        // An error means that the watcher has stopped, so the leader term is over too.
        drop(self.term_receiver.wait_for(|current| *current != leader_term).await);
    }
}

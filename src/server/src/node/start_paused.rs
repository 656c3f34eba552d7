//! Pauses all queues before a node hands out any job (`raftq node --paused`).

use std::time::Duration;

use raftq_common::os::{shutdown_signals::TerminationSignals, systemd};
use raftq_raft::Node;
use raftq_types::command::{Command, CommandRequest};
use tokio::time::{Instant, sleep};

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Returns once the pause is committed, which needs a majority, or once the node has to stop. Call this after the node
/// serves its peers, and before it starts the leader's tasks or serves clients.
pub async fn pause_all_queues(node: &Node, mut signals: TerminationSignals) {
    if node.cluster().is_none() {
        tracing::warn!("--paused has no effect, because this node belongs to no cluster yet");
        return;
    }

    tracing::info!("waiting for a majority, in order to pause all queues before serving clients");
    let pause_task = async {
        let command = Command::Pause { queue: None, paused: true };
        let request = CommandRequest { principal: "node".into(), key: None, command };
        while node.propose_or_forward(request.clone(), Instant::now() + ATTEMPT_TIMEOUT).await.is_err() {
            sleep(RETRY_INTERVAL).await;
        }
        tracing::warn!("all queues are paused; continue with `raftq resume --all`");
    };

    let mut stopped = node.watch_fatal_error();
    tokio::select! {
        () = systemd::with_extended_timeout(pause_task) => {}
        _ = signals.next() => {}
        () = async { drop(stopped.wait_for(Option::is_some).await) } => {}
    }
}

//! Orders the shutdown of several nodes that stop concurrently.
//!
//! A leader needs a majority while it gives its running jobs time to finish. A follower that is required for this
//! majority therefore keeps running until the leader has stopped or has no running jobs. All other followers stop
//! immediately ([`Node::request_stop_permission`]).

use std::time::Duration;

use raftq_common::os::systemd;
use raftq_raft::{Consistency, Node};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::ShutdownPhase;
use crate::leader::{PoolDrainHandle, queue_handle::QueueHandle};

/// How long running jobs can take to finish during a graceful shutdown (docs/operations/maintenance.md, Restart).
pub(crate) const JOBS_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a follower waits for permission, unless a command needs its grace period. A leader needs less time to drain
/// its pool and transfer leadership.
const PERMISSION_TIMEOUT: Duration = Duration::from_secs(18);
/// How long systemd must wait after each extension of that wait, including the rest of the shutdown.
const SERVICE_STOP_EXTENSION: Duration = Duration::from_secs(60);
const LEADER_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns once this node is allowed to stop. A leader can stop immediately.
pub async fn wait_for_permission(node: &Node) {
    let mut until = Instant::now() + PERMISSION_TIMEOUT;
    let mut is_logged = false;
    while !node.request_stop_permission().await {
        if Instant::now() >= until {
            if !is_pool_busy(node).await {
                tracing::warn!("stopping without the leader's permission: the request timed out");
                return;
            }
            until += PERMISSION_TIMEOUT;
            systemd::notify(&format!("EXTEND_TIMEOUT_USEC={}", SERVICE_STOP_EXTENSION.as_micros()));
        }

        if !is_logged {
            is_logged = true;
            tracing::info!("waiting for the leader's running jobs: the leader needs this node for its majority");
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether a working leader still runs commands. Their grace periods limit how long that can last.
async fn is_pool_busy(node: &Node) -> bool {
    let has_leader = node.view(Consistency::Linearizable, 0, Instant::now() + LEADER_CHECK_TIMEOUT).await.is_ok();
    has_leader && QueueHandle::with_state(node, |state, _| state.pool_running() > 0)
}

/// Runs alongside the leader's duties. If a member that is required for the majority wants to stop, this drains the
/// pool and then permits the stop. The pool resumes when no member has requested permission for a while.
pub async fn let_needed_members_stop(node: Node, handover: PoolDrainHandle, phase: watch::Receiver<ShutdownPhase>) {
    loop {
        node.wait_for_denied_stop_request().await;
        tracing::info!("a member that the majority needs is stopping; draining the pool");
        handover.drain(JOBS_TIMEOUT).await;
        node.permit_member_stops().await;
        if *phase.borrow() == ShutdownPhase::Serving {
            handover.resume();
        }
    }
}

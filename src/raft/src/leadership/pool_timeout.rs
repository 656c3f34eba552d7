//! Keeps the replicated pool timeout valid for the leader's timers, which an operator can lengthen at any restart.

use std::{sync::Arc, time::Duration};

use raftq_core::rows::has_initial_settings;
use raftq_types::command::{Command, CommandRequest, PolicyChange};
use tokio::time::{Instant, sleep};

use crate::proposal::handle::ProposalExtras;
use crate::{leadership::command_permit::DECISION_TIMEOUT, node_core::NodeCore};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl NodeCore {
    /// Runs until the task is dropped.
    pub(crate) async fn maintain_pool_timeout(self: Arc<Self>) {
        loop {
            sleep(POLL_INTERVAL).await;
            if self.must_raise_pool_timeout() {
                self.raise_pool_timeout().await;
            }
        }
    }

    /// The initial settings must come first, because any change of the policy marks them as applied.
    fn must_raise_pool_timeout(&self) -> bool {
        self.replica.summary().pool_timeout_ms < self.options.raft.timers.pool_timeout_min_ms()
            && self.has_taken_over()
            && has_initial_settings(&**self.replica.read().rows())
    }

    async fn raise_pool_timeout(&self) {
        // Every change of the timeout holds this lock until it is applied, so a longer timeout cannot be overwritten.
        let _terms = self.permit_terms.write().await;
        let Some(proposals) = self.proposals.get().filter(|_| self.must_raise_pool_timeout()) else { return };
        let timeout_ms = self.options.raft.timers.pool_timeout_min_ms();
        let command = Command::Policy(PolicyChange { pool_timeout_ms: Some(timeout_ms), ..PolicyChange::default() });
        let request = CommandRequest { principal: "raftq".into(), key: None, command };
        match proposals.propose(request, ProposalExtras::default(), Instant::now() + DECISION_TIMEOUT).await {
            Ok(_) => {
                tracing::warn!(timeout_ms, "raised pool_timeout_ms to the minimum for this node's election timeout");
            }
            Err(error) => tracing::debug!(%error, "cannot raise the pool timeout"),
        }
    }
}

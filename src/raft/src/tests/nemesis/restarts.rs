//! Power failures and damaged blocks, and the check that a restart does not move a node's state backward.

use std::path::PathBuf;

use raftq_types::access::{AuthMode, TokenId};

use super::{super::*, cluster::NemesisCluster, roles};
use crate::storage::{Journal, damage};

/// How long a node has to apply a revocation. A node that is cut off never does.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// What a node has acted on.
#[derive(Debug)]
pub struct ServedState {
    /// `None` after a power failure, which can lose the newest commits.
    applied: Option<u64>,
    /// The tokens whose requests the node rejects. `None` stands for requests without a token.
    rejected: BTreeSet<Option<TokenId>>,
}

impl ServedState {
    pub fn of(node: &Node) -> Self {
        node.with_state(|reading| {
            let access = reading.state().access();
            let revoked = access.tokens.iter().filter(|(_, token)| token.revoked_at.is_some());
            let anonymous = (access.mode == AuthMode::Require).then_some(None);
            let rejected = revoked.map(|(id, _)| Some(id.clone())).chain(anonymous).collect();
            Self { applied: Some(reading.index()), rejected }
        })
    }

    /// Compares this state with that of the restarted node, which has not heard from any peer yet.
    pub fn check_restarted(&self, node: &Node) -> Result<(), String> {
        let id = node.id();
        let now = Self::of(node);
        if let Some(token) = self.rejected.difference(&now.rejected).next() {
            return Err(format!("node {id} accepts a token that it rejected before its restart: {token:?}"));
        }
        if now.applied < self.applied {
            return Err(format!("the state of node {id} moved backward from {:?} to {:?}", self.applied, now.applied));
        }
        Ok(())
    }
}

impl NemesisCluster {
    /// The power fails after `torn_bytes` of another write have reached the disk.
    pub async fn restart_after_power_failure(&mut self, id: u64, torn_bytes: usize) -> Result<(), String> {
        self.halt(id).await;
        damage::lose_power(&self.journal_path(id), torn_bytes);
        if let Some(served) = self.hosts.get_mut(&id).and_then(|host| host.served.as_mut()) {
            served.applied = None;
        }
        self.start(id).await
    }

    /// Without a majority, the token is not revoked, and only the power fails.
    pub async fn revoke_before_power_failure(&mut self, id: u64) -> Result<(), String> {
        if let Some(revoked_at) = roles::revoke_new_token(&self.shared).await {
            let node = self.node(id).expect("the node is running");
            drop(node.view(Consistency::Local, revoked_at, Instant::now() + CATCH_UP_TIMEOUT).await);
        }
        self.restart_after_power_failure(id, 0).await
    }

    /// Crashes a node and damages its last write, which it may have acknowledged. The log must not open without that
    /// write. The damage is then repaired, because the run continues with this disk.
    pub async fn damage_last_write(&mut self, id: u64, position: u64) -> Result<(), String> {
        self.halt(id).await;
        let path = self.journal_path(id);
        let byte = damage::LastFrameByte::find(&path, position);
        byte.invert();
        if Journal::open(&path).is_ok() {
            return Err(format!("node {id} discards a write that it may have acknowledged"));
        }
        byte.invert();
        Ok(())
    }

    fn journal_path(&self, id: u64) -> PathBuf {
        self.hosts[&id].options.data_dir.join("log")
    }
}

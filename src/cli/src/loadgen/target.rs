//! The cluster under load.

use std::{cell::RefCell, io, time::Duration};

use raftq_api::endpoints::ShowCluster;
use raftq_client::{Client, ClientError};
use raftq_common::net::NodeConnection;
use tokio::time::Instant;

use super::error::LoadError;

/// The members of the cluster, and the leader as far as it is known.
pub struct TargetCluster {
    client: Client,
    pub members: Vec<String>,
    leader: RefCell<String>,
    pub version: String,
}

const LEADER_POLL: Duration = Duration::from_millis(20);

impl TargetCluster {
    /// Waits until a node responds and reports a leader, because the cluster may have just started.
    pub async fn discover(client: &Client, deadline: Instant) -> Result<Self, LoadError> {
        loop {
            let cluster = client.endpoint(ShowCluster).deadline(deadline).local().send().await?;
            if let Some(leader) = cluster.leader {
                let members = cluster.members.into_iter().map(|member| member.api).collect();
                let version = cluster.version.unwrap_or_else(|| "unknown".to_owned());
                return Ok(Self { client: client.clone(), members, leader: RefCell::new(leader.api), version });
            }
            if Instant::now() + LEADER_POLL >= deadline {
                return Err(ClientError::NoLeader { servers: client.servers(), problem: None }.into());
            }
            tokio::time::sleep(LEADER_POLL).await;
        }
    }

    /// Opens a connection to a node, as the client would.
    pub(super) async fn open(&self, node: &str) -> io::Result<NodeConnection> {
        self.client.connection_to(node).await
    }

    /// The node that writes go to.
    pub fn leader(&self) -> String {
        self.leader.borrow().clone()
    }

    /// Records the leader that a node reported.
    pub(super) fn set_leader(&self, node: String) {
        *self.leader.borrow_mut() = node;
    }

    /// Redirects writes to the next member if they were going to the unresponsive `node`. Any member can report the
    /// leader once one is elected.
    pub(super) fn avoid(&self, node: &str) {
        let mut leader = self.leader.borrow_mut();
        if *leader == node {
            let at = self.members.iter().position(|member| member == node).map_or(0, |at| at + 1);
            if let Some(next) = self.members.get(at % self.members.len().max(1)) {
                leader.clone_from(next);
            }
        }
    }
}

//! Applies a private cluster's `local_users` setting to the gateway's TCP clients. The nodes see only the gateway's
//! user, so the gateway would otherwise let every local user in.

use std::time::Duration;

use raftq_api::{ClusterStatus, endpoints::ShowCluster};
use raftq_common::net::local_users::LocalUsers;
use tokio::{net::TcpStream, sync::Mutex, time::Instant};

use super::state::BridgeState;

/// How long the cluster's setting is cached. Some clients connect once per job.
const SETTING_LIFETIME: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct LocalUserCheck {
    /// The last known setting, and when the cluster was last asked. The lock makes concurrent clients share a request.
    setting: Mutex<Option<(LocalUsers, Instant)>>,
}

impl BridgeState {
    pub async fn admits(&self, client: &TcpStream) -> bool {
        if self.options.owns_cluster || LocalUsers::Owner.admit(client).await.is_ok() {
            return true;
        }
        let Some(users) = self.cluster_local_users().await else { return false };
        let admitted = users.admit(client).await;
        admitted.inspect_err(|rejection| tracing::warn!(%rejection, "rejected a client of a private cluster")).is_ok()
    }

    /// Returns `None` if the cluster has never responded.
    async fn cluster_local_users(&self) -> Option<LocalUsers> {
        let mut setting = self.local_users.setting.lock().await;
        if setting.as_ref().is_none_or(|(_, fetched_at)| fetched_at.elapsed() >= SETTING_LIFETIME) {
            let current = self.cluster.request(ShowCluster).send().await.ok().map(|status| admitted_users(&status));
            let users = current.or_else(|| setting.as_ref().map(|(users, _)| users.clone()))?;
            *setting = Some((users, Instant::now()));
        }
        setting.as_ref().map(|(users, _)| users.clone())
    }
}

/// A cluster is not private if other machines can use it. If it requires tokens, the gateway's token is the limit.
fn admitted_users(status: &ClusterStatus) -> LocalUsers {
    let is_private = status.open.is_none() && status.auth.as_deref() != Some("require");
    match status.local_users.as_deref().filter(|_| is_private) {
        Some(setting) => setting.parse().unwrap_or(LocalUsers::Owner),
        None => LocalUsers::Everyone,
    }
}

//! Records which cluster a restore has replaced, so that the members of that cluster can [stop](crate::membership::fence).
//!
//! The record is a file on the node that ran the restore. It names both clusters, so it can be written before the
//! restore's point of no return, and it means nothing once the node belongs to any other cluster.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Write},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use tokio::{net::lookup_host, time::timeout};

use crate::{
    membership::error::{MembershipError, MembershipResult},
    node_core::NodeCore,
    rpc::message::PeerRejection,
    storage::ClusterId,
    types::Membership,
};

const FILE: &str = "restored-from";
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

impl NodeCore {
    /// Fails if this node has the address of one of the original's `members`, and most of them are running. The restore
    /// would stop them, although it may be only a rehearsal.
    pub(super) async fn ensure_original_is_down(
        &self,
        original: ClusterId,
        members: &Membership,
    ) -> MembershipResult<()> {
        // A member of the original is no copy, and the restore has its own checks for a node that is in use.
        if self.identity().cluster == Some(original) {
            return Ok(());
        }

        // A copy at any other address sends nothing to its original.
        let Some(replaced) = member_at(&self.options.peer, members).await else { return Ok(()) };

        let voters: Vec<_> = members.voter_ids().filter_map(|id| members.get_node(&id)).collect();
        let replies = join_all(voters.iter().map(|voter| self.probe(&voter.peer, PROBE_TIMEOUT))).await;
        let own_disk = self.identity().disk;
        let running =
            replies.iter().flatten().filter(|reply| reply.disk != own_disk && reply.cluster == Some(original));
        if running.count() <= voters.len() / 2 {
            return Ok(());
        }
        Err(MembershipError::ExpectedMember(format!(
            "cannot restore at the address of node {replaced}: the backup's cluster is still running, and would stop. \
             To replace that cluster, stop its nodes first. To rehearse a restore, use another address \
             (docs/operations/backup.md, `Rehearse a restore`)"
        )))
    }

    /// Blocks until the record is durable.
    pub(super) fn record_predecessor(&self, cluster: ClusterId, predecessor: ClusterId) -> io::Result<()> {
        let mut file = File::create(self.data.path().join(FILE))?;
        writeln!(file, "{predecessor} {cluster}")?;
        file.sync_all()?;
        File::open(self.data.path())?.sync_all()
    }

    /// The cluster from whose backup this node has restored its cluster.
    pub(crate) async fn predecessor(self: &Arc<Self>) -> Result<Option<ClusterId>, PeerRejection> {
        let core = Arc::clone(self);
        let read_task = self.blocking.spawn_blocking(move || {
            let record = fs::read_to_string(core.data.path().join(FILE)).ok()?;
            let (predecessor, cluster) = record.trim().split_once(' ')?;
            let is_current = core.is_bootstrapped() && cluster.parse::<ClusterId>().ok()? == core.identity().cluster?;
            predecessor.parse().ok().filter(|_| is_current)
        });
        read_task.await.map_err(|_| PeerRejection::Failed("the node is stopping".to_owned()))
    }
}

/// The member that has this peer address, under any name.
async fn member_at(address: &str, members: &Membership) -> Option<u64> {
    let own = resolve(address).await;
    let resolved =
        join_all(members.nodes().map(|(id, member)| async move { (*id, resolve(&member.peer).await) })).await;
    resolved.into_iter().find(|(_, addresses)| !addresses.is_disjoint(&own)).map(|(id, _)| id)
}

async fn resolve(address: &str) -> BTreeSet<SocketAddr> {
    timeout(PROBE_TIMEOUT, lookup_host(address)).await.into_iter().flatten().flatten().collect()
}

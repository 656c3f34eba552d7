//! The operations of an administrator: membership changes, leadership transfer, snapshots and backups.

use std::{collections::BTreeMap, sync::Arc};

use raftq_common::tls::CertificateReport;
use tokio::time::Instant;

use super::Node;
use crate::{
    backup::{Backup, BackupError},
    leadership::read_index::Consistency,
    membership::error::MembershipError,
    options::InsecurePolicy,
    storage::ClusterId,
};

impl Node {
    /// Returns the client addresses of the members, unless they equal `known`. The comparison does not allocate.
    pub fn changed_member_addresses(&self, known: &[String]) -> Option<Vec<String>> {
        let stored = self.core.membership();
        let addresses = || stored.membership().nodes().map(|(_, member)| &member.api);
        addresses().ne(known).then(|| addresses().cloned().collect())
    }

    /// Bootstraps a cluster of the initial members.
    pub async fn bootstrap(&self, if_open: InsecurePolicy) -> Result<ClusterId, MembershipError> {
        self.core.bootstrap(if_open).await
    }

    /// Adds the pristine node at `peer` as a learner. Returns its id, which is `id` if that is given.
    pub async fn add_member(&self, id: Option<u64>, peer: &str) -> Result<u64, MembershipError> {
        self.core.add_member(id, peer).await
    }

    /// The highest node ID that this cluster has used.
    pub fn last_node_id(&self) -> u64 {
        self.core.last_node_id()
    }

    /// Returns the state of the certificates of this node, and of those nodes in `others` that respond.
    pub async fn certificate_reports(&self, others: &[u64]) -> BTreeMap<u64, CertificateReport> {
        self.core.certificate_reports(others).await
    }

    /// Returns a ticket with which `member` treats one request as if it came from its own admin socket.
    pub async fn request_admin_ticket(&self, member: u64) -> Option<String> {
        self.core.request_admin_ticket(member).await
    }

    /// Uses up a ticket, and returns whether this node has issued it recently.
    pub fn redeem_admin_ticket(&self, ticket: &str) -> bool {
        self.core.admin_tickets.redeem(ticket)
    }

    /// Sends this node's CA keys to the members that have older keys or none.
    pub async fn share_keyring(&self) {
        self.core.share_keyring().await;
    }

    pub async fn promote_learner(&self, id: u64, deadline: Instant) -> Result<(), MembershipError> {
        self.core.promote_learner(id, deadline).await
    }

    /// Removes a member after other members have copied the output that only it stores. If some output was not copied,
    /// returns a message that explains why and how to preserve it.
    pub async fn remove_member(&self, id: u64, deadline: Instant) -> Result<Option<String>, MembershipError> {
        self.core.remove_member(id, deadline).await
    }

    /// Replaces member `old` with the pristine node at `peer`. Returns the new node's ID (`id`, if given) and the same
    /// message as [`Self::remove_member`].
    pub async fn replace_member(
        &self,
        old: u64,
        id: Option<u64>,
        peer: &str,
        deadline: Instant,
    ) -> Result<(u64, Option<String>), MembershipError> {
        self.core.replace_member(old, id, peer, deadline).await
    }

    /// Transfers leadership to voter `to`, or to the voter with the least lag. Returns the ID of the new leader.
    pub async fn transfer_leadership(&self, to: Option<u64>, deadline: Instant) -> Result<u64, MembershipError> {
        self.core.transfer_leadership(to, deadline).await
    }

    /// Whether a member responds to a request now.
    #[doc(hidden)]
    pub async fn is_responsive(&self, id: u64) -> bool {
        self.core.is_responsive(id).await
    }

    /// Checks that the remaining voters could continue without `id`.
    ///
    /// # Errors
    /// Fails if they could not, or if this node is not the leader.
    pub async fn check_removable(&self, id: u64) -> Result<(), MembershipError> {
        self.core.check_removable(id).await
    }

    /// Whether this node can stop without the leader losing its majority, and therefore its running jobs.
    pub async fn request_stop_permission(&self) -> bool {
        self.core.request_stop_permission().await
    }

    /// Whether another voter, which is not itself trying to stop, could become the leader.
    pub fn has_successor(&self) -> bool {
        self.core.has_successor()
    }

    /// Waits for a stop request from a member that this leader needs for its majority.
    pub async fn wait_for_denied_stop_request(&self) {
        self.core.stop_requests.wait_for_denial().await;
    }

    /// Permits members that are needed for the majority to stop, until no stop request has arrived for a while. Call
    /// this only when this node is not running jobs that could be lost.
    pub async fn permit_member_stops(&self) {
        self.core.stop_requests.permit_waiting().await;
    }

    /// Builds a snapshot that covers the current index, and waits for it. Then starts to free the space of deleted jobs.
    pub async fn snapshot_now(&self, deadline: Instant) -> Result<u64, MembershipError> {
        let applied = *self.core.replica.watch_index().borrow();
        self.core.snapshot_through(applied, deadline).await?;
        self.core.compaction.requested.notify_one();
        Ok(applied)
    }

    /// Starts a backup with the given `consistency`. `deadline` applies only to the initial read.
    ///
    /// # Errors
    /// Fails if no leader confirmed the read before `deadline`, or if the state is unreadable.
    pub async fn backup(&self, consistency: Consistency, deadline: Instant) -> Result<Backup, BackupError> {
        self.view(consistency, 0, deadline).await?;
        self.core.backup().await
    }

    /// Whether this node has ended a backup at this index to free disk space.
    pub fn was_backup_revoked(&self, index: u64) -> bool {
        self.core.revoked_backups.contains(index)
    }

    /// Records that a client has received a complete backup. Returns the recorded time.
    pub async fn confirm_backup(&self) -> u64 {
        let core = Arc::clone(&self.core);
        let at = self.core.options.clock.wall_ms();
        // A failure has already been logged and does not affect the client.
        drop(self.core.blocking.spawn_blocking(move || core.last_backup.confirm(at)).await);
        at
    }

    /// When a client last confirmed a complete backup to this node, in milliseconds since the Unix epoch.
    pub fn last_backup(&self) -> Option<u64> {
        self.core.last_backup.confirmed_at_ms()
    }
}

//! Checks whether members have the disk space to catch up by snapshot.
//!
//! A member keeps its old state until the new one is complete, so it needs space for another copy. All members hold the
//! same state, and a cluster would otherwise discover that it cannot heal only after an outage. The leader makes the
//! same check before each transfer, before it adds a member, and periodically for a warning.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use raftq_common::sync::Mutex;
use tokio::time::{Instant, sleep};

use crate::{
    membership::error::{MembershipError, MembershipResult},
    node_core::NodeCore,
    rpc::{
        message::{Envelope, RpcKind, SnapshotSpaceReply},
        pool::{CallError, ConnectionKind, PeerLink},
    },
    snapshot::{SnapshotManager, size::Urgency},
    types::Member,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// A leader tries to send a snapshot several times per second, so an older record of a blocked transfer is obsolete.
const BLOCKED_LIFETIME: Duration = Duration::from_secs(5);

/// Why a member cannot receive a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotObstacle {
    #[error(
        "a snapshot needs {} MB of disk space, but only {} MB is available; free disk space on that node, or delete \
         old jobs (docs/operations/runbooks.md, `A disk is full`)",
        needed.div_ceil(1 << 20),
        available >> 20
    )]
    NoSpace { needed: u64, available: u64 },
    /// The member could not load the last snapshot.
    #[error("{0}")]
    Failed(String),
}

/// What a leader knows about its snapshots for other members.
pub struct SnapshotTransfers {
    snapshots: Arc<SnapshotManager>,
    states: Mutex<BTreeMap<u64, TransferState>>,
    /// The warning about each member, from the last periodic check.
    warnings: Mutex<BTreeMap<u64, String>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TransferState {
    /// The member needed a snapshot at this time, but could not receive it.
    Blocked(Instant),
    Sending,
}

/// Marks a transfer as in progress until it is dropped.
pub struct SendingGuard<'a> {
    transfers: &'a SnapshotTransfers,
    member: u64,
}

impl SnapshotTransfers {
    pub fn new(snapshots: Arc<SnapshotManager>) -> Self {
        Self { snapshots, states: Mutex::default(), warnings: Mutex::default() }
    }

    /// Asks a member whether it could receive a snapshot of this node's state now.
    pub async fn find_obstacle(
        &self,
        link: &Arc<PeerLink>,
        envelope: Envelope,
    ) -> Result<Option<SnapshotObstacle>, CallError> {
        let SnapshotSpaceReply { available, failure } =
            link.call(RpcKind::SnapshotSpace, envelope, &(), RESPONSE_TIMEOUT).await?;
        Ok(self.find_shortage(available).await.or(failure.map(SnapshotObstacle::Failed)))
    }

    pub fn mark_blocked(&self, member: u64) {
        self.states.lock().insert(member, TransferState::Blocked(Instant::now()));
    }

    pub fn mark_sending(&self, member: u64) -> SendingGuard<'_> {
        self.states.lock().insert(member, TransferState::Sending);
        SendingGuard { transfers: self, member }
    }

    async fn find_shortage(&self, available: u64) -> Option<SnapshotObstacle> {
        let is_any_blocked = self.states.lock().values().any(|state| state.is_blocked());
        let urgency = if is_any_blocked { Urgency::Blocked } else { Urgency::Warning };
        // If the rows cannot be measured, this node is stopping.
        let needed = self.snapshots.space_needed_beyond(available, urgency).await.ok()??;
        Some(SnapshotObstacle::NoSpace { needed, available })
    }

    fn is_blocked(&self, member: u64) -> bool {
        self.states.lock().get(&member).is_some_and(|state| state.is_blocked())
    }

    fn is_sending(&self, member: u64) -> bool {
        self.states.lock().get(&member) == Some(&TransferState::Sending)
    }
}

impl TransferState {
    fn is_blocked(self) -> bool {
        matches!(self, Self::Blocked(at) if at.elapsed() < BLOCKED_LIFETIME)
    }
}

impl Drop for SendingGuard<'_> {
    fn drop(&mut self) {
        self.transfers.states.lock().remove(&self.member);
    }
}

impl NodeCore {
    pub(crate) fn local_snapshot_space(&self) -> SnapshotSpaceReply {
        let receiver = &self.snapshot_receiver;
        SnapshotSpaceReply { available: receiver.available_bytes(), failure: receiver.recent_failure() }
    }

    /// Fails if a member could not receive a snapshot now. A member that does not respond passes the check.
    pub(super) async fn ensure_snapshot_fits(&self, id: u64, member: &Member) -> MembershipResult<()> {
        let obstacle = self.snapshot_obstacle(id, member).await;
        obstacle.map_or(Ok(()), |obstacle| Err(MembershipError::CannotCatchUp { id, cause: obstacle.to_string() }))
    }

    /// Fails if a member is waiting for a snapshot that it cannot receive.
    pub(super) async fn ensure_not_blocked(&self, id: u64) -> MembershipResult<()> {
        if !self.snapshot_transfers.is_blocked(id) {
            return Ok(());
        }
        // The operator may have freed space a moment ago.
        self.ensure_snapshot_fits(id, &self.require_member(id)?).await
    }

    /// Warnings about members that cannot receive a snapshot. A follower reports only its own failure.
    pub(crate) fn snapshot_warnings(&self) -> Vec<String> {
        if self.own_leadership().is_some() {
            return self.snapshot_transfers.warnings.lock().values().cloned().collect();
        }
        self.snapshot_receiver
            .recent_failure()
            .map(|cause| blocked_warning(self.options.id, &cause))
            .into_iter()
            .collect()
    }

    /// Updates the leader's warnings until the node stops or the task is dropped.
    pub(crate) async fn watch_snapshot_space(self: Arc<Self>) {
        while !self.fatal_error.is_set() {
            sleep(CHECK_INTERVAL).await;
            let warnings = self.check_snapshot_space().await;
            let known = std::mem::replace(&mut *self.snapshot_transfers.warnings.lock(), warnings.clone());
            for (_, warning) in warnings.iter().filter(|(id, _)| !known.contains_key(id)) {
                tracing::warn!("{warning}");
            }
        }
    }

    async fn check_snapshot_space(&self) -> BTreeMap<u64, String> {
        let membership = self.membership();
        let members = || membership.membership().nodes();
        // A sole member never receives a snapshot.
        if self.own_leadership().is_none() || members().count() == 1 {
            return BTreeMap::new();
        }

        let checks = members().map(|(&id, member)| async move {
            let cause = self.snapshot_obstacle(id, member).await?.to_string();
            let warning = if self.snapshot_transfers.is_blocked(id) {
                blocked_warning(id, &cause)
            } else {
                format!("node {id} would be unable to catch up after a long outage: {cause}")
            };
            Some((id, warning))
        });
        join_all(checks).await.into_iter().flatten().collect()
    }

    async fn snapshot_obstacle(&self, id: u64, member: &Member) -> Option<SnapshotObstacle> {
        let transfers = &self.snapshot_transfers;
        if id == self.options.id {
            return transfers.find_shortage(self.snapshot_receiver.available_bytes()).await;
        }
        // A snapshot in progress already occupies a part of the space that it needs.
        if transfers.is_sending(id) {
            return None;
        }
        let link = self.peers.link(&member.peer, ConnectionKind::Service);
        transfers.find_obstacle(&link, self.envelope(id, Some(member.disk))).await.ok()?
    }
}

fn blocked_warning(id: u64, cause: &str) -> String {
    format!("node {id} cannot catch up: {cause}")
}

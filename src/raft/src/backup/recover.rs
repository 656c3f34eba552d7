//! Recovers from the permanent loss of a majority: a surviving node becomes the only member of a new cluster.
//!
//! ```text
//!   own state ─► scratch store ─► apply the rest of the log ─► founding snapshot ─► install ─► elect
//! ```
//!
//! This is a [restore](super::restore) whose input is the node's own data, so it has the same guarantees: a new cluster
//! ID, advanced counters, and one atomic rename before which nothing has changed. Unlike a restore, it keeps the leases.
//!
//! The node applies its whole log, because it cannot tell which entries the lost majority acknowledged. Clients treat
//! the other entries as writes with an unknown outcome, so keeping them is safe. It applies them to a copy of the
//! state: if the recovery fails and the old members return, they may still overwrite those entries.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::try_join_all;
use openraft::{LogIdOptionExt, storage::RaftLogReader};
use raftq_core::RestorePoint;
use raftq_types::ids::{JobId, WallMs};

use crate::{
    backup::{
        counters::{HighWaterMarks, InitialCounters},
        restore::{RestoreError, RestoreOptions, StateOrigin, restore_failed, run_blocking},
    },
    fatal::FatalErrorSlot,
    membership::{joint_config::NodeList, quorum::is_majority},
    node_core::NodeCore,
    rpc::{
        message::{PeerRejection, RpcKind},
        pool::CallError,
    },
    state::{apply::Applier, replica::Replica},
    storage::{ClusterId, Store},
    types::{LogId, Member},
};

/// A member that does not respond within this time counts as lost.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoverOptions {
    /// The operator accepts that acknowledged writes can be missing. Without this, only the preconditions are checked.
    pub accept_data_loss: bool,
    /// The highest job ID of the old cluster, if it is known.
    pub after_job: Option<JobId>,
}

/// The result of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryOutcome {
    pub cluster: ClusterId,
    /// The first index and the counters of the new cluster.
    pub restoration: RestorePoint,
    pub leases_ended: u64,
    /// When the last entry that this node had was proposed. Later writes are lost.
    pub last_write_at: WallMs,
    /// The other members of the old cluster.
    pub former_members: BTreeMap<u64, Member>,
    /// Whether the new cluster had a leader when the recovery returned.
    pub led: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error(
        "cannot recover: this node belongs to no cluster; run the command on a node that still has its data, or use \
         `raftq cluster restore` with a backup"
    )]
    NotMember,
    #[error(
        "cannot recover: the cluster has a leader; replace lost members instead (docs/operations/membership.md, `Replace a node`)"
    )]
    HasLeader,
    #[error(
        "cannot recover: the cluster has a leader and is working on {}, but this node is cut off; check the \
         connections between the peer ports",
        NodeList(members)
    )]
    HasLeaderElsewhere { members: BTreeSet<u64> },
    #[error(
        "cannot recover: a majority of the voters is running ({}) and can elect a leader; see `raftq cluster status`",
        NodeList(running)
    )]
    HasMajority { running: BTreeSet<u64> },
    #[error("cannot recover on this node: node {id} has newer data; run the command with --server {api}")]
    Outdated { id: u64, api: String },
    #[error(
        "there is no response from {}. Recovery makes node {survivor} the only member of a new cluster, and loses any \
         acknowledged writes that did not reach it. If the other nodes can be restarted, or are only unreachable from \
         here, fix that instead",
        NodeList(silent)
    )]
    Unconfirmed { survivor: u64, silent: BTreeSet<u64> },
    #[error(transparent)]
    Restore(#[from] RestoreError),
}

impl NodeCore {
    /// Replaces a cluster that has lost its majority with a new one, whose only member is this node.
    pub(crate) async fn recover(self: &Arc<Self>, options: RecoverOptions) -> Result<RecoveryOutcome, RecoverError> {
        let _changing = self.lock_membership().await.map_err(RestoreError::from)?;
        let silent = self.ensure_quorum_lost().await?;
        if !options.accept_data_loss {
            return Err(RecoverError::Unconfirmed { survivor: self.options.id, silent });
        }

        let store = self.copy_state().await?;
        let marks = self.apply_remaining_log(&store).await?;
        let options = RestoreOptions { after_job: options.after_job, paused: true, tokens: Some(true) };
        let counters = InitialCounters::choose(marks, options, WallMs(self.options.clock.wall_ms()))?;
        let restoration = counters.restoration;
        let founding = self.replacement_plan(restoration, options);

        let snapshot = {
            let snapshots = Arc::clone(&self.snapshots);
            let founding = founding.clone();
            run_blocking(move || snapshots.write_bootstrap_snapshot(store, StateOrigin::Survivor, &founding)).await?
        };

        // Copying a large state takes minutes, during which the other members may have returned.
        self.ensure_quorum_lost().await?;
        if self.replica.summary().index > marks.index {
            return Err(RestoreError::Interrupted.into());
        }

        let cluster = founding.cluster;
        let leases_ended = snapshot.leases_ended;
        let former_members = self.other_members();
        self.replace_own_cluster(&founding, snapshot).await?;
        tracing::warn!(
            %cluster,
            last_old_index = marks.index,
            "recovered as the only member of a new cluster; acknowledged writes can be missing"
        );

        let led = self.start_new_cluster(&counters).await;
        Ok(RecoveryOutcome { cluster, restoration, leases_ended, last_write_at: marks.wall, former_members, led })
    }

    /// Checks that the running members cannot elect a leader, and that none is known to have newer data than this
    /// node. Returns the members that do not respond.
    async fn ensure_quorum_lost(&self) -> Result<BTreeSet<u64>, RecoverError> {
        if !self.is_bootstrapped() {
            return Err(RecoverError::NotMember);
        }

        let others = self.other_members();
        let requests = others.iter().map(|(&id, member)| async move {
            self.has_newer_log(id, member).await.map(|is_newer| Some((id, is_newer?)))
        });
        let is_newer: BTreeMap<u64, bool> = try_join_all(requests).await?.into_iter().flatten().collect();
        let running: BTreeSet<u64> = is_newer.keys().copied().chain([self.options.id]).collect();

        let membership = self.membership();
        if membership.membership().get_joint_config().iter().all(|voters| is_majority(voters, &running)) {
            return Err(RecoverError::HasMajority { running });
        }
        if let Some((&id, _)) = is_newer.iter().find(|(_, is_newer)| **is_newer) {
            return Err(RecoverError::Outdated { id, api: others[&id].api.clone() });
        }
        Ok(others.into_keys().filter(|id| !running.contains(id)).collect())
    }

    /// Whether a member's log is more up to date than this node's, by Raft's rule for elections. `None` if the member
    /// does not respond. The applied index would not do: it omits entries that only the lost leader knew to be
    /// committed.
    async fn has_newer_log(&self, id: u64, member: &Member) -> Result<Option<bool>, RestoreError> {
        let own_last_id = self.log.last_id();
        match self.call_member::<_, Option<LogId>>((id, member), RpcKind::LastLogId, &(), RESPONSE_TIMEOUT).await {
            Ok(theirs) => Ok(Some(theirs > own_last_id)),
            // The member is running and may have newer data, so it must not count as lost.
            Err(CallError::Rejected { refusal: PeerRejection::Failed(reason), .. }) => Err(restore_failed(format!(
                "node {id} is running, but does not report its log ({reason}); upgrade or stop it"
            ))),
            Err(_) => Ok(None),
        }
    }

    fn other_members(&self) -> BTreeMap<u64, Member> {
        let membership = self.membership();
        let others = membership.membership().nodes().filter(|(id, _)| **id != self.options.id);
        others.map(|(&id, member)| (id, member.clone())).collect()
    }

    /// Copies the applied state into a temporary store.
    async fn copy_state(&self) -> Result<Arc<Store>, RestoreError> {
        let (_, state) = self.snapshots.pin_state();
        self.check_restore_space(state.encoded_size().await.map_err(restore_failed)?)?;
        let file = state.into_file().await.map_err(restore_failed)?;
        let snapshots = Arc::clone(&self.snapshots);
        run_blocking(move || snapshots.load_scratch_store(file.path())).await
    }

    /// Applies the log entries that `store` does not include yet. This node has not learned whether
    /// they are committed.
    async fn apply_remaining_log(&self, store: &Arc<Store>) -> Result<HighWaterMarks, RestoreError> {
        let store = Arc::clone(store);
        let supported_level = self.replica.supported_level;
        // A failure of the copy must fail the recovery without stopping the node.
        let replica = Arc::new(
            run_blocking(move || Replica::load(store, supported_level, FatalErrorSlot::new()).map_err(restore_failed))
                .await?,
        );

        let recovery = self.options.raft.program.clone();
        let (applier, thread) =
            Applier::start(Arc::clone(&replica), None, self.options.id, recovery, FatalErrorSlot::new())
                .map_err(restore_failed)?;
        let next_index = replica.current().applied.log_id.next_index();
        let replayed = self.replay_log(&applier, next_index).await;

        run_blocking(move || {
            thread.join();
            replayed?;
            let current = replica.current();
            let counters = current.state.counters();
            Ok(HighWaterMarks {
                index: current.applied.index(),
                wall: current.applied.clocks.wall,
                last_job: counters.last_job,
                last_lease: counters.last_lease,
            })
        })
        .await
    }

    async fn replay_log(&self, applier: &Applier, mut next_index: u64) -> Result<(), RestoreError> {
        let mut log = self.log.clone();
        let end = self.metrics().last_log_index.map_or(0, |last| last + 1);
        while next_index < end {
            let entries = log.limited_get_log_entries(next_index, end).await.map_err(restore_failed)?;
            // Only a new leader truncates the log.
            let last = entries.last().ok_or(RestoreError::Interrupted)?;
            next_index = last.log_id.index + 1;
            applier.apply(entries.into_iter().map(|entry| (entry, None)).collect()).await.map_err(restore_failed)?;
        }
        Ok(())
    }
}

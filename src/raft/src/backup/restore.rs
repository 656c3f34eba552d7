//! Restores a backup: pristine initial members form a new cluster that starts from the backup's state.
//!
//! ```text
//!   backup ─► examined ─► scratch store ─► State::restore ────────► founding snapshot ─► invite ─► install ─► elect
//!             to its end   its rows         leases end, counters     new cluster, new    the others   │        the others get
//!                                           jump, perhaps paused     members, one index  join         │        it by snapshot
//!                                                                                                     ▼
//!                                                                                        the one point of no return
//! ```
//!
//! **Nothing changes until the founding snapshot is installed on this node.** The installation is a single rename, and
//! the new state store contains the new cluster ID. A node that crashes before the rename is still pristine. A node
//! that crashes after the rename is a member, and starts an election when it restarts.
//!
//! The counters advance in the founding snapshot rather than through a log entry. With an entry, the cluster could
//! briefly serve requests and reissue an old ID. The log index jumps too, so event stream positions and versions from
//! the old log can be recognized: they are lower than the first index of the new log.
//!
//! If two nodes restore or bootstrap concurrently, at most one succeeds, as in [`crate::membership::change`]. Each
//! invites all initial members first, and a restoring node rejects invitations.
//!
//! A node can also install a founding snapshot over its current cluster, and becomes the only member of the new
//! cluster. A restore does this to an unused cluster, and [`super::recover`] does it after the loss of a majority. The
//! same rename switches the state, the members and the cluster ID atomically.

use std::{
    collections::BTreeMap,
    io,
    path::Path,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use raftq_core::{RestorePoint, state::invariants};
use raftq_types::{
    access::{Token, TokenValidity},
    ids::{JobId, LeaseId, WallMs},
};
use tokio::time::{Instant, timeout};

use crate::{
    backup::{
        BackupSummary,
        counters::{HighWaterMarks, InitialCounters},
        verify_backup,
    },
    fatal::FatalError,
    membership::{change::Replacements, error::MembershipError},
    node_core::NodeCore,
    rpc::message::{Envelope, Invitation},
    snapshot::{
        Snapshot, SnapshotManager, SnapshotSource, TempSnapshotFile,
        file::{self, SnapshotDecoder, SnapshotError, SnapshotHeader},
    },
    state::{
        apply::next_hash,
        replica::{AppliedPosition, CurrentState},
        rows::{put_changes, with_rows},
    },
    storage::{Batch, ClusterId, Store},
    types::{EntryResponses, LeaderId, LogId, Member, Membership, StoredMembership, Vote},
};
use raftq_common::os::disk::disk_space;

/// Files of about the backup's size: the backup, the scratch store, the founding snapshot and the new store. The first
/// two are removed before the last one is complete.
const SPACE_FACTOR: u64 = 3;
/// A client that sends nothing for this long is considered disconnected.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a restore waits for a leader. The cluster exists by then, or will once more of its members are up, and no
/// longer depends on this call.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the entries in flight.
const BUSY_TIMEOUT: Duration = Duration::from_secs(10);
/// Raft accepts snapshots only from a leader. The founding snapshot has none, so it uses up a term under an id that no
/// node has. On a pristine node, that is the first term.
const BOOTSTRAP_TERM: u64 = 1;
const NO_LEADER_ID: u64 = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreOptions {
    /// The highest job ID that the old cluster is known to have issued. The default is a number that the old cluster
    /// cannot have reached.
    pub after_job: Option<JobId>,
    /// Whether all queues are paused until an operator resumes them.
    pub paused: bool,
    /// Whether the tokens in the backup remain valid in the new cluster. `None` rejects a backup with valid tokens.
    pub tokens: Option<bool>,
}

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreOutcome {
    pub cluster: ClusterId,
    pub backup: BackupSummary,
    /// The first index of the new log.
    pub index: u64,
    /// The next job id and the next lease are higher than these.
    pub last_job: JobId,
    pub last_lease: LeaseId,
    pub leases_ended: u64,
    pub paused: bool,
    /// Whether the new cluster had a leader when the restore returned.
    pub led: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The received data is not a complete backup.
    #[error("{0}")]
    Backup(#[from] SnapshotError),
    #[error("{0}")]
    Members(#[from] MembershipError),
    #[error("after_job {given} is below {last}, the last job in the restored data")]
    AfterJob { given: JobId, last: JobId },
    #[error(
        "cannot derive the next job ID from the backup's IDs and age; specify the last job ID of the old cluster as \
         after_job"
    )]
    IdsExhausted,
    #[error(
        "the backup has valid tokens ({count}), which may have been revoked since; restore them with --keep-tokens, or \
         omit them with --no-tokens (in the API, true or false)"
    )]
    TokensUndecided { count: usize },
    #[error(
        "cannot restore: this node's cluster has had jobs or has schedules; restart it with an empty data directory"
    )]
    InUse,
    #[error("cannot replace the cluster: it changed during the operation, and remains as it was; retry")]
    Interrupted,
    #[error("cannot restore: about {wanted} bytes of disk space are required, but only {free} are free")]
    NoSpace { wanted: u64, free: u64 },
    #[error("cannot receive the backup: {0}")]
    Receiving(io::Error),
    #[error("the restore failed on this node: {0}")]
    Failed(String),
}

/// The starting point and the members of the new log.
#[derive(Clone)]
pub(crate) struct BootstrapPlan {
    pub cluster: ClusterId,
    pub restoration: RestorePoint,
    members: BTreeMap<u64, Member>,
    /// The term of the first log ID. It is higher than any term in the log that the snapshot replaces.
    term: u64,
    keeps_tokens: Option<bool>,
}

/// Where the state of a new cluster comes from.
#[derive(Clone, Copy)]
pub(crate) enum StateOrigin {
    Backup,
    Survivor,
}

/// The first state of a new cluster, ready to be installed.
pub(crate) struct BootstrapSnapshot {
    header: SnapshotHeader,
    file: TempSnapshotFile,
    pub leases_ended: u64,
}

impl BootstrapPlan {
    fn log_id(&self) -> LogId {
        LogId { leader_id: LeaderId { term: self.term, node_id: NO_LEADER_ID }, index: self.restoration.index.0 }
    }

    fn membership(&self) -> Result<StoredMembership, RestoreError> {
        let voters = self.members.keys().copied().collect();
        let membership = Membership::new(vec![voters], self.members.clone());
        let membership = membership.map_err(|error| RestoreError::Failed(error.to_string()))?;
        Ok(StoredMembership::new(Some(self.log_id()), membership))
    }
}

impl NodeCore {
    /// Writes a backup that arrives in chunks to a file of this node.
    pub(crate) async fn receive_backup(
        &self,
        chunks: impl Stream<Item = io::Result<Bytes>>,
    ) -> Result<TempSnapshotFile, RestoreError> {
        let incoming = self.snapshots.new_temp_file();
        self.write_chunks(&incoming, chunks).await.map_err(RestoreError::Receiving)?;
        Ok(incoming)
    }

    async fn write_chunks(
        &self,
        incoming: &TempSnapshotFile,
        chunks: impl Stream<Item = io::Result<Bytes>>,
    ) -> io::Result<()> {
        let mut chunks = std::pin::pin!(chunks);
        let mut file = self.snapshots.open_for_receive(incoming)?;
        while let Some(chunk) = timeout(CHUNK_TIMEOUT, chunks.next()).await? {
            file = file.write_chunk(chunk?).await?;
        }
        Ok(())
    }

    /// Forms a new cluster with the state of `backup`. Either all founders are pristine, or this node is the only
    /// member of an unused cluster.
    pub(crate) async fn restore(
        self: &Arc<Self>,
        backup: TempSnapshotFile,
        options: RestoreOptions,
    ) -> Result<RestoreOutcome, RestoreError> {
        let _changing = self.lock_membership().await?;
        let path = backup.path().to_path_buf();
        let summary = run_blocking(move || Ok(verify_backup(&path, &mut |_| {})?)).await?;
        self.check_restore_space(summary.bytes)?;
        let path = backup.path().to_path_buf();
        let header = run_blocking(move || read_header(&path)).await?;
        self.ensure_original_is_down(summary.cluster, header.applied.membership.membership()).await?;

        let BackupSummary { index, taken: wall, last_job, last_lease, .. } = summary;
        let marks = HighWaterMarks { index, wall, last_job, last_lease };
        let counters = InitialCounters::choose(marks, options, WallMs(self.options.clock.wall_ms()))?;
        let restoration = counters.restoration;

        let (cluster, leases_ended) = if self.is_bootstrapped() {
            self.restore_over_unused(backup, restoration, options).await?
        } else {
            self.restore_on_pristine(backup, restoration, options).await?
        };
        tracing::info!(%cluster, from = %summary.cluster, index = restoration.index.0, "cluster restored from a backup");
        let led = self.start_new_cluster(&counters).await;

        let RestorePoint { index, last_job, last_lease, paused, .. } = restoration;
        Ok(RestoreOutcome { cluster, backup: summary, index: index.0, last_job, last_lease, leases_ended, paused, led })
    }

    /// Returns the new cluster's ID and the number of expired leases.
    async fn restore_on_pristine(
        self: &Arc<Self>,
        backup: TempSnapshotFile,
        restoration: RestorePoint,
        options: RestoreOptions,
    ) -> Result<(ClusterId, u64), RestoreError> {
        let (members, pending_cluster) = if self.options.founders.is_empty() {
            self.ensure_secure()?;
            self.ensure_no_member_expected().await?;
            (self.sole_membership(), None)
        } else {
            self.pristine_initial_members(Replacements::Accept).await?
        };
        let refusing = self.reject_invitations()?;

        let cluster = pending_cluster.unwrap_or_else(|| ClusterId(rand::random()));
        let founding = BootstrapPlan { cluster, restoration, members, term: 0, keeps_tokens: options.tokens };
        let snapshot = self.bootstrap_snapshot_from_backup(backup, &founding).await?;
        let leases_ended = snapshot.leases_ended;

        for (&id, member) in founding.members.iter().filter(|(id, _)| **id != self.options.id) {
            // The envelope carries the new cluster ID, because an interrupted restore may have invited this member
            // already.
            let envelope = Envelope { cluster: Some(cluster), ..self.envelope(id, Some(member.disk)) };
            self.invite_as(&envelope, member, Invitation { cluster }).await?;
        }

        self.install_bootstrap_snapshot(&founding, snapshot).await?;
        refusing.keep_rejecting();
        self.record_cluster(cluster).await?;
        Ok((cluster, leases_ended))
    }

    /// Replaces the cluster that `raftq node` forms on its first start. Returns the same as
    /// [`Self::restore_on_pristine`].
    async fn restore_over_unused(
        self: &Arc<Self>,
        backup: TempSnapshotFile,
        restoration: RestorePoint,
        options: RestoreOptions,
    ) -> Result<(ClusterId, u64), RestoreError> {
        self.ensure_unused().await?;
        let founding = self.replacement_plan(restoration, options);
        let snapshot = self.bootstrap_snapshot_from_backup(backup, &founding).await?;
        let leases_ended = snapshot.leases_ended;
        // Hold back proposals, so that no job is acknowledged between the last check and the installation.
        let _proposals =
            timeout(BUSY_TIMEOUT, self.in_flight.reserve_all()).await.map_err(|_| MembershipError::Busy)?;
        self.ensure_unused().await?;
        self.replace_own_cluster(&founding, snapshot).await?;
        Ok((founding.cluster, leases_ended))
    }

    /// Checks that this node is the only member of a cluster that has no schedules and has never had a job.
    async fn ensure_unused(&self) -> Result<(), RestoreError> {
        if self.membership().membership().nodes().any(|(&id, _)| id != self.options.id) {
            return Err(MembershipError::NotPristine { id: self.options.id, peer: self.options.peer.clone() }.into());
        }

        // After a restart, acknowledged entries are missing from the state until this node is the leader and has
        // applied its log.
        let deadline = Instant::now() + LEADER_TIMEOUT;
        let wait = self.raft.wait(Some(LEADER_TIMEOUT));
        wait.metrics(|metrics| metrics.state.is_leader(), "leadership").await.map_err(|_| MembershipError::Busy)?;
        let last_index = self.metrics().last_log_index.unwrap_or(0);
        self.wait_until_applied(last_index, deadline).await.map_err(|_| MembershipError::Busy)?;

        let guard = self.replica.read();
        let state = guard.state();
        let is_unused = state.counters().last_job == JobId(0) && state.schedules().all().is_empty();
        if is_unused { Ok(()) } else { Err(RestoreError::InUse) }
    }

    /// Describes a new cluster that replaces this node's current one, and has this node as its only member.
    pub(crate) fn replacement_plan(&self, restoration: RestorePoint, options: RestoreOptions) -> BootstrapPlan {
        BootstrapPlan {
            cluster: ClusterId(rand::random()),
            restoration,
            members: self.sole_membership(),
            term: self.metrics().current_term + 1,
            keeps_tokens: options.tokens,
        }
    }

    fn sole_membership(&self) -> BTreeMap<u64, Member> {
        let api = self.options.api.clone();
        let peer = self.options.peer.clone();
        BTreeMap::from([(self.options.id, Member { api, peer, disk: self.identity().disk })])
    }

    async fn bootstrap_snapshot_from_backup(
        self: &Arc<Self>,
        backup: TempSnapshotFile,
        founding: &BootstrapPlan,
    ) -> Result<BootstrapSnapshot, RestoreError> {
        let core = Arc::clone(self);
        let founding = founding.clone();
        run_blocking(move || {
            let original = read_header(backup.path())?.cluster;
            core.record_predecessor(founding.cluster, original).map_err(restore_failed)?;

            let snapshots = &core.snapshots;
            let store = snapshots.load_scratch_store(backup.path())?;
            drop(backup);
            snapshots.write_bootstrap_snapshot(store, StateOrigin::Backup, &founding)
        })
        .await
    }

    /// Leaves the current cluster by installing a snapshot of [`Self::replacement_plan`].
    pub(crate) async fn replace_own_cluster(
        self: &Arc<Self>,
        founding: &BootstrapPlan,
        snapshot: BootstrapSnapshot,
    ) -> Result<(), RestoreError> {
        if self.metrics().current_term >= founding.term {
            return Err(RestoreError::Interrupted);
        }

        // Every peer message names its cluster, so the new ID cuts off the old members before the installation begins.
        // It reaches the disk only with the new state store.
        let old_cluster = self.swap_cluster_in_memory(Some(founding.cluster));
        if let Err(error) = self.install_bootstrap_snapshot(founding, snapshot).await {
            self.swap_cluster_in_memory(old_cluster);
            return Err(error);
        }

        let core = Arc::clone(self);
        run_blocking(move || {
            core.last_backup.clear();
            let written = core.data.write_identity(&core.journal, &core.replica.store(), &core.identity());
            written
                .inspect_err(|error| core.fatal_error.set(FatalError::from_storage_error(error)))
                .map_err(restore_failed)
        })
        .await
    }

    fn swap_cluster_in_memory(&self, cluster: Option<ClusterId>) -> Option<ClusterId> {
        std::mem::replace(&mut self.identity.lock().cluster, cluster)
    }

    pub(crate) fn check_restore_space(&self, backup_bytes: u64) -> Result<(), RestoreError> {
        let wanted = backup_bytes.saturating_mul(SPACE_FACTOR);
        match disk_space(self.data.path()) {
            Ok(space) if space.free < wanted => Err(RestoreError::NoSpace { wanted, free: space.free }),
            // If the free space is unknown, attempt the restore anyway.
            _ => Ok(()),
        }
    }

    /// Makes this node reject invitations from now on, unless the restore fails.
    fn reject_invitations(&self) -> Result<RejectInvitationsGuard<'_>, RestoreError> {
        let identity = self.identity.lock();
        if identity.cluster.is_some() {
            return Err(MembershipError::BootstrapInProgress.into());
        }
        self.restoring.store(true, Ordering::SeqCst);
        Ok(RejectInvitationsGuard { core: self, is_final: false })
    }

    /// Installs the founding snapshot. This is the point of no return.
    async fn install_bootstrap_snapshot(
        &self,
        founding: &BootstrapPlan,
        snapshot: BootstrapSnapshot,
    ) -> Result<(), RestoreError> {
        let contents = SnapshotSource::File(snapshot.file.open().map_err(restore_failed)?);
        let snapshot = Snapshot { meta: snapshot.header.meta(), snapshot: contents };
        let vote = Vote::new_committed(founding.term + BOOTSTRAP_TERM, NO_LEADER_ID);
        if let Err(error) = self.raft.install_full_snapshot(vote, snapshot).await {
            self.fatal_error.set(FatalError::Raft(error.to_string()));
            return Err(restore_failed(error));
        }
        // Raft ignores the snapshot if it has seen a higher term in the meantime.
        let is_installed = self.replica.summary().index >= founding.restoration.index.0;
        if is_installed { Ok(()) } else { Err(RestoreError::Interrupted) }
    }

    /// Records the new cluster's id in the log store and in this process. The new state store already has it.
    async fn record_cluster(self: &Arc<Self>, cluster: ClusterId) -> Result<(), RestoreError> {
        let core = Arc::clone(self);
        run_blocking(move || core.join_cluster(cluster).map_err(restore_failed)).await
    }

    /// The last step of a restore or a recovery. Returns whether the new cluster has elected a leader.
    pub(crate) async fn start_new_cluster(&self, counters: &InitialCounters) -> bool {
        if let Err(error) = self.raft.trigger().elect(false).await {
            tracing::warn!(%error, "cannot start an election yet");
        }
        // The first leader starts its term by appending an entry.
        let first_entry = counters.restoration.index.0 + 1;
        let has_leader = self.wait_until_applied(first_entry, Instant::now() + LEADER_TIMEOUT).await.is_ok();
        // Requests wait for the level too, so the cluster is usable even if this wait fails.
        _ = self.wait_until_serving(Instant::now() + LEADER_TIMEOUT).await;

        counters.wait_for_clock().await;
        has_leader
    }

    /// Whether a restore on this node was interrupted after it had installed the founding snapshot.
    pub(crate) fn restore_was_interrupted(&self) -> bool {
        self.metrics().vote == Vote::new_committed(BOOTSTRAP_TERM, NO_LEADER_ID)
    }
}

/// Dropping this guard lets the node accept invitations again, unless the restore has succeeded.
struct RejectInvitationsGuard<'a> {
    core: &'a NodeCore,
    is_final: bool,
}

impl RejectInvitationsGuard<'_> {
    fn keep_rejecting(mut self) {
        self.is_final = true;
    }
}

impl Drop for RejectInvitationsGuard<'_> {
    fn drop(&mut self) {
        self.core.restoring.store(self.is_final, Ordering::SeqCst);
    }
}

impl SnapshotManager {
    /// Loads a snapshot file into a temporary store, whose directory is removed when the store is dropped.
    pub(crate) fn load_scratch_store(&self, file: &Path) -> Result<Arc<Store>, RestoreError> {
        let store = self.scratch_store().map_err(restore_failed)?;
        store.supersede();
        let mut input = SnapshotDecoder::new(std::fs::File::open(file).map_err(SnapshotError::Io)?);
        input.header()?;
        self.load_rows(&store, &mut input, &mut |_| Ok(()))?;
        Ok(Arc::new(store))
    }

    /// Turns the state in a temporary store into the first state of a new cluster.
    pub(crate) fn write_bootstrap_snapshot(
        &self,
        store: Arc<Store>,
        origin: StateOrigin,
        founding: &BootstrapPlan,
    ) -> Result<BootstrapSnapshot, RestoreError> {
        let mut current =
            CurrentState::load(Arc::clone(&store), self.replica.supported_level).map_err(restore_failed)?;
        let restored = with_rows(&store, |rows| match origin {
            StateOrigin::Backup => current.state.restore(rows, &founding.restoration),
            StateOrigin::Survivor => {
                current.state.recover(rows, &founding.restoration);
                0
            }
        });
        let leases_ended = restored.map_err(restore_failed)?;
        let is_valid = |token: &&Arc<Token>| token.state_at(founding.restoration.wall) == TokenValidity::Valid;
        match (founding.keeps_tokens, current.state.access().tokens.values().filter(is_valid).count()) {
            (Some(true), _) | (None, 0) => {}
            (Some(false), _) => current.state.drop_tokens(self.replica.supported_level),
            (None, count) => return Err(RestoreError::TokensUndecided { count }),
        }
        invariants::check(&current.state);

        let mut batch = Batch::new();
        put_changes(&current.state.take_changes(), &store, &mut batch).map_err(restore_failed)?;
        let applied = AppliedPosition {
            log_id: Some(founding.log_id()),
            membership: founding.membership()?,
            hash: next_hash(
                current.applied.hash,
                founding.restoration.index.0,
                &founding.cluster.0.to_le_bytes(),
                &EntryResponses::default(),
            ),
            clocks: current.state.position().clocks,
            feature_level: current.applied.feature_level,
            ..AppliedPosition::default()
        };
        applied.write_to(&mut batch);
        store.write(batch).map_err(restore_failed)?;

        let incoming = self.new_temp_file();
        // The write is not throttled, because this node is not serving requests yet.
        let mut file = std::fs::File::create(incoming.path()).map_err(SnapshotError::Io)?;
        let header = file::write(&mut file, founding.cluster, &store.pin())?;
        file.sync_all().map_err(SnapshotError::Io)?;
        Ok(BootstrapSnapshot { header, file: incoming, leases_ended })
    }
}

fn read_header(backup: &Path) -> Result<SnapshotHeader, RestoreError> {
    Ok(SnapshotDecoder::new(std::fs::File::open(backup).map_err(SnapshotError::Io)?).header()?)
}

/// Runs file work off the runtime's threads.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, RestoreError> + Send + 'static,
) -> Result<T, RestoreError> {
    tokio::task::spawn_blocking(work).await.map_err(restore_failed)?
}

pub(crate) fn restore_failed(error: impl std::fmt::Display) -> RestoreError {
    RestoreError::Failed(error.to_string())
}

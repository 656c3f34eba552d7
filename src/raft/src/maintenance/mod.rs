//! Periodic checks that run on every node: whether Raft is making progress, and whether a snapshot or log purge is due.
//! The leader also checks the members' state hashes, clocks and disk space.

pub mod compaction;
mod compaction_space;
pub mod consistency_check;
pub mod data_dir_check;
pub mod stall_check;
pub mod status_report;

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::join_all;
use openraft::{Instant as _, LogIdOptionExt};
use raftq_types::feature_level::FeatureLevel;
use tokio::time::{Instant, MissedTickBehavior};

use crate::{
    fatal::FatalError,
    maintenance::stall_check::StallCheck,
    node_core::NodeCore,
    proposal::admission::{DiskState, FreeSpace},
    rpc::message::{RpcKind, StatusReply, StatusRequest},
    state::range_hash::RangeStart,
    storage::DiskReserve,
    types::{EntryBody, Payload},
    upgrade::feature_upgrade::LocalPinEffect,
};
use raftq_common::os::disk::DiskSpace;

const TICK: Duration = Duration::from_millis(100);
/// How often the leader requests the members' status.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// How often other nodes request the members' status to compare clocks.
const CLOCKS_INTERVAL: Duration = Duration::from_secs(5);
const STATUS_TIMEOUT: Duration = Duration::from_millis(800);
/// List queries must skip the rows of archived and deleted jobs until the store is flushed and compacted. This many
/// deleted rows trigger a snapshot, which flushes the store, at most once per [`DELETED_ROWS_INTERVAL`]. With five
/// times as many rows, every page took 20 ms.
pub(crate) const DELETED_ROWS_MAX: u64 = 20_000;
const DELETED_ROWS_INTERVAL: Duration = Duration::from_secs(5);
/// The snapshot interval when disk space is low. Deleted rows free space only after a flush, but a flush also needs
/// space.
const LOW_SPACE_INTERVAL: Duration = Duration::from_secs(5);
/// Every write to the log also syncs the commit index. After this long without a commit, the index gets a sync of its
/// own.
const IDLE_COMMIT_SYNC_DELAY: Duration = Duration::from_secs(2);
/// While a follower catches up, the log may grow to this many times `log_keep_bytes`.
const CATCH_UP_FACTOR: u64 = 8;
/// A follower that has not responded for this long is no longer considered to be catching up.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of the maintenance task.
pub struct MaintenanceTask {
    core: Arc<NodeCore>,
    last_snapshot: Instant,
    last_purge: Option<u64>,
    applied: u64,
    /// When the applied index last changed. `None` once its sync has been requested.
    applied_at: Option<Instant>,
    last_status: Instant,
    last_clocks: Option<Instant>,
    status_term: Option<u64>,
    last_mark: Instant,
    marked_at: u64,
    compared_mark: u64,
    last_rows: Instant,
    next_rows: RangeStart,
    was_member: bool,
    stall: StallCheck,
    /// The last logged state of this node's feature level pin.
    logged_pin_effect: Option<LocalPinEffect>,
}

impl MaintenanceTask {
    pub fn new(core: Arc<NodeCore>) -> Self {
        let now = Instant::now();
        Self {
            core,
            last_snapshot: now,
            last_purge: None,
            applied: 0,
            applied_at: None,
            last_status: now,
            last_clocks: None,
            status_term: None,
            last_mark: now,
            marked_at: 0,
            compared_mark: 0,
            last_rows: now,
            next_rows: RangeStart::default(),
            was_member: false,
            stall: StallCheck::default(),
            logged_pin_effect: None,
        }
    }

    /// Runs until the node stops or the task is dropped.
    pub async fn run(mut self) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        while !self.core.fatal_error.is_set() {
            ticks.tick().await;
            self.core.publish_leadership();
            self.core.log_local_pin(&mut self.logged_pin_effect);
            self.check_raft().await;
            self.stall.check(&self.core).await;
            self.check_snapshot().await;
            self.check_log().await;
            self.sync_idle_commit();

            match self.core.own_leadership() {
                Some(_) => self.run_leader_checks().await,
                None => self.run_follower_checks().await,
            }
        }
    }

    /// Stops the node if Raft has terminated, or if a committed membership no longer includes this node.
    async fn check_raft(&mut self) {
        let metrics = self.core.metrics();
        if let Err(error) = &metrics.running_state {
            self.core.fatal_error.record_raft_exit(FatalError::from_raft(error));
        }
        let member = metrics.committed_membership_config.membership().get_node(&self.core.options.id).is_some();
        if self.was_member && !member {
            let core = Arc::clone(&self.core);
            // The node stops even if this task fails, because there is no other remedy.
            drop(self.core.blocking.spawn_blocking(move || core.retire()).await);
            self.core.fatal_error.set(FatalError::Removed);
        }
        self.was_member |= member;
    }

    async fn check_snapshot(&mut self) {
        // Flushing a store that is about to be replaced would take the space that the new store needs.
        if self.core.snapshot_receiver.is_receiving() || !self.is_snapshot_due() {
            return;
        }

        self.last_snapshot = Instant::now();
        self.core.replica.deleted_since_snapshot.store(0, Ordering::Relaxed);
        self.core.request_snapshot().await;
    }

    fn is_snapshot_due(&self) -> bool {
        let core = &self.core;
        let options = &core.options.raft;

        let bytes = core.replica.bytes_since_snapshot.load(Ordering::Relaxed);
        let apply_time = Duration::from_micros(core.replica.apply_micros_since_snapshot.load(Ordering::Relaxed));
        let is_old = self.last_snapshot.elapsed() >= options.snapshot_interval;
        let deleted = core.replica.deleted_since_snapshot.load(Ordering::Relaxed);
        let many_deleted = deleted >= DELETED_ROWS_MAX && self.last_snapshot.elapsed() >= DELETED_ROWS_INTERVAL;

        let disk = core.free_space();
        let is_low_on_space = || {
            self.last_snapshot.elapsed() >= LOW_SPACE_INTERVAL
                && disk.state() != DiskState::Sufficient
                && core.replica.store().unflushed_bytes() < disk.free / 2
        };

        // A later version must not replay an entry of which a part was skipped. A snapshot allows purging that entry.
        let last_skipped_index = core.replica.last_skipped_index.load(Ordering::Relaxed);
        let covers_skipped = core.snapshots.last_flushed().is_some_and(|flushed| flushed.index >= last_skipped_index);

        bytes >= scale_to_disk(options.snapshot_bytes, disk)
            || apply_time >= options.snapshot_apply_time
            || last_skipped_index > 0 && !covers_skipped
            || many_deleted
            || bytes > 0 && (is_old || is_low_on_space())
    }

    /// Purges the log up to the last snapshot, except for entries that a follower may still need.
    async fn check_log(&mut self) {
        let core = &self.core;
        let Some(upto) = core.purge_limit() else { return };
        if self.last_purge.is_some_and(|last| upto <= last) {
            return;
        }
        self.last_purge = Some(upto);
        if let Err(error) = core.raft.trigger().purge_log(upto).await {
            tracing::warn!(%error, "cannot truncate the log");
        }
    }

    fn sync_idle_commit(&mut self) {
        let applied = self.core.replica.summary().index;
        if applied != self.applied {
            self.applied = applied;
            self.applied_at = Some(Instant::now());
        } else if self.applied_at.take_if(|at| at.elapsed() >= IDLE_COMMIT_SYNC_DELAY).is_some() {
            self.core.log.request_commit_sync();
        }
    }

    /// Compares the members' clocks. A follower needs the correct time to expire tokens, and in case it becomes the
    /// leader.
    async fn run_follower_checks(&mut self) {
        let interval = if self.core.wall_clock.borrow().is_known() { CLOCKS_INTERVAL } else { STATUS_INTERVAL };
        if self.core.is_bootstrapped() && self.last_clocks.is_none_or(|last| last.elapsed() >= interval) {
            self.last_clocks = Some(Instant::now());
            let replies = self.core.member_statuses(STATUS_TIMEOUT).await;
            self.core.compare_wall_clocks(&replies);
        }
    }

    async fn run_leader_checks(&mut self) {
        let term = self.core.own_leadership().map(|leader| leader.term);
        let last_index = self.core.with_metrics(|metrics| metrics.last_log_index);
        if let Some((term, last_index)) = term.zip(last_index) {
            self.core.log_ends.record(term, last_index, Instant::now());
        }

        if self.last_status.elapsed() >= STATUS_INTERVAL || self.status_term != term || self.is_disk_filling() {
            self.last_status = Instant::now();
            self.status_term = term;

            let replies = self.core.member_statuses(STATUS_TIMEOUT).await;
            self.stall.compare_applied(&self.core, &replies);
            self.core.check_disk_space(&replies);
            self.core.compare_wall_clocks(&replies);
            self.core.finish_interrupted_change().await;
            // An unserved level has its own task, and gets no other entries.
            if !self.core.is_serving() {
                return;
            }

            self.compare_hashes(&replies).await;
            self.compare_rows().await;
            if let Some(level) = self.core.level_to_raise(&replies) {
                self.append_entry(EntryBody::FeatureLevel(level)).await;
            }
            self.core.query_levels(&replies).await;
            if let Some(version) = self.core.version_to_record(&replies).await {
                self.append_entry(EntryBody::Version(version)).await;
            }
        }

        let applied = *self.core.replica.watch_index().borrow();
        let is_mark_due = self.last_mark.elapsed() >= self.core.options.raft.hash_interval && applied > self.marked_at;
        if is_mark_due && self.core.is_serving() {
            self.last_mark = Instant::now();
            self.append_entry(EntryBody::HashMark).await;
            // The mark and verdict entries must not trigger another mark.
            self.marked_at = applied + 2;
        }
    }

    /// Whether the writes since the last status could matter to a reserve. Large jobs can fill a small one in a second.
    fn is_disk_filling(&self) -> bool {
        let free_now = self.core.free_space().free;
        let disks = self.core.disks.borrow();
        let written = disks.get(&self.core.options.id).map_or(0, |before| before.free.saturating_sub(free_now));
        disks.values().any(|disk| written > disk.low / 8 && disk.free.saturating_sub(written) / 2 < disk.low)
    }

    /// Logs the members' hashes at the last mark, once every responding member has applied that mark.
    async fn compare_hashes(&mut self, replies: &BTreeMap<u64, StatusReply>) {
        let own_mark = replies.get(&self.core.options.id).and_then(|reply| reply.mark);
        let Some((mark, _)) = own_mark.filter(|&(mark, _)| mark > self.compared_mark) else { return };
        let at_mark = |reply: &StatusReply| reply.mark.filter(|&(index, _)| index == mark).map(|(_, hash)| hash);
        let hashes: Option<Vec<_>> = replies.iter().map(|(&id, reply)| Some((id, at_mark(reply)?))).collect();
        let Some(hashes) = hashes.filter(|hashes| hashes.len() > 1) else { return };
        self.compared_mark = mark;
        self.append_entry(EntryBody::HashVerdict { mark, hashes }).await;
    }

    /// Compares the next slice of the members' rows, at the same interval as the state hashes.
    async fn compare_rows(&mut self) {
        if self.last_rows.elapsed() < self.core.options.raft.hash_interval {
            return;
        }
        self.last_rows = Instant::now();
        if let Some(next) = self.core.compare_rows(self.next_rows.clone()).await {
            self.next_rows = next;
        }
    }

    async fn append_entry(&self, body: EntryBody) {
        let Some(leader) = self.core.own_leadership() else { return };
        let callback = crate::types::ProposalCallback::new(|_| {});
        if let Err(error) = self.core.raft.write(Payload::new(body)).responder(callback).with_leader(leader).await {
            tracing::debug!(%error, "cannot write the maintenance entry");
        }
    }
}

/// Reduces a limit on the log's size for a small disk, whose reserve the log could otherwise exceed.
fn scale_to_disk(bytes: u64, disk: FreeSpace) -> u64 {
    // A disk of unknown size has no reserve.
    if disk.low == 0 { bytes } else { DiskReserve(disk.low).scale(bytes) }
}

/// The lowest last index among reachable followers. Each item is the time since a follower's last response and that
/// follower's last index. Followers that need entries before `first` are ignored, because they need a snapshot anyway.
fn lowest_reachable(followers: impl Iterator<Item = (Duration, u64)>, first: u64) -> Option<u64> {
    followers.filter(|&(silent, at)| silent < FOLLOWER_TIMEOUT && at + 1 >= first).map(|(_, at)| at).min()
}

impl NodeCore {
    /// The status of this node and of every member that responds within `timeout`.
    pub(crate) async fn member_statuses(&self, timeout: Duration) -> BTreeMap<u64, StatusReply> {
        let membership = self.membership();
        let others = membership.membership().nodes().filter(|(id, _)| **id != self.options.id);
        let requests = others.map(|(&id, member)| async move {
            let reply = self.call_member((id, member), RpcKind::Status, &StatusRequest, timeout).await;
            reply.ok().map(|reply: StatusReply| (id, reply))
        });
        let mut replies: BTreeMap<u64, StatusReply> = join_all(requests).await.into_iter().flatten().collect();
        replies.insert(self.options.id, self.local_status());

        let outdated = replies.iter().filter(|(_, reply)| reply.knows < FeatureLevel::OLDEST_SERVED);
        self.outdated_members.send_replace(outdated.map(|(&id, _)| id).collect());
        replies
    }

    /// Requests a snapshot. Returns once it is requested, not once it is built.
    pub async fn request_snapshot(&self) {
        if let Err(error) = self.raft.trigger().snapshot().await {
            tracing::warn!(%error, "cannot build a snapshot");
        }
    }

    /// The index up to which the log may be purged.
    pub(crate) fn purge_limit(&self) -> Option<u64> {
        let metrics = self.metrics();
        let covered = metrics.snapshot.index()?.min(self.snapshots.last_flushed()?.index);
        let keep_bytes = self.log_keep_bytes();
        let last_skipped_index = Some(self.replica.last_skipped_index.load(Ordering::Relaxed))
            .filter(|&at| at >= metrics.purged.next_index());
        let wanted = self.log.purge_point(keep_bytes).max(last_skipped_index)?.min(covered);
        match self.lowest_needed_index(metrics.purged.next_index()) {
            Some(needed) if needed < wanted => {
                Some(self.log.purge_point(keep_bytes * CATCH_UP_FACTOR)?.max(needed).min(wanted))
            }
            _ => Some(wanted),
        }
    }

    /// How much of the log is retained for followers. Renewals and ticks are written even to a full disk, so the log must
    /// stop growing before it takes the last free space.
    fn log_keep_bytes(&self) -> u64 {
        let disk = self.free_space();
        let keep_bytes = scale_to_disk(self.options.raft.log_keep_bytes, disk);
        match disk.state() {
            DiskState::Sufficient => keep_bytes,
            DiskState::Low | DiskState::Full => keep_bytes.min(disk.free / 2),
        }
    }

    /// The lowest index after which lagging followers and snapshot receivers still need entries.
    fn lowest_needed_index(&self, first: u64) -> Option<u64> {
        let metrics = self.metrics();
        let silences = metrics.heartbeat.iter().flatten().filter_map(|(id, at)| Some((id, at.as_ref()?.elapsed())));
        let reached = |id| Some(metrics.replication.as_ref()?.get(id)?.as_ref()?.index);
        let lagging = lowest_reachable(silences.filter_map(|(id, silent)| Some((silent, reached(id)?))), first);
        lagging.into_iter().chain(self.snapshots.log_retention.lowest(Instant::now())).min()
    }

    /// Determines the disk state of a majority of the voters: of three, the second-best disk counts.
    fn check_disk_space(&self, replies: &BTreeMap<u64, StatusReply>) {
        let free_space = |reply: &StatusReply| {
            FreeSpace::from_disk(
                DiskSpace { free: reply.disk_free, total: reply.disk_total, files_left: None },
                &self.options.raft,
            )
        };
        let disks: BTreeMap<u64, FreeSpace> = replies.iter().map(|(&id, reply)| (id, free_space(reply))).collect();

        let voters = self.voters();
        let mut spaces: Vec<DiskState> =
            voters.iter().map(|id| disks.get(id).map_or(DiskState::Full, |disk| disk.state())).collect();
        spaces.sort_unstable();
        self.disks.send_replace(disks);

        let Some(&space) = spaces.get(voters.len() / 2) else { return };
        let responsive = voters.iter().filter(|id| replies.contains_key(id)).count();
        if responsive <= voters.len() / 2 {
            return;
        }

        let changed = self.disk_state.send_if_modified(|known| std::mem::replace(known, space) != space);
        if changed {
            let free: BTreeMap<u64, u64> =
                self.disks.borrow().iter().map(|(&id, disk)| (id, disk.free >> 20)).collect();
            tracing::warn!(?space, free_mb_by_node = ?free, "the disk space status of the majority changed (docs/operations/runbooks.md, `A disk is full`)");
        }
    }

    /// Determines the time from the members' clocks (docs/operations/runbooks.md, A clock is wrong).
    fn compare_wall_clocks(&self, replies: &BTreeMap<u64, StatusReply>) {
        let clock = &self.options.clock;
        let ahead_ms =
            |wall_ms: u64| i64::try_from(i128::from(wall_ms) - i128::from(clock.monotonic_ms())).unwrap_or(i64::MAX);
        let readings = replies.iter().map(|(&id, reply)| (id, ahead_ms(reply.wall_ms))).collect();
        let logged = ahead_ms(self.replica.summary().clocks.wall.0);

        let before = self.wall_clock.borrow().clone();
        let now = before.compare(readings, self.voters(), clock.local_offset_ms(), logged);
        now.adjust(clock);

        let was_skewed = before.is_skewed(self.options.id);
        let is_skewed_now = now.is_skewed(self.options.id);
        self.wall_clock.send_replace(now);
        match (was_skewed, is_skewed_now) {
            (false, true) => tracing::error!(
                members = ?replies.iter().map(|(id, reply)| (id, reply.wall_ms)).collect::<BTreeMap<_, _>>(),
                "this node's wall clock differs from the other members' by more than 10 s; correct it \
                 (docs/operations/runbooks.md, `A clock is wrong`)"
            ),
            (true, false) => tracing::info!("this node's wall clock agrees with most members' again"),
            (false, false) | (true, true) => {}
        }
    }

    pub(crate) fn publish_leadership(&self) {
        let now = self.leadership();
        self.leadership.send_if_modified(|known| {
            let changed = *known != now;
            if changed {
                tracing::info!(role = ?now.role, term = now.term, leader = ?now.leader.as_ref().map(|l| l.id), "leadership");
                *known = now;
            }
            changed
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_reachable_considers_responsive_servable_followers() {
        let lowest = |followers: &[(Duration, u64)], first| lowest_reachable(followers.iter().copied(), first);
        let now = Duration::ZERO;
        assert_eq!(lowest(&[], 0), None);
        assert_eq!(lowest(&[(now, 70), (now, 50)], 0), Some(50));
        assert_eq!(lowest(&[(now, 70), (FOLLOWER_TIMEOUT, 50)], 0), Some(70), "it is gone for the time being");
        assert_eq!(lowest(&[(now, 70), (now, 50)], 51), Some(50), "its next entry is the first there is");
        assert_eq!(lowest(&[(now, 70), (now, 50)], 52), Some(70), "it needs a snapshot in any case");
    }
}

//! The options of a node, and openraft's configuration for them.

use std::{path::PathBuf, sync::Arc, time::Duration};

use openraft::{Config, SnapshotPolicy};
use raftq_common::{clock::Clock, tls::TlsPorts};
use raftq_output::OutputStore;
use raftq_types::feature_level::FeatureLevel;
use serde::{Deserialize, Serialize};

use crate::{state::panic_recovery::RecoveryPolicy, storage::DiskReserve, upgrade::level_pin::LevelLimit};

/// The settings that a node needs in order to start.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    pub id: u64,
    pub data_dir: PathBuf,
    /// The addresses at which other nodes and clients reach this node.
    pub api: String,
    pub peer: String,
    /// The initial members, including this node. Empty if the node waits to be added.
    pub founders: Vec<InitialMember>,
    pub exposure: Exposure,
    /// Whether this node's ports use TLS.
    pub tls: TlsPorts,
    pub raft: RaftOptions,
    /// The command output stored on this node.
    pub outputs: Arc<OutputStore>,
    /// The highest feature level that this node allows.
    pub level_max: LevelLimit,
    pub clock: Clock,
}

/// Whether the cluster is reachable from other machines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exposure {
    /// An externally reachable address, if there is one.
    pub address: Option<String>,
    /// Whether the operator allows bootstrapping a cluster even though that address is unsecured.
    pub is_allowed: bool,
}

/// What to do if a new cluster would be open to any client that can reach it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InsecurePolicy {
    Reject,
    Allow,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialMember {
    pub id: u64,
    pub api: String,
    pub peer: String,
}

/// The heartbeat interval and election timeouts, which an operator selects as a consistent set. Members exchange these
/// values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timers {
    pub heartbeat_ms: u64,
    pub election_min_ms: u64,
    /// Also the leader lease: a leader that has not heard from a majority for this long may have been replaced.
    pub election_max_ms: u64,
}

/// How long it can take to kill the processes of a command.
pub(crate) const KILL_BUDGET_MS: u64 = 1_000;
/// A leader keeps sending heartbeats for at least this long without responses. If it fell silent when its lease
/// expires, a brief pause of the leader or of a majority would cause the election that the followers had not yet
/// started.
const HEARTBEAT_CUTOFF_MS_MIN: u64 = 1_000;

impl Timers {
    /// The shortest time that a new leader gives the previous leader's pool to stop its commands: the leader lease, and
    /// the time to kill them.
    pub fn pool_timeout_min_ms(&self) -> u64 {
        self.election_max_ms + KILL_BUDGET_MS
    }

    /// How much longer a leader must stay silent, given the time since a majority last responded.
    ///
    /// A leader that has lost its majority can still reach a follower whose vote the other members need. The leader
    /// therefore alternates between silence, for long enough to allow an election, and probing whether the majority is
    /// back.
    pub fn remaining_silence(&self, since_quorum: Duration) -> Option<Duration> {
        let overdue =
            since_quorum.checked_sub(Duration::from_millis(self.election_max_ms.max(HEARTBEAT_CUTOFF_MS_MIN)))?;
        let overdue = overdue.as_micros() as u64;
        let period = (self.election_max_ms * 2 + 1) * 1_000;
        (overdue / period).is_multiple_of(2).then(|| Duration::from_micros(period - overdue % period))
    }

    /// For a single network and fast disks. Failover takes less than a second.
    pub const LAN: Self = Self { heartbeat_ms: 100, election_min_ms: 200, election_max_ms: 320 };
    /// For members at different sites, or for slow disks.
    pub const WAN: Self = Self { heartbeat_ms: 250, election_min_ms: 1_000, election_max_ms: 2_000 };
    /// For three nodes and their load on one small, busy machine.
    pub const TEST: Self = Self { heartbeat_ms: 100, election_min_ms: 500, election_max_ms: 1_000 };
}

/// A leader that has made no progress for this many leader leases should transfer leadership.
const STALL_LEASES: u64 = 5;

/// Timers and limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftOptions {
    pub timers: Timers,
    /// A snapshot is due once this many bytes were applied since the last one.
    pub snapshot_bytes: u64,
    /// A snapshot is due once applying has taken this long since the last one, which bounds the work that a restart
    /// repeats. Bytes are no measure of that work, because a bulk change logs only a few bytes per job.
    pub snapshot_apply_time: Duration,
    /// A snapshot is due this long after the last one, if anything was applied since.
    pub snapshot_interval: Duration,
    /// Approximately how many bytes of entries the log retains before a snapshot, so that a briefly disconnected
    /// follower can catch up without a snapshot. The log retains eight times as much while a follower is catching up.
    pub log_keep_bytes: u64,
    /// A leader whose log has been stuck behind the other voters' logs for this long transfers leadership.
    pub stall_ms: u64,
    /// Whether a voter starts an election as soon as it detects that the leader's process has exited, without waiting
    /// for the election timeout.
    pub crash_hint: bool,
    /// How often the members' state hashes are compared.
    pub hash_interval: Duration,
    /// The newest feature level that this node supports. Always [`FeatureLevel::NEWEST`], except in tests that simulate
    /// other versions. Below [`FeatureLevel::OLDEST_SERVED`], the node only votes and replays.
    pub feature_level: FeatureLevel,
    pub program: RecoveryPolicy,
    /// Replaces the reserve that follows from a disk's size, for tests that simulate a full disk.
    pub disk_reserve: Option<DiskReserve>,
    /// Whether no other node knows this node's address. If so, the node bootstraps immediately instead of first
    /// listening for members that may be looking for it.
    pub is_alone: bool,
    /// How long a sole initial member listens for such members.
    pub listen_time: Duration,
}

impl Default for RaftOptions {
    fn default() -> Self {
        Self::with_timers(Timers::LAN)
    }
}

impl RaftOptions {
    pub fn with_timers(timers: Timers) -> Self {
        Self {
            timers,
            snapshot_bytes: 128 << 20,
            snapshot_apply_time: Duration::from_secs(2),
            snapshot_interval: Duration::from_secs(600),
            log_keep_bytes: 64 << 20,
            stall_ms: timers.election_max_ms * STALL_LEASES,
            crash_hint: true,
            hash_interval: Duration::from_secs(10),
            feature_level: FeatureLevel::NEWEST,
            program: RecoveryPolicy::default(),
            disk_reserve: None,
            is_alone: false,
            // Members retry an unreachable peer five times per second, and a candidate requests votes in every election.
            listen_time: Duration::from_millis(timers.election_max_ms * 2).max(Duration::from_secs(2)),
        }
    }

    /// For tests, whose generated addresses no existing member knows.
    pub fn for_tests() -> Self {
        Self { listen_time: Duration::ZERO, ..Self::with_timers(Timers::TEST) }
    }

    /// How long replication to a follower may make no progress. This includes waiting for the follower's disk.
    pub fn replication_stall_timeout(&self) -> Duration {
        Duration::from_millis(self.timers.election_max_ms.max(1_000))
    }

    /// The longest round trip to a member that the timeouts allow. The response to a heartbeat must arrive before the
    /// next heartbeat is due, and half of that time is left for jitter.
    pub fn round_trip_max(&self) -> Duration {
        Duration::from_millis(self.timers.heartbeat_ms) / 2
    }

    pub(crate) fn openraft_config(&self) -> Config {
        Config {
            cluster_name: "raftq".to_owned(),
            heartbeat_interval: self.timers.heartbeat_ms,
            election_timeout_min: self.timers.election_min_ms,
            election_timeout_max: self.timers.election_max_ms,
            enable_pre_vote: Some(true),
            // A restarted leader must win a new election, because its state may be behind what it acknowledged.
            enable_leader_restore: Some(false),
            // The transport does this instead, and starts later (`Timers::remaining_silence`).
            quorum_loss_probe_interval: None,
            // A follower whose disk lost the tail of the log receives those entries again. Committed entries stay
            // committed.
            allow_log_reversion: Some(true),
            // Entries carry many requests each.
            max_payload_entries: 64,
            max_append_entries: Some(1024),
            // A node whose state lags its log must still respond to appends and votes. Each buffered command is only a
            // range of log IDs.
            enable_unbounded_state_machine_buffer: Some(true),
            // openraft counts entries, but these limits are in bytes, so `maintenance` triggers snapshots and
            // purges.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX >> 1,
            replication_lag_threshold: u64::MAX >> 1,
            ..Config::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn isolated_leader_pauses_long_enough_for_election() {
        let timers = Timers { heartbeat_ms: 10, election_min_ms: 50, election_max_ms: 100 };
        let ms = Duration::from_millis;

        assert_eq!(timers.remaining_silence(ms(999)), None, "the lease has expired, but the pause can still be brief");
        assert_eq!(timers.remaining_silence(ms(1_000)), Some(ms(201)));
        assert_eq!(timers.remaining_silence(ms(1_200)), Some(ms(1)));
        assert_eq!(timers.remaining_silence(ms(1_201)), None, "it tries whether they are back");
        assert_eq!(timers.remaining_silence(ms(1_401)), None, "it tries whether they are back");
        assert_eq!(timers.remaining_silence(ms(1_402)), Some(ms(201)));
    }
}

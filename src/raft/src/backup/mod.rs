//! Creates and verifies backups. A backup is a snapshot file stored outside its node, in the format of
//! [`crate::snapshot::file`]. `restore` starts a new cluster from a backup, and `recover` starts one from the state of
//! a surviving node.
//!
//! [`verify_backup`] reads a backup to its end without a store. It checks the frames, the checksums, every row, and the
//! invariants of the state that the rows make. It keeps only what a node holds in memory, so it needs as much memory as
//! a node.

mod counters;
pub mod last_backup;
mod predecessor;
pub mod recover;
pub mod restore;

use std::{
    collections::{BTreeMap, VecDeque},
    fs::File,
    io::{self, Read},
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use openraft::{LogIdOptionExt, metrics::WaitError};
use raftq_common::sync::Mutex;
use raftq_core::{
    State,
    rows::{Row, RowKey, RowReader},
    state::invariants,
};
use raftq_types::{
    codec::{self, Format},
    feature_level::FeatureLevel,
    id_bitmap::{self, PersistentIdSet},
    ids::{JobId, LeaseId, WallMs},
};
use tokio::time::Instant;

use crate::{
    leadership::read_index::ReadError,
    membership::error::MembershipError,
    node_core::NodeCore,
    snapshot::file::{self, SnapshotError, SnapshotHeader, SnapshotTrailer},
    state::{replica::AppliedPosition, rows},
    storage::{ClusterId, ColumnFamilySpec, PinRevoked},
};

/// How long to wait for a snapshot before another one is requested. A request does nothing while a snapshot is being
/// built.
const SNAPSHOT_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How many revoked backups a node remembers.
const REVOKED_MAX: usize = 64;

/// The content of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSummary {
    pub cluster: ClusterId,
    /// The last entry that the backup includes. `taken` is when it was proposed.
    pub index: u64,
    pub taken: WallMs,
    /// The state hash at that index, which the members compare.
    pub state_hash: u128,
    pub live_jobs: u64,
    pub ended_jobs: u64,
    pub archived_jobs: u64,
    pub last_job: JobId,
    pub last_lease: LeaseId,
    pub drained: bool,
    pub members: Vec<u64>,
    pub rows: u64,
    /// A hash over all rows, in order.
    pub rows_hash: u128,
    pub bytes: u64,
}

/// A backup that is encoded while a client reads it, so it needs no space on the node's disk.
pub struct Backup {
    pub index: u64,
    /// The total size of `chunks`.
    pub bytes: u64,
    pub chunks: BoxStream<'static, io::Result<Bytes>>,
}

/// The indexes of the latest backups that this node has ended to free disk space. HTTP cannot report an error after the
/// response has begun, so the client asks for the cause afterward.
#[derive(Clone, Default)]
pub struct RevokedBackups(Arc<Mutex<VecDeque<u64>>>);

impl RevokedBackups {
    pub fn contains(&self, index: u64) -> bool {
        self.0.lock().contains(&index)
    }

    fn add(&self, index: u64) {
        let mut indexes = self.0.lock();
        indexes.push_front(index);
        indexes.truncate(REVOKED_MAX);
    }
}

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("cannot start a backup: this node is already sending too many; retry later, or use another node")]
    Busy,
    #[error("cannot complete the backup: {0}; start a new backup")]
    Revoked(#[from] PinRevoked),
    #[error("cannot read the state: {0}")]
    Io(#[from] io::Error),
}

/// Reads only the header of a backup, and returns the cluster that wrote it.
///
/// # Errors
/// The file does not start like a backup.
pub fn backup_cluster(path: &Path) -> Result<ClusterId, SnapshotError> {
    Ok(file::SnapshotDecoder::new(File::open(path)?).header()?.cluster)
}

/// Reads an entire backup and summarizes its contents. Calls `progress` with the size of each row.
///
/// # Errors
/// The file is not a backup, is incomplete or corrupt, or its rows contradict each other.
pub fn verify_backup(path: &Path, progress: &mut dyn FnMut(u64)) -> Result<BackupSummary, SnapshotError> {
    verify_backup_stream(File::open(path)?, progress)
}

/// As [`verify_backup`], for a backup that comes from a stream and can be read only once.
///
/// # Errors
/// As [`verify_backup`].
pub fn verify_backup_stream(input: impl Read, progress: &mut dyn FnMut(u64)) -> Result<BackupSummary, SnapshotError> {
    let mut input = file::SnapshotDecoder::new(input);
    let header = input.header()?;
    let level = header.applied.feature_level;
    if level > FeatureLevel::NEWEST {
        let description = format!("feature level {level}; this version supports up to {}", FeatureLevel::NEWEST);
        return Err(SnapshotError::NewerFormat(description));
    }

    let mut state_rows = StateRows::default();
    let mut counts = RowCounts::default();
    let trailer = input.rows(&mut |family, key, value| {
        progress((key.len() + value.len()) as u64);
        collect_row(&mut state_rows, &mut counts, family, key, value)
    })?;

    if AppliedPosition::decode(&state_rows.applied).ok().as_ref() != Some(&header.applied) {
        return Err(SnapshotError::Corrupt("its rows do not match the index in its header".to_owned()));
    }
    let state = load_and_check_state(&state_rows)?;
    if state.counters().ended != counts.ended + counts.archived {
        return Err(SnapshotError::Corrupt("its number of finished jobs does not match its counters".to_owned()));
    }
    Ok(summary(&state, &counts, &header, trailer, input.bytes()))
}

/// The rows from which a state is loaded, as at the start of a node.
#[derive(Default)]
struct StateRows {
    rows: BTreeMap<RowKey, Row>,
    /// The encoded applied position, which is stored with the rows.
    applied: Vec<u8>,
}

#[derive(Default)]
struct RowCounts {
    live: u64,
    /// Live jobs without a row of their own, which are made from their specs. The rows that list them come before the
    /// specs.
    from_specs: PersistentIdSet,
    /// Live jobs that wait for dependencies.
    waiting: PersistentIdSet,
    ended: u64,
    archived: u64,
    /// Whether the first row of each kind was seen. Rows come in order, and only the first one is needed.
    ended_at: bool,
    archived_at: bool,
}

impl RowReader for StateRows {
    fn get(&self, key: &RowKey) -> Option<Row> {
        self.rows.get(key).cloned()
    }

    fn scan(&self, from: &RowKey, end: Option<&RowKey>, each: &mut dyn FnMut(RowKey, Row) -> bool) {
        for (key, row) in self.rows.range(from..).take_while(|(key, _)| from.scan_reaches(key, end)) {
            if !each(key.clone(), row.clone()) {
                return;
            }
        }
    }
}

fn collect_row(
    state_rows: &mut StateRows,
    counts: &mut RowCounts,
    family: ColumnFamilySpec,
    key: &[u8],
    value: &[u8],
) -> Result<(), SnapshotError> {
    if family == rows::META {
        state_rows.applied = value.to_vec();
        return Ok(());
    }
    let unreadable = |reason: String| SnapshotError::Corrupt(format!("cannot read a row: {reason}"));
    let key = rows::decode_key(family, key).ok_or_else(|| unreadable("unknown key type".to_owned()))?;
    let row = codec::decode(Format::ROW, value).map_err(|error| unreadable(error.to_string()))?;
    if counts.count_row(&key, &row) {
        state_rows.rows.insert(key, row);
    }
    Ok(())
}

impl RowCounts {
    fn count_spec_span(&mut self, span: u64, bits: u64) {
        id_bitmap::ids(span, bits).for_each(|id| self.from_specs.add(id));
        self.live += u64::from(bits.count_ones());
    }

    /// Counts the row, and returns whether the state is loaded from it.
    fn count_row(&mut self, key: &RowKey, row: &Row) -> bool {
        match key {
            RowKey::Live(id) => {
                self.live += 1;
                if matches!(row, Row::Job(job) if job.extras().waits) {
                    self.waiting.add(*id);
                }
            }
            RowKey::Fresh(span) => {
                if let Row::Count(bits) = row {
                    self.count_spec_span(*span, *bits);
                }
            }
            RowKey::Granted(span) => {
                if let Row::Grants(grants) = row {
                    self.count_spec_span(*span, grants.bits());
                }
            }
            RowKey::Spec(id) => {
                let names_a_group = matches!(row, Row::Born(spec, _) | Row::Spec(spec) if spec.names_a_group());
                return self.from_specs.contains(*id) || names_a_group && self.waiting.contains(*id);
            }
            RowKey::Ended(_) => self.ended += 1,
            RowKey::Archived(_) => self.archived += 1,
            RowKey::EndedAt(..) => return !std::mem::replace(&mut self.ended_at, true),
            RowKey::ArchivedAt(..) => return !std::mem::replace(&mut self.archived_at, true),
            // There may be millions, and no other row depends on them.
            RowKey::SingleKey(..) => return false,
            _ => {}
        }

        State::loads(key)
    }
}

/// Loads the state from these rows and checks it. The core panics if rows contradict each other; for a user's file that
/// becomes an error.
fn load_and_check_state(state_rows: &StateRows) -> Result<State, SnapshotError> {
    let loading = AssertUnwindSafe(|| {
        let state = State::load(state_rows);
        invariants::check(&state);
        state
    });
    catch_unwind(loading).map_err(|panic| {
        let reason = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref().copied());
        SnapshotError::Corrupt(format!("its rows are inconsistent: {}", reason.unwrap_or("see the output above")))
    })
}

fn summary(
    state: &State,
    counts: &RowCounts,
    header: &SnapshotHeader,
    trailer: SnapshotTrailer,
    bytes: u64,
) -> BackupSummary {
    let applied = &header.applied;
    BackupSummary {
        cluster: header.cluster,
        index: applied.index(),
        taken: applied.clocks.wall,
        state_hash: applied.hash,
        live_jobs: counts.live,
        ended_jobs: counts.ended,
        archived_jobs: counts.archived,
        last_job: state.counters().last_job,
        last_lease: state.counters().last_lease,
        drained: state.drain().drained,
        members: applied.membership.membership().nodes().map(|(&id, _)| id).collect(),
        rows: trailer.rows,
        rows_hash: trailer.hash,
        bytes,
    }
}

impl NodeCore {
    /// Builds snapshots until one includes `index`. A snapshot that was already being built may end before it.
    pub async fn snapshot_through(&self, index: u64, deadline: Instant) -> Result<(), MembershipError> {
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            let wait = self.raft.wait(Some(remaining.min(SNAPSHOT_RETRY_INTERVAL)));
            let reached = wait.metrics(|metrics| metrics.snapshot.index() >= Some(index), "a snapshot");
            self.request_snapshot().await;
            match reached.await {
                Ok(_) => return Ok(()),
                Err(WaitError::Timeout(..)) if Instant::now() < deadline => {}
                Err(_) => return Err(MembershipError::Deadline("cannot flush the state")),
            }
        }
    }

    /// Starts a backup of the current state.
    ///
    /// The rows are read twice. The first pass finds corruption while the client can still switch to another node, and
    /// yields the exact size, which clients need to reserve space and to detect a truncated download.
    pub(crate) async fn backup(&self) -> Result<Backup, BackupError> {
        let (meta, state) = self.snapshots.pin_for_backup().ok_or(BackupError::Busy)?;
        let index = meta.last_log_id.ok_or_else(|| io::Error::other("this node has applied no entries"))?.index;
        let measured = state.encoded_size().await;
        if state.is_revoked() {
            return Err(PinRevoked.into());
        }

        let bytes = measured?;
        let revoked_backups = self.revoked_backups.clone();
        let chunks = state.chunks_with(move |revoked| {
            revoked_backups.add(index);
            tracing::warn!(index, cause = %revoked, "aborting a backup");
        });
        Ok(Backup { index, bytes, chunks: chunks.boxed() })
    }
}

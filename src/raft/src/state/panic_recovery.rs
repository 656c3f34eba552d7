//! Recovers from a panic of the core while it applies an entry ([`raftq_types::command::panic_record`]).
//!
//! A panic leaves the in-memory state unusable. However, the state is a function of its rows, and no part of the
//! current chunk has been stored yet. The node therefore reloads the state and applies the chunk again. If that
//! succeeds, the fault was in this node's memory. If the core panics again, the node skips the piece that was in
//! progress.
//!
//! All members must skip the same pieces, or their states diverge. They do so if they run the same version, which the
//! log records ([`crate::types::EntryBody::Version`]). If their versions differ, the node stops at the entry, because
//! another version may have applied it and responded to a client. An operator can override this for a single entry.
//!
//! A later version may no longer panic on the entry, but must not apply the skipped piece either. The state is
//! therefore flushed before the response is published, and all members purge their logs up to the entry
//! (`src/raft/src/maintenance/mod.rs`). A node that catches up later receives a snapshot.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    time::Duration,
};

use raftq_types::{
    command::{QueueEntry, panic_record::ApplyUnits},
    feature_level::FeatureLevel,
};

use crate::{state::replica::CurrentState, storage::StorageError};

/// Decides whether this node may skip a piece of an entry on which the core panics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryPolicy {
    /// Tests override the version with `RAFTQ_TEST_VERSION`. With the suffix `+panics`, debug builds panic on some jobs
    /// ([`raftq_types::command::panic_record::PANIC_TEST_QUEUE`]).
    pub version: Box<str>,
    /// An entry in which this node skips the pieces that panic, regardless of the other members' versions.
    pub leave_out_of: Option<u64>,
}

/// The skipped pieces, by entry index.
#[derive(Debug, Default)]
pub struct SkippedUnits(BTreeMap<u64, BTreeSet<u32>>);

/// A chunk of entries that can be applied repeatedly.
pub trait RetryableApply {
    type Output;

    fn apply(&self, current: &mut CurrentState, skipped: &SkippedUnits) -> Self::Output;

    /// Called after the core has panicked on this entry. Returns the entry's requests.
    fn on_panic(&self, entry: u64) -> Option<QueueEntry>;
}

impl Default for RecoveryPolicy {
    fn default() -> Self {
        let version = std::env::var("RAFTQ_TEST_VERSION");
        Self { version: version.map_or_else(|_| env!("CARGO_PKG_VERSION").into(), Box::from), leave_out_of: None }
    }
}

impl SkippedUnits {
    /// The last entry with a skipped piece.
    pub fn last(&self) -> Option<u64> {
        self.0.last_key_value().map(|(entry, _)| *entry)
    }
}

impl RecoveryPolicy {
    /// Returns which pieces to skip when applying an entry.
    pub fn units_for_entry(&self, skipped: &SkippedUnits, entry: u64) -> ApplyUnits {
        ApplyUnits::skipping(skipped.0.get(&entry).cloned().unwrap_or_default(), self.version.ends_with("+panics"))
    }

    /// In a debug build whose version has the suffix `+slow`, delays an entry by three seconds if it contains a request
    /// from the user `slow`.
    pub fn delay_for_tests(&self, entry: &QueueEntry) {
        let is_slow_build = cfg!(debug_assertions) && self.version.ends_with("+slow");
        if is_slow_build && entry.requests.iter().any(|request| &*request.principal == "slow") {
            std::thread::sleep(Duration::from_secs(3));
        }
    }

    /// Applies a chunk of entries, and retries if the core panics.
    ///
    /// # Errors
    /// Fails if the state cannot be reloaded.
    pub fn apply<A: RetryableApply>(
        &self,
        current: &mut CurrentState,
        supported_level: FeatureLevel,
        chunk: &A,
    ) -> Result<(A::Output, SkippedUnits), StorageError> {
        let mut skipped = SkippedUnits::default();
        let mut has_reloaded = false;
        loop {
            let panic = match catch_unwind(AssertUnwindSafe(|| chunk.apply(current, &skipped))) {
                Ok(output) => return Ok((output, skipped)),
                Err(panic) => panic,
            };
            let entry = current.applied.index();
            let unit = chunk.on_panic(entry).map(|requests| current.state.describe_current_unit(&requests));
            let unit = unit.unwrap_or_default();

            // The first panic skips nothing, because the other members do not share a fault in this node's memory.
            if has_reloaded {
                if !self.may_skip(current, entry) {
                    tracing::error!(entry, what = unit, "{VERSION_MISMATCH_MESSAGE}");
                    resume_unwind(panic);
                }
                if !current.state.skip_panicked_unit(skipped.0.entry(entry).or_default()) {
                    resume_unwind(panic);
                }
                tracing::error!(entry, what = unit, "{SKIPPED_MESSAGE}");
            } else {
                tracing::error!(entry, what = unit, "{RETRY_MESSAGE}");
            }

            current.reload(supported_level)?;
            has_reloaded = true;
        }
    }

    /// Whether an operator has allowed skipping in this entry, or all members run this version and so panic alike.
    fn may_skip(&self, current: &CurrentState, entry: u64) -> bool {
        self.leave_out_of == Some(entry) || current.state.faults().version.as_ref() == Some(&self.version)
    }
}

const RETRY_MESSAGE: &str =
    "this node panicked on a log entry, because of a bug in raftq or a memory fault; reloading the state and retrying";
const SKIPPED_MESSAGE: &str = "raftq panics on this request; all members skip it and continue. Please report the \
                               preceding message (docs/operations/runbooks.md, `A request that raftq fails on`)";
const VERSION_MISMATCH_MESSAGE: &str = "raftq panics on this request and cannot skip it, because the members ran different versions when it was \
     written; see docs/operations/runbooks.md, `A request that raftq fails on`";

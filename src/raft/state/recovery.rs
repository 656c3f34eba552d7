//! Goes on after the core has panicked on an entry ([`crate::queue::faults`]).
//!
//! The state in memory is of no use then. But it is a function of its rows, and nothing of the chunk that is being applied
//! is stored yet. So the state is loaded again, and the chunk is applied again. If that works, the fault was in this
//! node's memory. If the core panics again, the piece that was under way is left out.
//!
//! All members must leave out the same, or they differ from then on. They do if they run the same version, and the log
//! says whether they do ([`crate::raft::types::Body::Version`]). If they don't, the node stops at such an entry: another
//! version may have applied it, and may have told a client so. An operator can decide otherwise, for one entry.
//!
//! A later version may not fail on that entry any more, and must not apply it either. So the state is flushed before
//! anybody hears of the answer, and all members purge their logs up to there (`src/raft/cluster/maintenance.rs`): who
//! comes later gets a snapshot.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    time::Duration,
};

use crate::{
    queue::{command::Entry, faults::Pieces, feature_level::FeatureLevel},
    raft::state::replica::Current,
    storage::StorageError,
};

/// The program that applies the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    /// Tests set another one by `RAFTQ_TEST_VERSION`. If it ends with `+panics`, debug builds fail on some jobs
    /// ([`crate::queue::faults::PANICS`]).
    pub version: Box<str>,
    /// The entry of which this node leaves out what it fails on, whatever the other members run.
    pub leave_out_of: Option<u64>,
}

/// The pieces that are left out, by entry.
#[derive(Debug, Default)]
pub struct LeftOut(BTreeMap<u64, BTreeSet<u32>>);

/// How a chunk of entries is applied.
pub trait Apply {
    type Done;

    fn apply(&self, current: &mut Current, left_out: &LeftOut) -> Self::Done;

    /// Hears that the core has panicked on this entry. Returns its requests.
    fn panicked(&self, entry: u64) -> Option<Entry>;
}

impl Default for Program {
    fn default() -> Self {
        let version = std::env::var("RAFTQ_TEST_VERSION");
        Self { version: version.map_or_else(|_| env!("CARGO_PKG_VERSION").into(), Box::from), leave_out_of: None }
    }
}

impl LeftOut {
    /// The last entry that lacks a piece.
    pub fn last(&self) -> Option<u64> {
        self.0.last_key_value().map(|(entry, _)| *entry)
    }
}

impl Program {
    /// How an entry is to be applied.
    pub fn pieces(&self, left_out: &LeftOut, entry: u64) -> Pieces {
        Pieces::without(left_out.0.get(&entry).cloned().unwrap_or_default(), self.version.ends_with("+panics"))
    }

    /// In a debug build whose version ends with `+slow`, makes an entry with a request of the user `slow` take three
    /// seconds to apply.
    pub fn delay_for_tests(&self, entry: &Entry) {
        let is_slow_build = cfg!(debug_assertions) && self.version.ends_with("+slow");
        if is_slow_build && entry.requests.iter().any(|request| &*request.principal == "slow") {
            std::thread::sleep(Duration::from_secs(3));
        }
    }

    /// Applies a chunk of entries, again and again if the core panics.
    ///
    /// # Errors
    /// The state can't be loaded again.
    pub fn apply<A: Apply>(
        &self,
        current: &mut Current,
        knows: FeatureLevel,
        chunk: &A,
    ) -> Result<(A::Done, LeftOut), StorageError> {
        let (mut left_out, mut is_loaded_again) = (LeftOut::default(), false);
        loop {
            let panic = match catch_unwind(AssertUnwindSafe(|| chunk.apply(current, &left_out))) {
                Ok(done) => return Ok((done, left_out)),
                Err(panic) => panic,
            };
            let (entry, what) = failed_on(current, chunk);
            if is_loaded_again {
                let is_known =
                    self.leave_out_of == Some(entry) || current.state.faults().version.as_ref() == Some(&self.version);
                if !is_known {
                    tracing::error!(entry, what, "{VERSIONS_DIFFER}");
                    resume_unwind(panic);
                }
                if !current.state.blame(left_out.0.entry(entry).or_default()) {
                    resume_unwind(panic);
                }
                tracing::error!(entry, what, "{LEFT_OUT}");
            } else {
                tracing::error!(entry, what, "{TRIES_AGAIN}");
            }
            current.reload(knows)?;
            is_loaded_again = true;
        }
    }
}

/// The entry on which the core has panicked, and what it was doing.
fn failed_on(current: &Current, chunk: &impl Apply) -> (u64, String) {
    let entry = current.applied.index();
    (entry, chunk.panicked(entry).map(|requests| current.state.under_way(&requests)).unwrap_or_default())
}

const TRIES_AGAIN: &str = "this node has failed on an entry of the log, by a fault in raftq or in its memory; it loads its state and tries again";
const LEFT_OUT: &str = "raftq fails on this; all members leave it out, and go on. Please report the message above \
                        (docs/operations.md, `A request that raftq fails on`)";
const VERSIONS_DIFFER: &str = "raftq fails on this, and does not leave it out, because the members ran different versions when it was written; \
     docs/operations.md, `A request that raftq fails on`, says what to do";

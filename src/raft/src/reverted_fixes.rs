//! Test support for disabling individual bug fixes, to verify that the randomized fault-injection test detects each
//! original bug (`src/raft/src/tests/nemesis/known.rs`). `RAFTQ_WITHOUT` selects the fix to disable.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use raftq_types::codec::CodecError;

use crate::types::StoredMembership;

pub const VARIABLE: &str = "RAFTQ_WITHOUT";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BugFix {
    /// A node rejects requests that it could write but not read back.
    LimitOfRequests,
    /// A node votes for a candidate that joined while the node was down.
    VotesForNewMembers,
    /// Each restore of a backup starts with different job and lease IDs.
    NumbersOfRestores,
    /// The last known clock of a member that is down still takes part in the comparison.
    ClocksOfSilentMembers,
    /// Entries are stamped with the agreed time, regardless of the leader's clock.
    StampsOfWrongClocks,
}

impl BugFix {
    pub const ALL: [Self; 5] = [
        Self::LimitOfRequests,
        Self::VotesForNewMembers,
        Self::NumbersOfRestores,
        Self::ClocksOfSilentMembers,
        Self::StampsOfWrongClocks,
    ];

    /// The fix that is disabled in this process, if any.
    pub fn disabled() -> Option<Self> {
        static DISABLED_FIX: LazyLock<Option<BugFix>> = LazyLock::new(|| {
            let name = std::env::var(VARIABLE).ok()?;
            let named = BugFix::ALL.into_iter().find(|repair| format!("{repair:?}") == name);
            Some(named.unwrap_or_else(|| panic!("{VARIABLE} is one of {:?}", BugFix::ALL)))
        });
        *DISABLED_FIX
    }

    pub fn is_disabled(self) -> bool {
        Self::disabled() == Some(self)
    }
}

/// Reproduces the bug that made very large entries unreadable.
pub fn check_entry(bytes: &[u8]) -> Result<(), CodecError> {
    const READABLE: usize = 64 << 20;
    match BugFix::LimitOfRequests.is_disabled() && bytes.len() > READABLE {
        true => Err(CodecError::Malformed { what: "log record", reason: "it is too large".to_owned() }),
        false => Ok(()),
    }
}

/// Reproduces the bug that denied votes to nodes missing from the newest membership in the voter's log. The committed
/// membership cannot be used, because a node that has just started does not know it yet.
pub fn is_unknown_candidate(membership: &StoredMembership, candidate: u64) -> bool {
    let mut members = membership.membership().nodes().map(|(id, _)| *id).peekable();
    BugFix::VotesForNewMembers.is_disabled() && members.peek().is_some() && members.all(|id| id != candidate)
}

/// Reproduces the bug that used the median of only the responding members' clocks, which is the later clock if two
/// members responded.
pub fn median_clock(members: &BTreeMap<u64, i64>, answered: &BTreeSet<u64>) -> Option<i64> {
    let heard = members.iter().filter(|(id, _)| BugFix::ClocksOfSilentMembers.is_disabled() && answered.contains(id));
    let mut clocks: Vec<i64> = heard.map(|(_, clock)| *clock).collect();
    clocks.sort_unstable();
    clocks.get(clocks.len() / 2).copied()
}

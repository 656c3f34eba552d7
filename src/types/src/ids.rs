//! Types for IDs, log indexes, leases, priorities and the two clocks.
//!
//! Every number that a client sees is below 2^53, so JSON parsers that use doubles read it exactly.

use serde::{Deserialize, Serialize};

/// 2^53, the first integer that a double cannot distinguish from its successor.
pub const NUMBER_LIMIT: u64 = 1 << 53;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        #[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline, description = ""))]
        pub struct $name(pub u64);

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// The ID of a job. IDs start at 1, are assigned in commit order and are never reused (P2).
    JobId
}
number! {
    /// The ID of a lease. Lease IDs keep increasing across failovers and restores (P3).
    LeaseId
}
number! {
    /// A position in the replicated log.
    Index
}
number! {
    /// Milliseconds on the cluster clock, which never jumps and is paused while there is no leader.
    ClusterMs
}
number! {
    /// Milliseconds since the Unix epoch, on the leader's wall clock when it proposed the entry.
    WallMs
}

impl ClusterMs {
    pub const NEVER: ClusterMs = ClusterMs(u64::MAX);

    /// Returns the time `ms` later, saturating at [`Self::NEVER`].
    pub fn after(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }
}

/// A job priority. Lower numbers run first, as in nice, Ganeti and beanstalkd. The default is 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Priority(pub i64);

impl std::fmt::Display for Priority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// An optional wall time in eight bytes. 0 means none, because no job event occurs at the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OptionalWallMs(u64);

impl OptionalWallMs {
    pub const NONE: OptionalWallMs = OptionalWallMs(0);

    pub fn at(time: WallMs) -> Self {
        Self(time.0.max(1))
    }

    pub fn time(self) -> Option<WallMs> {
        (self.0 != 0).then_some(WallMs(self.0))
    }
}

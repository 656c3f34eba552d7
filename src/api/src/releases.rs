//! Maps feature levels to versions, and lists the features that changed the HTTP API but not the state machine.
//!
//! Such a feature has no [rule](raftq_types::feature_level::Rules). The feature level still shows whether every node
//! has it, provided that the release with the feature also adds a level.

use std::fmt;

use raftq_types::feature_level::FeatureLevel;

/// Each feature level, and the first version that supports it. A version that adds no level has no row.
const FIRST_VERSIONS: [(u32, &str); FeatureLevel::NEWEST.0 as usize] = [
    (1, "0.1.0"),
    (2, "0.2.0"),
    (3, "0.3.0"),
    (4, "0.4.0"),
    (5, "0.5.0"),
    (6, "0.6.0"),
    (7, "0.7.0"),
    (8, "0.8.0"),
    (9, "0.9.0"),
    (10, "0.10.0"),
    (11, "0.11.0"),
    (12, "0.12.0"),
    (13, "0.13.0"),
    (14, "0.14.0"),
    (15, "0.15.0"),
    (16, "0.16.0"),
];

/// The first version of raftq that supports a feature level, identified by that level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release(pub u32);

/// A feature that clients or other nodes cannot use with an older node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApiFeature {
    /// The stored cursor of a bulk request has flags.
    FlaggedBulkCursors,
    /// The stored cursor of a bulk request is only a job ID.
    PlainBulkCursors,
    /// The stored response of a cancel lists the dependents that it ended.
    StoredDependents,
    /// Jobs can be selected and counted by state.
    JobStates,
    /// Lists and failures accept every selector.
    AllSelectors,
    /// The bulk route edits jobs.
    BulkEdits,
    /// The results of a group can be read in pages.
    ResultPages,
    /// The health report covers the certificates of all members.
    CertificateHealth,
    /// The activity of a single queue can be read.
    QueueActivity,
    /// The route that sends a signal to a workflow.
    Signals,
    /// The route that pauses a worker accepts GPUs.
    GpuPauses,
    /// Retries from a step, forced cancellations, and signals by unique key.
    StepOutcomes,
    /// The route that reads a job's stream.
    Streams,
    /// Results have the index and the parameters of their jobs.
    ResultParams,
}

impl Release {
    pub const FIRST: Self = Self(1);

    /// Returns whether the members of a cluster at `level` must all run this release or a newer one.
    pub fn is_on_all_members(self, level: FeatureLevel) -> bool {
        level >= FeatureLevel(self.0)
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match FIRST_VERSIONS.iter().find(|(level, _)| *level == self.0) {
            Some((_, version)) => f.write_str(version),
            None => write!(f, "a version with feature level {}", self.0),
        }
    }
}

impl ApiFeature {
    /// Returns the first release that has the feature.
    pub fn since(self) -> Release {
        match self {
            Self::CertificateHealth => Release(13),
            Self::FlaggedBulkCursors => Release(9),
            Self::PlainBulkCursors | Self::StoredDependents => Release(11),
            Self::JobStates
            | Self::AllSelectors
            | Self::BulkEdits
            | Self::ResultPages
            | Self::QueueActivity
            | Self::Signals
            | Self::GpuPauses => Release(12),
            Self::StepOutcomes | Self::Streams => Release(13),
            Self::ResultParams => Release(15),
        }
    }

    pub fn is_on_all_members(self, level: FeatureLevel) -> bool {
        self.since().is_on_all_members(level)
    }
}

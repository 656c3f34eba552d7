//! Estimates the memory of the live jobs, and limits it (docs/operations/performance.md, Memory).
//!
//! Specs and results stay on disk, so they do not count. The estimate decides which submissions are rejected, so it
//! depends only on the replicated state, and changing a weight needs a feature level.

use raftq_types::{
    job::{Dependency, JobShape, RunPolicy},
    limits::{LIVE_BYTES_MIN, LIVE_BYTES_PER_JOB},
};

use crate::state::State;

const JOB_BYTES: u64 = 200;
pub(super) const OP_BYTES: u64 = 50;
const UNIQUE_KEY_BYTES: u64 = 300;
/// One kind of op, however many ops have it.
const KIND_BYTES: u64 = 300;
/// The members of one group among 64 consecutive IDs, with the group's counts and its batch.
const GROUP_SPAN_BYTES: u64 = 2_000;
const JOB_DEPENDENCY_BYTES: u64 = 120;
const GROUP_DEPENDENCY_BYTES: u64 = 550;
/// A shape has its own class in the indexes.
const SHAPE_BYTES: u64 = 1_400;
/// One limit group or named resource of a shape, without its name.
const SHAPE_NAME_BYTES: u64 = 1_700;
const POLICY_BYTES: u64 = 300;
const POLICY_TIME_BYTES: u64 = 30;

impl State {
    /// Returns the approximate memory of the live jobs and their indexes.
    pub fn live_bytes(&self) -> u64 {
        let counted = [
            (self.live.len(), JOB_BYTES),
            (self.indexes.unique_key_count(), UNIQUE_KEY_BYTES),
            (self.shared.words.count(), KIND_BYTES),
            (self.dependencies.groups.span_count(), GROUP_SPAN_BYTES),
        ];
        let summed = self.shared.bytes + self.shared.shapes.bytes() + self.dependencies.bytes();
        summed + counted.into_iter().map(|(count, bytes)| count as u64 * bytes).sum::<u64>()
    }

    /// Returns the value of [`Self::live_bytes`] at which new jobs are rejected, if the feature level has such a limit.
    pub fn live_bytes_max(&self) -> Option<u64> {
        let bytes = self.settings.live_jobs_max.saturating_mul(LIVE_BYTES_PER_JOB).max(LIVE_BYTES_MIN);
        self.rules().live_jobs_fit_in_memory.then_some(bytes)
    }

    /// Returns how many jobs can be live now. Once their memory has reached its limit, no further job fits.
    pub(crate) fn live_jobs_limit(&self) -> u64 {
        let is_full = self.live_bytes_max().is_some_and(|max| self.live_bytes() >= max);
        self.settings.live_jobs_max.min(if is_full { self.live.len() as u64 } else { u64::MAX })
    }
}

pub(super) fn of_shape(shape: &JobShape) -> u64 {
    let names = shape.limits.iter().chain(shape.resources.keys());
    SHAPE_BYTES + names.map(|name| SHAPE_NAME_BYTES + name.len() as u64).sum::<u64>()
}

pub(super) fn of_policy(policy: &RunPolicy) -> u64 {
    let command = policy.on_failure.command().map_or(0, |command| command.len());
    let times = policy.time_limits_ms.len() + policy.start_deadlines_ms.len();
    POLICY_BYTES + command as u64 + times as u64 * POLICY_TIME_BYTES
}

pub(super) fn of_dependencies(dependencies: &[Dependency]) -> u64 {
    let bytes = |dependency: &Dependency| match dependency.group_position() {
        Some(_) => GROUP_DEPENDENCY_BYTES,
        None => JOB_DEPENDENCY_BYTES,
    };
    dependencies.iter().map(bytes).sum()
}

//! The job fields that [`Spec`] cannot gain because it is released, and the batch that carries them.

use std::collections::BTreeMap;

#[cfg(test)]
use raftq_types::limits;
use raftq_types::{
    job::{self, RunPolicy},
    refusal::Refusal,
};
use serde::{Deserialize, Serialize};

use super::{Spec, inline_environment::Environment};
use crate::json::extended::{Extended, extra_fields};

/// A spec with all of its fields.
pub type JobSpec = Extended<Spec, SpecExtras>;
/// A [`JobSpec`] that is cheap to move. Each layer of a decoder would otherwise copy all of the spec's fields.
pub(crate) type BoxedJobSpec = Extended<Box<Spec>, SpecExtras>;

extra_fields! {
    pub struct SpecExtras {
        /// The start deadline. The job fails with the reason `expired` if its first op still waits for an attempt this
        /// long after the submission.
        ///
        /// Requires feature level 14.
        #[cfg_attr(test, schemars(range(max = limits::DELAY_MS_MAX)))]
        pub expire_ms: Option<u64>,
        /// Like `expire_ms`, for each op after the first. Null means that an op has no deadline.
        pub later_expire_ms: Option<Vec<Option<u64>>>,
    }
}

/// A [`crate::SubmitRequest`] whose specs have all fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JobBatch {
    pub jobs: Vec<JobSpec>,
    #[serde(default)]
    pub atomic: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub once: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<Environment>,
}

impl SpecExtras {
    pub fn of(policy: &RunPolicy) -> Self {
        let deadlines = &policy.start_deadlines_ms;
        let last_op = deadlines.keys().next_back().filter(|op| **op > 0);
        Self {
            expire_ms: deadlines.get(&0).copied(),
            later_expire_ms: last_op.map(|last| (1..=*last).map(|op| deadlines.get(&op).copied()).collect()),
        }
    }

    /// Converts a spec with these fields. See [`Spec::take_model`].
    pub(crate) fn into_model(self, base: &mut Spec) -> Result<job::Spec, Refusal> {
        let mut spec = base.take_model()?;
        spec.policy.start_deadlines_ms = self.into_deadlines(spec.ops.len())?;
        Ok(spec)
    }

    fn into_deadlines(self, op_count: usize) -> Result<BTreeMap<u32, u64>, Refusal> {
        let later = self.later_expire_ms.unwrap_or_default();
        if later.len() >= op_count {
            return Err(Refusal::invalid("later_expire_ms", "expected at most one entry for each op after the first"));
        }

        let deadlines = (0..).zip(std::iter::once(self.expire_ms).chain(later));
        Ok(deadlines.filter_map(|(op, deadline_ms)| Some((op, deadline_ms?))).collect())
    }
}

impl JobSpec {
    pub fn of(spec: &job::Spec) -> Self {
        Self::new(Spec::from(spec), SpecExtras::of(&spec.policy))
    }

    /// See [`Spec::into_queue`].
    pub fn into_queue(mut self) -> Result<job::Spec, Refusal> {
        self.extra.into_model(&mut self.base)
    }
}

//! Adds a job's `state` to the released structs that have only its `status`.

use raftq_types::job::Status;
use serde::Serializer;

use super::extended::extra_fields;
use crate::{ChildRecord, Extended, JobState, JobStatus, MaybeKnown};

/// A JSON object that has a job's `status`, and beside it the job's `state`.
pub type WithState<Base> = Extended<Base, StateField>;

extra_fields! {
    pub struct StateField {
        /// The state that goes with `status`. Absent if the node cannot tell which of two states the job had.
        pub state: Option<MaybeKnown<JobState>>,
    }
}

impl StateField {
    /// Has a state only if the status permits no other. A `buried` job can be failed or on hold, for example.
    pub fn implied_by(status: &JobStatus) -> Self {
        let is_same = |permitted: &Status| permitted.name() == status.name();
        let mut states = JobState::ALL.into_iter().filter(|state| state.statuses().iter().any(is_same));
        let first = states.next();
        first.filter(|_| states.next().is_none()).into()
    }
}

impl From<Option<JobState>> for StateField {
    fn from(state: Option<JobState>) -> Self {
        Self { state: state.map(Into::into) }
    }
}

/// A step receives only final statuses, and each of those has one state.
pub(super) fn serialize_children<S: Serializer>(children: &[ChildRecord], serializer: S) -> Result<S::Ok, S::Error> {
    let state = |child: &ChildRecord| child.status.as_ref().map(StateField::implied_by).unwrap_or_default();
    serializer.collect_seq(children.iter().map(|child| WithState::new(child, state(child))))
}

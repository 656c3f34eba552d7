//! The fields that show a job's start deadline. Few jobs have one, so the fields are omitted unless they are set.

use raftq_types::job::Job;
use serde::ser::SerializeMap;

use super::extended::extra_fields;
use crate::SpecExtras;
#[cfg(test)]
use crate::openapi::schema;

extra_fields! {
    pub struct JobDeadline {
        /// The start deadline, as in the spec. Present only without `fields`.
        #[cfg_attr(test, schemars(transform = schema::list_marker))]
        pub expire_ms: Option<u64>,
        /// The start deadlines of the ops after the first, as in the spec. Present only without `fields`.
        #[cfg_attr(test, schemars(transform = schema::list_marker))]
        pub later_expire_ms: Option<Vec<Option<u64>>>,
        /// When the waiting job fails unless it has started. Present only without `fields`.
        #[cfg_attr(test, schemars(transform = schema::list_marker))]
        pub expires_at: Option<u64>,
    }
}

pub(super) fn serialize_deadline<M: SerializeMap>(job: &Job, map: &mut M) -> Result<(), M::Error> {
    let spec = SpecExtras::of(&job.policy);
    if let Some(deadline_ms) = spec.expire_ms {
        map.serialize_entry("expire_ms", &deadline_ms)?;
    }
    if let Some(deadlines_ms) = spec.later_expire_ms {
        map.serialize_entry("later_expire_ms", &deadlines_ms)?;
    }
    job.expires_at().map_or(Ok(()), |at| map.serialize_entry("expires_at", &at.0))
}

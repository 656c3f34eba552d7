//! The fields that link a workflow to other jobs. Few jobs have them, so they are omitted unless they are set.

use raftq_types::{ids::JobId, job::Job};

use super::{extended::extra_fields, job_fields::Field};
#[cfg(test)]
use crate::openapi::schema;

extra_fields! {
    pub struct JobLinks {
        /// The job as which this job has continued, and whose outcome counts instead. Present only beside `status`.
        #[cfg_attr(test, schemars(transform = schema::list_marker))]
        pub continued_as: Option<JobId>,
        /// The job that took over this job's unique key and its unread signals. Present only without `fields`.
        #[cfg_attr(test, schemars(transform = schema::list_marker))]
        pub successor: Option<JobId>,
        /// The parent workflow that has received this job's failure. Present only without `fields`.
        #[cfg_attr(test, schemars(transform = schema::list_marker))]
        pub failure_owner: Option<JobId>,
    }
}

/// Returns the links that accompany these fields. Whoever reads a status must learn that the work goes on elsewhere.
pub(super) fn links_of(job: &Job, fields: &[Field]) -> impl Iterator<Item = (&'static str, JobId)> {
    let is_whole = fields.len() == Field::ALL.len();
    let links = [
        ("continued_as", job.continued_as().filter(|_| fields.contains(&Field::Status))),
        ("successor", job.successor().filter(|_| is_whole)),
        ("failure_owner", job.failure_owner().filter(|_| is_whole)),
    ];
    links.into_iter().filter_map(|(name, id)| Some((name, id?)))
}

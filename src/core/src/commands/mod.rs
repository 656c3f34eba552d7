//! The verbs, one in each file, with some helpers that they share.
//!
//! A verb contains its rule, and its checks in the order in which they decide. [`crate::step`] does the rest.
//! docs/jobs.md describes what the verbs do.

pub mod admin;
pub mod archive;
pub mod autoarchive;
pub mod bulk;
pub mod bury;
pub mod cancel;
pub mod delete;
pub mod edit;
pub mod kick;
pub mod lease;
pub mod legacy_batch_limit;
pub mod notices;
pub mod placement;
pub mod priority;
pub mod removal;
pub mod schedule;
pub mod submit;
pub mod totals;
pub mod worker;

use raftq_types::{
    applied::{Answer, JobBrief},
    command::panic_record,
    ids::JobId,
    limits,
    refusal::Refusal,
};

use crate::step::Step;

/// Applies a verb to each job. The answer has one result for each id, in order.
fn each(
    step: &mut Step,
    ids: &[JobId],
    reason: Option<&str>,
    mut verb: impl FnMut(&mut Step, JobId) -> Result<JobBrief, Refusal>,
) -> Answer {
    let checked = limits::check_count("ids", ids.len(), limits::JOBS_PER_REQUEST_MAX)
        .and_then(|()| limits::check_text("reason", reason, limits::TEXT_BYTES_MAX));
    match checked {
        Ok(()) => {
            let one = |id: &JobId| step.piece(|step| verb(step, *id)).unwrap_or_else(|| Err(panic_record::refusal()));
            Answer::Jobs(ids.iter().map(one).collect())
        }
        Err(refusal) => Answer::Refused(refusal),
    }
}

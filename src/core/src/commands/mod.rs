//! The verbs, one in each file, with some helpers that they share.
//!
//! A verb contains its rule, and its checks in the order in which they decide. [`crate::queue::step`] does the rest.
//! docs/jobs.md describes what the verbs do.

pub mod access;
pub mod again;
pub mod archive;
pub mod autoarchive;
pub mod batch;
pub mod bury;
pub mod cancel;
pub mod children;
pub mod chunk;
pub mod circles;
pub mod claim;
pub mod delete;
pub mod depend;
pub mod drain;
pub mod edit;
pub mod elsewhere;
pub mod environment;
pub mod expire;
pub mod failure;
pub mod impossible;
pub mod kept_jobs;
pub mod kick;
pub mod kinds;
pub mod learn;
pub mod leases;
pub mod limit;
pub mod notices;
pub mod pause;
pub mod pool;
pub mod priority;
pub mod release;
pub mod removal;
pub mod restore;
pub mod room;
pub mod schedule;
pub mod settings;
pub mod shorten;
pub mod submit;
pub mod success;
pub mod taker;
pub mod totals;
pub mod touch;
pub mod worker;

use crate::queue::{
    model::{
        applied::{Answer, JobBrief},
        faults,
        ids::JobId,
        limits,
        refusal::Refusal,
    },
    step::Step,
};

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
            let one = |id: &JobId| step.piece(|step| verb(step, *id)).unwrap_or_else(|| Err(faults::refusal()));
            Answer::Jobs(ids.iter().map(one).collect())
        }
        Err(refusal) => Answer::Refused(refusal),
    }
}

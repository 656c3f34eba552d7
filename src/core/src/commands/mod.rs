//! The state machine's commands, one per file, and their shared helpers.
//!
//! Each command contains only its rule and its checks, in order of precedence. [`crate::context`] does the
//! bookkeeping. docs/reference/jobs.md describes the commands' behavior.

pub mod admin;
pub mod archive;
pub mod autoarchive;
pub mod batch;
pub mod bulk;
pub mod bury;
pub mod cancel;
pub mod delete;
mod delete_plain;
pub mod edit;
pub mod evict;
pub mod kick;
pub mod lease;
pub mod legacy;
pub mod notices;
pub mod placement;
pub mod priority;
pub mod recall;
pub mod removal;
pub mod retention;
pub mod schedule;
pub mod submit;
pub mod totals;
pub mod worker;
pub mod workflow;

use raftq_types::{
    applied::{CommandResponse, JobBrief},
    command::panic_record,
    ids::JobId,
    limits,
    refusal::Refusal,
};

use crate::context::ApplyContext;

/// Applies a command to each job. The response contains one result per ID, in request order.
fn apply_to_each(
    context: &mut ApplyContext,
    ids: &[JobId],
    reason: Option<&str>,
    mut verb: impl FnMut(&mut ApplyContext, JobId) -> Result<JobBrief, Refusal>,
) -> CommandResponse {
    let checked = limits::check_count("ids", ids.len(), limits::JOBS_PER_REQUEST_MAX)
        .and_then(|()| limits::check_text("reason", reason, limits::TEXT_BYTES_MAX));
    match checked {
        Ok(()) => {
            let one = |id: &JobId| {
                context.run_unit(|context| verb(context, *id)).unwrap_or_else(|| Err(panic_record::panic_rejection()))
            };
            CommandResponse::Jobs(ids.iter().map(one).collect())
        }
        Err(refusal) => CommandResponse::Refused(refusal),
    }
}

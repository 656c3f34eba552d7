//! Applies a command to jobs that a filter selected. The filter ran before the entry was proposed, so a job may have
//! changed since then.

use std::collections::BTreeMap;

use raftq_types::{
    applied::CommandResponse,
    ids::{Index, JobId},
    refusal::Refusal,
    remainder::POSTPONED,
};

use crate::context::{ApplyContext, budget::Account};

/// The jobs to which the command must not be applied, each with its result.
pub type SkippedJobs = BTreeMap<JobId, Refusal>;

/// Returns the jobs whose versions have changed since they were selected, and the jobs from the first one that the
/// budget did not allow to read.
pub fn skipped_jobs(context: &mut ApplyContext, ids: &[JobId], versions: &[Index]) -> SkippedJobs {
    context.charge_to(Account::Checks, |context| {
        let mut skipped = SkippedJobs::new();
        let mut is_cut = false;
        for (position, (id, version)) in ids.iter().zip(versions).enumerate() {
            is_cut |= position > 0 && !context.has_budget() && context.live_job(*id).is_none();
            if is_cut {
                skipped.insert(*id, POSTPONED);
            } else if has_changed(context, *id, *version) {
                skipped.insert(*id, Refusal::Changed { id: *id });
            }
        }
        skipped
    })
}

fn has_changed(context: &ApplyContext, id: JobId, selected_at: Index) -> bool {
    match context.find_authorized(id) {
        Ok(found) => found.job().version != selected_at,
        // The command itself reports that the token cannot change this job.
        Err(Refusal::Denied(_)) => false,
        Err(_) => selected_at != Index(0),
    }
}

/// Merges the command's results with those of the jobs that it skipped.
pub fn merge_results(
    ids: &[JobId],
    skipped: &SkippedJobs,
    response: CommandResponse,
    next: Option<JobId>,
) -> CommandResponse {
    let CommandResponse::Jobs(results) = response else { return response };
    let mut results = results.into_iter();
    let result = |id: &JobId| match skipped.get(id) {
        Some(refusal) => Some(Err(refusal.clone())),
        None => results.next(),
    };
    CommandResponse::Chunk { ids: ids.to_vec(), results: ids.iter().map_while(result).collect(), next }
}

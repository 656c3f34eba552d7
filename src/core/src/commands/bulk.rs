//! Applies a command to jobs that a filter selected. The filter ran before the entry was proposed, so a job may have
//! changed since then.

use std::collections::BTreeSet;

use raftq_types::{
    applied::CommandResponse,
    ids::{Index, JobId},
    refusal::Refusal,
};

use crate::context::ApplyContext;

/// Returns the jobs whose versions have changed since they were selected.
pub fn changed_jobs(context: &ApplyContext, ids: &[JobId], versions: &[Index]) -> BTreeSet<JobId> {
    let has_changed = |(id, chosen): &(&JobId, &Index)| match context.find_authorized(**id) {
        Ok(found) => found.job().version != **chosen,
        // The command itself reports that the token cannot change this job.
        Err(Refusal::Denied(_)) => false,
        Err(_) => **chosen != Index(0),
    };
    ids.iter().zip(versions).filter(has_changed).map(|(id, _)| *id).collect()
}

/// Merges the command's results with errors for the jobs in `changed`, which the command skipped.
pub fn merge_results(
    ids: &[JobId],
    changed: &BTreeSet<JobId>,
    answer: CommandResponse,
    next: Option<JobId>,
) -> CommandResponse {
    let CommandResponse::Jobs(results) = answer else { return answer };
    let mut results = results.into_iter();
    let result = |id: &JobId| match changed.contains(id) {
        true => Some(Err(Refusal::Changed { id: *id })),
        false => results.next(),
    };
    CommandResponse::Chunk { ids: ids.to_vec(), results: ids.iter().map_while(result).collect(), next }
}

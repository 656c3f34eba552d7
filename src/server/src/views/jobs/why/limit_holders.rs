//! Names the jobs that fill the limit groups for which a job waits.

use std::sync::Arc;

use raftq_core::{
    State,
    query::{jobs::LiveJobFilter, wait_reasons::WaitReason},
};
use raftq_types::{
    ids::JobId,
    job::{Job, Status},
};

/// How many of the oldest leased jobs of each status are examined. A job that hangs soon becomes one of them.
const EXAMINED_MAX: usize = 10_000;
const NAMED_MAX: usize = 3;

/// Returns a clause such as `job 17 holds limit group db` for each full group that has a visible holder.
pub fn describe(state: &State, id: JobId, is_visible: &dyn Fn(&Job) -> bool) -> Vec<String> {
    let describe_reason = |reason: WaitReason| match reason {
        WaitReason::Limit { name, .. } => describe_limit(state, &name, is_visible),
        _ => None,
    };
    state.wait_reasons(id).into_iter().filter_map(describe_reason).collect()
}

fn describe_limit(state: &State, limit: &Arc<str>, is_visible: &dyn Fn(&Job) -> bool) -> Option<String> {
    let total = state.limit(limit).running as usize;
    let named: Vec<String> = [Status::Running, Status::Canceling, Status::Reserved]
        .into_iter()
        .flat_map(|status| state.ids(LiveJobFilter { queue: None, status: Some(status) }, JobId(0), EXAMINED_MAX))
        .filter_map(|id| state.job(id))
        .filter(|job| job.limits().contains(limit))
        .take(total.min(NAMED_MAX))
        .filter(|job| is_visible(job))
        .map(|job| job.id.to_string())
        .collect();

    let ids = named.join(", ");
    match (named.len(), total - named.len()) {
        (0, _) => None,
        (1, 0) => Some(format!("job {ids} holds limit group {limit}")),
        (_, 0) => Some(format!("jobs {ids} hold limit group {limit}")),
        (_, more) => Some(format!("jobs {ids} and {more} more hold limit group {limit}")),
    }
}

//! Reports the limits that a submission requested but did not get, because the group has an operator's value or a
//! stricter one.

use std::sync::Arc;

use raftq_api::{LimitDifference, Submission, SubmitOutcome, SubmitResult};
use raftq_core::State;
use raftq_raft::Consistency;
use raftq_types::job::Spec;

use crate::{http::request::ApiRequest, views::jobs::read};

/// The specs of a submission that request a concurrency limit or a rate, by position.
pub struct RequestedLimits(Vec<(usize, Arc<Spec>)>);

impl RequestedLimits {
    pub fn of(submission: &Submission) -> Self {
        let requests_limit = |spec: &Spec| !spec.rates.is_empty() || spec.limits.iter().any(|(_, max)| max.is_some());
        let specs = submission.jobs.iter().enumerate().filter_map(|(at, spec)| Some((at, spec.as_ref().ok()?)));
        Self(specs.filter(|(_, spec)| requests_limit(spec)).map(|(at, spec)| (at, Arc::clone(spec))).collect())
    }

    /// Adds the differences to the results of the entry at `index`. Read errors are ignored, because the jobs have
    /// already been submitted.
    pub async fn report(self, call: &ApiRequest, index: u64, results: &mut [SubmitResult]) {
        if self.0.is_empty() {
            return;
        }
        let Ok(view) = call.command_view(Consistency::Local, index, call.context.deadline).await else { return };
        read::query_state(&view, |state| {
            for (at, spec) in &self.0 {
                if let Some(result) = results.get_mut(*at).filter(|result| result.ok) {
                    result.limit_differences = compare(state, spec, result.outcome);
                }
            }
        });
    }
}

fn compare(state: &State, spec: &Spec, outcome: Option<SubmitOutcome>) -> Vec<LimitDifference> {
    let mut differences = Vec::new();
    for (name, max) in &spec.limits {
        let group = state.limit(name);
        // A submission that returns an existing job creates no groups, so this group may not exist.
        if outcome == Some(SubmitOutcome::Existing) && group.max.is_none() && group.rate.is_none() {
            continue;
        }
        differences.extend(difference(name, *max, group.max));
        differences.extend(difference(name, spec.rates.get(name).copied(), group.rate));
    }
    differences
}

fn difference<T: Copy + PartialEq + ToString>(
    name: &Arc<str>,
    requested: Option<T>,
    actual: Option<T>,
) -> Option<LimitDifference> {
    let requested = requested.filter(|_| requested != actual)?.to_string();
    Some(LimitDifference { name: Arc::clone(name), requested, actual: actual.map(|limit| limit.to_string()) })
}

//! Submits jobs while the core lacks one of the submission options.

use raftq_api::{Submission, full::SubmitAnswer};

use super::{resubmit::resubmit, until_start};
use crate::http::{
    handlers::jobs::{
        environments::store_environments,
        submission::{atomic_command, propose},
        unique_keys,
    },
    request::{ApiRequest, response::JsonResult},
};

pub fn is_required(call: &ApiRequest) -> bool {
    let rules = call.http.node.feature_level().rules();
    !(rules.conflict_policies && rules.list_replacement && rules.nodes_complete_unique_keys)
}

/// The level can rise during the request, so each step checks the current rules.
pub async fn submit(call: &ApiRequest, mut submission: Submission) -> JsonResult<SubmitAnswer> {
    let until_start = until_start::take_positions(call, &mut submission);
    // Members running older versions would submit a duplicate of a job that has a completed key.
    if call.http.node.feature_level().rules().nodes_complete_unique_keys {
        submission = unique_keys::expand_keys(call, submission).await?;
    }

    let submission = store_environments(call, submission).await?;
    let mut submitted = if submission.once && !call.http.node.feature_level().rules().list_replacement {
        resubmit(call, &submission).await?;
        propose(call, submission, Submission::into_command).await?
    } else {
        propose(call, submission, atomic_command).await?
    };

    let specs = &submitted.keyed_specs;
    submitted.index =
        until_start::submit_next(call, submitted.index, &until_start, specs, &mut submitted.results).await?;
    Ok(submitted.into_response(call).await)
}

//! Bulk actions on released nodes, which lack the actions `retry` and `unhold` and may omit per-job results.

use std::collections::HashMap;

use raftq_api::{
    BulkRefusal, ErrorBody, JobId, JobStatus, Suspension,
    full::{BulkAnswer, BulkResult, Field, JobRecord},
};
use raftq_types::error_code::ErrorCode;
use serde_json::Map;

use crate::{
    context::CliContext,
    error::CliError,
    output::error_messages,
    parse::{selector::SelectorArgs, units::IdRange},
    requests::{job_json, resolve_selector},
};

/// The part of a selection that a kick applies to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum KickScope {
    OnHold,
    NotOnHold,
}

/// Returns whether the node rejected the name of a bulk action.
pub fn is_unknown_action(failure: &CliError) -> bool {
    super::rejects_field(failure, "do.verb")
}

/// Resolves a selection on the client, because a released node's kick makes its own decision whether to lift holds.
pub async fn select_for_kick(
    context: &CliContext,
    selection: &SelectorArgs,
    scope: KickScope,
) -> Result<Vec<IdRange>, CliError> {
    let status = selection.status.clone().or_else(|| Some(JobStatus::Buried.to_string()));
    let selection = SelectorArgs { status, ..selection.clone() };
    let jobs = resolve_selector::read_jobs(context, &selection, &[Field::Id, Field::Status, Field::HeldBy]).await?;
    let is_in_scope =
        |job: &&JobRecord| (job_json::suspension(job) == Some(Suspension::OnHold)) == (scope == KickScope::OnHold);
    Ok(jobs.iter().filter(|job| !job.missing).filter(is_in_scope).map(|job| IdRange::single(job.id.0)).collect())
}

/// Derives per-job results from an older node's response. Such a node lists only rejected jobs and truncates a long
/// list, in which case the outcome of the other jobs is unknown.
pub fn results_from_rejections(ids: &[u64], counts: &BulkAnswer) -> Vec<BulkResult> {
    let refused: HashMap<u64, ErrorBody> = counts.refusals.iter().map(|r| (r.id.0, rejection_to_error(r))).collect();
    let unnamed = counts.refused.saturating_sub(refused.len() as u64);
    let unknown = (unnamed > 0).then(|| {
        let message = format!(
            "{unnamed} more jobs were rejected, but this older node does not identify them; check with `raftq list`"
        );
        ErrorBody::new(ErrorCode::OutcomeUnknown.as_str(), message)
    });

    let result = |id: &u64| {
        let error = refused.get(id).or(unknown.as_ref()).cloned();
        BulkResult { id: JobId(*id), ok: error.is_none(), changed: error.is_none().then_some(true), job: None, error }
    };
    ids.iter().map(result).collect()
}

pub fn rejection_to_error(rejection: &BulkRefusal) -> ErrorBody {
    let code = rejection.code.clone().into();
    let message = rejection.message.clone();
    error_messages::with_field_flags(&ErrorBody { code, message, details: Map::new() })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn partial_rejections_from_older_node_leave_others_unknown() {
        let codes = |refused: u64| {
            let refusals = json!([{ "id": 2, "code": "finished", "message": "it has ended" }]);
            let counts = json!({ "matched": 3, "changed": 3 - refused, "unchanged": 0, "refused": refused, "refusals": refusals });
            let counts: BulkAnswer = serde_json::from_value(counts).unwrap();
            let results = results_from_rejections(&[1, 2, 3], &counts);
            results.into_iter().map(|result| result.error.map(|error| error.code.to_string())).collect::<Vec<_>>()
        };
        let refused = Some("finished".to_owned());
        let unknown = Some("outcome_unknown".to_owned());

        assert_eq!(codes(1), [None, refused.clone(), None]);
        assert_eq!(codes(2), [unknown.clone(), refused, unknown]);
    }
}

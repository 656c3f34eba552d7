//! Fallbacks for clusters that run a release or have not reached the newest feature level, as in a rolling upgrade.
//!
//! These modules keep the request sequences that newer nodes perform atomically, and `sentences` holds all matching of
//! released message texts. No other part of the CLI may decide anything from a message.

pub mod bulk;
pub mod evict_worker;
pub mod group;
pub mod rerun;
pub mod sentences;
pub mod unique_key;

use raftq_api::{ErrorBody, endpoints::ShowCluster};
use raftq_types::feature_level::{FeatureLevel, Rules};

use crate::{context::CliContext, error::CliError};

/// The job fields for which a released node has only the sentences in `held_by`.
const TYPED_FIELDS: [&str; 2] = ["suspended", "wait_reasons"];

/// Returns the features that the cluster supports now.
///
/// Sending the new request and falling back on an error would not work: the error is `busy`, which the client retries
/// until the command's deadline.
pub async fn cluster_rules(context: &CliContext) -> Result<&'static Rules, CliError> {
    let status = context.request(ShowCluster).send().await?;
    Ok(status.feature_level.map_or(FeatureLevel::FIRST, FeatureLevel).rules())
}

/// Returns whether the node rejected this field, parameter or header.
pub fn rejects_field(failure: &CliError, name: &str) -> bool {
    let field = failure.rejection().and_then(|error| error.details.get("field"));
    field.is_some_and(|field| field == name)
}

/// Explains the response of a node that lacks a workflow route. The error for a missing job has an `id`.
pub fn explain_missing_route(failure: CliError, action: &str) -> CliError {
    match failure.rejection() {
        Some(error) if error.code == "not_found" && !error.details.contains_key("id") => {
            let message = format!("cannot {action}: the node runs an earlier version of raftq; upgrade the cluster");
            CliError::Rejected(ErrorBody { message, ..error.clone() })
        }
        _ => failure,
    }
}

/// Rewrites the `fields` parameter for a released node. Returns `None` if nothing would change.
pub fn released_fields(fields: &str) -> Option<String> {
    fields.split(',').find(|field| TYPED_FIELDS.contains(field))?;
    let known = fields.split(',').filter(|field| !TYPED_FIELDS.contains(field) && *field != "held_by");
    Some(known.chain(["held_by"]).collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_fields_replaces_typed_fields_with_held_by() {
        assert_eq!(released_fields("id,suspended,wait_reasons").as_deref(), Some("id,held_by"));
        assert_eq!(released_fields("id,bogus"), None);
    }
}

//! Fallbacks for clusters that run a release or have not reached the newest feature level, as in a rolling upgrade.
//!
//! These modules keep the request sequences that newer nodes perform atomically, and `sentences` holds all matching of
//! released message texts. No other part of the CLI may decide anything from a message.

pub mod bulk;
pub mod evict_worker;
pub mod fields;
pub mod group;
pub mod rerun;
pub mod selection;
pub mod sentences;
pub mod states;
pub mod unique_key;

use raftq_api::{ApiFeature, ErrorBody, Release, endpoints::ShowCluster};
use raftq_types::{
    error_code::ErrorCode,
    feature_level::{FeatureLevel, Rules},
};

use crate::{context::CliContext, error::CliError};

/// Returns the features that the cluster supports now.
///
/// Sending the new request and falling back on an error would not work: the error is `busy`, which the client retries
/// until the command's deadline.
pub async fn cluster_rules(context: &CliContext) -> Result<&'static Rules, CliError> {
    Ok(feature_level(context).await?.rules())
}

/// Like [`cluster_rules`], for a feature that has no rule.
pub async fn cluster_has(context: &CliContext, feature: ApiFeature) -> Result<bool, CliError> {
    Ok(feature.is_on_all_members(feature_level(context).await?))
}

async fn feature_level(context: &CliContext) -> Result<FeatureLevel, CliError> {
    let status = context.request(ShowCluster).send().await?;
    Ok(status.feature_level.map_or(FeatureLevel::FIRST, FeatureLevel))
}

/// Returns whether the node rejected this field, parameter or header.
pub fn rejects_field(failure: &CliError, name: &str) -> bool {
    let field = failure.rejection().and_then(|error| error.details.get("field"));
    field.is_some_and(|field| field == name)
}

/// Says that `action` requires a newer release.
pub fn upgrade_message(action: &str, release: Release) -> String {
    format!("cannot {action}: a node runs an earlier version of raftq; upgrade the cluster to {release} or newer")
}

/// Returns whether the node lacks the requested route. The error for a missing job has an `id`.
pub fn is_missing_route(failure: &CliError) -> bool {
    failure.rejection().is_some_and(|error| error.code == ErrorCode::NotFound && !error.details.contains_key("id"))
}

/// Explains the response of a node that lacks the route of a feature.
pub fn explain_missing_route(failure: CliError, action: &str, feature: ApiFeature) -> CliError {
    match failure.rejection() {
        Some(error) if is_missing_route(&failure) => {
            let message = upgrade_message(action, feature.since());
            CliError::Rejected(ErrorBody { message, ..error.clone() })
        }
        _ => failure,
    }
}

/// Explains that the node does not know a selector, instead of reporting an unknown parameter.
pub fn explain_missing_selector(failure: CliError) -> CliError {
    let Some(error) = failure.rejection() else { return failure };
    let field = error.details.get("field").and_then(serde_json::Value::as_str).unwrap_or_default();
    let flag = match field.strip_prefix("select.").unwrap_or(field) {
        _ if !sentences::is_unknown_field(error, field) => return failure,
        "words" => "search",
        flag @ ("state" | "tenant" | "index" | "retrying" | "queue" | "group" | "name" | "filter") => flag,
        _ => return failure,
    };
    let hint = if flag == "state" { ", or use --status" } else { "" };
    let message = upgrade_message(&format!("use --{flag}"), ApiFeature::AllSelectors.since()) + hint;
    CliError::Rejected(ErrorBody { message, ..error.clone() })
}

//! Finds stored jobs whose derived keys include the variables of a login session, as keys did before 0.14.0. Without
//! this lookup, `--once` would repeat their work.

use std::{collections::HashMap, sync::Arc};

use raftq_api::{Inherited, endpoints::PlanRequest, legacy_inherited};
use raftq_types::job::Json;
use serde_json::json;

use super::plan::{ANY_GROUP, compare, version_of};
use crate::{context::CliContext, error::CliError};

/// Maps current keys to their earlier forms.
pub type SessionKeys = HashMap<Arc<str>, Arc<str>>;

/// Returns `None` if the environment had the same digest as today.
pub fn session_digest(variables: &impl serde::Serialize) -> Option<Inherited> {
    legacy_inherited(&Json(json!(variables).to_string().into()))
}

/// Keeps the pairs of which only the earlier form has a job.
pub async fn in_use(context: &CliContext, candidates: SessionKeys) -> Result<SessionKeys, CliError> {
    if candidates.is_empty() {
        return Ok(candidates);
    }

    let keys = candidates.into_iter().flat_map(<[_; 2]>::from);
    let versions: Vec<_> = keys.map(version_of).collect();
    let rows = compare(context, ANY_GROUP, &versions, PlanRequest::default()).await?;

    let used = rows.as_chunks().0.iter().filter(|[current, stored]| current.id.is_none() && stored.id.is_some());
    Ok(used.map(|[current, stored]| (current.unique.clone(), stored.unique.clone())).collect())
}

//! What a list with `--once`, but without a key, does with the existing jobs (docs/reference/jobs.md, Resubmitting with `--once`).

use std::{collections::HashSet, sync::Arc};

use raftq_api::{
    Inherited, Spec,
    endpoints::{PlanRequest, RowAction, RowVersion},
    inherited, job_key, text_digest, whole_key,
};
use raftq_types::{job::Json, limits};
use serde_json::json;

use super::{
    batch_deps::depends,
    job_reader::JobList,
    keyed::Purpose,
    plan::{ANY_GROUP, Actions, compare, version_of},
    session_keys::{self, SessionKeys, session_digest},
};
use crate::{context::CliContext, error::CliError};

#[derive(Default)]
pub struct ListPlan {
    pub actions: Actions,
    purpose: Purpose,
    /// The numbers and versions of the lines that have not been compared.
    numbers: Vec<u64>,
    versions: Vec<RowVersion>,
    /// The unique key and the tenant of each row.
    keys: HashSet<(Arc<str>, Option<Arc<str>>)>,
    /// The digest of the environment that all lines inherit.
    environment: Option<Inherited>,
    session_environment: Option<Inherited>,
    /// The earlier keys of the lines that have not been compared.
    session_keys: SessionKeys,
}

/// Returns the unique key that a node would store. `variables` is the digest of the line's environment.
fn stored_key(spec: &Spec, variables: Option<Inherited>) -> Arc<str> {
    let first_part = spec.unique.clone().unwrap_or_else(|| job_key(spec).into());
    let keyed = Spec { unique: Some(first_part.clone()), environment: None, ..spec.clone() };
    keyed.into_queue().ok().and_then(|job| whole_key(&job, variables)).map_or(first_part, Into::into)
}

pub fn environment_digest(variables: &impl serde::Serialize) -> Option<Inherited> {
    inherited(&Json(json!(variables).to_string().into()))
}

impl ListPlan {
    /// `list` is `None` for a single job.
    pub fn new(list: Option<&JobList>, purpose: Purpose) -> Self {
        let variables = list.and_then(JobList::template).and_then(|template| template.environment.as_ref());
        Self {
            purpose,
            environment: variables.and_then(environment_digest),
            session_environment: variables.and_then(session_digest),
            ..Self::default()
        }
    }

    pub fn add(&mut self, number: u64, spec: &Spec) {
        let key = stored_key(spec, spec.environment.as_ref().map_or(self.environment, environment_digest));
        if let Some(digest) = spec.environment.as_ref().map_or(self.session_environment, session_digest)
            && let session_key = stored_key(spec, Some(digest))
            && session_key != key
        {
            self.session_keys.insert(key.clone(), session_key);
        }

        // An invalid key would fail the whole comparison, whereas the submission rejects only its line.
        let mut version =
            version_of(if limits::check_name("unique", &key).is_ok() { key } else { text_digest(&key).into() });
        version.tenant.clone_from(&spec.tenant);
        if self.purpose == Purpose::DryRun {
            version.name.clone_from(&spec.batch_name);
            version.groups.clone_from(&spec.groups);
            version.depends.extend(depends(spec).cloned());
        }
        self.numbers.push(number);
        self.versions.push(version);
    }

    /// Compares the lines that were added since the last call. `new_batch` is the flag of that name.
    pub async fn compare(&mut self, context: &CliContext, new_batch: bool) -> Result<(), CliError> {
        let session_keys = session_keys::in_use(context, std::mem::take(&mut self.session_keys)).await?;
        let mut versions = std::mem::take(&mut self.versions);
        let mut request = PlanRequest::default();
        for version in &mut versions {
            if let Some(key) = session_keys.get(&version.key) {
                version.key = key.clone();
            }
            request.changed_groups.extend(version.groups.iter().filter(|_| new_batch).cloned());
        }
        request.changed_groups.sort_unstable();
        request.changed_groups.dedup();

        let rows = compare(context, ANY_GROUP, &versions, request).await?;
        for ((number, version), row) in self.numbers.drain(..).zip(versions).zip(rows) {
            let is_first = self.keys.insert((row.unique, version.tenant));
            self.actions.push(number, if is_first { row.action } else { RowAction::Keep });
        }
        Ok(())
    }

    pub fn report(&self, context: &CliContext, list: &JobList) {
        let label = if list.table().is_some() { "rows" } else { "jobs" };
        context.output.note(&format!("{label}: {}", self.actions.summary(list.position_name(), None)));
    }
}

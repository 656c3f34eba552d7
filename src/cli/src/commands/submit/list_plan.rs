//! What a list with `--once`, but without a key, does with the existing jobs (docs/reference/tables.md, The plan).

use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
};

use raftq_api::{
    Inherited, JobId, Spec,
    endpoints::{PlanRequest, RowAction, RowPlan, RowVersion},
    inherited, job_key, text_digest, whole_key,
};
use raftq_types::{job::Json, limits};
use serde_json::json;

use super::{
    batch_deps::depends,
    job_reader::JobList,
    keyed::Purpose,
    plan::{ANY_GROUP, Actions, compare, version_of},
    repair::{self, GROUPS_REPAIRED_MAX},
    reused_jobs::{ReusedJobs, Scope},
    session_keys::{self, SessionKeys, session_digest},
};
use crate::{context::CliContext, error::CliError};

#[derive(Default)]
pub struct ListPlan {
    pub actions: Actions,
    purpose: Purpose,
    /// Each line's number and scope.
    lines: Vec<(u64, Scope)>,
    versions: Vec<RowVersion>,
    /// The plans of the lines that have been compared, and their keys.
    rows: Vec<RowPlan>,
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
        self.lines.push((number, Scope::of(spec)));
        self.versions.push(version);
    }

    /// Compares the lines that were added since the last call. `new_batch` is the flag of that name.
    pub async fn compare(&mut self, context: &CliContext, new_batch: bool) -> Result<(), CliError> {
        let session_keys = session_keys::in_use(context, std::mem::take(&mut self.session_keys)).await?;
        let mut request = PlanRequest::default();
        if new_batch {
            request.changed_groups.extend(self.groups().into_iter().cloned());
        }

        let versions = &mut self.versions[self.rows.len()..];
        for version in versions.iter_mut() {
            if let Some(key) = session_keys.get(&version.key) {
                version.key = key.clone();
            }
        }

        for row in compare(context, ANY_GROUP, versions, request).await?.rows {
            let is_first = self.keys.insert((row.unique.clone(), self.versions[self.rows.len()].tenant.clone()));
            self.actions.push(self.lines[self.rows.len()].0, if is_first { row.action } else { RowAction::Keep });
            self.rows.push(row);
        }
        Ok(())
    }

    /// Prints the summary, and the reasons to doubt the list's results. `noun` is what the lines' numbers count.
    pub async fn report(&self, context: &CliContext, noun: &str) {
        context.output.note(&format!("jobs: {}", self.actions.summary(noun, None)));

        let mut reused = ReusedJobs::default();
        for (position, row) in self.rows.iter().enumerate() {
            reused.listed_keys.insert(&row.unique);
            let Some(JobId(id)) = row.id else { continue };
            reused.listed_ids.insert(id);

            if row.finished && !self.actions.runs(position) {
                let oldest = reused.oldest.entry(self.lines[position].1.clone()).or_insert(id);
                *oldest = id.min(*oldest);
            }
        }
        Box::pin(reused.warn_if_doubtful(context)).await;
    }

    /// Names the failed jobs whose places the corrected lines of a dry run would take.
    pub async fn print_repairs(&self, context: &CliContext) -> Result<(), CliError> {
        let listed: HashSet<u64> = self.rows.iter().filter_map(|row| Some(row.id?.0)).collect();
        let is_new =
            |position: &usize| matches!(self.actions.of_lines[*position], Some(RowAction::Add | RowAction::Replace));

        for group in self.groups().into_iter().take(GROUPS_REPAIRED_MAX) {
            let members = (0..self.versions.len()).filter(|position| self.versions[*position].groups.contains(group));
            let (new, old): (Vec<usize>, Vec<_>) = members.partition(is_new);
            let Some(lacking) = repair::read_lacking(context, group, &listed).await? else { continue };
            if lacking.check_correction(context, group, old.len(), new.len()) {
                repair::note_replaced(context, group, &lacking.failed);
            }
        }
        Ok(())
    }

    fn groups(&self) -> BTreeSet<&Arc<str>> {
        self.versions.iter().flat_map(|version| &version.groups).collect()
    }
}

//! `--file --key as`: identifies the jobs of a pipeline by their names, as `--key` identifies the rows of a table
//! (docs/guides/pipelines.md, Run a pipeline again).

use std::{collections::HashMap, sync::Arc};

use raftq_api::{ErrorBody, Release, Spec, endpoints::RowVersion, job_key, text_digest, whole_key};

use super::{
    list_plan::{ListPlan, environment_digest},
    table::compare,
};
use crate::{context::CliContext, error::CliError, requests::legacy};

const KEY_FIELD: &str = "as";

#[derive(Default)]
pub struct StepKeys {
    /// Differs between users and between runs that have separate batches, because unique keys are global.
    namespace: Arc<str>,
    /// The line of each key so far.
    lines: HashMap<String, u64>,
}

pub fn check_flag(key: &[String]) -> Result<(), CliError> {
    if key == [KEY_FIELD] {
        return Ok(());
    }
    Err(CliError::usage("invalid --key: expected `as`, which identifies the jobs of a file by their names"))
}

impl StepKeys {
    pub async fn for_user(context: &CliContext) -> Result<Self, CliError> {
        if !legacy::cluster_rules(context).await?.dependencies_follow_repairs {
            let message = legacy::upgrade_message("use --key", Release(14));
            return Err(CliError::Rejected(ErrorBody::new("invalid", message)));
        }

        // Only the cluster knows whether users share their batches, and the key of any row reflects that.
        let rows = [RowVersion { key: KEY_FIELD.into(), revision: Some(String::new()), ..RowVersion::default() }];
        let plan = compare(context, KEY_FIELD, &rows).await?;
        let row = plan.rows.into_iter().next().ok_or_else(|| anyhow::anyhow!("invalid plan: expected one row"))?;
        Ok(Self { namespace: row.unique, ..Self::default() })
    }

    /// Returns the unique key of the job on this line.
    pub fn key_of(&mut self, spec: &Spec, line: u64) -> Result<Arc<str>, ErrorBody> {
        if spec.batch_name.is_none() || spec.groups.is_empty() || spec.unique.is_some() {
            return Err(ErrorBody::new(
                "invalid",
                "with --key, a job needs `as` and `groups`, and cannot have `unique`",
            ));
        }

        let key = self.unique_key(spec);
        match self.lines.insert(key.clone(), line).filter(|first| *first != line) {
            Some(first) => Err(ErrorBody::new("invalid", format!("line {first} has the same `as`; rename one job"))),
            None => Ok(key.into()),
        }
    }

    /// Adds a job that [`Self::key_of`] has accepted to the plan, and returns its revision.
    pub fn plan_job(&self, plan: &mut ListPlan, spec: &Spec, line: u64) -> String {
        let revision = revision_of(spec);
        let key = self.unique_key(spec);
        plan.add(line, spec, key.into(), Some(revision.clone()));
        revision
    }

    fn unique_key(&self, spec: &Spec) -> String {
        format!("step-{}", text_digest(&(&self.namespace, &spec.groups, &spec.batch_name)))
    }
}

/// Returns a text that changes with what the job runs. The cluster compares the inputs.
fn revision_of(spec: &Spec) -> String {
    let first_part = job_key(spec);
    let variables = spec.environment.as_ref().and_then(environment_digest);
    let keyed = Spec { unique: Some(first_part.as_str().into()), environment: None, ..spec.clone() };

    // The cluster rejects an invalid spec, whatever its revision is.
    let Ok(job) = keyed.into_queue() else { return first_part };
    text_digest(&(whole_key(&job, variables).unwrap_or(first_part), &job.params))
}

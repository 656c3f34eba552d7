//! `--file --key as`: identifies the jobs of a pipeline by their names, as `--key` identifies the rows of a table
//! (docs/guides/pipelines.md, Run a pipeline again).

use std::{collections::HashMap, sync::Arc};

use raftq_api::{
    ErrorBody, Release, Spec,
    endpoints::{PlanRequest, PlanRows, RowVersion},
    inherited, job_key, text_digest, whole_key,
};
use raftq_types::job::Json;
use serde_json::json;

use crate::{context::CliContext, error::CliError, requests::legacy};

const KEY_FIELD: &str = "as";

#[derive(Default)]
pub struct StepKeys {
    /// Differs between users who have separate batches, because unique keys are global.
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
        let rows = vec![RowVersion { key: KEY_FIELD.into(), revision: Some(String::new()) }];
        let plan = context.request(PlanRows(KEY_FIELD.to_owned())).body(&PlanRequest { rows }).send().await?;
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

        let key = format!("step-{}", text_digest(&(&self.namespace, &spec.groups, &spec.batch_name)));
        match self.lines.insert(key.clone(), line).filter(|first| *first != line) {
            Some(first) => Err(ErrorBody::new("invalid", format!("line {first} has the same `as`; rename one job"))),
            None => Ok(key.into()),
        }
    }
}

/// Returns a text that changes with what the job runs. The cluster compares the inputs, provided that there are any.
pub fn revision_of(spec: &Spec) -> String {
    let first_part = job_key(spec);
    let variables =
        spec.environment.as_ref().and_then(|variables| inherited(&Json(json!(variables).to_string().into())));
    let keyed = Spec { unique: Some(first_part.as_str().into()), environment: None, ..spec.clone() };

    // The cluster rejects an invalid spec, whatever its revision is.
    let Ok(job) = keyed.into_queue() else { return first_part };
    let has_inputs = job.awaited().next().is_some();
    text_digest(&(whole_key(&job, variables).unwrap_or(first_part), &job.params, has_inputs))
}

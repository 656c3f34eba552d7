//! Describes what became of the jobs that a job's commands wrote to their `RAFTQ_JOBS_FILE`.

use std::collections::HashMap;

use futures::TryStreamExt;
use raftq_api::{Field, endpoints::JobListQuery};
use raftq_types::job::DEFERRED_CODE;
use serde_json::Value;

use crate::{context::CliContext, error::CliError, parse::selector::join_ids, requests::job_json::JobJson};

/// Adds the ops to those succeeded jobs that have child jobs. Ops include arguments and output, so no other job's are read.
pub async fn load_ops(context: &CliContext, jobs: impl Iterator<Item = &mut JobJson>) -> Result<(), CliError> {
    let mut jobs: HashMap<u64, &mut JobJson> =
        jobs.filter(|job| job.succeeded() && job.ops.is_empty()).map(|job| (job.id(), job)).collect();
    if jobs.is_empty() {
        return Ok(());
    }

    let query = JobListQuery {
        ids: Some(join_ids(&jobs.keys().copied().collect::<Vec<_>>())),
        filter: Some("result.jobs in (true, false)".to_owned()),
        archived: Some(true),
        fields: Some(Field::join(&[Field::Id, Field::Ops])),
        ..JobListQuery::default()
    };
    for found in context.between_polls().list_jobs::<JobJson>(query).try_concat().await? {
        if let Some(job) = jobs.get_mut(&found.id()) {
            job.typed.ops = found.typed.ops;
        }
    }
    Ok(())
}

/// Summarizes the child jobs. Returns `None` if the commands wrote no jobs.
pub fn describe_child_jobs(job: &JobJson) -> Option<String> {
    // A result is the user's JSON, so its `jobs` field can have any shape.
    let op_results: Vec<Value> = job.ops.iter().map(|op| op.result.to_value()).collect();
    let results: Vec<&Value> = op_results.iter().filter_map(|result| result["jobs"].as_array()).flatten().collect();
    let submitted: Vec<String> = results.iter().filter(|job| job[0] == true).map(|job| job[1].to_string()).collect();
    let refused: Vec<&Value> = results.iter().filter(|job| job[0] == false).map(|job| &job[1]).collect();
    let (deferred, refused): (Vec<&Value>, Vec<&Value>) =
        refused.into_iter().partition(|error| error["code"] == DEFERRED_CODE);

    let mut parts = Vec::new();
    if !submitted.is_empty() {
        parts.push(format!("submitted {}", format_job_list(&submitted)));
    }
    if let [error, ..] = deferred[..] {
        parts.push(format!("{} not submitted yet: {}", format_job_count(deferred.len()), text(error)));
    }
    if let [error, ..] = refused[..] {
        parts.push(format!("{} rejected: {}", format_job_count(refused.len()), text(error)));
    }
    (!parts.is_empty()).then(|| format!("job {}: {}", job.id(), parts.join("; ")))
}

const LISTED_MAX: usize = 10;

fn format_job_list(ids: &[String]) -> String {
    match ids {
        [id] => format!("job {id}"),
        _ if ids.len() <= LISTED_MAX => format!("jobs {}", ids.join(", ")),
        _ => format!("{} jobs, {} to {}", ids.len(), ids[0], ids[ids.len() - 1]),
    }
}

fn format_job_count(jobs: usize) -> String {
    if jobs == 1 { "1 child job was".to_owned() } else { format!("{jobs} child jobs were") }
}

fn text(error: &Value) -> &str {
    error["message"].as_str().unwrap_or("no reason was given")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::requests::decoded::sample;

    #[test]
    fn describe_child_jobs_covers_each_outcome() {
        let job = |jobs: Value| -> JobJson { sample(json!({ "id": 7, "ops": [{ "result": { "jobs": jobs } }] })) };
        assert_eq!(describe_child_jobs(&job(json!([]))), None);
        assert_eq!(describe_child_jobs(&job(json!([[true, 8]]))).unwrap(), "job 7: submitted job 8");
        let mixed = job(json!([[true, 8], [true, 9], [false, { "code": "queue_full", "message": "too many" }]]));
        assert_eq!(
            describe_child_jobs(&mixed).unwrap(),
            "job 7: submitted jobs 8, 9; 1 child job was rejected: too many"
        );
    }
}

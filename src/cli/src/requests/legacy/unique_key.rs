//! Emulates the conflict policy `retry_failed` with up to three submissions.

use raftq_api::{JobBatch, JobId, JobSpec, JobStatus, SubmitOutcome, SubmitResult, endpoints::SubmitJobs, full::Field};

use crate::{context::CliContext, error::CliError, requests::job_json::JobJson};

/// Submits a job. If a failed job holds the unique key, retries or replaces that job according to `spec`.
pub async fn submit_or_retry(context: &CliContext, spec: &JobSpec) -> Result<SubmitResult, CliError> {
    let request = JobBatch { jobs: vec![spec.clone()], ..JobBatch::default() };
    let first = submit(context, &request).await?;
    let Some(holder) = first.id.filter(|_| first.existed == Some(true)) else { return Ok(first) };

    let job = read_job(context, holder).await;
    // A job that must not run twice is left to the user.
    if job.status != JobStatus::Buried || job.rerun_on_loss == Some(false) {
        return Ok(first);
    }

    let second = submit(context, &JobBatch { once: true, ..request.clone() }).await?;
    if second.id == Some(holder) {
        let is_retried = read_job(context, holder).await.status != JobStatus::Buried;
        return Ok(SubmitResult { outcome: is_retried.then_some(SubmitOutcome::Retried), ..second });
    }

    // With `once`, the key can also match an earlier job that succeeded.
    if second.existed == Some(true) { submit(context, &request).await } else { Ok(second) }
}

async fn submit(context: &CliContext, request: &JobBatch) -> Result<SubmitResult, CliError> {
    let response = context.request(SubmitJobs).extended_body(request).send().await?;
    Ok(response.results.into_iter().next().unwrap_or_default())
}

/// Ignores errors, because a submit-only token cannot read jobs.
async fn read_job(context: &CliContext, id: JobId) -> JobJson {
    context.read_job(id.0, &[Field::Status, Field::RerunOnLoss]).await.unwrap_or_default()
}

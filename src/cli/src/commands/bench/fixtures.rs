//! Creates the jobs that a run requires, verifies afterward that no job is missing, and deletes the jobs.

use std::collections::HashSet;

use futures::TryStreamExt;
use raftq_api::{BulkAnswer, BulkDo, BulkRequest, JobRecord, JobStatus, endpoints::SubmitJobs};
use serde_json::Map;

use super::args::LoadArgs;
use crate::{
    context::CliContext,
    error::CliError,
    loadgen::{PAGE_SIZE, RequestFactory, Samples, Workload, status_query, submission, submitted_id},
};

/// The number of jobs per request during setup and verification.
const CHUNK: usize = 1000;

/// Creates the jobs that the run reads, and the other live jobs.
pub async fn create(context: &CliContext, args: &LoadArgs, mode: Workload) -> Result<RequestFactory, CliError> {
    let mut requests = RequestFactory::random();
    create_idle(context, &requests, args.live, args.payload).await?;
    let to_read = match mode {
        Workload::Read { jobs } => jobs,
        Workload::Page => PAGE_SIZE,
        Workload::Submit | Workload::Lifecycle { .. } | Workload::Stats => 0,
    };
    requests.ids = submit(context, &requests.queue, to_read, args.payload).await?;
    Ok(requests)
}

/// Creates jobs that no worker claims and returns their IDs.
pub async fn create_idle(
    context: &CliContext,
    requests: &RequestFactory,
    count: u64,
    payload: usize,
) -> Result<Vec<u64>, CliError> {
    submit(context, &requests.idle_queue, count, payload).await
}

async fn submit(context: &CliContext, queue: &str, count: u64, payload: usize) -> Result<Vec<u64>, CliError> {
    let progress = context.output.progress((count > 0).then_some(count), "jobs put in place");
    let mut ids = Vec::new();
    while (ids.len() as u64) < count {
        let chunk = (count - ids.len() as u64).min(CHUNK as u64);
        let request = submission(queue, chunk, payload).to_string();
        let response = context.request(SubmitJobs).map_call(|call| call.encoded_body(request)).send().await?;
        for result in response.results {
            ids.push(submitted_id(result)?);
        }
        progress.inc(chunk);
    }
    progress.finish_and_clear();
    Ok(ids)
}

/// Counts the acknowledged jobs that are missing, or not in the state that was acknowledged.
pub async fn count_missing(context: &CliContext, samples: &Samples) -> Result<u64, CliError> {
    let finished: HashSet<u64> = samples.finished.iter().copied().collect();
    let progress = context.output.progress(Some(samples.submitted.len() as u64), "looked for");
    let mut missing = 0;
    for ids in samples.submitted.chunks(CHUNK) {
        let page = context.read_job_page::<JobRecord>(&status_query(ids)).await?;
        let is_intact =
            |job: &&JobRecord| !job.missing && (!finished.contains(&job.id.0) || job.status == JobStatus::Success);
        let intact: HashSet<u64> = page.jobs.iter().filter(is_intact).map(|job| job.id.0).collect();
        missing += ids.iter().filter(|id| !intact.contains(id)).count() as u64;
        progress.inc(ids.len() as u64);
    }
    progress.finish_and_clear();
    Ok(missing)
}

/// Deletes the jobs of the run. A failure is only a warning, so that the results are still printed.
pub async fn delete(context: &CliContext, requests: &RequestFactory) {
    if let Err(failure) = delete_all(context, requests).await {
        let RequestFactory { queue, idle_queue, .. } = requests;
        context.output.note(&format!("cannot delete the jobs in the queues {queue} and {idle_queue}: {failure}"));
    }
}

async fn delete_all(context: &CliContext, requests: &RequestFactory) -> Result<(), CliError> {
    let progress = context.output.progress(None, "deleted");
    for queue in [&requests.queue, &requests.idle_queue] {
        let select = Map::from_iter([("queue".to_owned(), queue.as_str().into())]);
        let request = BulkRequest {
            act: BulkDo::Verb("delete".to_owned()),
            select,
            limit: None,
            after: None,
            dry_run: false,
            list_ids: false,
        };
        let deleted = async |done: BulkAnswer| {
            progress.inc(done.changed);
            Ok(())
        };
        context.bulk(request).try_for_each(deleted).await?;
    }
    progress.finish_and_clear();
    Ok(())
}

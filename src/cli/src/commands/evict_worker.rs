//! `raftq workers --forget W`: removes a dead worker from the registry and releases its jobs to other workers.
//!
//! Otherwise, the jobs stay `running` until their leases expire, which can take a day. If the worker is still alive,
//! its commands would run concurrently with the retries, so the cluster requires `--force` for a recently active worker.

use raftq_api::{EvictRequest, EvictResponse};
use raftq_client::{Method, path_segment};
use serde_json::json;

use crate::{
    context::CliContext,
    error::{CliResult, ExitKind},
    output::format::pluralize,
    requests::legacy,
};

pub async fn evict_worker(context: &CliContext, worker: &str, force: bool) -> CliResult {
    let (lost, removed) = if legacy::cluster_rules(context).await?.worker_controls {
        let path = format!("/v1/workers/{}/evict", path_segment(worker));
        let response: EvictResponse = context.write(Method::POST, &path, &EvictRequest { force }).await?;
        (response.lost, response.removed)
    } else {
        legacy::evict_worker::evict(context, worker, force).await?
    };
    let mut document = json!({ "id": worker, "removed": removed });
    if !lost.is_empty() {
        document["lost"] = json!(lost);
        let jobs = pluralize(lost.len() as u64, "job");
        context.output.note(&format!("released {jobs} from worker {worker}; jobs that may run again are waiting"));
    }
    context.output.outcome(&format!("Removed worker {worker}."), &document)?;
    Ok(ExitKind::Ok)
}

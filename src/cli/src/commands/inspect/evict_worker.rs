//! `raftq worker evict W`: removes a dead worker from the registry and releases its jobs to other workers.
//!
//! Otherwise, the jobs stay `running` until their leases expire, which can take a day. If the worker is still alive,
//! its commands would run concurrently with the retries, so the cluster requires `--force` for a recently active worker.

use raftq_api::{ErrorBody, EvictRequest, endpoints::EvictWorker};
use serde_json::{Value, json};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::format::pluralize,
};

pub async fn evict_worker(context: &CliContext, worker: &str, force: bool) -> CliResult {
    let request = context.request(EvictWorker(worker.to_owned())).body(&EvictRequest { force, instance: None });
    let response = request.send().await.map_err(|failure| with_force_hint(worker, failure))?;
    let (lost, removed) = (response.lost, response.removed);

    let mut document = json!({ "id": worker, "removed": removed });
    if !lost.is_empty() {
        document["lost"] = json!(lost);
        let jobs = pluralize(lost.len() as u64, "job");
        context.output.note(&format!("released {jobs} from worker {worker}; jobs that may run again are waiting"));
    }
    let action = if removed { "Removed" } else { "Evicted a process of" };
    context.output.outcome(&format!("{action} worker {worker}."), &document)?;
    Ok(ExitKind::Ok)
}

/// Rewords the rejection for a recently active worker, which mentions the API's field instead of the flag.
fn with_force_hint(worker: &str, failure: CliError) -> CliError {
    let Some(error) = failure.rejection().filter(|error| error.details.contains_key("held")) else { return failure };
    let Some(wait_ms) = error.details.get("wait_ms").and_then(Value::as_u64) else { return failure };
    let wait_s = wait_ms.div_ceil(1000);
    let message =
        format!("cannot evict worker {worker}: it holds jobs and may be alive; retry in {wait_s} s, or use --force");
    CliError::Rejected(ErrorBody { message, ..error.clone() })
}

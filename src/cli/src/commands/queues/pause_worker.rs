//! `raftq pause --worker` and `raftq resume --worker`: drain workers or single GPUs without stopping their jobs.

use std::collections::BTreeSet;

use raftq_api::{
    JobStatus, WorkerListResponse, WorkerView,
    endpoints::{ListWorkers, PauseWorker, ResumeWorker, WorkerPauseRequest},
};

use crate::{
    context::{CliContext, POLL_INTERVAL},
    error::{CliError, CliResult, ExitKind},
    output::format::pluralize,
    parse::selector::SelectorArgs,
    requests::{decoded::Decoded, resolve_selector},
};

/// A worker, or some of its GPUs.
struct Target {
    worker: String,
    /// Empty for the entire worker.
    gpus: Vec<String>,
}

/// Stops the worker or its `gpus` from getting jobs. With `wait`, returns once they have no jobs left.
pub async fn pause(context: &CliContext, name: &str, gpus: &[String], wait: bool) -> CliResult {
    let targets = resolve(context, name, gpus).await?;
    for target in &targets {
        let request = context.request(PauseWorker(target.worker.clone()));
        let request = match target.body() {
            Some(body) => request.body(&body),
            None => request,
        };
        let possessive = if target.gpus.len() > 1 { "Their" } else { "Its" };
        let sentence = format!("Paused {}. {possessive} running jobs continue.", target.describe());
        context.output.outcome(&sentence, &request.send_json().await?)?;
    }

    for target in targets.iter().filter(|_| wait) {
        wait_until_idle(context, target).await?;
    }
    Ok(ExitKind::Ok)
}

pub async fn resume(context: &CliContext, name: &str, gpus: &[String]) -> CliResult {
    for target in resolve(context, name, gpus).await? {
        let request = context.request(ResumeWorker(target.worker.clone()));
        let request = match target.body() {
            Some(body) => request.body(&body),
            None => request,
        };
        context.output.outcome(&format!("Resumed {}.", target.describe()), &request.send_json().await?)?;
    }
    Ok(ExitKind::Ok)
}

impl Target {
    fn body(&self) -> Option<WorkerPauseRequest> {
        (!self.gpus.is_empty())
            .then(|| WorkerPauseRequest { gpus: Some(self.gpus.iter().map(|gpu| gpu.as_str().into()).collect()) })
    }

    fn describe(&self) -> String {
        match &*self.gpus {
            [] => format!("worker {}", self.worker),
            [gpu] => format!("GPU {gpu} of worker {}", self.worker),
            gpus => format!("GPUs {} of worker {}", gpus.join(", "), self.worker),
        }
    }

    async fn count_jobs(&self, context: &CliContext) -> Result<u64, CliError> {
        if self.gpus.is_empty() {
            let selection = SelectorArgs { worker: Some(self.worker.clone()), ..SelectorArgs::default() };
            let ids = resolve_selector::resolve_ids(context, &selection.with_statuses(&JobStatus::LEASED)).await?;
            return Ok(ids.len() as u64);
        }
        let workers = context.request(ListWorkers).send().await?.workers;
        let devices = workers.iter().filter(|worker| worker.id == self.worker).flat_map(|worker| &worker.gpus);
        let paused = devices.filter(|device| self.gpus.contains(&device.id));
        Ok(paused.flat_map(|device| &device.jobs).collect::<BTreeSet<_>>().len() as u64)
    }
}

/// Interprets `name` as a worker's ID, or else as a host, which stands for all workers that are registered there.
async fn resolve(context: &CliContext, name: &str, gpus: &[String]) -> Result<Vec<Target>, CliError> {
    let list: WorkerListResponse<Decoded<WorkerView>> = context.request(ListWorkers).send_as().await?;
    let is_worker =
        list.workers.iter().any(|worker| worker.id == name) || list.paused_workers.iter().any(|id| id == name);
    let on_host: Vec<_> = list.workers.iter().filter(|worker| worker.raw["host"] == name).collect();
    if is_worker || on_host.is_empty() {
        return Ok(vec![Target { worker: name.to_owned(), gpus: gpus.to_vec() }]);
    }

    let has_gpu = |worker: &WorkerView, gpu: &String| worker.gpus.iter().any(|device| device.id == *gpu);
    if let Some(gpu) = gpus.iter().find(|gpu| !on_host.iter().any(|worker| has_gpu(worker, gpu))) {
        return Err(CliError::usage(format!("no worker on host {name} has GPU {gpu}; see `raftq worker list --gpus`")));
    }
    let targets = on_host.iter().map(|worker| Target {
        worker: worker.id.clone(),
        gpus: gpus.iter().filter(|gpu| has_gpu(worker, gpu)).cloned().collect(),
    });
    Ok(targets.filter(|target| gpus.is_empty() || !target.gpus.is_empty()).collect())
}

async fn wait_until_idle(context: &CliContext, target: &Target) -> Result<(), CliError> {
    let mut reported = 0;
    let name = target.describe();
    loop {
        let running = target.count_jobs(context).await?;
        if running == 0 {
            return Ok(());
        }

        let jobs = pluralize(running, "job");
        if std::mem::replace(&mut reported, running) != running {
            context.output.note(&format!("waiting for {jobs} on {name}"));
        }

        if !context.pause_before_next(POLL_INTERVAL).await {
            let verb = if target.gpus.len() > 1 { "stay" } else { "stays" };
            return Err(CliError::TimedOut(format!("timed out waiting for {jobs}; {name} {verb} paused")));
        }
    }
}

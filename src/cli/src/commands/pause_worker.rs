//! `raftq pause --worker` and `raftq resume --worker`: drain one worker without stopping its running jobs.

use raftq_api::{
    JobStatus,
    endpoints::{PauseWorker, ResumeWorker},
};

use crate::{
    context::{CliContext, POLL_INTERVAL},
    error::{CliError, CliResult, ExitKind},
    output::format::pluralize,
    parse::selector::SelectorArgs,
    requests::resolve_selector,
};

/// Stops the worker from claiming jobs. With `wait`, returns once the worker has no jobs left.
pub async fn pause(context: &CliContext, worker: &str, wait: bool) -> CliResult {
    let response = context.request(PauseWorker(worker.to_owned())).send_json().await?;
    context.output.outcome(&format!("Paused worker {worker}. Its running jobs continue."), &response)?;
    if wait { wait_until_idle(context, worker).await } else { Ok(ExitKind::Ok) }
}

pub async fn resume(context: &CliContext, worker: &str) -> CliResult {
    let response = context.request(ResumeWorker(worker.to_owned())).send_json().await?;
    context.output.outcome(&format!("Resumed worker {worker}."), &response)?;
    Ok(ExitKind::Ok)
}

async fn wait_until_idle(context: &CliContext, worker: &str) -> CliResult {
    let status = Some(JobStatus::join(&JobStatus::LEASED));
    let selection = SelectorArgs { worker: Some(worker.to_owned()), status, ..SelectorArgs::default() };
    let mut reported = 0;
    loop {
        let running = resolve_selector::resolve_ids(context, &selection).await?.len() as u64;
        if running == 0 {
            return Ok(ExitKind::Ok);
        }
        let jobs = pluralize(running, "job");
        if std::mem::replace(&mut reported, running) != running {
            context.output.note(&format!("waiting for {jobs} on worker {worker}"));
        }
        if !context.pause_before_next(POLL_INTERVAL).await {
            return Err(CliError::TimedOut(format!("timed out waiting for {jobs}; worker {worker} stays paused")));
        }
    }
}

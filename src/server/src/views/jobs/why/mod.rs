//! Explains why a job is not running. For a finished or buried job, it explains the outcome and what the user can do.

use std::sync::Arc;

use raftq_api::{Blocker, BlockerView, Field, JobParts, WhyResponse, last_line, spec::exec_args::output_files};
use raftq_core::{State, query::resubmitted_list, rows::RowReader};
use raftq_types::{
    fail_reason::INTERRUPTED,
    ids::JobId,
    job::{Attempt, Hold, Job, Payload, RESOURCES_IMPOSSIBLE, Status, is_command},
};
use serde::Deserialize;
use serde_json::Value;

use super::read;
use crate::views::{health::exec_disabled, redaction::Redaction};

/// The context from the state that explains a job, in addition to its own record.
#[derive(Debug, Default)]
pub struct WhyContext {
    /// The buried jobs in awaited groups. A group can be arbitrarily large, so only jobs that need intervention are
    /// listed.
    buried: Vec<Blocker>,
    reasons: Vec<String>,
}

impl WhyContext {
    pub fn collect(state: &State, job: &Job) -> Self {
        let reasons = match job.status() {
            Status::Queued => explain_queue_position(state, job.id),
            Status::Success | Status::Error | Status::Canceled | Status::Buried => shortfalls(state, job.id),
            Status::Delayed | Status::Blocked | Status::Reserved | Status::Running | Status::Canceling => Vec::new(),
        };
        Self { buried: read::buried_in_awaited_groups(state, job.id), reasons }
    }
}

/// Builds the explanation for a job that was read with [`Field::HeldBy`].
pub fn explain_job(rows: &dyn RowReader, parts: &mut JobParts, around: WhyContext, veil: &Redaction) -> WhyResponse {
    parts.blocked_by.extend(around.buried);
    veil.redact_blockers(rows, parts);
    let status = parts.job.status();
    let why = match status {
        Status::Queued => {
            read::load_fields(rows, parts, &[Field::Ops]);
            let why = [parts.held_by.clone(), around.reasons].concat();
            let why = if why.is_empty() { vec![explain_status(status).to_owned()] } else { why };
            [why, explain_interruption(parts)].concat()
        }
        Status::Success | Status::Error | Status::Canceled | Status::Buried => {
            read::load_fields(rows, parts, &[Field::Ops, Field::Reasons]);
            let is_replaced = resubmitted_list::stored_replacement_reason(&parts.job, |key| rows.get(key)).is_some();
            explain_outcome(parts, around.reasons, is_replaced)
        }
        Status::Delayed => {
            read::load_fields(rows, parts, &[Field::Ops]);
            [parts.held_by.clone(), explain_last_failure(parts)].concat()
        }
        Status::Running if parts.job.lease().is_some_and(|lease| lease.is_prefetched()) => {
            vec!["the pool has it, and starts it as soon as a slot is free".to_owned()]
        }
        Status::Blocked | Status::Reserved | Status::Running | Status::Canceling => parts.held_by.clone(),
    };
    let why = if why.is_empty() { vec![explain_status(status).to_owned()] } else { why };
    WhyResponse {
        id: parts.job.id.0,
        status: status.name().to_owned(),
        why,
        ready_at: parts.ready_at.map(|at| at.0),
        blocked_by: parts.blocked_by.iter().map(blocker_view).collect(),
        version: parts.job.version.0,
    }
}

fn blocker_view(blocker: &Blocker) -> BlockerView {
    BlockerView { id: blocker.id.0, status: blocker.status.map(|status| status.0.name().to_owned()) }
}

/// The explanation by status, for a job that nothing in particular holds back.
fn explain_status(status: Status) -> &'static str {
    match status {
        Status::Queued => "nothing holds it: it is its turn as soon as a worker asks for its queue and kind",
        Status::Success => "it has ended",
        Status::Error | Status::Canceled => "it has ended; kick it to run it again",
        Status::Delayed | Status::Blocked | Status::Buried => "it waits",
        Status::Reserved | Status::Running | Status::Canceling => "it is under way",
    }
}

/// Other reasons why a queued job waits: jobs before it, no free slot, no worker that is large enough.
fn explain_queue_position(state: &State, id: JobId) -> Vec<String> {
    // The job may have been claimed since it was read.
    let Some(job) = state.job(id).filter(|job| job.status() == Status::Queued) else { return Vec::new() };
    let needs = shortfalls(state, id);
    if !needs.is_empty() {
        // No worker is large enough, so its place in the queue doesn't matter.
        return needs;
    }
    let ahead = Some(state.queue_position(job)).filter(|ahead| ahead.count > 0 || ahead.is_cut);
    let slots = busy_slots(state, job).map(|(slots, whose)| match slots {
        1 => format!("the only slot of {whose} is busy"),
        slots => format!("all {slots} slots of {whose} are busy"),
    });
    let held = exec_disabled::job_reason(state, job).map(str::to_owned);
    let ahead = ahead.map(|ahead| ahead.to_string());
    held.into_iter().chain(ahead).chain(slots).chain(batch_system_statuses(state, job)).collect()
}

/// Returns the number and owner of the slots that could run the job, if all of them are busy.
pub fn busy_slots(state: &State, job: &Job) -> Option<(u32, &'static str)> {
    let slots = match state.full_pool_size(job) {
        Some(slots) => Some((slots, "the pool")),
        None => busy_worker_slots(state, job).map(|slots| (slots, "the workers of its queue")),
    };
    slots.filter(|(slots, _)| *slots > 0)
}

/// Returns the batch system status reported by each `raftq runners` for the job's queue.
fn batch_system_statuses<'a>(state: &'a State, job: &'a Job) -> impl Iterator<Item = String> {
    let runners = runners_for_job(state, job).filter_map(|(_, runner)| runner.metadata.runners);
    runners.map(|text| format!("runners: {text}"))
}

fn shortfalls(state: &State, id: JobId) -> Vec<String> {
    state.shortfalls(id).into_iter().map(|shortfall| shortfall.to_string()).collect()
}

/// What a `raftq worker` reports about itself.
#[derive(Deserialize)]
struct RunnerInfo {
    slots: u32,
    metadata: WorkerMetadata,
}

#[derive(Deserialize)]
struct WorkerMetadata {
    queues: Vec<String>,
    /// Only `raftq runners` has this.
    runners: Option<String>,
}

/// Returns the workers that report serving the job's queue.
fn runners_for_job<'a>(state: &'a State, job: &'a Job) -> impl Iterator<Item = (&'a str, RunnerInfo)> {
    // Parsing is the expensive part, so use the stored queues first. Workers registered by older versions have none.
    let can_serve = |queues: &[Arc<str>]| queues.is_empty() || queues.contains(&job.shape.queue);
    let remote = state.workers().iter().filter(move |(_, worker)| !worker.is_pool() && can_serve(&worker.more.queues));
    let runners =
        remote.filter_map(|(id, worker)| Some((&**id, serde_json::from_str::<RunnerInfo>(&worker.info.0).ok()?)));
    runners.filter(|(_, runner)| runner.metadata.queues.iter().any(|queue| **queue == *job.shape.queue))
}

/// The number of slots of the workers that serve the job's queue, if none of them is free. `None` if one of them
/// doesn't report its slots.
fn busy_worker_slots(state: &State, job: &Job) -> Option<u32> {
    let slots = runners_for_job(state, job).map(|(id, RunnerInfo { slots, .. })| {
        let is_full = state.jobs_leased_by(id).take(slots as usize).count() == slots as usize;
        is_full.then_some(slots)
    });
    slots.sum()
}

/// Describes the job's outcome, the last recorded reason, and what to do next.
fn explain_outcome(parts: &JobParts, needs: Vec<String>, is_replaced: bool) -> Vec<String> {
    let (id, status) = (parts.job.id, parts.job.status());
    let attempt = parts.last_attempt();
    let failed = attempt.filter(|attempt| attempt.fail_reason.is_some() || status == Status::Success);
    let mut lines: Vec<String> = failed.map(describe_attempt).into_iter().collect();
    if failed.is_some_and(|attempt| attempt.fail_reason.as_deref() == Some(RESOURCES_IMPOSSIBLE)) {
        lines.extend(needs);
    }
    lines.extend(user_reason(parts));
    if let Some(line) = failed.and_then(|attempt| last_line(attempt.stderr.as_deref()?)) {
        lines.push(format!("the last line of its standard error: {line}"));
    }
    let wrote = failed.is_some_and(|attempt| attempt.stdout.is_some() || attempt.stderr.is_some());
    lines.extend(wrote.then(|| format!("`raftq show {id} --output` shows what it wrote")));
    lines.extend(failed.and_then(|attempt| output_files_note(parts, attempt)));
    lines.push(match status {
        Status::Buried if parts.job.hold == Hold::Unserved => "it is queued again once a worker has that".to_owned(),
        Status::Buried => format!("kick it to run it again: `raftq kick {id}`"),
        Status::Success => explain_status(status).to_owned(),
        _ if is_replaced => "it has ended; the new job does its work".to_owned(),
        _ => format!("{}: `raftq kick {id}`", explain_status(status)),
    });
    lines
}

/// Where the output of the last attempt is, if its command writes to files.
fn output_files_note(parts: &JobParts, attempt: &Attempt) -> Option<String> {
    let op = parts.spec.as_ref()?.ops.get(parts.last_op()? as usize)?;
    let Payload::Args(args) = &op.payload else { return None };
    let mut args: Value = serde_json::from_str(&args.0).ok().filter(|_| is_command(&op.kind))?;
    // The caller may not be allowed to see the variables.
    args["env"] = Value::Null;
    let files: Vec<String> = output_files(&args, parts.job.id.0).into_iter().map(|(_, file)| file).collect();
    (!files.is_empty()).then(|| format!("its output is in {}, on {}", files.join(" and "), attempt.host))
}

/// Describes the failure that caused the pending retry.
fn explain_last_failure(parts: &JobParts) -> Vec<String> {
    let Some(attempt) = parts.last_attempt().filter(|attempt| attempt.fail_reason.is_some()) else { return Vec::new() };
    let line = attempt.stderr.as_deref().and_then(last_line);
    let line = line.map(|line| format!("the last line of its standard error: {line}"));
    [describe_attempt(attempt)].into_iter().chain(line).chain(output_files_note(parts, attempt)).collect()
}

/// Explains an interrupted run. A job that outlasts each of its workers restarts indefinitely without incrementing any
/// counter.
fn explain_interruption(parts: &JobParts) -> Vec<String> {
    let stopped = parts.last_attempt().filter(|attempt| attempt.fail_reason.as_deref() == Some(INTERRUPTED));
    let say = |_| {
        format!(
            "its last run was interrupted, as when its worker ends, and counts as no attempt; if it takes longer than a \
             worker's --max-time, say how long: `raftq edit {} --set needs.time_s=SECONDS`",
            parts.job.id
        )
    };
    stopped.map(say).into_iter().collect()
}

/// `its last attempt failed: exit code 3 (exit_nonzero)`.
fn describe_attempt(attempt: &Attempt) -> String {
    let code = attempt.exit_code.map(|code| format!("exit code {code}"));
    let Some(reason) = attempt.fail_reason.as_deref() else {
        return format!("its last attempt succeeded{}", code.map(|code| format!(": {code}")).unwrap_or_default());
    };
    if reason == RESOURCES_IMPOSSIBLE {
        return format!("it was not run: no known worker had what it needs ({reason})");
    }
    let error = match reason {
        "time" => Some("it was stopped at its time limit"),
        "killed" => Some("somebody canceled it while it ran"),
        "ram" if attempt.error.as_deref().is_none_or(|error| error.starts_with("ended by signal")) => {
            Some("it was stopped at its memory limit")
        }
        _ => attempt.error.as_deref(),
    };
    let what = match (error, code) {
        (Some(error), Some(code)) => format!("{error} ({reason}, {code})"),
        (Some(error), None) => format!("{error} ({reason})"),
        (None, Some(code)) => format!("{code} ({reason})"),
        (None, None) => reason.to_owned(),
    };
    format!("its last attempt failed: {what}")
}

/// The reason that a user gave for burying or canceling the job.
fn user_reason(parts: &JobParts) -> Option<String> {
    let of_submission = parts.spec.as_ref().map_or(0, |spec| spec.reasons.len());
    let last = parts.reasons.get(of_submission..)?.last()?;
    Some(format!("{} said: {}", last.source, last.text))
}

#[cfg(test)]
mod tests;

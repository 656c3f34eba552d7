//! The sentences of `held_by` and of the `why` list, as the releases word them.
//!
//! Released clients match on these sentences, and scripts read them from a piped `raftq why`, so they must not change.
//! Current code decides by `wait_reasons`, and shows people `explanation`.

use raftq_api::{JobParts, WorkerType, attempt_signal, summary_line};
use raftq_core::query::wait_reasons::WaitReason;
use raftq_types::{
    command::panic_record::SUSPENDED_MESSAGE,
    job::{Attempt, LeasePhase, RESOURCES_IMPOSSIBLE, Status},
};

use super::why::{history, obstacles::Obstacle};

pub const HIDDEN_DEPENDENCY: &str = "waits for a job out of this token's reach";
pub const POSTPONED: &str = SUSPENDED_MESSAGE;

/// Returns an entry of `held_by`. The core owns these sentences, because the state machine's responses contain them.
pub fn held_by(reason: &WaitReason) -> String {
    reason.to_string()
}

/// Returns the `why` list of a job whose attempts and reasons are loaded.
pub fn why(parts: &JobParts, obstacles: &[Obstacle]) -> Vec<String> {
    let status = parts.job.status();
    let held_by = parts.held_by.clone();
    let obstacles: Vec<String> = obstacles.iter().map(describe_obstacle).collect();
    let mut lines = match status {
        Status::Queued => [held_by, obstacles].concat(),
        Status::Success | Status::Error | Status::Canceled | Status::Buried => explain_outcome(parts, obstacles),
        Status::Delayed => [held_by, explain_last_failure(parts)].concat(),
        _ if parts.job.lease_phase() == Some(LeasePhase::Prefetched) => {
            let is_pool = parts.job.lease().is_some_and(|lease| lease.holder.leader_term.is_some());
            vec![format!(
                "the {} has it, and starts it as soon as a slot is free",
                if is_pool { "pool" } else { "worker" }
            )]
        }
        Status::Blocked | Status::Reserved | Status::Running | Status::Canceling => held_by,
    };

    if lines.is_empty() {
        lines.push(explain_status(status).to_owned());
    }
    if history::was_interrupted(parts) {
        lines.push(format!(
            "its last run was interrupted, as when its worker ends, and counts as no attempt; if it takes longer than a \
             worker's --max-time, say how long: `raftq edit {} --set needs.time_s=SECONDS`",
            parts.job.id
        ));
    }
    lines
}

fn describe_obstacle(obstacle: &Obstacle) -> String {
    match obstacle {
        Obstacle::Shortfall(shortfall) => shortfall.to_string(),
        Obstacle::Position(position) => position.to_string(),
        Obstacle::SlotsBusy(busy) => {
            let owner = match busy.owner {
                WorkerType::Pool => "the pool",
                WorkerType::Remote => "the workers of its queue",
            };
            match busy.slots {
                1 => format!("the only slot of {owner} is busy"),
                slots => format!("all {slots} slots of {owner} are busy"),
            }
        }
        Obstacle::BatchSystem(status) => format!("runners: {status}"),
        Obstacle::ExecDisabled
        | Obstacle::TenantTurn(_)
        | Obstacle::ResourcesBusy(_)
        | Obstacle::ReservedForOthers(_)
        | Obstacle::AvoidsGpus(_)
        | Obstacle::GpusPaused => obstacle.to_view().message,
    }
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

/// Describes the job's outcome, the last recorded reason, and what to do next.
fn explain_outcome(parts: &JobParts, needs: Vec<String>) -> Vec<String> {
    let id = parts.job.id;
    let status = parts.job.status();
    let attempt = parts.last_attempt();
    let failed = attempt.filter(|attempt| attempt.fail_reason.is_some() || status == Status::Success);

    let mut lines: Vec<String> = failed.map(describe_attempt).into_iter().collect();
    if failed.is_some_and(|attempt| attempt.fail_reason.as_deref() == Some(RESOURCES_IMPOSSIBLE)) {
        lines.extend(needs);
    }
    lines.extend(history::last_reason(parts).map(|reason| format!("{} said: {}", reason.source, reason.text)));
    if let Some(line) = failed.and_then(|attempt| summary_line(attempt.stderr.as_deref()?)) {
        lines.push(format!("the last line of its standard error: {line}"));
    }

    let has_output = failed.is_some_and(|attempt| attempt.stdout.is_some() || attempt.stderr.is_some());
    if has_output {
        lines.push(format!("`raftq show {id} --output` shows what it wrote"));
    }
    lines.extend(failed.and_then(|attempt| output_files_note(parts, attempt)));

    lines.push(match status {
        Status::Buried if parts.job.is_unschedulable() => "it is queued again once a worker has that".to_owned(),
        Status::Buried => format!("kick it to run it again: `raftq kick {id}`"),
        Status::Success => explain_status(status).to_owned(),
        _ if parts.job.replacement().is_some() => "it has ended; the new job does its work".to_owned(),
        _ => format!("{}: `raftq kick {id}`", explain_status(status)),
    });
    lines
}

fn output_files_note(parts: &JobParts, attempt: &Attempt) -> Option<String> {
    history::output_files(parts).map(|files| format!("its output is in {files}, on {}", attempt.host))
}

/// Describes the failure that caused the pending retry.
fn explain_last_failure(parts: &JobParts) -> Vec<String> {
    let Some(attempt) = parts.last_attempt().filter(|attempt| attempt.fail_reason.is_some()) else { return Vec::new() };
    let line = attempt.stderr.as_deref().and_then(summary_line);
    let line = line.map(|line| format!("the last line of its standard error: {line}"));
    [describe_attempt(attempt)].into_iter().chain(line).chain(output_files_note(parts, attempt)).collect()
}

/// `its last attempt failed: exit code 3 (exit_nonzero)`.
pub(super) fn describe_attempt(attempt: &Attempt) -> String {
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
        "ram" if attempt.error.is_none() || attempt_signal(attempt).is_some() => {
            Some("it was stopped at its memory limit")
        }
        _ => attempt.error.as_deref(),
    };

    let description = match (error, code) {
        (Some(error), Some(code)) => format!("{error} ({reason}, {code})"),
        (Some(error), None) => format!("{error} ({reason})"),
        (None, Some(code)) => format!("{code} ({reason})"),
        (None, None) => reason.to_owned(),
    };
    format!("its last attempt failed: {description}")
}

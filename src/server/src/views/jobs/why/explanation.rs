//! Builds the text of `raftq why` for a job: what it waits for, how its last attempt ended, and what to do next.

use raftq_api::{
    JobId, JobParts, StepStatus, WaitCause, attempt_error_line, attempt_signal, spec::exec_args::format_command_line,
    summary_line,
};
use raftq_core::rows::{
    RowReader,
    workflow::{StepId, scan_steps},
};
use raftq_types::{
    fail_reason,
    job::{Attempt, CancelSignal, Job, LeasePhase, LossHistory, Status, StopRequest},
};

use super::history;
use crate::views::jobs::{
    step_history::describe_final_run,
    workflow_summary::{stored_failure, unread_signals},
};

const STEPS_LISTED_MAX: usize = 20;

/// Returns the lines of the explanation. `parts` must include the job's wait reasons, attempts and `reasons` field.
/// `successor` is the job that has replaced this job after a failure.
pub fn explain(rows: &dyn RowReader, parts: &JobParts, successor: Option<JobId>) -> Vec<String> {
    let job = &parts.job;
    let mut lines = describe_wait(parts);
    lines.extend(describe_stop_request(job));
    lines.extend(describe_workflow(parts));
    lines.extend(describe_waits_during_backoff(rows, job));
    lines.extend(describe_unread_signals(rows, parts));

    // Suspending a workflow records no attempt, so its last attempt would show an old failure that no longer matters.
    if job.lease().is_none() && !job.awaits_steps() && job.divergence().is_none() {
        lines.extend(describe_last_attempt(parts));
    }
    if job.status().is_final() || job.wait.suspension.is_some() {
        lines.extend(history::last_reason(parts).map(|reason| format!("reason ({}): {}", reason.source, reason.text)));
    }

    lines.extend(match successor {
        Some(successor) => {
            Some(format!("job {successor} has replaced this job, so cancel this job with `raftq cancel {}`", job.id))
        }
        None => next_step(rows, parts),
    });
    if lines.is_empty() {
        lines.push(if job.status().is_final() { "the job has finished" } else { "the job is waiting" }.to_owned());
    }
    lines
}

fn describe_wait(parts: &JobParts) -> Vec<String> {
    if parts.job.lease_phase() == Some(LeasePhase::Prefetched) && parts.job.stop_request().is_none() {
        return vec!["the worker starts the job as soon as a slot is free".to_owned()];
    }
    if parts.job.status() == Status::Queued && parts.wait_reasons.is_empty() {
        let is_isolated = parts.job.shape.loss_history == LossHistory::LastChance;
        let isolation =
            "one more loss would fail the job, so it needs a worker that runs no other job that has been lost";
        return ["ready to run when a worker claims the job"]
            .into_iter()
            .chain(is_isolated.then_some(isolation))
            .map(str::to_owned)
            .collect();
    }
    // Failures are omitted here, because `describe_last_attempt` gives more detail.
    let reasons = parts.wait_reasons.iter().filter(|reason| reason.cause != WaitCause::Failed);
    reasons.map(|reason| reason.message.clone()).collect()
}

/// Describes what a workflow needs in order to continue.
fn describe_workflow(parts: &JobParts) -> Vec<String> {
    let job = &parts.job;
    if let Some(continuation) = job.continued_as() {
        return vec![format!("the job has continued as job {continuation}; see `raftq why {continuation}`")];
    }
    if let Some(successor) = job.successor() {
        return vec![format!("job {successor} has taken over the job's unread signals")];
    }

    if let Some(lines) = describe_divergence(job) {
        return lines;
    }
    if job.is_winding_down() {
        return vec![describe_undo(parts)];
    }
    if let Some(cause) = job.final_run().map(describe_final_run) {
        return vec![format!("the job has a final run, in which its unfinished step fails: {}", cause.error)];
    }

    if job.status() == Status::Queued && job.shape.needs_undo_worker {
        return vec![
            "the job has undos or marks a code change, so its worker needs a client of 0.16.0 or newer".to_owned(),
        ];
    }
    if job.status() == Status::Queued && job.shape.has_steps {
        // Workers declare workflow support only when they claim, so the cluster cannot tell whether one exists.
        return vec!["the job has steps, so only a worker whose client supports workflows can claim it".to_owned()];
    }

    let signals = parts.wait_reasons.iter().filter_map(|reason| match &reason.cause {
        WaitCause::Signal { signal, .. } => Some(format_command_line([signal.as_str()])),
        _ => None,
    });
    signals.map(|signal| format!("send the signal with `raftq signal {} {signal} [VALUE]`", job.id)).collect()
}

fn describe_divergence(job: &Job) -> Option<Vec<String>> {
    let divergence = job.divergence()?;
    let id = job.id;
    let steps: Vec<_> = divergence.steps.iter().map(|step| format_command_line([&**step])).collect();
    let place = if steps.is_empty() { String::new() } else { format!(" at {}", steps.join(", ")) };

    let ways_out = if job.is_winding_down() {
        format!(
            "it is undoing its steps, so deploy code that has their undos, or skip them with `raftq cancel --force {id}`"
        )
    } else if job.has_open_compensation() {
        format!(
            "it has compensated in its own steps, and accepting the code would repeat those as undos, such as a refund; \
             deploy code that repeats its steps, or if the compensation is complete, use `raftq cancel --force {id}`"
        )
    } else {
        format!(
            "it continues once the deployed code repeats its steps, or after `raftq retry {id} --from STEP` or `raftq \
             retry {id} --accept-code`"
        )
    };
    let mut lines = vec![format!("the workflow has diverged from its history{place}")];
    lines.extend(divergence.message.lines().map(str::to_owned));
    lines.push(ways_out);
    Some(lines)
}

fn describe_undo(parts: &JobParts) -> String {
    let job = &parts.job;
    let cause = if job.has_pending_cancellation() { "the job was canceled" } else { "a step has failed" };
    if job.has_failed() {
        return format!("{cause}, and undoing the job's steps has failed");
    }

    let waits_for_children = (job.is_undoing() || job.final_run().is_some())
        && parts.wait_reasons.iter().any(|reason| matches!(reason.cause, WaitCause::Children { .. }));
    let time = if waits_for_children { "once its children have ended" } else { "before it ends" };
    format!("{cause}, and the workflow undoes its steps {time}; skip that with `raftq cancel --force {}`", job.id)
}

/// Lists the waiting steps that can resume a workflow before another step's retry delay is over.
fn describe_waits_during_backoff(rows: &dyn RowReader, job: &Job) -> Option<String> {
    let workflow = job.workflow().filter(|_| job.status() == Status::Delayed && !job.step_backoffs().is_empty())?;

    let mut waits = Vec::new();
    scan_steps(rows, StepId { job: job.id, position: workflow.first_step }, |_, step| {
        if step.status == StepStatus::Waiting {
            let signal = step.signal.as_ref().map_or_default(|signal| format!(" (signal {signal})"));
            waits.push(format!("{}{signal}", step.name));
        }
        waits.len() < STEPS_LISTED_MAX
    });
    (!waits.is_empty()).then(|| format!("the job resumes sooner if one of its waits ends: {}", waits.join(", ")))
}

/// Lists the unread signals of a job that waits for a signal or was woken by one, so that the user can spot a misspelled name.
fn describe_unread_signals(rows: &dyn RowReader, parts: &JobParts) -> Option<String> {
    let awaits_signal = parts.wait_reasons.iter().any(|reason| matches!(reason.cause, WaitCause::Signal { .. }));
    if !awaits_signal && !parts.job.holds_signals() {
        return None;
    }

    let unread = unread_signals(rows, &parts.job);
    let names: Vec<String> = unread.iter().map(|signal| format!("{} ({})", signal.name, signal.count)).collect();
    (!names.is_empty()).then(|| format!("the job has unread signals: {}", names.join(", ")))
}

fn describe_stop_request(job: &Job) -> Vec<String> {
    let (Some(request), Some(lease)) = (job.stop_request(), job.lease()) else { return Vec::new() };
    let state = match request {
        StopRequest::Canceled(CancelSignal::Term) => {
            "the job is canceled once its worker has stopped it, which can take its grace period"
        }
        StopRequest::Canceled(CancelSignal::Kill) => "the job is canceled once its worker has killed it",
        StopRequest::Timeout => "the job has exceeded its time limit, and fails once its worker has stopped it",
        StopRequest::Recall if lease.cancel_after && job.stops_between_steps() => {
            "the job is canceled once its running steps have finished, unless they were its last"
        }
        StopRequest::Recall if lease.cancel_after => "the job is canceled once its worker returns it",
        StopRequest::Recall => "the job is put on hold once its worker returns it",
    };
    let eviction = format!(
        "if the worker is dead, evict it with `raftq worker evict {}`",
        format_command_line([&*lease.holder.worker])
    );
    [state.to_owned()].into_iter().chain(lease.holder.leader_term.is_none().then_some(eviction)).collect()
}

fn describe_last_attempt(parts: &JobParts) -> Vec<String> {
    let Some(attempt) = parts.last_attempt() else { return Vec::new() };
    let mut lines = vec![match attempt.fail_reason.as_deref() {
        None if parts.job.status() == Status::Success => "the last attempt succeeded".to_owned(),
        None if parts.job.status() == Status::Canceled && parts.job.first_undone().is_none() => {
            "the last attempt completed its work although the job was being canceled".to_owned()
        }
        None => return Vec::new(),
        Some(fail_reason::RESOURCES_IMPOSSIBLE) if !parts.job.has_failed() => return Vec::new(),
        Some(fail_reason::EXPIRED) if attempt.number == 0 => "the job missed its start deadline".to_owned(),
        Some(fail_reason::INTERRUPTED) => "the last attempt was interrupted and did not use a retry".to_owned(),
        Some(fail_reason::LOST_CONTACT) if parts.job.is_in_doubt() => {
            "the last attempt was interrupted or lost, and the job must not run twice".to_owned()
        }
        Some(reason) => format!("the last attempt failed: {}", describe_failure(attempt, reason)),
    }];

    let stderr_line = attempt.stderr.as_deref().and_then(summary_line);
    // Standard output is shown only if there is no error message and nothing on standard error.
    let stdout_line = attempt_error_line(attempt)
        .filter(|_| stderr_line.is_none() && attempt.error.is_none() && attempt.summary.is_none());
    lines.extend(stderr_line.map(|line| format!("last line of stderr: {line}")));
    lines.extend(stdout_line.map(|line| format!("last line of stdout: {line}")));

    match history::output_files(parts) {
        Some(files) => lines.push(format!("the output is in {files} on {}", attempt.host)),
        None if attempt.stdout.is_some() || attempt.stderr.is_some() => {
            lines.push(format!("see the output with `raftq logs {}`", parts.job.id));
        }
        None => {}
    }
    lines
}

fn describe_failure(attempt: &Attempt, reason: &str) -> String {
    let error = attempt.summary.as_deref().or(attempt.error.as_deref()).and_then(summary_line);
    match (reason, attempt_signal(attempt), error, attempt.exit_code) {
        (fail_reason::TIME, ..) => "time limit exceeded".to_owned(),
        (fail_reason::KILLED, ..) => "canceled while running".to_owned(),
        (fail_reason::RESOURCES_IMPOSSIBLE, ..) => "no known worker has the requested resources".to_owned(),
        (fail_reason::RAM, Some(_), ..) | (fail_reason::RAM, _, None, _) => "memory limit exceeded".to_owned(),
        (_, Some(signal), ..) => format!("signal {signal}"),
        (_, _, Some(error), Some(code)) => format!("{error} (exit code {code})"),
        (_, _, Some(error), None) => error,
        (_, _, None, Some(code)) => format!("exit code {code}"),
        (_, _, None, None) => reason.to_owned(),
    }
}

fn next_step(rows: &dyn RowReader, parts: &JobParts) -> Option<String> {
    let job = &parts.job;
    let id = parts.job.id;
    Some(match job.replacement() {
        Some(successor) => format!("replaced by job {successor}"),
        None if job.is_on_hold() => format!("lift the hold with `raftq unhold {id}`"),
        None if job.is_unschedulable() => "the job resumes when a large enough worker registers".to_owned(),
        None if job.has_failed() || job.status() == Status::Canceled => describe_retry(rows, job),
        None if history::was_interrupted(parts) => format!(
            "if the job runs longer than a worker's --max-time, set its run time with `raftq edit {id} --set \
             needs.time_s=SECONDS`"
        ),
        None => return None,
    })
}

fn describe_retry(rows: &dyn RowReader, job: &Job) -> String {
    let id = job.id;
    if job.is_winding_down() {
        return format!("continue the undos with `raftq retry {id}`, or give them up with `raftq cancel --force {id}`");
    }
    // The first undone step is not always safe to retry from, because an earlier step can have chosen an ID that is now void.
    if let Some(step) = job.undone_step() {
        let step = format_command_line([&**step]);
        return format!(
            "the job has undone its steps, so start over with `raftq rerun {id}`, or with `raftq retry {id} --from \
             STEP` at or before {step}, which keeps the results of earlier steps. The steps are {}",
            list_steps(rows, job)
        );
    }

    let undo = if job.has_failed() && job.pending_undos() > 0 {
        format!(", or undo its steps with `raftq cancel {id}`")
    } else {
        String::new()
    };
    if let Some(parent) = job.failure_owner() {
        return format!(
            "job {parent} has received this failure, and a retry of this job alone does not change that; see `raftq why \
             {parent}`{undo}"
        );
    }

    // The user must choose the step to retry from, because a later step may have undone the work of earlier ones.
    if let Some(step) = stored_failure(rows, job) {
        return format!(
            "a plain retry only replays the stored failure of step {step}; `raftq retry {id} --from STEP` discards a \
             step and all later ones, without undoing them. The steps are {}",
            list_steps(rows, job)
        );
    }

    let first = if history::has_failed_dependency(rows, job) { "retry the dependency first, and then " } else { "" };
    format!("{first}retry the job with `raftq retry {id}`{undo}")
}

/// Lists the steps of the current op, in the order in which they were first recorded.
fn list_steps(rows: &dyn RowReader, job: &Job) -> String {
    let positions = job.workflow().map_or(0..0, |workflow| workflow.first_step..workflow.steps);
    let mut names = Vec::new();
    scan_steps(rows, StepId { job: job.id, position: positions.start }, |_, step| {
        names.push(format_command_line([&*step.name]));
        names.len() < STEPS_LISTED_MAX
    });

    match positions.len().saturating_sub(names.len()) {
        0 => names.join(", "),
        more => format!("{} and {more} more; see `raftq show {} --steps`", names.join(", "), job.id),
    }
}

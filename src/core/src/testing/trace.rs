//! Formats responses, effects and jobs as human-readable lines.

use std::collections::BTreeSet;
use std::fmt::Write;

use raftq_types::applied::SubmitOutcome;
use raftq_types::{
    applied::{ApplyResult, ClaimGrant, CommandResponse, Effect, JobBrief, LeaseState, ScheduleEvent, Submitted},
    ids::OptionalWallMs,
    job::{Attempt, Dependency, Job, NotBefore, Op, Suspension},
    refusal::Refusal,
};

use crate::{
    rows::{Row, RowKey},
    state::State,
};

pub fn format_applied(applied: &ApplyResult) -> String {
    let mut text = String::new();
    for response in &applied.answers {
        answer(&mut text, response);
    }
    let is_traced = |effect: &&Effect| !matches!(effect, Effect::Changed { .. } | Effect::GivenUp { .. });
    for effect in applied.effects.iter().filter(is_traced) {
        let _ = writeln!(text, "  {}", effect_line(effect));
    }
    text
}

fn answer(text: &mut String, answer: &CommandResponse) {
    match answer {
        CommandResponse::Deployed(changes) => drop(writeln!(text, "deployed: {changes:?}")),
        CommandResponse::Evicted { removed, jobs } => drop(writeln!(text, "evicted: removed {removed}, jobs {jobs:?}")),
        CommandResponse::Signaled { id, created, changed } => {
            line(text, Ok(format!("signaled job {id}, created {created}, changed {changed}")));
        }
        CommandResponse::Delivered(delivery) => drop(writeln!(text, "delivered: {delivery:?}")),
        CommandResponse::Done => text.push_str("done\n"),
        CommandResponse::Refused(refusal) => line(text, Err(refusal)),
        CommandResponse::Submitted(results) => each(text, results, submitted),
        CommandResponse::Claimed(results) if results.is_empty() => text.push_str("nothing\n"),
        CommandResponse::Claimed(results) => each(text, results, claimed),
        CommandResponse::Leases { results, claimed: taken } => {
            each(text, results, lease);
            each(text, taken, claimed);
        }
        CommandResponse::Jobs(results) => each(text, results, brief),
        CommandResponse::Archived { archived, left, next } => {
            line(text, Ok(format!("archived {archived}, left {left}, next {:?}", next.map(|(at, id)| (at.0, id.0)))));
        }
        CommandResponse::Drain(drain) => line(text, Ok(format!("{drain:?}"))),
        CommandResponse::Chunk { ids, results, next } => {
            each(text, results, brief);
            let ids: Vec<u64> = ids.iter().map(|id| id.0).collect();
            line(text, Ok(format!("piece {ids:?}, next {:?}", next.map(|id| id.0))));
        }
        CommandResponse::Pool(pool) => line(text, Ok(format!("{pool:?}"))),
    }
}

fn each<T>(text: &mut String, results: &[Result<T, Refusal>], show: fn(&T) -> String) {
    for result in results {
        line(text, result.as_ref().map(show));
    }
}

fn line(text: &mut String, result: Result<String, &Refusal>) {
    let _ = match result {
        Ok(shown) => writeln!(text, "{shown}"),
        Err(refusal) => writeln!(text, "{}: {}", refusal.code(), old(refusal)),
    };
}

fn submitted(submitted: &Submitted) -> String {
    let outcome = match submitted.outcome {
        SubmitOutcome::Created => "",
        SubmitOutcome::Existing => " existed",
        SubmitOutcome::Retried => " retried",
        SubmitOutcome::Replaced => " replaced",
    };
    format!("job {}{outcome}", submitted.id)
}

fn claimed(claimed: &ClaimGrant) -> String {
    let ClaimGrant { job, op, lease, lease_ms, attempts } = claimed;
    format!("job {job} op {op} lease {lease} for {lease_ms} ms, attempts {attempts}")
}

fn lease(state: &LeaseState) -> String {
    match state.cancel {
        Some(signal) => format!("ok, cancel {signal:?}").to_lowercase(),
        None if state.timed_out => "ok, timed out".to_owned(),
        None => "ok".to_owned(),
    }
}

fn brief(brief: &JobBrief) -> String {
    let same = if brief.changed { "" } else { ", nothing changed" };
    format!("job {} {}{same}", brief.id, brief.status.name())
}

fn effect_line(effect: &Effect) -> String {
    match effect {
        Effect::Posted { job, .. } => format!("posted {job}"),
        Effect::Ready { queue } => format!("ready {queue}"),
        Effect::Changed { job, status, .. } => format!("changed {job} {}", status.name()),
        Effect::Stop { job, lease, signal } => format!("stop {job} lease {lease} {signal:?}").to_lowercase(),
        Effect::Recall { job, lease } => format!("recall {job} lease {lease}"),
        Effect::LeaseEnded { job, lease, .. } => format!("lease {lease} of {job} ended"),
        Effect::Removed { job, .. } => format!("removed {job}"),
        Effect::RemovedOnSuccess(removed) => format!("results of {}", removed.job.id),
        Effect::Relayed(rows) => format!("relayed {rows:?}"),
        Effect::GivenUp { job, reason } => format!("gave up {job}: {reason}"),
        Effect::Schedule { name, news: ScheduleEvent::Taken(taken), .. } => {
            format!("schedule {name} slot {} {:?}", taken.slot, taken.outcome).to_lowercase()
        }
        Effect::Schedule { name, news, .. } => format!("schedule {name} {news:?}").to_lowercase(),
        Effect::SettingsChanged => "settings changed".to_owned(),
        Effect::AccessChanged => "access changed".to_owned(),
        Effect::Observed(observed) => format!("observed {} {}", observed.verb, observed.reason),
    }
}

/// Formats a job as one line, followed by one line per op if the job has several ops.
pub fn format_job(state: &State, job: &Job) -> String {
    let mut text = format!("job {} {} priority {}", job.id, job.status().name(), job.priority());
    match job.wait.not_before {
        Some(NotBefore::Cluster(until)) => drop(write!(text, " until {until}")),
        Some(NotBefore::Wall(at)) => drop(write!(text, " until wall {at}")),
        None => {}
    }
    match job.wait.suspension {
        Some(Suspension::OnHold) => text += " aside",
        Some(Suspension::Unschedulable) => text += " until a worker fits",
        Some(Suspension::Failed) | None => {}
    }

    if let Some(next) = job.reservation() {
        let _ = write!(text, " next at {:?} until {}", next.worker, next.until);
    }
    if !job.excluded_workers().is_empty() {
        let _ = write!(text, " not for {:?}", job.excluded_workers().keys().collect::<BTreeSet<_>>());
    }
    if let Some(until) = job.wait.placement().backoff_until {
        let _ = write!(text, " until {until}");
    }
    let blocked_by = state.blocked_by(job.id);
    if !blocked_by.is_empty() {
        let _ =
            write!(text, " blocked by {}", blocked_by.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "));
    }

    let format_time = |stamp: OptionalWallMs| stamp.time().map_or("-".to_owned(), |at| at.to_string());
    let _ = write!(text, " started {} ended {}", format_time(job.started_at), format_time(job.ended_at));
    let _ = write!(text, " version {}", job.version);
    for (at, job_op) in job.ops.iter().enumerate() {
        let _ = write!(text, "\n  op {at} {}", op(job, at, job_op));
    }
    text + "\n"
}

fn op(job: &Job, at: usize, op: &Op) -> String {
    let runs = op.runs();
    let mut text = format!("{} {} priority {}", op.kind, op.status.status().name(), op.priority);
    if let Some(lease) = op.status.lease() {
        let _ = write!(text, " lease {} of {}", lease.id, lease.holder.worker);
        let _ = match lease.deadline {
            Some(at) => write!(text, " until {at}"),
            None => write!(text, " in this leader term"),
        };
    }
    let left = job.retries_left(at);
    text + &format!(" attempts {} retries_left {left} lost {}", runs.attempts, runs.lost)
}

fn attempt(op: u32, attempt: &Attempt) -> String {
    let reason = attempt.fail_reason.as_deref().unwrap_or("ok");
    let error = attempt.error.as_deref().map_or(String::new(), |error| format!(" ({error})"));
    format!("attempt {} of op {op} by {:?}: {reason}{error}", attempt.number, attempt.worker)
}

/// Formats a row, if it is of a kind that scripts inspect.
pub fn format_row(key: &RowKey, row: &Row) -> Option<String> {
    Some(match (key, row) {
        (RowKey::Attempt(_, op, _), Row::Attempt(of)) => attempt(*op, of),
        (RowKey::Ended(_) | RowKey::Archived(_), Row::Done(_, of)) => attempt(0, of),
        (RowKey::Result(_, op), Row::Result(result)) => {
            format!("result of op {op}: {:?} {:?}", result.result.as_ref().map(|json| &json.0), result.jobs)
        }
        (RowKey::Counts(_), Row::Counts(counts)) => format!("{counts:?}"),
        (RowKey::Log(_, serial), Row::Log(line)) => {
            format!("log {serial} op {}: {}: {}", line.op, line.kind, line.text)
        }
        (RowKey::Reason(..), Row::Reason(reason)) => format!("reason of {}: {}", reason.source, reason.text),
        (RowKey::Checkpoint(_), Row::Json(json)) => format!("checkpoint {}", json.0),
        (RowKey::Progress(_), Row::Json(json)) => format!("progress {}", json.0),
        (RowKey::Dependencies(_), Row::Dependencies(deps)) => {
            let format_dependency = |dep: &Dependency| format!("op {} on {} {:?}", dep.op, dep.on, dep.outcome);
            format!("waits {}", deps.iter().map(format_dependency).collect::<Vec<_>>().join(", "))
        }
        (RowKey::Spec(_), Row::Born(spec, _)) => format!(
            "spec groups {:?} comment {:?} priority {:?} reasons {} parent {:?} by {:?}",
            spec.groups,
            spec.comment,
            spec.priority.map(|priority| priority.0),
            spec.reasons.len(),
            spec.parent.map(|id| id.0),
            spec.submitted_by
        ),
        _ => return None,
    })
}

fn old(refusal: &Refusal) -> String {
    crate::migrate::replay::rejections::rejected_child(refusal, raftq_types::feature_level::FeatureLevel(5).rules())
        .to_string()
}

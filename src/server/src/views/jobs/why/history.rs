//! The facts from a job's past that help to explain its status.

use raftq_api::{JobParts, spec::exec_args};
use raftq_core::{
    query::groups::MAX_FAILS_SOURCE,
    rows::{Row, RowKey, RowReader},
};
use raftq_types::{
    fail_reason::INTERRUPTED,
    job::{Job, Payload, Reason, Status, dependency, is_command},
};
use serde_json::Value;

/// Returns whether a queued job's last attempt was interrupted, which increments no counter.
pub fn was_interrupted(parts: &JobParts) -> bool {
    let reason = parts.last_attempt().and_then(|attempt| attempt.fail_reason.as_deref());
    parts.job.status() == Status::Queued && reason == Some(INTERRUPTED)
}

/// Returns whether the job stopped because a dependency did not finish as required.
pub fn has_failed_dependency(rows: &dyn RowReader, job: &Job) -> bool {
    let Some(Row::Dependencies(dependencies)) = rows.get(&RowKey::Dependencies(job.id)) else { return false };
    dependency::first_failed(&dependencies, job.current()).is_some()
}

/// Returns the newest reason that was recorded after the submission, such as the reason for a hold or a cancel.
pub fn last_reason(parts: &JobParts) -> Option<&Reason> {
    let of_submission = parts.spec.as_ref().map_or(0, |spec| spec.reasons.len());
    parts.reasons.get(of_submission..)?.last()
}

/// Returns the job's `max_fails` if this limit put the job on hold.
pub fn reached_failure_limit(parts: &JobParts) -> Option<u32> {
    let is_held_by_limit = last_reason(parts).is_some_and(|reason| *reason.source == *MAX_FAILS_SOURCE);
    parts.job.policy.max_fails.filter(|_| parts.job.is_on_hold() && is_held_by_limit)
}

/// Lists the files that the command of the last attempt writes its output to.
pub fn output_files(parts: &JobParts) -> Option<String> {
    let op = parts.spec.as_ref()?.ops.get(parts.last_op()? as usize)?;
    let Payload::Args(args) = &op.payload else { return None };
    let mut args: Value = serde_json::from_str(&args.0).ok().filter(|_| is_command(&op.kind))?;
    // The caller may not be allowed to see the variables.
    args["env"] = Value::Null;
    let files: Vec<String> = exec_args::output_files(&args, parts.job.id.0).into_iter().map(|(_, file)| file).collect();
    (!files.is_empty()).then(|| files.join(" and "))
}

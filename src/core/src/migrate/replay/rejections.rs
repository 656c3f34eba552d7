//! Child results and failure notices before feature level 12, which store a rejection as text.

use std::sync::Arc;

use raftq_types::{
    access::denial::{ALL_QUEUES, Denial},
    feature_level::Rules,
    ids::{JobId, WallMs},
    job::{ChildResult, DEFERRED_CODE},
    notice::FailureNotice,
    refusal::Refusal,
    text::truncate_text,
};

/// The maximum size of a child's rejection, from feature level 6.
const REJECTION_BYTES_MAX: usize = 500;

pub fn rejected_child(refusal: &Refusal, rules: &Rules) -> ChildResult {
    let max = if rules.bounded_job_texts { REJECTION_BYTES_MAX } else { usize::MAX };
    let message = truncate_text(&stored_text(refusal, rules), max).into();
    ChildResult::Legacy { code: refusal.code().into(), message }
}

pub fn deferred_child(refusal: &Refusal) -> ChildResult {
    let is_queue_full = matches!(refusal, Refusal::QueueFull { .. });
    ChildResult::Legacy { code: DEFERRED_CODE.into(), message: deferral_text(is_queue_full).into() }
}

pub fn rejected_slot(schedule: Arc<str>, at: WallMs, slot: &str, refusal: &Refusal, rules: &Rules) -> FailureNotice {
    let why = format!("slot {slot} got no job: {}", stored_text(refusal, rules)).into();
    FailureNotice::Slot { schedule, at, why }
}

/// Returns the text that child results and notices store for a rejection.
fn stored_text(refusal: &Refusal, rules: &Rules) -> String {
    match &refusal.clone().for_level(rules) {
        Refusal::Field { .. } | Refusal::State(_) | Refusal::Claim { .. } => panic!("typed causes were downgraded"),
        Refusal::Invalid { field, message } => format!("{field}: {message}"),
        Refusal::Conflict { message } | Refusal::TooLarge { message } | Refusal::Busy { message } => {
            message.to_string()
        }
        Refusal::Aborted => "another member of this atomic batch was refused, so none was taken".to_owned(),
        Refusal::NotFound { id } => format!("there is no job {id}"),
        Refusal::StaleLease { status, owner: Some(owner) } => {
            format!("the lease is no longer valid: the job is {} and held by {owner}", status.name())
        }
        Refusal::StaleLease { status, owner: None } => {
            format!("the lease is no longer valid: the job is {}", status.name())
        }
        Refusal::NotClaimed { status } => {
            format!("nobody holds this job: it is {}; claim it first", status.name())
        }
        Refusal::Claimed { owner } => format!("the job is held by {owner}"),
        Refusal::NotClaimable { status, why } => {
            format!("the job is {} and cannot be claimed: {why}", status.name())
        }
        Refusal::NotCancelable { status } => {
            format!("the job is {}; cancel it with kill, or after_op to let this op end", status.name())
        }
        Refusal::Canceling => "the job is being canceled".to_owned(),
        Refusal::Finished { status } => format!("the job has ended: {}", status.name()),
        Refusal::NotFinal { status } => format!("the job has not ended: it is {}", status.name()),
        Refusal::KeyExpired { oldest } => {
            format!("this idempotency number is too old (the oldest kept is {oldest}); use rising numbers")
        }
        Refusal::QueueFull { limit } => {
            format!("no more than {limit} live jobs may be here; wait until some have ended")
        }
        Refusal::Drained { by, reason: Some(reason), .. } => {
            format!("submissions are closed (drained by {by}: {reason}); wait for undrain")
        }
        Refusal::Drained { by, reason: None, .. } => {
            format!("submissions are closed (drained by {by}); wait for undrain")
        }
        Refusal::Denied(denial) => denial_text(denial),
        Refusal::WorkerAlive { worker, wait_ms, .. } => {
            let wait_s = wait_ms.div_ceil(1000);
            format!("cannot evict worker {worker}: it holds jobs and may be alive; retry in {wait_s} s, or use force")
        }
        Refusal::NoToken { id } => format!("there is no token {id}"),
        Refusal::NoSchedule { name } => format!("there is no schedule {name}"),
        Refusal::NoResourceGroup { name } => format!("there is no resource group {name}"),
        Refusal::NoWorker { name } => format!("there is no worker {name}"),
        Refusal::NoQueue { name } => format!("nothing is counted of a queue {name}"),
        Refusal::EnvironmentGone => "too many environments came at once; repeat this".to_owned(),
        Refusal::Changed { id } => format!("job {id} has changed meanwhile; repeat this if it is still meant"),
        Refusal::InUse { by: JobId(0) } => "a job out of this token's reach still waits for it".to_owned(),
        Refusal::InUse { by } => format!("job {by} still waits for it; delete that one too, or first"),
    }
}

/// Returns the text that the result of a parent job stores for a deferred child job.
fn deferral_text(is_queue_full: bool) -> &'static str {
    if is_queue_full {
        "the queue is full; this job is kept, and submitted once there is room"
    } else {
        "submissions are closed; this job is kept, and submitted once they are open"
    }
}

fn denial_text(denial: &Denial) -> String {
    match denial {
        Denial::Unknown => "there is no such token; ask whoever operates the cluster for a new one".to_owned(),
        Denial::Expired { .. } => "the token has ended; `raftq token renew` makes a new one".to_owned(),
        Denial::Revoked { .. } => "the token was revoked; ask whoever operates the cluster for a new one".to_owned(),
        Denial::Role { needs, has } => {
            format!("this needs a token with the role {}; yours has: {has}", needs.name())
        }
        Denial::Queue { queue, reach } if **queue == *ALL_QUEUES => {
            format!("this concerns all queues, and this token reaches only: {reach}")
        }
        Denial::Queue { queue, reach } => format!("this token does not reach the queue {queue}, only: {reach}"),
        Denial::OtherSubmitter { id } => {
            format!("job {id} is not yours; a token with the role operate may do this to everybody's jobs")
        }
        Denial::OtherHolder => "another user's token holds this lease".to_owned(),
        Denial::Anonymous => "this cluster requires a token".to_owned(),
        Denial::LeaseEnded | Denial::SubmitterTokenEnded | Denial::WiderGrant | Denial::UnrelatedJob { .. } => {
            Refusal::Denied(denial.clone()).to_string()
        }
    }
}

#[cfg(test)]
mod tests {
    use raftq_types::{
        codec::{self, Format},
        feature_level::FeatureLevel,
        refusal::Constraint,
    };

    use super::*;

    #[test]
    fn child_result_before_level_12_has_the_bytes_of_a_result() {
        let rejected = rejected_child(&Constraint::NoOps.at("ops"), FeatureLevel(11).rules());
        let results = [ChildResult::Submitted(JobId(7)), rejected];
        let old = [Ok(JobId(7)), Err(("invalid", "ops: a job needs at least one op"))];
        assert_eq!(codec::encode(Format::ROW, &results), codec::encode(Format::ROW, &old));
    }
}

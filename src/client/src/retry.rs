//! Decides what the outcome of one attempt means for the call. These are pure functions, so that a test can list every
//! case.

use hyper::{StatusCode, header};
use raftq_api::{ErrorBody, ErrorEnvelope};
use raftq_common::net::Authority;

use super::{
    Call,
    transport::{Answer, NoAnswer},
};

#[derive(Debug)]
pub(super) enum Verdict {
    Answer(Answer),
    /// Send the request to this node.
    Follow(Authority),
    /// Retry the request after a backoff.
    Retry(Retry),
    Refused(ErrorBody),
    /// The response does not come from a raftq node.
    Broken(String),
}

/// The reason for a retry.
#[derive(Debug, thiserror::Error)]
pub(super) enum Retry {
    #[error("{0}")]
    NotSent(String),
    #[error("{0}")]
    Lost(String),
    /// There is no leader. The string is the reason, if the node reported one.
    #[error("no leader")]
    NoLeader(Option<String>),
    #[error("the node gave up waiting")]
    TimedOut,
    #[error("the node does not know the outcome")]
    Unknown,
    /// Too many requests wait on the node.
    #[error("{}", .0.message)]
    Busy(ErrorBody),
}

impl Retry {
    /// Returns whether a write may be in the log even though it was not acknowledged.
    pub fn may_have_happened(&self) -> bool {
        matches!(self, Retry::Lost(_) | Retry::Unknown)
    }

    /// Returns whether the node responded at all.
    pub fn heard(&self) -> bool {
        !matches!(self, Retry::NotSent(_) | Retry::Lost(_))
    }
}

pub(super) fn of(call: &Call, outcome: Result<Answer, NoAnswer>) -> Verdict {
    match outcome {
        Err(NoAnswer::NotSent(cause)) => Verdict::Retry(Retry::NotSent(cause)),
        Err(NoAnswer::Lost(cause)) => Verdict::Retry(Retry::Lost(cause)),
        Ok(answer) if answer.status.is_success() => Verdict::Answer(answer),
        Ok(answer) if answer.status == StatusCode::TEMPORARY_REDIRECT => follow(&answer),
        Ok(answer) => refusal(call, &answer),
    }
}

fn follow(answer: &Answer) -> Verdict {
    let location = answer.headers.get(header::LOCATION).and_then(|value| value.to_str().ok());
    match location.and_then(Authority::parse).or_else(|| leader_of(answer)) {
        Some(leader) => Verdict::Follow(leader),
        None => Verdict::Broken("a redirect that names no node".into()),
    }
}

/// The leader's api address from `details.leader`.
fn leader_of(answer: &Answer) -> Option<Authority> {
    let envelope: ErrorEnvelope = serde_json::from_slice(&answer.body).ok()?;
    let leader = envelope.error.details.get("leader")?;
    Authority::parse(leader.as_str().or_else(|| leader["api"].as_str())?)
}

/// The reason why there is no leader.
fn problem_of(error: &ErrorBody) -> Option<String> {
    Some(error.details.get("problem")?.as_str()?.to_owned())
}

/// Decodes the error in a node's response.
pub(super) fn error_of(answer: &Answer) -> Option<ErrorBody> {
    serde_json::from_slice(&answer.body).ok().map(|ErrorEnvelope { error }| error)
}

/// Returns whether this rejection came from the log, so that a retry with the same key gets the same result. Nodes
/// reject other requests before proposing them, for example because the disk is full or the token has changed.
/// Membership requests have no key in the log.
pub(super) fn is_from_log(call: &Call, refused: &ErrorBody) -> bool {
    let codes = [
        "conflict",
        "stale_lease",
        "not_claimed",
        "claimed",
        "not_cancelable",
        "canceling",
        "finished",
        "not_final",
        "aborted",
        "queue_full",
        "drained",
    ];
    let is_missing = refused.code == "not_found" && !is_of_path(refused);
    (codes.contains(&&*refused.code) || is_missing) && !call.is_about_members()
}

/// Returns whether the node does not know the path. A `not_found` error for a missing resource has details.
pub(super) fn is_of_path(refused: &ErrorBody) -> bool {
    refused.code == "not_found" && refused.details.is_empty()
}

fn refusal(call: &Call, answer: &Answer) -> Verdict {
    let Some(error) = error_of(answer) else {
        let message = format!("status {} without an error body", answer.status.as_u16());
        let is_gateway = matches!(answer.status.as_u16(), 502..=504);
        // A load balancer may have forwarded the write and lost the node's response.
        return match is_gateway && call.is_write() {
            true => Verdict::Retry(Retry::Lost(message)),
            false => Verdict::Broken(message),
        };
    };
    match &*error.code {
        "no_leader" => match leader_of(answer) {
            Some(leader) => Verdict::Follow(leader),
            None => Verdict::Retry(Retry::NoLeader(problem_of(&error))),
        },
        // A timeout with details explains the delay, so the caller decides whether to keep waiting.
        "timeout" if error.details.is_empty() => Verdict::Retry(Retry::TimedOut),
        "busy" => Verdict::Retry(Retry::Busy(error)),
        "outcome_unknown" => Verdict::Retry(Retry::Unknown),
        // The node itself failed. A write is safe to retry with its key, and only a response reveals its outcome.
        "internal" if call.is_write() => Verdict::Retry(Retry::Unknown),
        _ => Verdict::Refused(error),
    }
}

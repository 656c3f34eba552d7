//! Errors as clients get them: `{"error": {"code", "message", "details"}}`, and the HTTP status for each code.

mod cause;

use std::borrow::Cow;

use raftq_types::{
    error_code::ErrorCode,
    refusal::{Refusal, legacy},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

pub use self::cause::CauseDetails;
#[cfg(test)]
use crate::openapi::untyped;

/// A code for programs, a sentence for people, and details that depend on the code.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ErrorBody {
    /// For programs to branch on. Later versions may add codes.
    #[cfg_attr(test, schemars(extend("x-extensible-enum" = CODES.map(|(code, _)| code))))]
    pub code: Cow<'static, str>,
    /// A message for people.
    pub message: String,
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "untyped::ErrorDetails"))]
    pub details: Map<String, Value>,
}

/// The body of an error response.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Error"))]
pub struct ErrorEnvelope {
    pub error: ErrorBody,
}

impl ErrorBody {
    pub fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self { code: Cow::Borrowed(code), message: message.into(), details: Map::new() }
    }

    /// The same error with one more detail.
    pub fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.details.insert(name.to_owned(), value.into());
        self
    }
}

impl std::fmt::Display for ErrorBody {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.code, self.message)
    }
}

impl From<&Refusal> for ErrorBody {
    fn from(refusal: &Refusal) -> Self {
        let upgraded = legacy::upgrade(refusal);
        let refusal = upgraded.as_ref().unwrap_or(refusal);
        let mut merged = Map::new();
        for details in [details(refusal), json!(CauseDetails::of(refusal))] {
            if let Value::Object(details) = details {
                merged.extend(details);
            }
        }

        // A rejection records only the status, and its stored form cannot change.
        let status = merged.get("status").and_then(Value::as_str);
        let state = status.and_then(|status| crate::JobStatus::from(status).implied_state());
        merged.extend(state.map(|state| ("state".to_owned(), json!(state))));

        Self { code: Cow::Borrowed(refusal.code()), message: refusal.to_string(), details: merged }
    }
}

impl From<Refusal> for ErrorBody {
    fn from(refusal: Refusal) -> Self {
        Self::from(&refusal)
    }
}

fn details(refusal: &Refusal) -> Value {
    match refusal {
        Refusal::WorkerAlive { held, wait_ms, .. } => json!({ "held": held, "wait_ms": wait_ms }),
        Refusal::Invalid { field, .. } | Refusal::Field { field, .. } => json!({ "field": field }),
        Refusal::NotFound { id } | Refusal::Changed { id } => json!({ "id": id }),
        Refusal::NoSchedule { name }
        | Refusal::NoResourceGroup { name }
        | Refusal::NoWorker { name }
        | Refusal::NoQueue { name } => {
            json!({ "name": name })
        }
        Refusal::StaleLease { status, owner } => json!({ "status": status.name(), "owner": owner }),
        Refusal::NotClaimed { status }
        | Refusal::NotCancelable { status }
        | Refusal::Finished { status }
        | Refusal::NotFinal { status } => json!({ "status": status.name() }),
        Refusal::Claimed { owner } => json!({ "owner": owner }),
        Refusal::NotClaimable { status, why } => json!({ "status": status.name(), "why": why }),
        Refusal::Claim { status, cause } => json!({ "status": status.name(), "why": cause.to_string() }),
        Refusal::KeyExpired { oldest } => json!({ "oldest": oldest }),
        Refusal::QueueFull { limit } => json!({ "limit": limit }),
        Refusal::Drained { by, reason, since_ms } => json!({ "by": by, "reason": reason, "since": since_ms }),
        Refusal::InUse { by } => json!({ "by": by }),
        Refusal::Denied(denial) => json!({ "reason": denial.reason() }),
        Refusal::NoToken { id } => json!({ "name": id }),
        Refusal::Aborted
        | Refusal::Conflict { .. }
        | Refusal::State(_)
        | Refusal::Canceling
        | Refusal::TooLarge { .. }
        | Refusal::Busy { .. }
        | Refusal::EnvironmentGone => Value::Null,
    }
}

/// Every public error code with its HTTP status (docs/reference/errors.md, Errors).
pub const CODES: [(&str, u16); 29] = ErrorCode::STATUSES;

/// Returns the HTTP status for a code. Clients use this too, because they branch on codes and only report statuses.
pub fn status_of(code: &str) -> u16 {
    CODES.iter().find(|(known, _)| *known == code).map_or(500, |(_, status)| *status)
}

#[cfg(test)]
mod tests {
    use raftq_types::{
        access::{Role, Roles, denial::Denial},
        feature_level::FeatureLevel,
        job::Status,
        limits,
    };

    use super::*;

    #[test]
    fn rejection_converts_to_code_message_and_details() {
        let refusal = Refusal::StaleLease { status: Status::Running, owner: Some("w2".into()) };
        assert_eq!(
            serde_json::to_string(&ErrorEnvelope { error: ErrorBody::from(&refusal) }).unwrap(),
            r#"{"error":{"code":"stale_lease","message":"the lease is no longer valid: the job is running and leased to w2","details":{"owner":"w2","state":"running","status":"running"}}}"#
        );
        assert_eq!(status_of("stale_lease"), 409);
    }

    #[test]
    fn typed_cause_has_the_same_details_at_every_level() {
        let refusal = limits::check_range("retries", 9, 0, 5).unwrap_err();
        let details = json!({ "field": "retries", "cause": "out_of_range", "min": 0, "max": 5 });
        for level in [FeatureLevel::FIRST, FeatureLevel::NEWEST] {
            let error = ErrorBody::from(refusal.clone().for_level(level.rules()));
            assert_eq!(&*error.message, "retries: must be from 0 to 5");
            assert_eq!(json!(error.details), details);
        }
    }

    /// Users search the documentation for the message that they received.
    #[test]
    fn documentation_quotes_denial_messages() {
        let page = include_str!("../../../docs/operations/security.md");
        let role = Denial::Role { needs: Role::Operate, has: Roles::from_roles([Role::Submit]) };
        let queue = Denial::Queue { queue: "prod".into(), reach: "build".into() };
        for message in [role, queue].map(|denial| Refusal::Denied(denial).to_string()) {
            let quoted = message.split("; allowed queues: ").next().unwrap_or_default();
            assert!(page.contains(&format!("`{quoted}")), "{quoted}");
        }
    }
}

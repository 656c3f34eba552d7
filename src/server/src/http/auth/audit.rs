//! The audit log: one line in the node's log for each administrative action and each denied request
//! (docs/reference/security-model.md, Audit log).
//!
//! Audit lines never contain a secret, a body, an environment or an argument. They include the request path without the
//! query string, and the response fields listed in [`AUDITED_FIELDS`].

use std::sync::{Arc, OnceLock};

use axum::{
    body::Body,
    extract::{MatchedPath, Request},
    http::{Method, StatusCode},
    middleware::Next,
    response::Response,
};
use http_body_util::BodyExt;
use hyper::body::Body as _;
use raftq_common::sync::Mutex;
use raftq_types::refusal::Refusal;
use serde_json::Value;
use tokio::time::Instant;

use super::Principal;
use crate::http::{HttpState, conn::disconnect::DisconnectWatcher, error::ApiError, request::headers::RequestOptions};

/// The maximum number of denied requests logged per second. The rest are only counted, so that unauthenticated clients
/// cannot fill the disk.
const DENIALS_PER_SECOND_MAX: u32 = 10;
/// The largest response that is parsed. Responses to administrative actions are small, except for backups.
const RESPONSE_BYTES_MAX: u64 = 1 << 20;
/// Logged paths are truncated to this length, because clients control them.
const PATH_CHARS_MAX: usize = 200;
/// The response fields that an audit line includes.
const AUDITED_FIELDS: [&str; 10] =
    ["id", "mode", "drained", "paused", "active", "size", "leader", "matched", "changed", "refused"];

/// The sender of an audited request. The call sets this value after the request is admitted.
#[derive(Debug, Default)]
pub struct Actor(OnceLock<ActorIdentity>);

#[derive(Clone, Debug, Default)]
struct ActorIdentity {
    user: Option<String>,
    token: Option<String>,
    address: Option<String>,
}

impl Actor {
    pub fn set(&self, principal: &Principal, context: &RequestOptions, caller: &DisconnectWatcher) {
        let user = match principal {
            Principal::AdminSocket => caller.address(),
            Principal::Anonymous | Principal::Token(_) => Some(context.principal.to_string()),
        };
        let token = principal.verified_token().map(|known| known.id.to_string());
        // A request has only one call, so the value is still unset.
        _ = self.0.set(ActorIdentity { user, token, address: caller.address() });
    }
}

/// An administrative action. The audit line is written on drop, so the action is logged even if the client disconnects
/// before the response.
struct AuditEntry {
    actor: Arc<Actor>,
    verb: String,
    target: String,
    outcome: &'static str,
    reason: Option<String>,
    result: Option<String>,
    /// Whether another audit line already covers this request.
    is_covered: bool,
}

impl Drop for AuditEntry {
    fn drop(&mut self) {
        if self.is_covered {
            return;
        }
        let ActorIdentity { user, token, address } = self.actor.0.get().cloned().unwrap_or_default();
        tracing::info!(
            target: "audit",
            user,
            token,
            address,
            verb = self.verb,
            target = self.target,
            outcome = self.outcome,
            reason = self.reason,
            result = self.result,
            "administrative act"
        );
    }
}

/// Middleware that audits a route. Reads are not audited, except for backups, which expose all data.
pub async fn record(mut request: Request, next: Next) -> Response {
    let method = request.method().clone();
    let path = request.uri().path();
    if matches!(method, Method::GET | Method::HEAD) && !path.ends_with("/backup") {
        return next.run(request).await;
    }

    let route = request.extensions().get::<MatchedPath>().map_or(path, MatchedPath::as_str);
    let mut entry = AuditEntry {
        actor: Arc::default(),
        verb: format!("{method} {route}"),
        target: path_parameters(route, path),
        outcome: "unknown",
        reason: None,
        result: None,
        is_covered: false,
    };
    request.extensions_mut().insert(Arc::clone(&entry.actor));

    let (response, json) = read_json_body(next.run(request).await).await;
    let error = &json["error"];
    let reason = error["details"]["reason"].as_str();
    let is_refused = matches!(response.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
    // The leader logs redirected requests, and `refused` has already logged token denials.
    entry.is_covered = response.status().is_redirection() || (is_refused && reason.is_some());
    entry.outcome = outcome(response.status());
    entry.reason = error["code"].as_str().map(str::to_owned);
    entry.result = format_audited_fields(&json);
    response
}

fn outcome(status: StatusCode) -> &'static str {
    match status.as_u16() {
        200..300 => "done",
        401 | 403 => "refused",
        500 | 504 => "unknown",
        _ => "failed",
    }
}

/// Extracts the path parameters of a request, using the route's pattern.
fn path_parameters(route: &str, path: &str) -> String {
    let parts = route.split('/').zip(path.split('/')).filter(|(pattern, _)| pattern.starts_with('{'));
    truncate_path(&parts.map(|(_, part)| part).collect::<Vec<_>>().join("/"))
}

fn truncate_path(text: &str) -> String {
    text.chars().take(PATH_CHARS_MAX).collect()
}

/// Parses the response body as JSON if the body is small.
async fn read_json_body(response: Response) -> (Response, Value) {
    if response.body().size_hint().exact().is_none_or(|bytes| bytes > RESPONSE_BYTES_MAX) {
        return (response, Value::Null);
    }
    let (parts, body) = response.into_parts();
    let body = body.collect().await.map_or_default(http_body_util::Collected::to_bytes);
    let json = serde_json::from_slice(&body).unwrap_or_default();
    (Response::from_parts(parts, Body::from(body)), json)
}

/// Formats the audited response fields, for example `changed=12 refused=1`.
fn format_audited_fields(json: &Value) -> Option<String> {
    let fields = AUDITED_FIELDS.iter().filter_map(|name| match &json[*name] {
        Value::String(text) => Some(format!("{name}={}", truncate_path(text))),
        value @ (Value::Bool(_) | Value::Number(_)) => Some(format!("{name}={value}")),
        _ => None,
    });
    Some(fields.collect::<Vec<_>>().join(" ")).filter(|fields| !fields.is_empty())
}

/// Rate-limits the audit lines for denied requests.
#[derive(Debug, Default)]
pub struct DenialRateLimiter(Mutex<RateWindow>);

#[derive(Debug, Default)]
struct RateWindow {
    started_at: Option<Instant>,
    logged: u32,
    suppressed: u64,
}

impl DenialRateLimiter {
    /// Counts a denial and returns whether to log it.
    fn should_log(&self, now: Instant) -> bool {
        self.roll_window(now);
        let mut second = self.0.lock();
        second.started_at.get_or_insert(now);
        let is_allowed = second.logged < DENIALS_PER_SECOND_MAX;
        if is_allowed {
            second.logged += 1;
        } else {
            second.suppressed += 1;
        }
        is_allowed
    }

    /// Closes the one-second window if it has elapsed, and logs the number of suppressed denials.
    pub fn roll_window(&self, now: Instant) {
        let mut second = self.0.lock();
        if second.started_at.is_none_or(|started_at| now.saturating_duration_since(started_at).as_secs() == 0) {
            return;
        }
        let RateWindow { suppressed, .. } = std::mem::take(&mut *second);
        drop(second);
        if suppressed > 0 {
            tracing::info!(target: "audit", count = suppressed, "more requests refused");
        }
    }
}

/// Logs a request that was denied because of a missing, invalid or insufficient token. Ignores other failures.
pub fn log_denial(http: &HttpState, context: &RequestOptions, address: Option<String>, failure: &ApiError) {
    let Some(reason) = denial_reason(failure).filter(|_| http.refusals.should_log(Instant::now())) else { return };
    let token = context.credentials.secret().map(|secret| secret.id().to_owned());
    // Attribute the request to the token's user only if the client presented the correct secret.
    let owner = token.as_deref().filter(|_| reason != "unknown").and_then(|id| http.authenticator.user(id));
    let path = context.path.split('?').next().unwrap_or_default();

    tracing::info!(
        target: "audit",
        user = owner.as_deref(),
        token,
        address,
        verb = context.method().as_str(),
        target = truncate_path(path),
        outcome = "refused",
        reason,
        "request refused"
    );
}

fn denial_reason(failure: &ApiError) -> Option<&str> {
    match failure {
        ApiError::Rejected(Refusal::Denied(denial)) => Some(denial.reason()),
        ApiError::Http(body) => body.details.get("reason")?.as_str(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;

    #[test]
    fn audit_line_has_path_parameters_and_few_response_fields() {
        assert_eq!(path_parameters("/v1/queues/{queue}", "/v1/queues/build"), "build");
        assert_eq!(path_parameters("/v1/drain", "/v1/drain"), "");
        let json =
            json!({ "id": "k3f9x2ab", "changed": 2, "paused": true, "reason": "a secret", "leader": { "id": 1 } });
        assert_eq!(format_audited_fields(&json).as_deref(), Some("id=k3f9x2ab paused=true changed=2"));
        assert_eq!(format_audited_fields(&Value::Null), None);
    }

    #[test]
    fn denials_beyond_rate_limit_are_not_logged() {
        let refusals = DenialRateLimiter::default();
        let started_at = Instant::now();
        let count_logged = |at| (0..30).filter(|_| refusals.should_log(at)).count();
        assert_eq!(count_logged(started_at), 10);
        assert_eq!(count_logged(started_at + Duration::from_millis(900)), 0);
        assert_eq!(count_logged(started_at + Duration::from_secs(1)), 10);
    }
}

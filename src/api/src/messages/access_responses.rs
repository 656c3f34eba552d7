//! The responses of /v1/tokens, /v1/auth and /v1/session.

use std::sync::Arc;

use raftq_types::ids::{JobId, WallMs};
use serde::{Deserialize, Serialize};

use super::access::{TokenView, UserView};
#[cfg(test)]
use crate::openapi::schema;

/// The authentication mode and recent denials.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Auth", deny_unknown_fields))]
pub struct AuthResponse {
    /// `off`, `observe` or `require`.
    #[cfg_attr(test, schemars(with = "schema::AuthMode"))]
    pub mode: String,
    /// The user whose token authenticated the request.
    pub you: Option<UserView>,
    /// The requests that this node denied or would have denied. Null for users other than administrators.
    pub refused: Option<Vec<DenialView>>,
    /// An externally reachable cluster address. Null for users other than administrators.
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub reachable: Option<String>,
}

/// Requests of one kind that were denied or would have been denied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "RefusedRequests"))]
#[cfg_attr(test, schemars(deny_unknown_fields))]
pub struct DenialView {
    pub request: DeniedRequestView,
    pub times: DenialCountView,
}

/// Identifies a kind of denied request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline, deny_unknown_fields))]
pub struct DeniedRequestView {
    /// The token's user, or else the name that the client reports.
    pub user: String,
    /// The ID of the presented token, if the token belongs to this cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::TokenId>"))]
    pub token: Option<Arc<str>>,
    pub method: String,
    /// The path without IDs, names and parameters.
    pub path: String,
    pub reason: String,
}

/// How often a kind of request was denied, and when it was last denied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline, deny_unknown_fields))]
pub struct DenialCountView {
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub count: u64,
    pub last_at: WallMs,
}

/// The new authentication mode.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ChangedAuth", deny_unknown_fields))]
pub struct AuthModeResponse {
    /// `off`, `observe` or `require`.
    #[cfg_attr(test, schemars(with = "schema::AuthMode"))]
    pub mode: String,
}

/// All tokens.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TokenListResponse {
    pub tokens: Vec<TokenView>,
}

/// The token that was created or changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "TokenRef", deny_unknown_fields))]
pub struct TokenIdResponse {
    #[cfg_attr(test, schemars(with = "schema::TokenId"))]
    pub id: String,
}

/// The revoked token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "RevokedToken", deny_unknown_fields))]
pub struct RevokeResponse {
    #[cfg_attr(test, schemars(with = "schema::TokenId"))]
    pub id: String,
    /// Absent if the revocation takes no rights from jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub work: Option<DependentWork>,
}

/// The work that has lost its rights with a token. It still runs, but cannot call raftq or submit jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(deny_unknown_fields))]
pub struct DependentWork {
    pub schedules: Vec<Arc<str>>,
    /// The number of unfinished jobs.
    pub job_count: u64,
    /// The oldest of those jobs.
    pub jobs: Vec<JobId>,
    /// Whether the cluster has too many unfinished jobs to examine them all.
    pub is_partial: bool,
}

/// The deleted token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ForgottenToken"))]
#[cfg_attr(test, schemars(deny_unknown_fields))]
pub struct DeleteTokenResponse {
    #[cfg_attr(test, schemars(extend("const" = true)))]
    pub forgotten: bool,
    #[cfg_attr(test, schemars(with = "schema::TokenId"))]
    pub id: String,
}

/// Who is logged in.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Session", deny_unknown_fields))]
pub struct LoginResponse {
    /// The user that the token belongs to.
    #[cfg_attr(test, schemars(with = "UserView"))]
    pub you: Option<UserView>,
}

/// An empty object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline, deny_unknown_fields))]
pub struct LogoutResponse {}

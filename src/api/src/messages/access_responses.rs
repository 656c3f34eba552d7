//! The responses of /v1/tokens, /v1/auth and /v1/session.

use std::sync::Arc;

use raftq_types::ids::WallMs;
use serde::{Deserialize, Serialize};

use super::access::{TokenView, UserView};

/// The response of GET /v1/auth.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AuthResponse {
    /// `off`, `observe` or `require`.
    pub mode: String,
    /// The user whose token authenticated the request.
    pub you: Option<UserView>,
    /// The requests that this node denied, or would deny if tokens were required. Only administrators get this field.
    pub refused: Option<Vec<DenialView>>,
    /// A cluster address that other machines can reach. Only administrators get this field.
    pub reachable: Option<String>,
}

/// A kind of denied request and how often it occurred.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DenialView {
    pub request: DeniedRequestView,
    pub times: DenialCountView,
}

/// Identifies a kind of denied request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeniedRequestView {
    /// The token's user, or else the name that the client reports.
    pub user: String,
    /// The ID of the presented token, if the token belongs to this cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<Arc<str>>,
    pub method: String,
    /// The path without IDs, names and parameters.
    pub path: String,
    pub reason: String,
}

/// How often a kind of request was denied, and when it was last denied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DenialCountView {
    pub count: u64,
    pub last_at: WallMs,
}

/// The response of PUT /v1/auth.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuthModeResponse {
    /// `off`, `observe` or `require`.
    pub mode: String,
}

/// The response of GET /v1/tokens.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TokenListResponse {
    pub tokens: Vec<TokenView>,
}

/// The response to creating, editing or revoking a token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TokenIdResponse {
    pub id: String,
}

/// The response of DELETE /v1/tokens/{id}.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeleteTokenResponse {
    pub forgotten: bool,
    pub id: String,
}

/// The response of POST /v1/session.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LoginResponse {
    /// The user that the token belongs to.
    pub you: Option<UserView>,
}

/// The response of DELETE /v1/session, an empty object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogoutResponse {}

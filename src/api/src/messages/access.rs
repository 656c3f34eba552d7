//! Tokens: /v1/tokens, /v1/auth, /v1/session.

use std::sync::Arc;

#[cfg(test)]
use raftq_types::limits;
use raftq_types::{
    access::{AuthMode, Role, Roles, Token},
    command::{NewToken, Renewal, TokenChange, TokenEdit},
    ids::WallMs,
    refusal::Refusal,
    spec::validate::check_token_permissions,
};
use serde::{Deserialize, Serialize};

use super::settings::given;
#[cfg(test)]
use crate::openapi::schema;

/// A token that the client generated.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "NewToken"))]
pub struct TokenRequest {
    #[cfg_attr(test, schemars(with = "schema::TokenId"))]
    pub id: Arc<str>,
    #[cfg_attr(test, schemars(length(min = 1, max = limits::NAME_BYTES_MAX)))]
    pub name: Box<str>,
    /// The token's user. The default is the token's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1, max = limits::NAME_BYTES_MAX), transform = schema::nullable))]
    pub user: Option<Arc<str>>,
    #[cfg_attr(test, schemars(with = "Vec<schema::Role>", length(min = 1)))]
    pub roles: Vec<Box<str>>,
    /// Queue names, or prefixes that end in `*`. An empty list allows all queues.
    #[serde(default)]
    #[cfg_attr(test, schemars(length(max = limits::TOKEN_QUEUES_MAX), inner(length(max = 201))))]
    pub queues: Vec<Arc<str>>,
    /// Allows requests to act as any user.
    #[serde(default)]
    pub speaks_for_others: bool,
    /// The user that runs the commands of the token's jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1), transform = schema::nullable))]
    pub run_as: Option<Box<str>>,
    /// SHA-256 of the secret, in hexadecimal.
    #[cfg_attr(test, schemars(pattern("^[0-9a-fA-F]{64}$")))]
    pub sha256: Box<str>,
    /// When the token expires. Null means never.
    #[serde(default)]
    #[cfg_attr(test, schemars(transform = schema::nullable))]
    pub expires_at: Option<WallMs>,
}

/// Changes to a token. Absent fields are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[allow(clippy::option_option, reason = "absent leaves a setting, null ends it")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "EditToken"))]
pub struct EditTokenRequest {
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1, max = limits::NAME_BYTES_MAX)))]
    pub name: Option<Box<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<Vec<schema::Role>>", length(min = 1)))]
    pub roles: Option<Vec<Box<str>>>,
    /// Queue names, or prefixes that end with `*`. Empty means all queues.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(max = limits::TOKEN_QUEUES_MAX), inner(length(max = 201))))]
    pub queues: Option<Vec<Arc<str>>>,
    /// The user that runs the commands of the token's jobs. Null uses the node's configuration.
    #[serde(deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1), transform = schema::nullable))]
    pub run_as: Option<Option<Box<str>>>,
    /// The tenant of all jobs that the token submits. Null lets each job choose.
    #[serde(deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1, max = limits::NAME_BYTES_MAX), transform = schema::nullable))]
    pub tenant: Option<Option<Arc<str>>>,
}

/// A new secret that the client generated.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "RenewToken"))]
pub struct RenewRequest {
    #[cfg_attr(test, schemars(with = "schema::TokenId"))]
    pub id: Arc<str>,
    /// SHA-256 of the secret, in hexadecimal.
    #[cfg_attr(test, schemars(pattern("^[0-9a-fA-F]{64}$")))]
    pub sha256: Box<str>,
    /// When the new secret expires. Null means never.
    #[serde(default)]
    #[cfg_attr(test, schemars(transform = schema::nullable))]
    pub expires_at: Option<WallMs>,
    /// How long the earlier secrets stay valid.
    pub overlap_ms: u64,
}

/// The options of a revocation.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "RevokeToken"))]
#[cfg_attr(test, schemars(extend("required" = [])))]
pub struct RevokeRequest {
    /// Lets the token expire at this time instead, which does not affect its jobs.
    #[cfg_attr(test, schemars(transform = schema::nullable))]
    pub at: Option<WallMs>,
    /// Requeues the jobs that the workers of the token's user hold.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub release: bool,
    /// A token with at least the same permissions, which takes over this token's jobs and schedules.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::TokenId>"))]
    pub hand_over_to: Option<Arc<str>>,
}

/// The authentication mode to set.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "SetAuth"))]
pub struct AuthRequest {
    #[cfg_attr(test, schemars(with = "schema::AuthMode"))]
    pub mode: Box<str>,
    /// Allows the pool to run commands as the nodes' own user, which can read the nodes' files.
    #[serde(default)]
    pub same_user: bool,
}

/// The token to store.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LogIn"))]
pub struct LoginRequest {
    pub token: Box<str>,
}

/// A token without its secret.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct TokenView {
    #[cfg_attr(test, schemars(with = "schema::TokenId"))]
    pub id: Arc<str>,
    pub name: Box<str>,
    pub user: Arc<str>,
    #[cfg_attr(test, schemars(with = "Vec<schema::Role>"))]
    pub roles: Vec<Box<str>>,
    /// Queue names, or prefixes that end with `*`. Empty means all queues.
    #[cfg_attr(test, schemars(length(max = limits::TOKEN_QUEUES_MAX), inner(length(max = 201))))]
    pub queues: Vec<Arc<str>>,
    pub speaks_for_others: bool,
    /// The user that runs the commands of the token's jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_as: Option<Box<str>>,
    pub created_at: WallMs,
    pub created_by: Arc<str>,
    pub expires_at: Option<WallMs>,
    pub revoked_at: Option<WallMs>,
    /// When a reachable node last saw the token.
    pub last_used_at: Option<WallMs>,
    /// The token that now owns this token's jobs and schedules: the newest renewal, or the target of a handover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::TokenId>"))]
    pub successor: Option<Arc<str>>,
}

/// The identity behind a request's token.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "TokenUser", deny_unknown_fields))]
pub struct UserView {
    #[cfg_attr(test, schemars(with = "schema::TokenId"))]
    pub token: Arc<str>,
    pub user: Arc<str>,
    #[cfg_attr(test, schemars(with = "Vec<schema::Role>"))]
    pub roles: Vec<Box<str>>,
    /// Queue names, or prefixes that end in `*`. An empty list allows all queues.
    #[serde(default)]
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub queues: Vec<Arc<str>>,
    pub expires_at: Option<WallMs>,
}

impl TryFrom<TokenRequest> for TokenChange {
    type Error = Refusal;

    fn try_from(request: TokenRequest) -> Result<Self, Refusal> {
        let TokenRequest { id, name, user, roles, queues, speaks_for_others, run_as, sha256, expires_at } = request;
        let roles = parse_roles(&roles)?;
        check_token_permissions(roles, &queues, run_as.as_deref())?;
        let token = NewToken {
            user: user.unwrap_or_else(|| (&*name).into()),
            name,
            roles,
            queues,
            speaks_for_others,
            run_as,
            digest: parse_sha256(&sha256)?,
            expires_at,
        };
        Ok(Self::Create { id, token: Box::new(token) })
    }
}

impl TryFrom<RenewRequest> for Renewal {
    type Error = Refusal;

    fn try_from(request: RenewRequest) -> Result<Self, Refusal> {
        let RenewRequest { id, sha256, expires_at, overlap_ms } = request;
        Ok(Self { id, digest: parse_sha256(&sha256)?, expires_at, overlap_ms })
    }
}

impl TryFrom<EditTokenRequest> for TokenEdit {
    type Error = Refusal;

    fn try_from(request: EditTokenRequest) -> Result<Self, Refusal> {
        let EditTokenRequest { name, roles, queues, run_as, tenant } = request;
        Ok(Self { name, roles: roles.as_deref().map(parse_roles).transpose()?, queues, run_as, tenant })
    }
}

fn parse_roles(names: &[Box<str>]) -> Result<Roles, Refusal> {
    let parse = |name: &str| {
        let known = || Role::ALL.map(Role::name).join(", ");
        let role = Role::ALL.into_iter().find(|role| role.name() == name);
        role.ok_or_else(|| Refusal::invalid("roles", format!("invalid role '{name}': expected one of {}", known())))
    };
    Ok(Roles::from_roles(names.iter().map(|name| parse(name)).collect::<Result<Vec<_>, _>>()?))
}

fn parse_sha256(text: &str) -> Result<[u8; 32], Refusal> {
    parse_digest(text)
        .ok_or_else(|| Refusal::invalid("sha256", "expected the 64 hexadecimal digits of a SHA-256 digest"))
}

pub(crate) fn parse_digest(text: &str) -> Option<[u8; 32]> {
    let digits = text.as_bytes();
    let digit = |byte: u8| char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    let bytes: Option<Vec<u8>> =
        digits.chunks(2).map(|pair| Some(digit(pair[0])? << 4 | digit(*pair.get(1)?)?)).collect();
    bytes?.try_into().ok()
}

impl AuthRequest {
    pub fn mode(&self) -> Result<AuthMode, Refusal> {
        let known = || AuthMode::ALL.map(AuthMode::name).join(", ");
        let mode = AuthMode::ALL.into_iter().find(|mode| mode.name() == &*self.mode);
        mode.ok_or_else(|| {
            Refusal::invalid("mode", format!("invalid value '{}': expected one of {}", self.mode, known()))
        })
    }
}

fn role_names(roles: Roles) -> Vec<Box<str>> {
    roles.granted().map(|role| role.name().into()).collect()
}

impl TokenView {
    pub fn new(id: &Arc<str>, token: &Token, last_used_at: Option<WallMs>) -> Self {
        Self {
            id: Arc::clone(id),
            name: token.name.clone(),
            user: Arc::clone(&token.user),
            roles: role_names(token.roles),
            queues: token.queues.clone(),
            speaks_for_others: token.speaks_for_others,
            run_as: token.run_as.clone(),
            created_at: token.created_at,
            created_by: Arc::clone(&token.created_by),
            expires_at: token.expires_at,
            revoked_at: token.revoked_at,
            last_used_at,
            successor: token.successor.clone(),
        }
    }
}

impl UserView {
    pub fn new(id: &Arc<str>, token: &Token) -> Self {
        Self {
            token: Arc::clone(id),
            user: Arc::clone(&token.user),
            roles: role_names(token.roles),
            queues: token.queues.clone(),
            expires_at: token.expires_at,
        }
    }

    /// Describes what each of the token's roles permits.
    pub fn may(&self) -> impl Iterator<Item = &'static str> {
        Role::ALL.into_iter().filter(|role| self.roles.iter().any(|has| **has == *role.name())).map(Role::description)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_requires_64_digits() {
        assert_eq!(parse_digest(&"0f".repeat(32)), Some([15; 32]));
        for wrong in ["", "0f", &"0g".repeat(32), &"0".repeat(63), &"0".repeat(65)] {
            assert_eq!(parse_digest(wrong), None, "{wrong}");
        }
    }
}

//! Tokens: /v1/tokens, /v1/auth, /v1/session.

use std::sync::Arc;

use raftq_types::{
    access::{AuthMode, Role, Roles, Token},
    command::{NewToken, TokenChange, TokenEdit},
    ids::WallMs,
    refusal::Refusal,
    spec::validate::check_token_permissions,
};
use serde::{Deserialize, Serialize};

use super::settings::given;

/// The body of POST /v1/tokens. The client generates the token and sends only the digest of its secret.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TokenRequest {
    pub id: Arc<str>,
    pub name: Box<str>,
    /// `None`: the same as `name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<Arc<str>>,
    pub roles: Vec<Box<str>>,
    /// Queue names, or prefixes that end in `*`. An empty list allows all queues.
    #[serde(default)]
    pub queues: Vec<Arc<str>>,
    #[serde(default)]
    pub speaks_for_others: bool,
    /// The user that the token's commands run as.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_as: Option<Box<str>>,
    /// SHA-256 of the secret, in hexadecimal.
    pub sha256: Box<str>,
    /// `None`: never.
    #[serde(default)]
    pub expires_at: Option<WallMs>,
}

/// The body of PATCH /v1/tokens/{id}. Omitted fields are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[allow(clippy::option_option, reason = "absent leaves a setting, null ends it")]
pub struct EditTokenRequest {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<Box<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub roles: Option<Vec<Box<str>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queues: Option<Vec<Arc<str>>>,
    #[serde(deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub run_as: Option<Option<Box<str>>>,
}

/// POST /v1/tokens/{id}/revoke
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RevokeRequest {
    /// Revokes the token at this time instead of now. Renewal uses this to give the old token a grace period.
    pub at: Option<WallMs>,
    /// Requeues the jobs held by workers of the token's user.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub release: bool,
}

/// PUT /v1/auth
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuthRequest {
    pub mode: Box<str>,
    /// Lets the pool run commands as the node's own user, even though they can then read everything the node can.
    #[serde(default)]
    pub same_user: bool,
}

/// POST /v1/session
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LoginRequest {
    pub token: Box<str>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TokenView {
    pub id: Arc<str>,
    pub name: Box<str>,
    pub user: Arc<str>,
    pub roles: Vec<Box<str>>,
    pub queues: Vec<Arc<str>>,
    pub speaks_for_others: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_as: Option<Box<str>>,
    pub created_at: WallMs,
    pub created_by: Arc<str>,
    pub expires_at: Option<WallMs>,
    pub revoked_at: Option<WallMs>,
    /// When the responding node last saw the token.
    pub last_used_at: Option<WallMs>,
}

/// The identity behind a request's token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UserView {
    pub token: Arc<str>,
    pub user: Arc<str>,
    pub roles: Vec<Box<str>>,
    /// Queue names, or prefixes that end in `*`. An empty list allows all queues.
    #[serde(default)]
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
            digest: parse_digest(&sha256)
                .ok_or_else(|| Refusal::invalid("sha256", "expected the 64 hexadecimal digits of a SHA-256 digest"))?,
            expires_at,
        };
        Ok(Self::Create { id, token: Box::new(token) })
    }
}

impl TryFrom<EditTokenRequest> for TokenEdit {
    type Error = Refusal;

    fn try_from(request: EditTokenRequest) -> Result<Self, Refusal> {
        let EditTokenRequest { name, roles, queues, run_as } = request;
        Ok(Self { name, roles: roles.as_deref().map(parse_roles).transpose()?, queues, run_as })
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

fn parse_digest(text: &str) -> Option<[u8; 32]> {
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

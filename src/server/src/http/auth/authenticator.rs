//! Authenticates a request's token and checks that the token has the permission that the route requires.

use std::{
    collections::BTreeMap,
    sync::{Arc, RwLock},
};

use raftq_api::{
    DenialView, ErrorBody,
    endpoints::{self, Endpoint},
};
use raftq_common::{clock::Clock, sync::Mutex, tls::format_date, token::Secret};
use raftq_core::{AccessState, State};
use raftq_raft::{Consistency, Node};
use raftq_types::{
    access::{
        AuthMode, Token, TokenId, TokenPurpose, TokenValidity,
        denial::Denial,
        permissions::{AccessAction, check_action},
    },
    applied::ObservedDenial,
    error_code::ErrorCode,
    ids::WallMs,
    refusal::Refusal,
};
use tokio::{sync::watch, time::Instant};

use super::{
    Credentials, Permission, Principal, VerifiedToken,
    denials::{DenialKey, DenialLog},
};
use crate::{http::error::ApiError, views::health::credentials::EXPIRY_WARNING_MS};

pub struct Authenticator {
    clock: Clock,
    /// The tokens that this node has applied. A write replaces the entire value, so readers hold the lock only briefly.
    access: RwLock<Arc<AccessState>>,
    changed: watch::Sender<()>,
    denials: DenialLog,
    /// When each token was last used on this node. This is not replicated, because every read would then become a
    /// write.
    last_used: Mutex<BTreeMap<TokenId, WallMs>>,
}

/// The request details that the denial report needs.
#[derive(Clone, Copy, Debug)]
pub struct RequestSummary<'a> {
    pub permission: Permission,
    pub method: &'a str,
    pub path: &'a str,
    pub user: &'a str,
    /// Set once the request has presented this token's secret.
    pub token: Option<&'a TokenId>,
}

/// The reason for denying a request.
#[derive(Debug)]
enum AuthError {
    Malformed(raftq_common::token::NoSecret),
    Denied(Denial),
    /// The token has expired or was revoked. A client that has the secret is allowed to learn the token's identity and
    /// the date.
    ExpiredOrRevoked {
        denial: Denial,
        message: String,
    },
}

impl Authenticator {
    /// `clock` is the node's clock, which is correct even if the machine's wall clock is wrong.
    pub fn new(clock: Clock) -> Self {
        Self {
            clock,
            access: RwLock::default(),
            changed: watch::Sender::new(()),
            denials: DenialLog::default(),
            last_used: Mutex::default(),
        }
    }

    /// Reloads the tokens from the state.
    pub fn refresh(&self, state: &State) {
        let access = Arc::new(state.access().clone());
        *self.access.write().expect("no holder of this lock panics") = access;
        self.changed.send_replace(());
    }

    pub fn access(&self) -> Arc<AccessState> {
        Arc::clone(&self.access.read().expect("no holder of this lock panics"))
    }

    /// Authenticates and authorizes a request. Returns `None` if this node does not know the token, which may have just
    /// been created.
    pub fn admit(&self, credentials: &Credentials, request: RequestSummary<'_>) -> Option<Result<Principal, ApiError>> {
        self.admit_in(&self.access(), credentials, request)
    }

    fn admit_in(
        &self,
        access: &AccessState,
        credentials: &Credentials,
        request: RequestSummary<'_>,
    ) -> Option<Result<Principal, ApiError>> {
        let secret = match credentials {
            Credentials::Token(secret) => secret,
            // The usual case in a cluster without tokens.
            Credentials::None if access.mode == AuthMode::Off => return Some(Ok(Principal::Anonymous)),
            Credentials::None => {
                return Some(self.authorize(access, Err(AuthError::Denied(Denial::Anonymous)), request));
            }
            Credentials::Malformed(error) => {
                return Some(self.authorize(access, Err(AuthError::Malformed(*error)), request));
            }
        };

        let (id, token) = access.tokens.get_key_value(secret.id())?;
        let principal = self.verify_token(secret, token, access.mode, request.permission);

        // A denial is attributed to the token only if the client has proved that it knows the secret.
        let request = match &principal {
            Ok(_) | Err(Denial::Unknown) => request,
            Err(_) => RequestSummary { user: &token.user, token: Some(id), ..request },
        };
        let principal = principal.map_err(|denial| AuthError::from_denial(denial, secret.id(), token));
        Some(self.authorize(access, principal, request))
    }

    /// Like [`Self::admit`], but first waits until the node has applied all previously acknowledged writes.
    pub async fn admit_after_sync(
        &self,
        node: &Node,
        credentials: &Credentials,
        request: RequestSummary<'_>,
        deadline: Instant,
    ) -> Result<Principal, ApiError> {
        let consistency = match self.access().mode {
            // The token may belong to another cluster, which is no reason to make the request wait for a leader.
            AuthMode::Off => Consistency::Local,
            _ => Consistency::Linearizable,
        };

        match node.view(consistency, 0, deadline).await {
            Ok(view) => view.with_state(|reading| self.refresh(reading.state())),
            // The token may be in an entry that this node lacks, and a rejection would make its client give up.
            Err(_) if self.access().mode == AuthMode::Require && request.permission != Permission::Public => {
                let problem = "this node does not know the token, and has not caught up with a leader";
                let error =
                    ErrorBody::new(ErrorCode::NoLeader.as_str(), format!("{problem}; retry")).with("problem", problem);
                return self.admit(credentials, request).unwrap_or(Err(ApiError::Http(error)));
            }
            Err(_) => {}
        }
        self.admit_as_known(&self.access(), credentials, request)
    }

    /// Like [`Self::admit`], for a node that has caught up, so that a token that it does not know does not exist.
    pub(super) fn admit_as_known(
        &self,
        access: &AccessState,
        credentials: &Credentials,
        request: RequestSummary<'_>,
    ) -> Result<Principal, ApiError> {
        match self.admit_in(access, credentials, request) {
            Some(admitted) => admitted,
            None => self.authorize(access, Err(AuthError::Denied(Denial::Unknown)), request),
        }
    }

    fn verify_token(
        &self,
        secret: &Secret,
        token: &Arc<Token>,
        mode: AuthMode,
        permission: Permission,
    ) -> Result<Principal, Denial> {
        if !secret.has(&token.digest) {
            // Return the same error as for an unknown ID, because a distinct error would help an attacker guess tokens.
            return Err(Denial::Unknown);
        }

        let now = WallMs(self.clock.wall_ms());
        match token.state_at(now) {
            TokenValidity::Valid => {}
            // The state machine lets a worker with an expired token finish the leases that the worker holds.
            TokenValidity::Expired if permission == Permission::Action(AccessAction::Work) => {}
            TokenValidity::Expired => return Err(Denial::Expired { at: token.expires_at.unwrap_or_default() }),
            TokenValidity::Revoked => return Err(Denial::Revoked { at: token.revoked_at.unwrap_or_default() }),
        }
        check_permission(token, permission)?;

        let id: TokenId = secret.id().into();
        self.last_used.lock().insert(Arc::clone(&id), now);

        // Join tokens are meant to expire, and joined workers renew their own tokens.
        let expires_at = token.expires_at.filter(|_| token.purpose == TokenPurpose::General);
        let ends_soon_at = expires_at.map(|end| end.0).filter(|end| *end <= now.0 + EXPIRY_WARNING_MS);
        let token = Arc::clone(token);
        let is_required = mode == AuthMode::Require;
        Ok(Principal::Token(Arc::new(VerifiedToken {
            id,
            token,
            speaks_for: None,
            ends_soon_at,
            is_required,
            job: None,
        })))
    }

    fn authorize(
        &self,
        access: &AccessState,
        principal: Result<Principal, AuthError>,
        request: RequestSummary<'_>,
    ) -> Result<Principal, ApiError> {
        let error = match principal {
            Ok(principal) => return Ok(principal),
            Err(_) if request.permission == Permission::Public => return Ok(Principal::Anonymous),
            Err(error) if access.mode == AuthMode::Off && !error.is_revocation() => return Ok(Principal::Anonymous),
            Err(error) => error,
        };

        let key = DenialKey {
            user: request.user.to_owned(),
            token: request.token.cloned(),
            method: request.method.to_owned(),
            path: path_pattern(request.path),
            reason: error.reason(),
        };
        self.denials.record(key, WallMs(self.clock.wall_ms()));
        if access.mode == AuthMode::Observe && !error.is_revocation() {
            Ok(Principal::Anonymous)
        } else {
            Err(error.into())
        }
    }

    /// Records a command that the state machine would deny, regardless of which member received the request.
    pub fn record_observed_denial(&self, observed: &ObservedDenial) {
        let ObservedDenial { token, verb, reason } = observed;
        let (method, path) = route_for_command(verb);
        let key = DenialKey {
            user: self.user(token).unwrap_or_default(),
            token: Some(token.clone()),
            method: method.to_owned(),
            path,
            reason,
        };
        self.denials.record(key, WallMs(self.clock.wall_ms()));
    }

    /// Returns a receiver for token changes.
    pub(super) fn subscribe(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    pub(super) fn now(&self) -> WallMs {
        WallMs(self.clock.wall_ms())
    }

    /// In observe mode, records that this token would be denied.
    pub fn observe(&self, request: RequestSummary<'_>, principal: &Principal, reason: &'static str) {
        let Some(verified) = principal.verified_token().filter(|_| self.access().mode == AuthMode::Observe) else {
            return;
        };

        let key = DenialKey {
            user: verified.token.user.to_string(),
            token: Some(Arc::clone(&verified.id)),
            method: request.method.to_owned(),
            path: path_pattern(request.path),
            reason,
        };
        self.denials.record(key, self.now());
    }

    /// Returns the user that owns the token.
    pub fn user(&self, id: &str) -> Option<String> {
        self.access().tokens.get(id).map(|token| token.user.to_string())
    }

    pub fn denials(&self) -> Vec<DenialView> {
        self.denials.entries()
    }

    pub fn clear_denials(&self) {
        self.denials.clear();
    }

    pub fn last_used(&self, id: &str) -> Option<WallMs> {
        self.last_used.lock().get(id).copied()
    }
}

pub(super) fn check_permission(token: &Token, permission: Permission) -> Result<(), Denial> {
    match permission {
        Permission::Public | Permission::AnyToken => Ok(()),
        Permission::Action(action) => check_action(token, action),
    }
}

/// Returns the method and path that clients typically use for this command.
fn route_for_command(verb: &str) -> (&'static str, String) {
    let route = match verb {
        "submit" => endpoints::SubmitJobs::ROUTE,
        "claim" => endpoints::Claim::ROUTE,
        "leases" => endpoints::UpdateLeases::ROUTE,
        "cancel" => endpoints::CancelJob::ROUTE,
        "kick" => endpoints::RetryJob::ROUTE,
        "bury" => endpoints::HoldJob::ROUTE,
        "priority" => endpoints::SetPriority::ROUTE,
        "archive" => endpoints::ArchiveJob::ROUTE,
        "delete" => endpoints::DeleteJob::ROUTE,
        "edit" => endpoints::EditJob::ROUTE,
        "schedule" => endpoints::AddSchedule::ROUTE,
        _ => return ("PUT", "/v1/*".to_owned()),
    };
    let segments = route.path.split('/').map(|segment| if segment.starts_with('{') { "*" } else { segment });
    (route.method.as_str(), segments.collect::<Vec<_>>().join("/"))
}

/// Strips the query string and replaces each path segment that starts with a digit with `*`.
fn path_pattern(path: &str) -> String {
    let path = path.split('?').next().unwrap_or_default();
    let plain = |part: &str| if part.starts_with(|first: char| first.is_ascii_digit()) { "*" } else { part }.to_owned();
    path.split('/').map(plain).collect::<Vec<_>>().join("/")
}

impl AuthError {
    fn from_denial(denial: Denial, id: &str, token: &Token) -> Self {
        let name = &token.name;
        let day = |at: WallMs| format_date(at.0 / 1000);

        let message = match &denial {
            Denial::Expired { at } if token.purpose != TokenPurpose::General => {
                let flag = if matches!(token.purpose, TokenPurpose::JoinNode { .. }) { "" } else { " --worker" };
                format!(
                    "the token {id} ({name}) expired on {}; run `raftq cluster join-command{flag}` on the cluster, \
                     and then run its output on this machine",
                    day(*at)
                )
            }
            Denial::Expired { at } => {
                format!(
                    "the token {id} ({name}) expired on {}; an administrator can renew it with `raftq token renew \
                     {id}`",
                    day(*at)
                )
            }
            Denial::Revoked { at } => {
                format!("the token {id} ({name}) was revoked on {}; ask an administrator for a new token", day(*at))
            }
            _ => return Self::Denied(denial),
        };
        Self::ExpiredOrRevoked { denial, message }
    }

    /// A revocation is meant to stop the token's holder, so it applies even while tokens are optional.
    fn is_revocation(&self) -> bool {
        matches!(
            self,
            Self::Denied(Denial::Revoked { .. }) | Self::ExpiredOrRevoked { denial: Denial::Revoked { .. }, .. }
        )
    }

    fn reason(&self) -> &'static str {
        match self {
            Self::Malformed(_) => "malformed",
            Self::Denied(denial) | Self::ExpiredOrRevoked { denial, .. } => denial.reason(),
        }
    }
}

impl From<AuthError> for ApiError {
    fn from(error: AuthError) -> Self {
        let message = match &error {
            AuthError::Malformed(error) => error.to_string(),
            AuthError::ExpiredOrRevoked { message, .. } => message.clone(),
            AuthError::Denied(denial) => return Self::Rejected(Refusal::Denied(denial.clone())),
        };
        Self::Http(ErrorBody::new(ErrorCode::Unauthorized.as_str(), message).with("reason", error.reason()))
    }
}

//! Tokens: /v1/tokens, /v1/auth, /v1/session

use std::sync::Arc;

use axum::http::{HeaderName, HeaderValue, header};
use raftq_api::{
    AuthModeResponse, AuthRequest, AuthResponse, DeleteTokenResponse, EditTokenRequest, LoginRequest, LoginResponse,
    LogoutResponse, Nothing, RenewRequest, RevokeRequest, RevokeResponse, TokenIdResponse, TokenRequest, TokenView,
    UserView,
    endpoints::{TokenList, TokenRecord},
};
use raftq_core::State;
use raftq_raft::{CommittedResponse, Consistency};
use raftq_types::{
    access::{AuthMode, Role, Token, TokenId},
    command::{Command, TokenChange},
    error_code::ErrorCode,
    limits::TOKENS_MAX,
};

use super::token_usage;
use crate::{
    http::{
        auth::{Permission, Principal, cookie_name},
        error::ApiError,
        request::{
            ApiRequest,
            body::WithBody,
            params::NamePath,
            response::{JsonResponse, JsonResult},
        },
    },
    views::{jobs::read::query_state, token_work::dependent_work},
};

const ADMINISTRATORS_ONLY: &str = "only an administrator can create and revoke tokens: use an administrator's token, or on \
                                   a node, as its user: raftq --server unix:DATA_DIR/admin.sock token create NAME --role admin";
/// How long a browser keeps the cookie. The token can expire earlier.
const SESSION_LIFETIME_S: u64 = 30 * 86_400;

type WithCookie<T> = ([(HeaderName, HeaderValue); 1], JsonResponse<T>);

/// Returns the authentication mode, the identity of the request's token and, for administrators, the denial report.
pub async fn get_mode(call: ApiRequest) -> JsonResult<AuthResponse> {
    let view = call.view().await?;
    let mode = query_state(&view, |state| state.access().mode);
    let you = call.principal.verified_token().map(|known| UserView::new(&known.id, &known.token));
    let is_administrator = match &call.principal {
        Principal::Anonymous => mode.value != AuthMode::Require,
        principal => principal.is_administrator(),
    };
    let refused = is_administrator.then(|| call.http.authenticator.denials());
    let reachable = call.http.node.status().reachable_address.filter(|_| is_administrator);
    let response = AuthResponse { mode: mode.value.name().to_owned(), you, refused, reachable };
    Ok(JsonResponse::json(&response).at_index(mode.index))
}

pub async fn set_mode(WithBody(call, request): WithBody<AuthRequest>) -> JsonResult<AuthModeResponse> {
    let mode = request.mode()?;
    call.wait_for_initial_settings().await?;
    if mode == AuthMode::Require {
        check_can_require_tokens(&call, request.same_user).await?;
    }
    let mode = match mode {
        AuthMode::Require if request.same_user => AuthMode::RequireSameUser,
        AuthMode::Require => AuthMode::RequireApart,
        mode => mode,
    };
    let committed = call.propose(Command::AuthMode(mode)).await?;
    // Refresh before responding, so that the client's next request to this node is authorized under the new mode.
    call.http.refresh_authenticator();
    call.http.authenticator.clear_denials();
    Ok(JsonResponse::json(&AuthModeResponse { mode: mode.name().to_owned() }).at_index(committed.index))
}

/// Prevents the client from being locked out, and from relying on isolation that does not exist.
async fn check_can_require_tokens(call: &ApiRequest, same_user: bool) -> Result<(), ApiError> {
    if !call.principal.is_administrator() {
        let message = "cannot require tokens: without an administrator's token you would be locked out; on a node, \
                       run raftq --server unix:DATA_DIR/admin.sock token create NAME --role admin";
        return Err(ApiError::new(ErrorCode::Forbidden, message));
    }
    let view = call.view().await?;
    let pool_runs = query_state(&view, |state: &State| state.pool().active && state.pool().size > 0).value;
    if pool_runs && call.http.pool.exposes_node_files() && !same_user {
        let message = "commands run as the user of their node, so they can read its keys and tokens: set `user` under \
                       [commands] in the configuration of every node, or use workers instead of the pool (raftq pool \
                       deactivate), or accept this risk with --same-user";
        return Err(ApiError::new(ErrorCode::Forbidden, message));
    }
    Ok(())
}

pub async fn list_tokens(call: ApiRequest) -> JsonResult<TokenList> {
    let view = call.view().await?;
    let authenticator = &call.http.authenticator;
    let elsewhere = token_usage::last_used_on_peers(&call).await;
    let last_used = |id: &TokenId| authenticator.last_used(id).max(elsewhere.get(id).copied());
    let result = query_state(&view, |state| {
        let tokens = state.access().tokens.iter();
        let record = |id, token: &Token| TokenRecord {
            token: TokenView::new(id, token, last_used(id)),
            tenant: token.tenant.clone(),
            purpose: token.purpose.name().map(str::to_owned),
        };
        tokens.map(|(id, token)| record(id, token)).collect::<Vec<_>>()
    });
    Ok(JsonResponse::json(&TokenList { tokens: result.value }).at_index(result.index))
}

pub async fn create(WithBody(call, request): WithBody<TokenRequest>) -> JsonResult<TokenIdResponse> {
    let id = Arc::clone(&request.id);
    let (tokens, exists) = call.http.node.with_state(|reading| {
        let tokens = &reading.state().access().tokens;
        (tokens.len(), tokens.contains_key(&id))
    });
    // A retry must succeed even if the first attempt, whose response was lost, reached the limit.
    if tokens >= TOKENS_MAX && !exists {
        let message = format!(
            "there are {tokens} tokens, which is the maximum; remove some with `raftq token revoke ID` and `raftq \
             token delete ID`"
        );
        return Err(ApiError::invalid("tokens", &message));
    }

    let committed = propose_change(&call, request.try_into()?).await?;
    Ok(JsonResponse::json(&TokenIdResponse { id: id.to_string() }).at_index(committed.index))
}

/// Changes a token's permissions. The token's waiting requests and streams are terminated, and are authorized again on
/// retry.
pub async fn edit(
    NamePath(id): NamePath,
    WithBody(call, request): WithBody<EditTokenRequest>,
) -> JsonResult<TokenIdResponse> {
    let edit = TokenChange::Edit { id: id.as_str().into(), edit: Box::new(request.try_into()?) };
    let committed = propose_change(&call, edit).await?;
    Ok(JsonResponse::json(&TokenIdResponse { id }).at_index(committed.index))
}

pub async fn renew(
    NamePath(id): NamePath,
    WithBody(call, request): WithBody<RenewRequest>,
) -> JsonResult<TokenIdResponse> {
    let response = TokenIdResponse { id: request.id.to_string() };
    let renewal = Box::new(request.try_into()?);
    let committed = propose_change(&call, TokenChange::Renew { id: id.into(), renewal }).await?;
    Ok(JsonResponse::json(&response).at_index(committed.index))
}

pub async fn revoke(
    NamePath(id): NamePath,
    WithBody(call, request): WithBody<RevokeRequest>,
) -> JsonResult<RevokeResponse> {
    let RevokeRequest { at, release, hand_over_to } = request;
    if at.is_some() && (release || hand_over_to.is_some()) {
        let field = if release { "release" } else { "hand_over_to" };
        return Err(ApiError::invalid(
            field,
            "this option applies only to tokens that are revoked immediately; omit `at`",
        ));
    }

    let id: Arc<str> = id.into();
    let change = match (at, hand_over_to) {
        (Some(at), _) => TokenChange::Expire { id: Arc::clone(&id), at },
        (None, Some(to)) => TokenChange::HandOver { id: Arc::clone(&id), to },
        (None, None) => TokenChange::Revoke { id: Arc::clone(&id) },
    };
    let committed = propose_change(&call, change).await?;
    if release {
        token_usage::release_jobs(&call, &id, committed.index).await?;
    }

    let view = call.command_view(Consistency::Local, committed.index, call.context.deadline).await?;
    let ends_rights = |token: &&Arc<Token>| {
        token.revoked_at.is_some() && token.successor.is_none() && token.roles.allows(Role::Submit)
    };
    let identity = query_state(&view, |state| {
        state.access().tokens.get(&id).filter(ends_rights).map(|token| token.identity(&id).clone())
    });
    let work = call.run_reader(view, move |view| Ok(identity.value.map(|identity| dependent_work(view, &identity))));
    Ok(JsonResponse::json(&RevokeResponse { id: id.to_string(), work: work.await? }).at_index(committed.index))
}

pub async fn delete_token(NamePath(id): NamePath, call: ApiRequest) -> JsonResult<DeleteTokenResponse> {
    let Nothing {} = call.decode_or_empty().await?;
    let committed = propose_change(&call, TokenChange::Forget { id: id.as_str().into() }).await?;
    Ok(JsonResponse::json(&DeleteTokenResponse { forgotten: true, id }).at_index(committed.index))
}

/// Requires an administrator even while tokens are optional. Otherwise any client could create an administrator token
/// that stays valid once tokens are required.
pub(super) async fn propose_change(call: &ApiRequest, change: TokenChange) -> Result<CommittedResponse, ApiError> {
    if !call.principal.is_administrator() {
        return Err(ApiError::new(ErrorCode::Forbidden, ADMINISTRATORS_ONLY));
    }
    let command = Command::Token(change);
    // Without a cluster, let the proposal report the error.
    if call.http.node.cluster().is_some() {
        call.check_level(&command)?;
    }
    let committed = call.propose(command).await?;
    call.http.refresh_authenticator();
    Ok(committed)
}

/// Validates a token and stores it in a browser cookie that scripts cannot read.
pub async fn log_in(
    WithBody(mut call, request): WithBody<LoginRequest>,
) -> Result<WithCookie<LoginResponse>, ApiError> {
    let LoginRequest { token } = request;
    call.context.log_in(&token);
    let principal = call.http.admit(&mut call.context, &call.caller, Permission::AnyToken).await?;
    let you = principal.verified_token().map(|known| UserView::new(&known.id, &known.token));
    let Some(secret) = call.context.credentials.secret().filter(|_| you.is_some()) else {
        return Err(ApiError::new(ErrorCode::Unauthorized, "this token is not valid"));
    };
    let value = format!("{}; Max-Age={SESSION_LIFETIME_S}", secret.reveal());
    Ok(with_cookie(&call, &value, JsonResponse::json(&LoginResponse { you })))
}

pub async fn log_out(call: ApiRequest) -> Result<WithCookie<LogoutResponse>, ApiError> {
    let Nothing {} = call.decode_or_empty().await?;
    Ok(with_cookie(&call, "; Max-Age=0", JsonResponse::json(&LogoutResponse {})))
}

fn with_cookie<T>(call: &ApiRequest, value: &str, response: JsonResponse<T>) -> WithCookie<T> {
    let is_secure = call.caller.scheme() == "https";
    let name = cookie_name(call.http.cluster_id(), is_secure);
    let secure = if is_secure { "; Secure" } else { "" };
    let cookie = format!("{name}={value}; Path=/; HttpOnly; SameSite=Strict{secure}");
    let mut cookie = HeaderValue::try_from(cookie).expect("a token is plain text");
    cookie.set_sensitive(true);
    ([(header::SET_COOKIE, cookie)], response)
}

//! Authentication and authorization.
//!
//! ```text
//!   headers ─► credentials ─► authenticator: is the token valid? ─► the route's permission ─► handler
//!                                                                                                │ reads: ReadScope
//!                                                             writes: Command::As ─► log ─► authorized in apply
//! ```
//!
//! `Authenticator` rejects requests early and cheaply. For writes, the state machine makes the final decision, so that
//! all members agree. A read is authorized again once the node has caught up (`revalidate`). Reads are
//! restricted by [`Principal::read_scope`]: anything outside a token's scope appears not to exist.
//!
//! Each step has a separate type because the lifetimes differ. A
//! [`ClientConnection`](super::conn::client_connection::ClientConnection) lasts as long as the connection,
//! [`Credentials`] until they are checked, and [`Principal`] as long as the request. In a combined type, most fields
//! would be empty most of the time.

pub mod audit;
mod authenticator;
pub mod bootstrap;
mod credentials;
mod denials;
mod grants;
pub mod job_credentials;
pub mod local_users;
mod permissions;
mod revalidate;
pub mod run_as;
mod specs;

pub use authenticator::{Authenticator, RequestSummary};
pub use credentials::{Credentials, cookie_name};
pub use permissions::GuardedRouter;
pub use raftq_api::endpoints::Permission;

use std::sync::Arc;

use raftq_types::{
    access::{
        Role, Token, TokenId,
        permissions::{AccessAction, check_action},
    },
    command::Command,
    feature_level::Rules,
};

use self::job_credentials::VerifiedJob;
use crate::views::{read_scope::ReadScope, redaction::Redaction};

/// The identity of a request's sender.
#[derive(Clone, Debug)]
pub enum Principal {
    /// An anonymous client. Either the cluster or the route does not require a token.
    Anonymous,
    Token(Arc<VerifiedToken>),
    /// A client of the admin socket in this node's data directory.
    AdminSocket,
}

/// A valid token, as stored in the state when the request was admitted.
#[derive(Clone, Debug)]
pub struct VerifiedToken {
    pub id: TokenId,
    pub token: Arc<Token>,
    /// The user on whose behalf the request acts, if different from the token's user.
    pub speaks_for: Option<Arc<str>>,
    /// The expiry time, if the token expires soon.
    pub ends_soon_at: Option<u64>,
    /// Whether the cluster requires tokens. If not, nothing is hidden from clients that present a token.
    pub is_required: bool,
    /// Present if the token is a job's credential.
    pub job: Option<VerifiedJob>,
}

impl Principal {
    pub fn verified_token(&self) -> Option<&VerifiedToken> {
        match self {
            Self::Token(verified) => Some(verified),
            Self::Anonymous | Self::AdminSocket => None,
        }
    }

    pub fn verified_job(&self) -> Option<&VerifiedJob> {
        self.verified_token()?.job.as_ref()
    }

    /// Returns whether the client has an administrator's token or uses the admin socket.
    pub fn is_administrator(&self) -> bool {
        match self {
            Self::AdminSocket => true,
            Self::Token(verified) => check_action(&verified.token, AccessAction::AdministerAll).is_ok(),
            Self::Anonymous => false,
        }
    }

    /// Returns this identity acting on behalf of `user`, if the token allows that.
    pub fn on_behalf_of(self, user: &Arc<str>) -> Self {
        match self {
            Self::Token(verified) if verified.token.speaks_for_others && verified.token.user != *user => {
                Self::Token(Arc::new(VerifiedToken {
                    speaks_for: Some(user.clone()),
                    ..VerifiedToken::clone(&verified)
                }))
            }
            principal => principal,
        }
    }

    /// Returns the token's read scope, or `None` if the scope is unrestricted. While tokens are optional, a client with
    /// a token sees no less than a client without a token.
    pub fn read_scope(&self) -> Option<ReadScope> {
        self.read_scope_if_enforced().filter(ReadScope::is_enforced)
    }

    /// Returns the read scope that will apply once tokens are required.
    pub fn read_scope_if_enforced(&self) -> Option<ReadScope> {
        let verified = self.verified_token()?;
        let user = verified.speaks_for.as_ref().unwrap_or(&verified.token.user);
        ReadScope::for_token(&verified.token, user, verified.is_required)
    }

    /// Returns the redaction to apply when `user` reads other users' jobs.
    pub fn redaction(&self, user: &Arc<str>) -> Redaction {
        let user = self.is_missing_role(Role::Operate).then(|| Arc::clone(user));
        Redaction { user, job: self.verified_job().map(|job| job.identity.lease.job), scope: self.read_scope() }
    }

    /// Returns whether tokens are required and the token does not have `role`.
    pub fn is_missing_role(&self, role: Role) -> bool {
        self.verified_token().is_some_and(|verified| verified.is_required && !verified.token.roles.allows(role))
    }

    /// Returns the user that all of the token's commands run as, if the token specifies a user.
    pub fn run_as(&self) -> Option<&str> {
        self.verified_token().and_then(|verified| verified.token.run_as.as_deref())
    }

    /// Attaches this identity to the command, so that the state machine can authorize the command.
    pub fn attach_to(&self, mut command: Command, rules: &Rules) -> Command {
        self.store_rights(&mut command, rules);
        match self {
            Self::Token(verified) => Command::As(Arc::clone(&verified.id), Box::new(command)),
            Self::Anonymous => Command::Anonymous(Box::new(command)),
            Self::AdminSocket => command,
        }
    }
}

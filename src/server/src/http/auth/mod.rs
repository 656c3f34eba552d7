//! Authentication and authorization.
//!
//! ```text
//!   headers ─► credentials ─► door: whose token, and is it valid? ─► the route's need ─► handler
//!                                                                                          │ reads: sight
//!                                                             writes: Command::As ─► log ─► judged in apply
//! ```
//!
//! `Door` rejects requests early and cheaply. For writes, the state machine makes the final decision, so that all
//! members agree. Reads are restricted by [`Who::sight`]: anything outside a token's scope appears not to exist.
//!
//! Each step has a separate type because the lifetimes differ. A [`Visitor`](super::conn::client_connection::Visitor) lasts as long as
//! the connection, [`Credentials`] until they are checked, and [`Who`] as long as the request. In a combined type, most
//! fields would be empty most of the time.

pub mod audit;
mod authenticator;
pub mod bootstrap;
mod credentials;
mod denials;
mod permissions;
mod revalidate;
mod run_as;

pub use authenticator::{Asked, Door};
pub use credentials::{Credentials, cookie_name};
pub use permissions::{Need, Routes, needs};

use std::sync::Arc;

use raftq_types::{
    access::{
        Role, Token, TokenId,
        permissions::{Act, check_act},
    },
    command::Command,
};

use crate::views::{read_scope::Sight, redaction::Veil};

/// The identity of a request's sender.
#[derive(Clone, Debug, Default)]
pub enum Who {
    /// An anonymous client. Either the cluster or the route does not require a token.
    #[default]
    Anybody,
    Token(Arc<Known>),
    /// A client of the admin socket in this node's data directory.
    Administrator,
}

/// A valid token, as stored in the state when the request was admitted.
#[derive(Clone, Debug)]
pub struct Known {
    pub id: TokenId,
    pub token: Arc<Token>,
    /// The user on whose behalf the request acts, if different from the token's user.
    pub speaks_for: Option<Arc<str>>,
    /// The expiry time, if the token expires soon.
    pub ends_soon_at: Option<u64>,
    /// Whether the cluster requires tokens. If not, nothing is hidden from clients that present a token.
    pub is_required: bool,
}

impl Who {
    pub fn known(&self) -> Option<&Known> {
        match self {
            Self::Token(known) => Some(known),
            Self::Anybody | Self::Administrator => None,
        }
    }

    /// Returns whether the client has an administrator's token or uses the admin socket.
    pub fn is_administrator(&self) -> bool {
        match self {
            Self::Administrator => true,
            Self::Token(known) => check_act(&known.token, Act::AdministerAll).is_ok(),
            Self::Anybody => false,
        }
    }

    /// Returns this identity acting on behalf of `user`, if the token allows that.
    pub fn speaking_for(self, user: &Arc<str>) -> Self {
        match self {
            Self::Token(known) if known.token.speaks_for_others && known.token.user != *user => {
                Self::Token(Arc::new(Known { speaks_for: Some(user.clone()), ..Known::clone(&known) }))
            }
            who => who,
        }
    }

    /// Returns the token's read scope, or `None` if the scope is unrestricted. While tokens are optional, a client with
    /// a token sees no less than a client without a token.
    pub fn sight(&self) -> Option<Sight> {
        self.sight_once_required().filter(Sight::is_required)
    }

    /// Returns the read scope that will apply once tokens are required.
    pub fn sight_once_required(&self) -> Option<Sight> {
        let known = self.known()?;
        let user = known.speaks_for.as_ref().unwrap_or(&known.token.user);
        Sight::of(&known.token, user, known.is_required)
    }

    /// Returns the redaction to apply when `user` reads other users' jobs.
    pub fn veil(&self, user: &Arc<str>) -> Veil {
        Veil { user: self.lacks(Role::Operate).then(|| Arc::clone(user)), sight: self.sight() }
    }

    /// Returns whether tokens are required and the token does not have `role`.
    pub fn lacks(&self, role: Role) -> bool {
        self.known().is_some_and(|known| known.is_required && !known.token.roles.allow(role))
    }

    /// Returns the user that all of the token's commands run as, if the token specifies a user.
    pub fn run_as(&self) -> Option<&str> {
        self.known().and_then(|known| known.token.run_as.as_deref())
    }

    /// Attaches the token to the command, so that the state machine can authorize the command.
    pub fn sign(&self, mut command: Command) -> Command {
        match self {
            Self::Token(known) => {
                if let Some(user) = self.run_as() {
                    run_as::set(&mut command, user);
                }
                Command::As(Arc::clone(&known.id), Box::new(command))
            }
            Self::Anybody | Self::Administrator => command,
        }
    }
}

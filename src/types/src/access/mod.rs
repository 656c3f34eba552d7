//! Tokens: who may do what.
//!
//! A request that came with a token is a [`Command::As`], and [`judge`] decides whether it is carried out. The decision
//! depends only on the state, its rows and the entry's clocks, so all members decide alike. Requests without a token
//! come from the leader itself, from the administrator's socket, or from clients while tokens are not required.
//!
//! A token's secret is never here: the state has its SHA-256, and only the node that answers a client compares it.
//!
//! [`Command::As`]: crate::command::Command::As
//! [`judge`]: raftq_core::step::authorize

pub mod denial;
pub mod permissions;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{feature_level::FeatureLevel, ids::WallMs};

pub const ID_BYTES: usize = 8;

/// The public part of a token. Listings, logs and refusals show it.
pub type TokenId = Arc<str>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// For people.
    pub name: Box<str>,
    /// The principal of its requests. A renewed token keeps the user, and so its jobs and idempotency keys.
    pub user: Arc<str>,
    pub roles: Roles,
    /// The queues it reaches: names, or beginnings of names with a `*`. Empty: all.
    pub queues: Vec<Arc<str>>,
    /// Its requests may name any user, as a gateway for several people does.
    pub speaks_for_others: bool,
    /// The user under which its commands run. `None`: as the node is configured.
    pub run_as: Option<Box<str>>,
    /// SHA-256 of the secret.
    pub digest: [u8; 32],
    /// `None`: never.
    pub expires_at: Option<WallMs>,
    pub revoked_at: Option<WallMs>,
    pub created_at: WallMs,
    pub created_by: Arc<str>,
}

/// A set of roles.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Roles(pub u8);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// Look at everything in reach.
    Read,
    /// Submit jobs, and everything with its own.
    Submit,
    /// Claim jobs and report about them.
    Work,
    /// Every verb on every job in reach; schedules and limits.
    Operate,
    /// Everything.
    Admin,
}

impl Role {
    pub const ALL: [Self; 5] = [Self::Read, Self::Submit, Self::Work, Self::Operate, Self::Admin];

    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Submit => "submit",
            Self::Work => "work",
            Self::Operate => "operate",
            Self::Admin => "admin",
        }
    }

    /// What it lets somebody do, as docs/security.md says it.
    pub fn may(self) -> &'static str {
        match self {
            Self::Read => "see jobs, queues, workers, schedules, settings, events and metrics",
            Self::Submit => "submit jobs, and see, change, cancel and delete those of its own user",
            Self::Work => "claim jobs, and report about those that its own user has claimed",
            Self::Operate => "what `read` and `submit` may, for everybody's jobs; schedules, limits, archiving",
            Self::Admin => "everything: also pause, drain, pool, policy, members, backups, tokens",
        }
    }

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

impl Roles {
    pub fn of(roles: impl IntoIterator<Item = Role>) -> Self {
        Self(roles.into_iter().fold(0, |bits, role| bits | role.bit()))
    }

    /// Whether these roles include that one: `operate` includes `read` and `submit`, `admin` includes all.
    pub fn allow(self, role: Role) -> bool {
        let has = |role: Role| self.0 & role.bit() != 0;
        has(role) || has(Role::Admin) || (has(Role::Operate) && matches!(role, Role::Read | Role::Submit))
    }

    /// The roles that were given, without those that they include.
    pub fn given(self) -> impl Iterator<Item = Role> {
        Role::ALL.into_iter().filter(move |role| self.0 & role.bit() != 0)
    }
}

/// `submit, work`
impl std::fmt::Display for Roles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names: Vec<&str> = self.given().map(Role::name).collect();
        f.write_str(&names.join(", "))
    }
}

impl Token {
    pub fn reaches(&self, queue: &str) -> bool {
        self.queues.is_empty() || self.queues.iter().any(|reach| covers(reach, queue))
    }

    /// Whether the token is no longer valid at this time.
    pub fn state_at(&self, now: WallMs) -> Validity {
        match (self.revoked_at, self.expires_at) {
            (Some(_), _) => Validity::Revoked,
            (None, Some(end)) if end <= now => Validity::Expired,
            _ => Validity::Valid,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validity {
    Valid,
    Expired,
    Revoked,
}

/// Whether `queue` is this name, or begins as this name does that ends with `*`.
pub fn covers(reach: &str, queue: &str) -> bool {
    reach.strip_suffix('*').map_or(reach == queue, |beginning| queue.starts_with(beginning))
}

/// What becomes of requests without a valid token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthMode {
    /// They may do everything.
    #[default]
    Off,
    /// The same, but it is noted who would be refused.
    Observe,
    /// They are refused.
    Require,
    /// The same, and a pool runs no commands if these could read its node's files. Only commands and rows have this and
    /// the next one, from feature level 5 on.
    RequireApart,
    /// The same, and such commands are run: an administrator has accepted it.
    RequireSameUser,
}

impl AuthMode {
    pub const ALL: [Self; 3] = [Self::Off, Self::Observe, Self::Require];

    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Observe => "observe",
            Self::Require | Self::RequireApart | Self::RequireSameUser => "require",
        }
    }

    /// Requires tokens, as far as members of this level know how.
    pub fn requiring(level: FeatureLevel, same_user: bool) -> Self {
        match same_user {
            _ if level < FeatureLevel(5) => Self::Require,
            true => Self::RequireSameUser,
            false => Self::RequireApart,
        }
    }

    /// What becomes of requests, and whether commands may run under the nodes' own users.
    pub fn parts(self) -> (Self, Option<bool>) {
        match self {
            Self::RequireApart => (Self::Require, Some(false)),
            Self::RequireSameUser => (Self::Require, Some(true)),
            Self::Off | Self::Observe | Self::Require => (self, None),
        }
    }
}

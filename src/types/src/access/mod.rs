//! Tokens and roles.
//!
//! A request with a token is wrapped in [`Command::As`], and the state machine authorizes the request during apply. The
//! decision depends only on the state, its rows and the entry's clocks, so all members agree. Requests without a token
//! come from the leader, from the admin socket, or from clients while tokens are optional.
//!
//! The state stores only the SHA-256 digest of a token's secret. Only the node that serves the client verifies the
//! secret.
//!
//! [`Command::As`]: crate::command::Command::As

pub mod denial;
pub mod grant;
pub mod job_credential;
pub mod permissions;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{codec::extension::extended_layout, ids::WallMs};

pub const ID_BYTES: usize = 8;

/// The public part of a token, which appears in lists, logs and errors.
pub type TokenId = Arc<str>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// The display name.
    pub name: Box<str>,
    /// The principal of the token's requests. Renewal preserves the user, and thus the user's jobs and idempotency
    /// keys.
    pub user: Arc<str>,
    pub roles: Roles,
    /// The queues in scope, as names or as prefixes followed by `*`. An empty list permits all queues.
    pub queues: Vec<Arc<str>>,
    /// Whether the token can act on behalf of any user, as a multiuser gateway does.
    pub speaks_for_others: bool,
    /// The OS user that runs the token's commands. `None` uses the node's configuration.
    pub run_as: Option<Box<str>>,
    /// SHA-256 of the secret.
    pub digest: [u8; 32],
    /// `None` if the token never expires.
    pub expires_at: Option<WallMs>,
    pub revoked_at: Option<WallMs>,
    pub created_at: WallMs,
    pub created_by: Arc<str>,
    /// The tenant of all jobs that the token submits or edits. `None` lets each job choose.
    pub tenant: Option<Arc<str>>,
    pub purpose: TokenPurpose,
    /// For a renewal, the ID of the token's first secret. Requires feature level 17, as does `successor`.
    pub first: Option<TokenId>,
    /// The token that now owns this token's jobs and schedules: the newest renewal, or the target of a handover.
    pub successor: Option<TokenId>,
}

extended_layout!(Token {
    name, user, roles, queues, speaks_for_others, [run_as], digest, expires_at, revoked_at, created_at, created_by
} adds { tenant, purpose, first, successor });

/// What a token can do apart from its roles. Every purpose but the default requires feature level 13.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenPurpose {
    #[default]
    General,
    /// Adds nodes. `last_node` is the highest node ID that was reserved with this token.
    JoinNode { last_node: u64 },
    /// Obtains a token for a worker.
    JoinWorker,
    /// Belongs to one joined worker, and can obtain its own successor. `ca_version` identifies the CA certificates that
    /// the worker has stored.
    Worker { ca_version: u64 },
}

impl TokenPurpose {
    /// `None` for the default.
    pub fn name(self) -> Option<&'static str> {
        match self {
            Self::General => None,
            Self::JoinNode { .. } => Some("join-node"),
            Self::JoinWorker => Some("join-worker"),
            Self::Worker { .. } => Some("worker"),
        }
    }
}

/// A set of roles.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Roles(pub u8);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// Read everything in scope.
    Read,
    /// Submit jobs and manage the user's own jobs.
    Submit,
    /// Claim jobs and report their results.
    Work,
    /// Manage every job in scope, as well as schedules and limits.
    Operate,
    /// Perform any action.
    Admin,
    /// Download backups. Requires feature level 12.
    Backup,
}

impl Role {
    pub const ALL: [Self; 6] = [Self::Read, Self::Submit, Self::Work, Self::Operate, Self::Admin, Self::Backup];

    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Submit => "submit",
            Self::Work => "work",
            Self::Operate => "operate",
            Self::Admin => "admin",
            Self::Backup => "backup",
        }
    }

    /// Describes what the role permits, in the wording of docs/operations/tokens.md.
    pub fn description(self) -> &'static str {
        match self {
            Self::Read => "see jobs, queues, workers, schedules, settings, events and metrics",
            Self::Submit => "submit jobs, and see, change, cancel and delete the user's own jobs",
            Self::Work => "claim jobs, and report on the jobs that the user has claimed",
            Self::Operate => {
                "read, submit and change any user's jobs, pause a queue, and manage schedules, limits and archiving"
            }
            Self::Admin => "do everything, including draining, and manage the policy, members and tokens",
            Self::Backup => "download backups, which contain every job and its secrets",
        }
    }

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

impl Roles {
    pub fn from_roles(roles: impl IntoIterator<Item = Role>) -> Self {
        Self(roles.into_iter().fold(0, |bits, role| bits | role.bit()))
    }

    /// Returns whether the set includes `role`. `operate` implies `read` and `submit`, and `admin` implies all roles.
    pub fn allows(self, role: Role) -> bool {
        let has = |role: Role| self.0 & role.bit() != 0;
        has(role) || has(Role::Admin) || (has(Role::Operate) && matches!(role, Role::Read | Role::Submit))
    }

    /// Returns the explicitly granted roles, without implied roles.
    pub fn granted(self) -> impl Iterator<Item = Role> {
        Role::ALL.into_iter().filter(move |role| self.0 & role.bit() != 0)
    }
}

/// Formats the roles as `submit, work`.
impl std::fmt::Display for Roles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names: Vec<&str> = self.granted().map(Role::name).collect();
        f.write_str(&names.join(", "))
    }
}

impl Token {
    pub fn reaches(&self, queue: &str) -> bool {
        scope_reaches(&self.queues, queue)
    }

    pub fn has_all_queues(&self) -> bool {
        self.reaches(denial::ALL_QUEUES)
    }

    /// Returns the ID that all of the token's renewals share. `id` is the ID of this secret.
    pub fn identity<'a>(&'a self, id: &'a TokenId) -> &'a TokenId {
        self.first.as_ref().unwrap_or(id)
    }

    /// Returns the token's validity at `now`.
    pub fn state_at(&self, now: WallMs) -> TokenValidity {
        match (self.revoked_at, self.expires_at) {
            (Some(_), _) => TokenValidity::Revoked,
            (None, Some(end)) if end <= now => TokenValidity::Expired,
            _ => TokenValidity::Valid,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenValidity {
    Valid,
    Expired,
    Revoked,
}

/// An empty list of patterns permits all queues.
fn scope_reaches(patterns: &[Arc<str>], queue: &str) -> bool {
    patterns.is_empty() || patterns.iter().any(|reach| matches_queue_pattern(reach, queue))
}

/// Returns whether `queue` matches `reach`, which is an exact name or a prefix followed by `*`.
pub fn matches_queue_pattern(reach: &str, queue: &str) -> bool {
    reach.strip_suffix('*').map_or(reach == queue, |beginning| queue.starts_with(beginning))
}

/// How the cluster handles requests without a valid token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthMode {
    /// Allows all requests.
    #[default]
    Off,
    /// Allows all requests, but records the requests that would be denied.
    Observe,
    /// Denies the requests.
    Require,
    /// Like `Require`, and pools do not run commands that could read the node's files. This variant and
    /// `RequireSameUser` appear only in commands and rows, and require feature level 5.
    RequireApart,
    /// Like `Require`, but an administrator has accepted commands that can read the node's files.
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

    /// Splits the mode into the base mode and whether commands can run as the node's own user.
    pub fn parts(self) -> (Self, Option<bool>) {
        match self {
            Self::RequireApart => (Self::Require, Some(false)),
            Self::RequireSameUser => (Self::Require, Some(true)),
            Self::Off | Self::Observe | Self::Require => (self, None),
        }
    }
}

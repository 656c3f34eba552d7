//! The leader's permission to run commands. [`crate::leadership::command_permit`] explains and applies the rules.

use raftq_types::command::Command;
use tokio::sync::OwnedRwLockReadGuard;

/// How long the leader's pool can run commands. Times are in milliseconds of
/// [`raftq_common::clock::Clock::monotonic_ms`].
#[derive(Debug)]
pub struct CommandPermit {
    /// The end of the leader lease. This deadline is always safe.
    pub until_ms: u64,
    /// A later deadline. `None` while the voters or the pool timeout are being changed.
    pub extension: Option<PermitExtension>,
}

#[derive(Debug)]
pub struct PermitExtension {
    /// `None` if commands have no deadline.
    pub until_ms: Option<u64>,
    pub guard: PermitGuard,
}

/// Prevents the changes that would invalidate a [`PermitExtension`].
#[derive(Debug)]
pub struct PermitGuard {
    pub(crate) _terms: OwnedRwLockReadGuard<PermitConditions>,
}

#[derive(Debug, Default)]
pub struct PermitConditions {
    /// Only a membership at this log index or later proves that this node is the sole voter.
    pub sole_voter_from: u64,
}

/// Whether the command can invalidate a [`PermitExtension`] by changing the pool timeout.
pub fn sets_pool_timeout(command: &Command) -> bool {
    match command {
        Command::Policy(change) | Command::PolicyAndFailureCommand(change, _) => change.pool_timeout_ms.is_some(),
        Command::As(_, command) | Command::Anonymous(command) | Command::IfVersion { command, .. } => {
            sets_pool_timeout(command)
        }
        _ => false,
    }
}

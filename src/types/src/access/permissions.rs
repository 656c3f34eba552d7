//! The permission table shown in docs/operations/tokens.md. The state machine authorizes each command against its row,
//! and each API route declares a row.

use std::sync::Arc;

use crate::{
    access::{
        Role, Token,
        denial::{ALL_QUEUES, Denial},
    },
    command::Command,
};

/// The category of a request for authorization.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessAction {
    ReadJobs,
    ReadCluster,
    Submit,
    ChangeJobs,
    Work,
    /// An operator action on a single queue.
    Operate,
    /// An operator action that affects all queues.
    OperateAll,
    /// An administrator action on a single queue.
    Administer,
    AdministerAll,
    BackUp,
}

/// The permissions that an action requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Requirement {
    /// The role that permits the action on jobs of the token's own user.
    pub role: Role,
    /// The role that permits the action on any user's jobs.
    pub for_all_users: Role,
    /// Whether the action affects all queues, which excludes tokens that are scoped to specific queues.
    pub all_queues: bool,
}

impl AccessAction {
    /// The title of the action's row in docs/operations/tokens.md.
    #[cfg(test)]
    pub fn title(self) -> &'static str {
        match self {
            Self::ReadJobs => "Read jobs",
            Self::ReadCluster => "Read cluster information",
            Self::Submit => "Submit jobs",
            Self::ChangeJobs => "Change jobs",
            Self::Work => "Claim and run jobs",
            Self::Operate => "Pause a queue, reset its totals, and change schedules",
            Self::OperateAll => "Set limits, archive by age, and reset learned resource usage",
            Self::Administer => "Change a queue's fairness or retention",
            Self::AdministerAll => "Change anything else",
            Self::BackUp => "Download a backup",
        }
    }

    #[cfg(test)]
    pub const ALL: [Self; 10] = [
        Self::ReadJobs,
        Self::ReadCluster,
        Self::Submit,
        Self::ChangeJobs,
        Self::Work,
        Self::Operate,
        Self::OperateAll,
        Self::Administer,
        Self::AdministerAll,
        Self::BackUp,
    ];

    pub fn requirement(self) -> Requirement {
        let requires = |role, all_queues| Requirement { role, for_all_users: role, all_queues };
        match self {
            Self::ReadJobs => Requirement { for_all_users: Role::Read, ..requires(Role::Submit, false) },
            Self::ReadCluster => requires(Role::Read, false),
            Self::Submit => requires(Role::Submit, false),
            Self::ChangeJobs => Requirement { for_all_users: Role::Operate, ..requires(Role::Submit, false) },
            Self::Work => requires(Role::Work, false),
            Self::Operate => requires(Role::Operate, false),
            Self::OperateAll => requires(Role::Operate, true),
            Self::Administer => requires(Role::Admin, false),
            Self::AdministerAll => requires(Role::Admin, true),
            Self::BackUp => requires(Role::Backup, true),
        }
    }

    /// Returns the command's action and the queues that the command lists explicitly.
    pub fn for_command(command: &Command) -> (Self, &[Arc<str>]) {
        let facts = command.facts();
        (facts.action, facts.queues)
    }
}

/// Checks the permissions that do not depend on the request's target.
pub fn check_action(token: &Token, act: AccessAction) -> Result<(), Denial> {
    check_role(token, act)?;
    if act.requirement().all_queues { check_queue_scope(token, ALL_QUEUES) } else { Ok(()) }
}

pub fn check_role(token: &Token, act: AccessAction) -> Result<(), Denial> {
    let has = token.roles;
    let Requirement { role, for_all_users, .. } = act.requirement();
    if has.allows(role) || has.allows(for_all_users) {
        return Ok(());
    }

    // Report `read` as the missing role, not `submit`.
    let needs = if act == AccessAction::ReadJobs { for_all_users } else { role };
    Err(Denial::Role { needs, has })
}

/// Checks that the queue is in the token's scope.
pub fn check_queue_scope(token: &Token, queue: &str) -> Result<(), Denial> {
    if !token.reaches(queue) {
        return Err(Denial::Queue { queue: queue.into(), reach: token.queues.join(", ").into() });
    }
    Ok(())
}

/// Returns the command's name for reports.
pub fn command_name(command: &Command) -> &'static str {
    command.facts().name
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = include_str!("../../../../docs/operations/tokens.md");

    #[test]
    fn documentation_lists_permissions_for_each_action() {
        let rows: Vec<Vec<&str>> = PAGE.lines().map(|line| line.split('|').map(str::trim).collect()).collect();
        for act in AccessAction::ALL {
            let Requirement { role, for_all_users, all_queues } = act.requirement();
            let needs = if role == for_all_users {
                format!("`{}`", role.name())
            } else {
                format!("`{}`, or `{}` for the user's own jobs", for_all_users.name(), role.name())
            };
            let row = rows.iter().find(|row| row.get(1) == Some(&act.title()));
            let row = row.unwrap_or_else(|| panic!("the page has no row for {act:?}"));
            assert_eq!(row[2], &*needs, "{act:?}");
            assert_eq!(row[3].starts_with("No: "), all_queues, "{act:?}");
        }
    }

    #[test]
    fn documentation_lists_actions_for_each_role() {
        for role in Role::ALL {
            assert!(PAGE.contains(&format!("| `{}` | {}", role.name(), role.description())), "{role:?}");
        }
    }
}

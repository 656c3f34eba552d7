//! Who may do what: the table that docs/security.md shows. The log judges each command by its row, and each route of the
//! API names one.

use std::{slice, sync::Arc};

use crate::{
    access::{
        Role, Token,
        denial::{ALL_QUEUES, Denial},
    },
    command::{Claim, Command, ScheduleChange, Wanted, WorkerChange},
};

/// What a request does, as far as that decides who may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    SeeJobs,
    SeeCluster,
    Submit,
    ChangeJobs,
    Work,
    /// What an operator does with what belongs to one queue.
    Operate,
    /// What he does with what belongs to all queues.
    OperateAll,
    /// What an administrator does with one queue.
    Administer,
    AdministerAll,
}

/// A row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Needs {
    /// Without the next role, this one is for the jobs of its own user.
    pub role: Role,
    /// For the jobs of everybody.
    pub for_all_users: Role,
    /// Whether it concerns all queues. A token that is limited to some may not do it then.
    pub all_queues: bool,
}

impl Act {
    /// Its row on the page.
    #[cfg(test)]
    pub fn title(self) -> &'static str {
        match self {
            Self::SeeJobs => "see jobs",
            Self::SeeCluster => "see the cluster",
            Self::Submit => "submit jobs",
            Self::ChangeJobs => "change jobs",
            Self::Work => "do jobs",
            Self::Operate => "change schedules, and forget the numbers of a queue",
            Self::OperateAll => "set limits, archive by age, and forget learned needs",
            Self::Administer => "pause a queue",
            Self::AdministerAll => "change anything else",
        }
    }

    #[cfg(test)]
    pub const ALL: [Self; 9] = [
        Self::SeeJobs,
        Self::SeeCluster,
        Self::Submit,
        Self::ChangeJobs,
        Self::Work,
        Self::Operate,
        Self::OperateAll,
        Self::Administer,
        Self::AdministerAll,
    ];

    pub fn needs(self) -> Needs {
        let of = |role, all_queues| Needs { role, for_all_users: role, all_queues };
        match self {
            Self::SeeJobs => Needs { for_all_users: Role::Read, ..of(Role::Submit, false) },
            Self::SeeCluster => of(Role::Read, false),
            Self::Submit => of(Role::Submit, false),
            Self::ChangeJobs => Needs { for_all_users: Role::Operate, ..of(Role::Submit, false) },
            Self::Work => of(Role::Work, false),
            Self::Operate => of(Role::Operate, false),
            Self::OperateAll => of(Role::Operate, true),
            Self::Administer => of(Role::Admin, false),
            Self::AdministerAll => of(Role::Admin, true),
        }
    }

    /// A command's row, and the queues that the command itself names. What it names by id is checked where that is
    /// looked up, and the queue of each new job with the job.
    pub fn of(command: &Command) -> (Self, &[Arc<str>]) {
        let act = match command {
            Command::Submit { .. }
            | Command::SubmitOnce { .. }
            | Command::SubmitAgain { .. }
            | Command::Environment { .. } => Self::Submit,
            Command::Cancel { .. }
            | Command::Kick { .. }
            | Command::Bury { .. }
            | Command::Priority { .. }
            | Command::Archive { .. }
            | Command::Delete { .. }
            | Command::Edit { .. }
            | Command::EditNeeds { .. } => Self::ChangeJobs,
            Command::Claim(claim) | Command::Leases { claim: Some(claim), .. } => return (Self::Work, claimed(claim)),
            Command::Leases { claim: None, .. }
            | Command::Worker(WorkerChange::Put { .. } | WorkerChange::Serving { .. } | WorkerChange::Remove { .. }) => {
                Self::Work
            }
            Command::Schedule(change) => return of_schedule(change),
            Command::ForgetQueue { queue } => return (Self::Operate, slice::from_ref(queue)),
            Command::Limit { .. } | Command::Autoarchive(_) | Command::Forget { .. } => Self::OperateAll,
            Command::Pause { queue: Some(queue), .. } | Command::PauseFor { queue: Some(queue), .. } => {
                return (Self::Administer, slice::from_ref(queue));
            }
            // The leader proposes some of these itself, and then without a token.
            Command::Tick { .. }
            | Command::Tell(_)
            | Command::Worker(WorkerChange::Pool { .. })
            | Command::Drain { .. }
            | Command::Pause { queue: None, .. }
            | Command::PauseFor { queue: None, .. }
            | Command::Pool(_)
            | Command::Policy(_)
            | Command::PolicyAndFailureCommand(..)
            | Command::Token(_)
            | Command::AuthMode(_) => Self::AdministerAll,
            Command::Chunk { command, .. } | Command::IfVersion { command, .. } | Command::As(_, command) => {
                return Self::of(command);
            }
        };
        (act, &[])
    }
}

fn claimed(claim: &Claim) -> &[Arc<str>] {
    match &claim.wanted {
        Wanted::Queues(queues) | Wanted::Ahead { queues, .. } => queues,
        Wanted::Ids(_) | Wanted::AnyState(_) => &[],
    }
}

fn of_schedule(change: &ScheduleChange) -> (Act, &[Arc<str>]) {
    match change {
        ScheduleChange::Put { definition, .. } => (Act::Operate, slice::from_ref(&definition.spec.queue)),
        ScheduleChange::Remove { .. } | ScheduleChange::Pause { .. } | ScheduleChange::Run { .. } => {
            (Act::Operate, &[])
        }
        ScheduleChange::Advance(_) => (Act::AdministerAll, &[]),
    }
}

/// Whether the token may do this, as far as that does not depend on what the request names.
pub fn check_act(token: &Token, act: Act) -> Result<(), Denial> {
    check_role(token, act)?;
    if act.needs().all_queues { check_reach(token, ALL_QUEUES) } else { Ok(()) }
}

pub fn check_role(token: &Token, act: Act) -> Result<(), Denial> {
    let (has, Needs { role, for_all_users, .. }) = (token.roles, act.needs());
    match has.allow(role) || has.allow(for_all_users) {
        true => Ok(()),
        // Whoever wants to see jobs needs no right to submit any.
        false if act == Act::SeeJobs => Err(Denial::Role { needs: for_all_users, has }),
        false => Err(Denial::Role { needs: role, has }),
    }
}

/// Whether the token reaches this queue.
pub fn check_reach(token: &Token, queue: &str) -> Result<(), Denial> {
    match token.reaches(queue) {
        true => Ok(()),
        false => Err(Denial::Queue { queue: queue.into(), reach: token.queues.join(", ").into() }),
    }
}

/// The name of a command's verb.
pub fn verb(command: &Command) -> &'static str {
    match command {
        Command::Submit { .. } | Command::SubmitOnce { .. } | Command::SubmitAgain { .. } => "submit",
        Command::Cancel { .. } => "cancel",
        Command::Kick { .. } => "kick",
        Command::Bury { .. } => "bury",
        Command::Priority { .. } => "priority",
        Command::Archive { .. } | Command::Autoarchive(_) => "archive",
        Command::Delete { .. } => "delete",
        Command::Edit { .. } | Command::EditNeeds { .. } => "edit",
        Command::Claim(_) => "claim",
        Command::Leases { .. } => "leases",
        Command::Schedule(_) => "schedule",
        Command::Chunk { command, .. } | Command::IfVersion { command, .. } | Command::As(_, command) => verb(command),
        _ => "change settings",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = include_str!("../../../../docs/security.md");

    #[test]
    fn page_says_what_each_act_needs() {
        let rows: Vec<Vec<&str>> = PAGE.lines().map(|line| line.split('|').map(str::trim).collect()).collect();
        for act in Act::ALL {
            let Needs { role, for_all_users, all_queues } = act.needs();
            let needs = match role == for_all_users {
                true => format!("`{}`", role.name()),
                false => format!("`{}`; `{}` for those of its own user", for_all_users.name(), role.name()),
            };
            let row = rows.iter().find(|row| row.get(1) == Some(&act.title()));
            let row = row.unwrap_or_else(|| panic!("the page has no row for {act:?}"));
            assert_eq!((row[2], row[3].starts_with("no: ")), (&*needs, all_queues), "{act:?}");
        }
    }

    #[test]
    fn page_says_what_each_role_may() {
        for role in Role::ALL {
            assert!(PAGE.contains(&format!("| `{}` | {}", role.name(), role.may())), "{role:?}");
        }
    }
}

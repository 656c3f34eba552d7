//! What the rest of the system must know about a command without applying it: its name, the permission that it
//! requires, and how much it stores.
//!
//! No match in this file has a wildcard arm, so a new variant does not compile until all three questions are answered.

use std::{slice, sync::Arc};

use super::{outbox::OutboxChange, workflow::NewSteps};
use crate::{
    access::permissions::AccessAction,
    command::{Claim, Command, LeaseAction, LeaseActionModifier, LeaseItem, NewLogEntry, ScheduleChange, WorkerChange},
    job::workflow::value_bytes,
};

/// The size above which a result, a signal, the steps of one call or the contents of one touch are a large payload.
const SMALL_PAYLOAD_BYTES_MAX: u64 = 64 << 10;

/// The name of the commands that reports do not distinguish.
const SETTINGS: &str = "change settings";

/// See [`Command::facts`].
#[derive(Clone, Copy, Debug)]
pub struct CommandFacts<'a> {
    /// The command's name in reports.
    pub name: &'static str,
    pub action: AccessAction,
    /// The queues that the command lists explicitly, all of which a token must reach. Objects referenced by ID are
    /// checked at lookup, and the queue of a new job is checked with that job.
    pub queues: &'a [Arc<str>],
    pub disk: DiskClass,
}

/// How much a command adds to the stored state, which decides whether it is accepted when the disks fill up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskClass {
    /// Frees space, holds work back, keeps a lease, or changes a setting. Always accepted.
    Negligible,
    /// Advances jobs that already exist. Rejected if the disks are full.
    Small,
    /// Creates jobs or stores a client's large payload. Rejected as soon as the disks are low on space.
    Large,
}

impl Command {
    pub fn facts(&self) -> CommandFacts<'_> {
        use AccessAction::{AdministerAll, ChangeJobs, Operate, OperateAll, Submit, Work};
        use DiskClass::{Large, Negligible, Small};

        match self {
            Self::Submit { .. } | Self::SubmitOnce { .. } | Self::SubmitAgain { .. } | Self::StartBatch { .. } => {
                facts("submit", Submit, Large)
            }
            Self::Outbox { change: OutboxChange::Round(round), .. } if !round.rows.is_empty() => {
                facts("submit", Submit, Large)
            }
            Self::Outbox { .. } => setting(Submit),
            Self::Environment { .. } => facts(SETTINGS, Submit, Large),

            Self::Claim(claim) => facts("claim", Work, Small).in_queues(claim.wanted.queues()),
            Self::Leases { items, claim } => leases_facts(items, claim.as_ref()),
            Self::Worker(change) => change.facts(),

            Self::Cancel { .. } => facts("cancel", ChangeJobs, Negligible),
            Self::AcceptCode { .. } | Self::Requeue { .. } | Self::RetryFrom { .. } => facts("kick", ChangeJobs, Small),
            Self::Hold { .. } => facts("bury", ChangeJobs, Negligible),
            Self::Priority { .. } => facts("priority", ChangeJobs, Negligible),
            Self::Archive { .. } => facts("archive", ChangeJobs, Negligible),
            Self::Autoarchive(_) => facts("archive", OperateAll, Negligible),
            Self::Delete { .. } | Self::ForceDelete { .. } => facts("delete", ChangeJobs, Negligible),
            Self::Edit { .. } | Self::EditNeeds { .. } | Self::EditAndRestart { .. } => {
                facts("edit", ChangeJobs, Large)
            }
            Self::Signal { signal, .. }
            | Self::SignalStep { signal, .. }
            | Self::SignalByKey { signal, job: None, .. } => {
                facts("signal", ChangeJobs, payload_class(value_bytes(signal.value.as_ref())))
            }
            Self::SignalByKey { job: Some(_), .. } => facts("signal", ChangeJobs, Large),
            Self::EndBatch { .. } => facts("reset", ChangeJobs, Negligible),
            Self::ReplaceMembers { .. } | Self::ReplaceMembersFromJob { .. } => facts("replace", ChangeJobs, Small),
            Self::Schedule(change) => change.facts(),
            // The queues that a deploy needs depend on what it replaces, so the command checks them.
            Self::Deploy(_) => facts("deploy", Operate, Large),
            Self::DeployWithQueues(..) => facts("deploy", AccessAction::Administer, Large),

            Self::Pause { queue, .. } | Self::PauseFor { queue, .. } => pause_facts(queue.as_ref()),
            Self::Limit { .. } | Self::Forget { .. } | Self::EditLimit { .. } | Self::CreateLimit { .. } => {
                setting(OperateAll)
            }
            Self::ForgetQueue { queue } | Self::Fair { queue, .. } => {
                setting(Operate).in_queues(slice::from_ref(queue))
            }
            Self::Retention { queue, .. } => setting(AccessAction::Administer).in_queues(slice::from_ref(queue)),
            Self::PauseWorker { .. }
            | Self::PauseDevices { .. }
            | Self::Drain { .. }
            | Self::Pool(_)
            | Self::Policy(_)
            | Self::PolicyAndFailureCommand(..)
            | Self::Token(_)
            | Self::AuthMode(_) => setting(AdministerAll),

            // The leader proposes these commands itself, without a token.
            Self::Tick { .. } => facts("tick", AdministerAll, Negligible),
            Self::Tell(_) => facts(SETTINGS, AdministerAll, Large),

            Self::Chunk { command, .. }
            | Self::IfVersion { command, .. }
            | Self::As(_, command)
            | Self::Anonymous(command) => command.facts(),
        }
    }
}

impl LeaseAction {
    /// A touch that only renews its lease.
    pub const EMPTY_TOUCH: Self = Self::Touch { log: Vec::new(), log_seq: None, progress: None, checkpoint: None };

    pub fn disk_class(&self) -> DiskClass {
        match self {
            Self::Start { .. } | Self::Release { .. } | Self::ReleaseWithCause { .. } | Self::GiveUp { .. } => {
                DiskClass::Negligible
            }
            // Touches rank one class below other payloads. They replace the previous checkpoint and progress, and a
            // job's log is capped, so they do not accumulate.
            Self::Touch { log, progress, checkpoint, .. } => {
                let log_bytes: u64 = log.iter().map(|(kind, text)| (kind.len() + text.len()) as u64).sum();
                let bytes = log_bytes + value_bytes(progress.as_ref()) + value_bytes(checkpoint.as_ref());
                if bytes > SMALL_PAYLOAD_BYTES_MAX { DiskClass::Small } else { DiskClass::Negligible }
            }
            Self::Success { result, jobs, .. } | Self::SuccessKeepingJobs { result, jobs, .. } => {
                if jobs.is_empty() {
                    payload_class(value_bytes(result.as_ref()))
                } else {
                    DiskClass::Large
                }
            }
            Self::Failure { .. } => DiskClass::Small,
            Self::Record(new) | Self::Suspend(new) => steps_class(new),
            Self::With(action, LeaseActionModifier::Log { entries, .. })
                if entries.iter().map(NewLogEntry::bytes).sum::<u64>() > SMALL_PAYLOAD_BYTES_MAX =>
            {
                action.disk_class().max(DiskClass::Small)
            }
            Self::With(action, _) => action.disk_class(),
        }
    }
}

impl WorkerChange {
    fn facts(&self) -> CommandFacts<'_> {
        match self {
            Self::Put { .. }
            | Self::Serving { .. }
            | Self::Remove { .. }
            | Self::Evict { .. }
            | Self::EvictInstance { .. } => setting(AccessAction::Work),
            Self::Register(registration) if registration.ttl_ms.is_some() => setting(AccessAction::Work),
            // Only a pool's registration never expires.
            Self::Register(_) | Self::Pool { .. } => setting(AccessAction::AdministerAll),
        }
    }
}

impl ScheduleChange {
    /// A schedule whose advance is rejected stays unchanged, and its runs are treated as missed.
    fn facts(&self) -> CommandFacts<'_> {
        let schedule = |action, disk| facts("schedule", action, disk);
        match self {
            Self::Put { definition, .. } | Self::PutUnlessDeployed { definition, .. } => {
                schedule(AccessAction::Operate, DiskClass::Large).in_queues(slice::from_ref(&definition.spec.queue))
            }
            Self::Edit { edit, .. } => match &edit.spec {
                Some((spec, _)) => {
                    schedule(AccessAction::Operate, DiskClass::Large).in_queues(slice::from_ref(&spec.queue))
                }
                None => schedule(AccessAction::Operate, DiskClass::Negligible),
            },
            Self::Run { .. } | Self::Backfill { .. } => schedule(AccessAction::Operate, DiskClass::Large),
            Self::Remove { .. } | Self::Pause { .. } => schedule(AccessAction::Operate, DiskClass::Negligible),
            Self::Advance(_) => schedule(AccessAction::AdministerAll, DiskClass::Large),
        }
    }
}

impl<'a> CommandFacts<'a> {
    fn in_queues(self, queues: &'a [Arc<str>]) -> Self {
        Self { queues, ..self }
    }
}

fn facts(name: &'static str, action: AccessAction, disk: DiskClass) -> CommandFacts<'static> {
    CommandFacts { name, action, queues: &[], disk }
}

fn setting(action: AccessAction) -> CommandFacts<'static> {
    facts(SETTINGS, action, DiskClass::Negligible)
}

fn leases_facts<'a>(items: &[LeaseItem], claim: Option<&'a Claim>) -> CommandFacts<'a> {
    let calls = items.iter().map(|item| item.action.disk_class()).max().unwrap_or(DiskClass::Negligible);
    match claim {
        Some(claim) => {
            facts("leases", AccessAction::Work, calls.max(DiskClass::Small)).in_queues(claim.wanted.queues())
        }
        None => facts("leases", AccessAction::Work, calls),
    }
}

fn pause_facts(queue: Option<&Arc<str>>) -> CommandFacts<'_> {
    match queue {
        Some(queue) => setting(AccessAction::Operate).in_queues(slice::from_ref(queue)),
        None => setting(AccessAction::AdministerAll),
    }
}

fn steps_class(new: &NewSteps) -> DiskClass {
    if new.jobs.is_empty() { payload_class(new.steps.iter().map(|step| step.bytes()).sum()) } else { DiskClass::Large }
}

fn payload_class(bytes: u64) -> DiskClass {
    if bytes > SMALL_PAYLOAD_BYTES_MAX { DiskClass::Large } else { DiskClass::Small }
}

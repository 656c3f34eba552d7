//! What the rest of the system must know about a command without applying it: its name, the permission and the feature
//! rule that it requires, and how much it stores.
//!
//! No match in this file has a wildcard arm, so a new variant does not compile until all four questions are answered.

use std::{slice, sync::Arc};

use super::workflow::NewSteps;
use crate::{
    access::{AuthMode, Role, permissions::AccessAction},
    command::{
        CancelHow, Claim, Command, JoinChange, LeaseAction, LeaseActionModifier, LeaseItem, NewLogEntry, PolicyChange,
        ScheduleChange, TokenChange, WorkerChange,
    },
    feature_level::Rules,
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
    /// The rule without which an older member could not decode the command. The command's jobs, claim and lease calls
    /// can require further rules ([`Command::check_level`]).
    pub rule: Option<RequiredRule>,
    pub disk: DiskClass,
}

#[derive(Clone, Copy, Debug)]
pub struct RequiredRule {
    pub is_active: fn(&Rules) -> bool,
    /// What the rejection calls the missing feature.
    pub feature: &'static str,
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
            Self::Submit { .. } => facts("submit", Submit, Large),
            Self::SubmitOnce { .. } => facts("submit", Submit, Large).requires(|rules| rules.submit_once, "once"),
            Self::SubmitAgain { .. } => {
                facts("submit", Submit, Large).requires(|rules| rules.list_replacement, "this command")
            }
            Self::Environment { .. } => facts(SETTINGS, Submit, Large),

            Self::Claim(claim) => facts("claim", Work, Small).in_queues(claim.wanted.queues()),
            Self::Leases { items, claim } => leases_facts(items, claim.as_ref()),
            Self::Worker(change) => change.facts(),

            Self::Cancel { how: CancelHow::Force, .. } => {
                facts("cancel", ChangeJobs, Negligible).requires(|rules| rules.step_outcomes, "force")
            }
            Self::Cancel { .. } => facts("cancel", ChangeJobs, Negligible),
            Self::Kick { .. } => facts("kick", ChangeJobs, Small),
            Self::RetryFrom { .. } => {
                facts("kick", ChangeJobs, Small).requires(|rules| rules.step_outcomes, "from_step")
            }
            Self::Bury { .. } => facts("bury", ChangeJobs, Negligible),
            Self::Priority { .. } => facts("priority", ChangeJobs, Negligible),
            Self::Archive { .. } => facts("archive", ChangeJobs, Negligible),
            Self::Autoarchive(_) => facts("archive", OperateAll, Negligible),
            Self::Delete { .. } => facts("delete", ChangeJobs, Negligible),
            Self::Edit { .. } => facts("edit", ChangeJobs, Large),
            Self::EditNeeds { .. } => {
                facts("edit", ChangeJobs, Large).requires(|rules| rules.explicit_needs_edits, "this command")
            }
            Self::Signal { signal, .. } => {
                let disk = payload_class(value_bytes(signal.value.as_ref()));
                facts("signal", ChangeJobs, disk).requires(|rules| rules.workflows, "a signal")
            }
            Self::SignalByKey { signal, job, .. } => {
                let disk = if job.is_some() { Large } else { payload_class(value_bytes(signal.value.as_ref())) };
                facts("signal", ChangeJobs, disk).requires(|rules| rules.step_outcomes, "a signal by unique key")
            }
            Self::EndBatch { .. } => {
                facts("reset", ChangeJobs, Negligible).requires(|rules| rules.batches, "resetting a group")
            }
            Self::StartBatch { .. } => {
                facts("submit", Submit, Large).requires(|rules| rules.runs_own_batches, "starting a batch")
            }
            Self::ReplaceMembers { .. } => {
                facts("replace", ChangeJobs, Small).requires(|rules| rules.successors_take_places, "replacing members")
            }
            Self::ReplaceMembersFromJob { .. } => facts("replace", ChangeJobs, Small)
                .requires(|rules| rules.keyed_work_converges, "pruning an earlier run"),
            Self::Schedule(change) => change.facts(),
            // The queues that a deploy needs depend on what it replaces, so the command checks them.
            Self::Deploy(_) => facts("deploy", Operate, Large).requires(|rules| rules.applications, "a deploy"),
            Self::DeployWithQueues(..) => facts("deploy", AccessAction::Administer, Large)
                .requires(|rules| rules.declared_queues, "a deploy with queues"),

            Self::Pause { queue, .. } => pause_facts(queue.as_ref()),
            Self::PauseFor { queue, .. } => pause_facts(queue.as_ref()).requires(|rules| rules.timed_pauses, "for_ms"),
            Self::PauseWorker { .. } => setting(AdministerAll).requires(|rules| rules.worker_controls, "this command"),
            Self::PauseDevices { .. } => setting(AdministerAll).requires(|rules| rules.devices, "gpus"),
            Self::Drain { .. } | Self::Pool(_) => setting(AdministerAll),
            Self::Limit { .. } | Self::Forget { .. } => setting(OperateAll),
            Self::EditLimit { .. } => setting(OperateAll).requires(|rules| rules.rate_limits, "a rate limit"),
            Self::ForgetQueue { queue } => setting(Operate).in_queues(slice::from_ref(queue)),
            Self::Fair { queue, .. } => {
                setting(Operate).in_queues(slice::from_ref(queue)).requires(|rules| rules.tenants, "fair")
            }
            Self::Retention { queue, .. } => setting(AccessAction::Administer)
                .in_queues(slice::from_ref(queue))
                .requires(|rules| rules.queue_retention, "retention per queue"),
            Self::Policy(change) => policy_facts(change, setting(AdministerAll)),
            Self::PolicyAndFailureCommand(change, _) => {
                policy_facts(change, setting(AdministerAll).requires(|rules| rules.failure_hooks, "on_failure_run"))
            }
            Self::Token(change) => change.facts(),
            Self::AuthMode(AuthMode::RequireApart | AuthMode::RequireSameUser) => {
                setting(AdministerAll).requires(|rules| rules.command_isolation, "this mode")
            }
            Self::AuthMode(_) => setting(AdministerAll).requires(|rules| rules.tokens, "tokens"),

            // The leader proposes these commands itself, without a token.
            Self::Tick { .. } => facts("tick", AdministerAll, Negligible),
            Self::Tell(_) => {
                facts(SETTINGS, AdministerAll, Large).requires(|rules| rules.failure_hooks, "on_failure_run")
            }

            Self::Chunk { command, .. } | Self::IfVersion { command, .. } => {
                CommandFacts { rule: None, ..command.facts() }
            }
            Self::As(_, command) => command.facts().requires(|rules| rules.tokens, "tokens"),
            Self::Anonymous(command) => {
                command.facts().requires(|rules| rules.anonymous_requests_are_rejected, "this command")
            }
        }
    }
}

impl LeaseAction {
    /// A touch that only renews its lease.
    pub const EMPTY_TOUCH: Self = Self::Touch { log: Vec::new(), log_seq: None, progress: None, checkpoint: None };

    pub fn disk_class(&self) -> DiskClass {
        match self {
            Self::Start { .. } | Self::Release { .. } | Self::ReleaseWithCause { .. } | Self::Bury { .. } => {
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
            Self::Put { .. } | Self::Serving { .. } | Self::Remove { .. } => setting(AccessAction::Work),
            Self::Register(registration) if registration.ttl_ms.is_some() => setting(AccessAction::Work),
            // Only a pool's registration never expires.
            Self::Register(_) | Self::Pool { .. } => setting(AccessAction::AdministerAll),
            Self::Evict { .. } => setting(AccessAction::Work).requires(|rules| rules.worker_controls, "this command"),
            Self::EvictInstance { .. } => setting(AccessAction::Work).requires(|rules| rules.instances, "instance"),
        }
    }
}

impl ScheduleChange {
    /// A schedule whose advance is rejected stays unchanged, and its runs are treated as missed.
    fn facts(&self) -> CommandFacts<'_> {
        let schedule = |action, disk| facts("schedule", action, disk);
        match self {
            Self::Put { definition, .. } => {
                schedule(AccessAction::Operate, DiskClass::Large).in_queues(slice::from_ref(&definition.spec.queue))
            }
            Self::PutUnlessDeployed { definition, .. } => schedule(AccessAction::Operate, DiskClass::Large)
                .in_queues(slice::from_ref(&definition.spec.queue))
                .requires(|rules| rules.applications, "unless_deployed"),
            Self::Run { .. } => schedule(AccessAction::Operate, DiskClass::Large),
            Self::Backfill { .. } => {
                schedule(AccessAction::Operate, DiskClass::Large).requires(|rules| rules.runs_own_batches, "a backfill")
            }
            Self::Remove { .. } | Self::Pause { .. } => schedule(AccessAction::Operate, DiskClass::Negligible),
            Self::Advance(_) => schedule(AccessAction::AdministerAll, DiskClass::Large),
        }
    }
}

impl TokenChange {
    fn facts(&self) -> CommandFacts<'_> {
        let facts = setting(AccessAction::AdministerAll);
        let roles = match self {
            Self::Edit { edit, .. } if edit.tenant.is_some() => {
                return facts.requires(|rules| rules.token_tenants, "tenant");
            }
            Self::Join(change) if matches!(**change, JoinChange::CreateRestrictedJoinToken { .. }) => {
                return facts.requires(|rules| rules.replaceable_workers, "queues");
            }
            Self::Join(_) => return facts.requires(|rules| rules.join_tokens, "join tokens"),
            Self::Edit { edit, .. } => edit.roles,
            Self::Create { token, .. } => Some(token.roles),
            Self::Revoke { .. } | Self::Expire { .. } | Self::Forget { .. } => None,
        };
        if roles.is_some_and(|roles| roles.granted().any(|role| role == Role::Backup)) {
            facts.requires(|rules| rules.backup_role, "the role backup")
        } else {
            facts.requires(|rules| rules.tokens, "tokens")
        }
    }
}

impl<'a> CommandFacts<'a> {
    fn in_queues(self, queues: &'a [Arc<str>]) -> Self {
        Self { queues, ..self }
    }

    fn requires(self, is_active: fn(&Rules) -> bool, feature: &'static str) -> Self {
        Self { rule: Some(RequiredRule { is_active, feature }), ..self }
    }
}

fn facts(name: &'static str, action: AccessAction, disk: DiskClass) -> CommandFacts<'static> {
    CommandFacts { name, action, queues: &[], rule: None, disk }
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

/// The rule for the limit delay is newer than the rule of either policy command, and replaces it.
fn policy_facts(change: &PolicyChange, facts: CommandFacts<'static>) -> CommandFacts<'static> {
    match change.limit_delay_max_ms {
        Some(_) => facts.requires(|rules| rules.limit_delays_are_capped, "limit_delay_max_ms"),
        None => facts,
    }
}

fn steps_class(new: &NewSteps) -> DiskClass {
    if new.jobs.is_empty() { payload_class(new.steps.iter().map(|step| step.bytes()).sum()) } else { DiskClass::Large }
}

fn payload_class(bytes: u64) -> DiskClass {
    if bytes > SMALL_PAYLOAD_BYTES_MAX { DiskClass::Large } else { DiskClass::Small }
}

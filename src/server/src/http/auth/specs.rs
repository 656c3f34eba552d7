//! Finds the specs that a client supplies in a command. Every write passes through here, so no way of submitting a job
//! is missed.

use std::sync::Arc;

use raftq_types::{
    command::{Command, ScheduleChange},
    job::Spec,
    outbox::OutboxChange,
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SpecUse {
    /// The spec defines a job or a schedule.
    Definition,
    /// The spec is a stored one with changes.
    Edit,
}

/// Omits the children in lease calls, which belong to the submitter of their parent.
pub fn for_each(command: &mut Command, visit: &mut dyn FnMut(&mut Arc<Spec>, SpecUse)) {
    match command {
        Command::Submit { jobs, .. } | Command::SubmitOnce { jobs, .. } | Command::SubmitAgain { jobs, .. } => {
            jobs.iter_mut().flatten().for_each(|spec| visit(spec, SpecUse::Definition));
        }
        Command::Outbox { change: OutboxChange::Round(round), .. } => {
            round.rows.iter_mut().flat_map(|row| &mut row.job).for_each(|spec| visit(spec, SpecUse::Definition));
        }
        Command::Edit { edit, .. } | Command::EditNeeds { edit, .. } | Command::EditAndRestart { edit, .. } => {
            edit.spec.iter_mut().flatten().for_each(|spec| visit(spec, SpecUse::Edit));
        }
        Command::Schedule(
            ScheduleChange::Put { definition, .. } | ScheduleChange::PutUnlessDeployed { definition, .. },
        ) => visit(&mut definition.spec, SpecUse::Definition),
        Command::Schedule(ScheduleChange::Edit { edit, .. }) => {
            edit.spec.iter_mut().for_each(|(spec, _)| visit(spec, SpecUse::Edit));
        }
        Command::Deploy(deploy) | Command::DeployWithQueues(deploy, _) => {
            deploy.schedules.values_mut().for_each(|definition| visit(&mut definition.spec, SpecUse::Definition));
        }
        Command::SignalByKey { job: Some(spec), .. } => visit(spec, SpecUse::Definition),
        Command::IfVersion { command, .. } => for_each(command, visit),
        _ => {}
    }
}

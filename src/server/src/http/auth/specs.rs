//! Finds the specs that a client supplies in a command. Every write made with a token passes through here, so no way of
//! submitting a job is missed.

use std::sync::Arc;

use raftq_types::{
    command::{Command, ScheduleChange},
    job::Spec,
};

/// Omits the children in lease calls, which belong to the submitter of their parent.
pub fn for_each(command: &mut Command, visit: &mut dyn FnMut(&mut Arc<Spec>)) {
    match command {
        Command::Submit { jobs, .. } | Command::SubmitOnce { jobs, .. } | Command::SubmitAgain { jobs, .. } => {
            jobs.iter_mut().flatten().for_each(visit);
        }
        Command::Edit { edit, .. } | Command::EditNeeds { edit, .. } | Command::EditAndRestart { edit, .. } => {
            edit.spec.iter_mut().flatten().for_each(visit);
        }
        Command::Schedule(
            ScheduleChange::Put { definition, .. } | ScheduleChange::PutUnlessDeployed { definition, .. },
        ) => visit(&mut definition.spec),
        Command::Schedule(ScheduleChange::Edit { edit, .. }) => edit.spec.iter_mut().for_each(|(spec, _)| visit(spec)),
        Command::Deploy(deploy) | Command::DeployWithQueues(deploy, _) => {
            deploy.schedules.values_mut().for_each(|definition| visit(&mut definition.spec));
        }
        Command::SignalByKey { job: Some(spec), .. } => visit(spec),
        Command::IfVersion { command, .. } => for_each(command, visit),
        _ => {}
    }
}

//! A token may say as whom its commands run. Every write of a token passes here, so no way of bringing in a command is
//! forgotten. A worker's finish may bring jobs as well: the worker gives them the user of the command that wrote them.

use crate::{
    api::run_as,
    queue::command::{Command, ScheduleChange},
};

pub fn set(command: &mut Command, user: &str) {
    match command {
        Command::Submit { jobs, .. } | Command::SubmitOnce { jobs, .. } | Command::SubmitAgain { jobs, .. } => {
            jobs.iter_mut().flatten().for_each(|spec| run_as(spec, user));
        }
        Command::Edit { edit, .. } | Command::EditNeeds { edit, .. } => {
            edit.spec.iter_mut().flatten().for_each(|spec| run_as(spec, user));
        }
        Command::Schedule(ScheduleChange::Put { definition, .. }) => run_as(&mut definition.spec, user),
        Command::IfVersion { command, .. } => set(command, user),
        _ => {}
    }
}

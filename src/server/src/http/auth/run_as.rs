//! Applies a token's `run_as` user to commands. Every write made with a token passes through here, so no way of
//! submitting a command is missed. A worker's finish can also submit jobs. The worker assigns those jobs the user of
//! the command that created them.

use raftq_api::run_as;
use raftq_types::command::{Command, ScheduleChange};

pub fn apply_run_as(command: &mut Command, user: &str) {
    match command {
        Command::Submit { jobs, .. } | Command::SubmitOnce { jobs, .. } | Command::SubmitAgain { jobs, .. } => {
            jobs.iter_mut().flatten().for_each(|spec| run_as(spec, user));
        }
        Command::Edit { edit, .. } | Command::EditNeeds { edit, .. } => {
            edit.spec.iter_mut().flatten().for_each(|spec| run_as(spec, user));
        }
        Command::Schedule(ScheduleChange::Put { definition, .. }) => run_as(&mut definition.spec, user),
        Command::IfVersion { command, .. } => apply_run_as(command, user),
        _ => {}
    }
}

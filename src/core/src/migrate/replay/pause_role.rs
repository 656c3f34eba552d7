//! Before feature level 14, only an administrator can pause or resume a queue.

use raftq_types::{access::permissions::AccessAction, command::Command};

/// Returns the action that a command required, given the action that it requires now.
pub fn required_action(command: &Command, current: AccessAction) -> AccessAction {
    match command {
        Command::Pause { queue: Some(_), .. } | Command::PauseFor { queue: Some(_), .. } => AccessAction::Administer,
        _ => current,
    }
}

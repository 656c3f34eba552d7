//! Warns that the built-in pool does not run commands because the commands could read their node's files.

use raftq_core::{State, rows::WorkerRecord};
use raftq_types::{
    access::AuthMode,
    command::pool_name,
    job::{Job, is_command},
};

pub const COMMANDS_DISABLED: &str = "The built-in pool doesn't run commands, because a command could read its node's keys and tokens. \
                    Set `user` under [commands] in the configuration of every node, or accept this risk with \
                    `raftq auth require --same-user`.";
const NODE_EXPOSED: &str = "Commands run as the user of their node, so they can read its keys and tokens. Set `user` under \
                       [commands] in the configuration of every node, then run `raftq auth require`.";

/// Returns whether the pool would run this job if it were allowed to run commands.
pub fn applies_to(state: &State, job: &Job) -> bool {
    let is_pool_command = state.pool().queues.contains(&job.shape.queue) && is_command(&job.current_op().kind);
    is_pool_command && is_node_exposed(state) && state.access().requires_command_isolation()
}

/// Returns a warning about commands in the pool, if the pool is in use.
pub fn pool_warning(state: &State) -> Option<&'static str> {
    let warning = if state.access().requires_command_isolation() { COMMANDS_DISABLED } else { NODE_EXPOSED };
    is_node_exposed(state).then_some(warning)
}

/// Returns whether commands in the active pool could read the node's files, and no operator has accepted this risk.
fn is_node_exposed(state: &State) -> bool {
    let pool = state.pool();
    let access = state.access();
    if access.mode != AuthMode::Require || access.same_user == Some(true) || !pool.active || pool.size == 0 {
        return false;
    }
    let leader = pool_name(state.position().leader_term.node);
    state.workers().get(&leader).is_some_and(WorkerRecord::exposes_the_node)
}

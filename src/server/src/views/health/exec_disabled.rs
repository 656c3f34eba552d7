//! Warns that the built-in workers do not run commands because the commands could read their node's files.

use raftq_core::{State, rows::EXPOSES_THE_NODE};
use raftq_types::{
    access::AuthMode,
    job::{Job, is_command},
};
use serde_json::Value;

const COMMANDS_DISABLED: &str = "The built-in workers don't run commands, because a command could read its node's keys and tokens. \
                    Set `user` under [commands] in the configuration of every node, or accept this risk with \
                    `raftq auth require --same-user`.";
const NODE_EXPOSED: &str = "Commands run as the user of their node, so they can read its keys and tokens. Set `user` under \
                       [commands] in the configuration of every node, then run `raftq auth require`.";

/// Returns why the pool does not start this job's command.
pub fn job_reason(state: &State, job: &Job) -> Option<&'static str> {
    let is_of_pool = state.pool().queues.contains(&job.shape.queue) && is_command(&job.current_op().kind);
    pool_warning(state).filter(|why| is_of_pool && *why == COMMANDS_DISABLED)
}

/// Returns a warning about commands in the pool, if the pool is in use.
pub fn pool_warning(state: &State) -> Option<&'static str> {
    let (pool, access) = (state.pool(), state.access());
    if access.mode != AuthMode::Require || access.same_user == Some(true) || !pool.active || pool.size == 0 {
        return None;
    }
    let leader = format!("pool-{}", state.position().leader_term.node);
    let info = &state.workers().get(&*leader)?.info.0;
    let exposes = serde_json::from_str::<Value>(info).is_ok_and(|info| info[EXPOSES_THE_NODE] == true);
    exposes.then_some(if access.requires_command_isolation() { COMMANDS_DISABLED } else { NODE_EXPOSED })
}

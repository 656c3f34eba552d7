//! The warning about long commands in the pool, which starts them over whenever the leader changes.

use std::sync::Arc;

use raftq_types::{
    job::{Spec, is_command},
    settings::Pool,
};

/// A lease, a time limit or an expected run time of this length marks a job as long.
pub const LONG_S: u64 = 600;

/// Returns the job's queue if the job is a long command.
pub fn queue_of(spec: &Spec) -> Option<Arc<str>> {
    let is_long = duration_s(spec) >= LONG_S;
    (is_long && spec.ops.iter().any(|op| is_command(&op.kind))).then(|| Arc::clone(&spec.queue))
}

/// Returns the warning for a long command in this queue, if the pool can claim it and the leader can change.
pub fn warning(queue: &Arc<str>, pool: &Pool, members: usize) -> Option<String> {
    let is_served = pool.active && pool.size > 0 && pool.queues.contains(queue);
    (is_served && members > 1).then(|| {
        format!(
            "the built-in pool serves queue `{queue}`, and interrupts its commands whenever the leader changes or \
             stalls, regardless of their lease; submit long commands to a queue that only `raftq worker` serves"
        )
    })
}

/// Returns the longest of the job's expected run time, its time limits and its lease.
fn duration_s(spec: &Spec) -> u64 {
    let expected_s = spec.needs.map_or(0, |needs| needs.time_s);
    let time_limit_ms = spec.policy.time_limits_ms.values().copied().max().unwrap_or(0);
    expected_s.max(time_limit_ms / 1000).max(spec.policy.lease_ms / 1000)
}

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
    let expected_s = spec.needs.map_or(0, |needs| needs.time_s);
    let longest_ms = spec.policy.time_limits_ms.values().fold(spec.policy.lease_ms, |longest, ms| longest.max(*ms));
    let is_long = expected_s.max(longest_ms / 1000) >= LONG_S;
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

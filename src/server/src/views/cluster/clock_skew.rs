//! Reports wall clock skew in the cluster status, in the web UI and with each schedule.

use raftq_common::clock::OFF_MS;
use raftq_raft::{Role, Status};

/// Describes which clocks are skewed and what is delayed as a result.
pub fn problem(status: &Status) -> Option<String> {
    let off: Vec<_> = status.clocks_ahead_ms.iter().filter(|(_, ahead)| ahead.unsigned_abs() > OFF_MS).collect();
    if off.is_empty() {
        return None;
    }
    let each = off.iter().map(|(id, ahead)| {
        let side = if **ahead > 0 { "ahead" } else { "behind" };
        format!("the wall clock of node {id} is {} s {side}", ahead.unsigned_abs() / 1000)
    });
    let told = each.collect::<Vec<_>>().join(", ");
    let waits = "so schedules and jobs with a time to run wait until";
    Some(match off.iter().any(|(id, _)| **id == status.id) {
        _ if status.role != Role::Leader || !status.is_wall_clock_off => told,
        true => format!("{told}; node {} leads, {waits} it is right", status.id),
        false => format!("{told}, and no majority of the members agrees, {waits} one does"),
    })
}

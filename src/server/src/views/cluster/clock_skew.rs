//! Reports wall clock skew in the cluster status, in the web UI and with each schedule.

use raftq_common::clock::SKEW_MS_MAX;
use raftq_raft::{RaftRole, RaftStatus};

/// Describes which clocks are skewed and what is delayed as a result.
pub fn skew_warning(status: &RaftStatus) -> Option<String> {
    let skewed: Vec<_> =
        status.clocks_ahead_ms.iter().filter(|(_, ahead)| ahead.unsigned_abs() > SKEW_MS_MAX).collect();
    if skewed.is_empty() {
        return None;
    }

    let descriptions = skewed.iter().map(|(id, ahead)| {
        let side = if **ahead > 0 { "ahead" } else { "behind" };
        format!("the wall clock of node {id} is {} s {side}", ahead.unsigned_abs() / 1000)
    });
    let skews = descriptions.collect::<Vec<_>>().join(", ");
    if status.role != RaftRole::Leader || !status.is_wall_clock_off {
        return Some(skews);
    }

    let consequence = "so schedules and jobs with a start time wait until";
    let is_own_clock_skewed = skewed.iter().any(|(id, _)| **id == status.id);
    Some(if is_own_clock_skewed {
        format!("{skews}; node {} is the leader, {consequence} its clock is correct", status.id)
    } else {
        format!("{skews}, and no majority of the members agrees, {consequence} a majority does")
    })
}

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
    Some(if suspends_timed_work(status) {
        format!("{skews}, and no majority agrees on the time, so schedules and jobs with a start time wait")
    } else {
        skews
    })
}

pub fn suspends_timed_work(status: &RaftStatus) -> bool {
    status.role == RaftRole::Leader && !status.is_time_agreed
}

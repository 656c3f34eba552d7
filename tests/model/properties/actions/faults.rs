//! Time passes, nodes restart, and messages arrive twice.

use raftq_types::job::LEASE_MS_DEFAULT;
use rand::{RngExt, seq::IteratorRandom};

use super::workers;
use crate::{
    harness::{batches::GROUP_IDLE_MS, random::pick},
    properties::run::Run,
};

/// Most pauses end only sleeps and backoffs. Some also expire all leases, or archive finished jobs.
pub fn pass_time(run: &mut Run) {
    if run.random.random_bool(0.9) {
        return run.advance(200);
    }
    let ms = pick(&mut run.random, &[LEASE_MS_DEFAULT, LEASE_MS_DEFAULT, GROUP_IDLE_MS]);
    run.advance(ms);
    workers::send_heartbeats(run);
}

pub fn restart(run: &mut Run) {
    run.replica.reload();
}

pub fn fail_over(run: &mut Run) {
    run.replica.reload();
    run.replica.leader_term.term += 1;
    run.replica.leader_term.node = run.replica.leader_term.node % 3 + 1;
}

pub fn repeat_request(run: &mut Run) {
    let recent = run.log.iter().rev().take(8).map(|step| &step.entry.requests[0]);
    let request = recent.choose(&mut run.random).expect("the setup has sent requests").clone();
    run.send_request(request);
}

//! Tests the cost of claiming jobs whose worker was lost.

use raftq_types::job::LossHistory;

use crate::{state::indexes::HELD_VISITS, testing::leader::TestLeader};

const JOBS: usize = 100;

#[test]
fn claim_of_lost_jobs_does_not_visit_the_held_jobs_for_each_grant() {
    let mut leader = TestLeader::default();
    let jobs = leader.submit(&["lease=1000 lost_limit=5 backoff=0"; JOBS]);
    leader.claim(&format!("max={JOBS}"));
    for _ in 0..2 {
        leader.replica.advance(60_000);
        leader.tick();
    }
    assert_eq!(leader.replica.state.live[&jobs[0]].shape.loss_history, LossHistory::Lost);

    HELD_VISITS.set(0);
    assert_eq!(leader.claim(&format!("max={JOBS}")), jobs);
    assert!(HELD_VISITS.get() <= 2 * JOBS, "{} visits", HELD_VISITS.get());
}

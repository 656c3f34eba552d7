//! Tests a failure limit that holds more jobs than one entry can change.

use raftq_types::{applied::CommandResponse, job::Status};

use crate::testing::leader::{TestLeader, claim, fail, granted_ids};

#[test]
fn claim_during_a_large_halt_receives_only_unrelated_jobs() {
    let mut leader = TestLeader::default();
    let members = vec!["groups=sweep max_fails=1"; 8_000];
    leader.submit(&members);
    let unrelated = leader.submit(&["name=unrelated"]);
    let first = leader.claim("max=1");

    let response = leader.apply_once(leader.calls(&first, &fail(), Some(claim("max=50"))));
    let CommandResponse::Leases { claimed, .. } = response else { panic!("expected results") };
    assert!(leader.is_tick_due(), "the halt must exceed the budget");
    assert_eq!(granted_ids(&claimed), unrelated);
    assert_eq!(leader.count(Status::Queued), 0);
}

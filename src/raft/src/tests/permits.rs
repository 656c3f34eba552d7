//! How long the leader's pool can run commands.

use raftq_types::command::PolicyChange;

use super::*;
use crate::options::KILL_BUDGET_MS;

fn set_pool_timeout(ms: u64) -> CommandRequest {
    request(Command::Policy(PolicyChange { pool_timeout_ms: Some(ms), ..PolicyChange::default() }))
}

/// The extended permit, and by how many milliseconds it outlasts the leader lease.
async fn extension(leader: &Node) -> (PermitExtension, u64) {
    let mut found = None;
    wait_until("the permit is extended", async || {
        found = leader.command_permit().and_then(|permit| Some((permit.until_ms, permit.extension?)));
        found.is_some()
    })
    .await;
    let (lease_end_ms, extension) = found.expect("checked above");
    let beyond_lease_ms = extension.until_ms.expect("there are other voters") - lease_end_ms;
    (extension, beyond_lease_ms)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shorter_pool_timeout_is_proposed_only_after_the_longer_permit_is_released() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let lease_ms = Timers::TEST.election_max_ms;
    leader.propose(set_pool_timeout(60_000), test_deadline()).await.unwrap();
    let (held_permit, beyond_lease_ms) = extension(&leader).await;
    assert_eq!(lease_ms + beyond_lease_ms, 60_000 - KILL_BUDGET_MS);

    let shortening = tokio::spawn(leader.propose(set_pool_timeout(3_000), test_deadline()));
    let is_withdrawn = async || leader.command_permit().is_some_and(|permit| permit.extension.is_none());
    wait_until("the extension is withdrawn", is_withdrawn).await;
    leader.propose(tick(), test_deadline()).await.expect("other requests do not wait");
    assert_eq!(leader.with_state(|guard| guard.state().pool().timeout_ms), 60_000);

    drop(held_permit);
    shortening.await.unwrap().unwrap();
    assert_eq!(lease_ms + extension(&leader).await.1, 3_000 - KILL_BUDGET_MS);
    cluster.shutdown().await;
}

//! Tokens in the log of several nodes.

use raftq_types::{
    access::{AuthMode, Role, Roles},
    command::{NewToken, TokenChange},
    ids::WallMs,
};

use super::*;

const HOUR_MS: i64 = 3_600_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_with_skewed_clocks_agree_on_token_expiry() {
    let mut cluster = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    for offset_ms in [HOUR_MS, -HOUR_MS] {
        cluster.wall_offset_ms = offset_ms;
        let other = cluster.join(cluster.nodes.len() as u64 + 1).await;
        leader.add_member(None, &other.peer_address()).await.unwrap();
    }
    leader.propose(tick(), test_deadline()).await.unwrap();

    let token = NewToken {
        name: "n".into(),
        user: "u".into(),
        roles: Roles::from_roles([Role::Submit]),
        queues: Vec::new(),
        speaks_for_others: false,
        run_as: None,
        digest: [1; 32],
        expires_at: Some(WallMs(leader.inner_clocks().wall.0 + 10_000)),
    };
    let create = TokenChange::Create { id: "aaaaaaaa".into(), token: Box::new(token) };
    for command in [Command::Token(create), Command::AuthMode(AuthMode::RequireApart)] {
        leader.propose(request(command), test_deadline()).await.unwrap();
    }

    let can_submit = async || {
        let command = Command::As("aaaaaaaa".into(), Box::new(submit(10).command));
        let committed = leader.propose(request(command), test_deadline()).await.unwrap();
        matches!(committed.answer, CommandResponse::Submitted(_))
    };
    assert!(can_submit().await, "the token is valid");
    wait_until("the token expires", async || !can_submit().await).await;

    cluster.wait_for_convergence().await;
    let job_count = |node: &Node| live_jobs(node.core().replica.read().rows()).len();
    for node in cluster.running() {
        assert_eq!(job_count(node), job_count(&leader), "node {} must accept the same submissions", node.id());
    }

    cluster.shutdown().await;
}

//! Writes the rows of an outbox.

use raftq_types::outbox::{OutboxChange, OutboxRow, Round};

use super::*;

/// Leaves a confirmed round, and an unconfirmed round with a backlog.
pub async fn outbox(leader: &Node) {
    let mut version = None;
    for id in 0..3 {
        let row = OutboxRow { id, digest: 1, called_at: WallMs(1), sender: None, job: Ok(spec(|_| {})) };
        let change = OutboxChange::Round(Round { version, rows: vec![row], has_more: true, rejected: 1 });
        let proposed = leader.propose(request(Command::Outbox { name: "shop".into(), change }), test_deadline()).await;
        version = Some(Index(proposed.unwrap().index));
    }
}

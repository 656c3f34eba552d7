//! Creates the first token of a new cluster, for operators without a shell on a node (docs/operations/tokens.md,
//! Tokens).
//!
//! The token is created before the initial settings, which mark the cluster as bootstrapped. After that the token file
//! is ignored, because an old file must not restore a token that was revoked and deleted.

use raftq_types::{
    applied::CommandResponse,
    command::{Command, TokenChange},
    job::LeaderTerm,
};
use tokio::sync::watch;

use super::{
    initial_settings::{self, RETRY_AFTER},
    queue_handle::{ProposalOutcome, QueueHandle},
    term::ActiveTerm,
};

/// Reads the token, or returns an error message.
pub type BootstrapToken = Box<dyn Fn() -> Result<TokenChange, String> + Send + Sync>;

/// Creates the token, if one is configured, when this node becomes the leader. Returns when nothing is left to do.
pub async fn run<Q: QueueHandle>(
    queue: &Q,
    first: Option<BootstrapToken>,
    leader_term: &watch::Receiver<Option<LeaderTerm>>,
) {
    let Some(first) = first else { return };
    while let Some(mut term) = ActiveTerm::next(leader_term).await {
        tokio::select! {
            () = create(queue, &first) => return,
            () = term.wait_for_end() => {}
        }
    }
}

async fn create<Q: QueueHandle>(queue: &Q, first: &BootstrapToken) {
    if initial_settings::are_applied(queue) {
        tracing::info!("the file with the first token is ignored, because the cluster exists");
        return;
    }

    let creation = async { propose(queue, first()?).await };
    match creation.await {
        Ok(()) => tracing::info!("the new cluster has its first token"),
        Err(error) => tracing::error!(%error, "the new cluster gets no first token"),
    }
}

async fn propose<Q: QueueHandle>(queue: &Q, change: TokenChange) -> Result<(), String> {
    loop {
        match queue.propose(Command::Token(change.clone())).await {
            ProposalOutcome::Applied { answer: CommandResponse::Refused(refusal), .. }
                if !token_exists(queue, &change) =>
            {
                return Err(refusal.to_string());
            }
            ProposalOutcome::Applied { .. } => return Ok(()),
            ProposalOutcome::NotApplied | ProposalOutcome::Unknown => tokio::time::sleep(RETRY_AFTER).await,
        }
    }
}

/// Whether an earlier proposal with an unknown outcome has already created the token.
fn token_exists<Q: QueueHandle>(queue: &Q, change: &TokenChange) -> bool {
    let TokenChange::Create { id, .. } = change else { return false };
    queue.with_state(|state, _| state.access().tokens.contains_key(id))
}

#[cfg(test)]
mod tests {
    use raftq_types::{
        access::{Role, Roles},
        command::{NewToken, PolicyChange},
    };

    use super::*;
    use crate::leader::tests::harness::LeaderHarness;

    fn token() -> Result<TokenChange, String> {
        let token = NewToken {
            name: "first".into(),
            user: "first".into(),
            roles: Roles::from_roles([Role::Admin]),
            queues: Vec::new(),
            speaks_for_others: false,
            run_as: None,
            digest: [7; 32],
            expires_at: None,
        };
        Ok(TokenChange::Create { id: "aaaaaaaa".into(), token: Box::new(token) })
    }

    #[tokio::test]
    async fn bootstrap_token_applies_only_to_unconfigured_cluster() {
        for (settings, has_token) in [(None, true), (Some(Command::Policy(PolicyChange::default())), false)] {
            let queue = LeaderHarness::new();
            queue.set_leader(true);
            settings.map(|command| queue.apply(command));
            let term = watch::Sender::new(Some(LeaderTerm { term: 1, node: 1, incarnation: 7 }));
            run(&queue, Some(Box::new(token)), &term.subscribe()).await;
            assert_eq!(queue.with_state(|state, _| state.access().tokens.contains_key("aaaaaaaa")), has_token);
        }
    }
}

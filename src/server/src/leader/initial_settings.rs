//! The initial settings of a cluster. The first leader that finds no settings in the state proposes the settings from
//! its configuration file. After that, these values in the file are ignored
//! (docs/reference/configuration.md, Replicated settings).
//!
//! Bootstrapping the cluster and applying the settings are separate steps. After a crash between them, the next leader
//! applies the settings. A client's change of these settings waits until then (`ApiRequest::wait_for_initial_settings`).

use std::time::Duration;

use raftq_core::{
    State,
    rows::{RowKey, RowReader, has_initial_settings},
};
use raftq_types::{
    access::AuthMode,
    applied::CommandResponse,
    command::{Command, PolicyChange, PoolChange},
    job::LeaderTerm,
    limits::POOL_TIMEOUT_MS_MAX,
};
use tokio::sync::watch;

use super::{
    queue_handle::{ProposalOutcome, QueueHandle},
    term::run_in_each_term,
};

pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(100);
/// One week, so that Friday's failures are still listed on Monday. Clusters created by older versions keep the shorter
/// default.
const ARCHIVE_AFTER_MS: u64 = 7 * 86_400_000;

/// The settings that a new cluster starts with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialSettings {
    pub pool: PoolChange,
    pub pool_timeout_ms: u64,
    /// The cluster is reachable from other machines, and the operator has not allowed access without tokens.
    pub requires_tokens: bool,
}

pub async fn run<Q: QueueHandle>(queue: Q, seed: InitialSettings, leader_term: watch::Receiver<Option<LeaderTerm>>) {
    run_in_each_term(&leader_term, || async {
        require_tokens(&queue, &seed).await;
        apply(&queue, &seed).await;
    })
    .await;
}

/// Proposes the settings and retries until the state contains settings.
async fn apply<Q: QueueHandle>(queue: &Q, seed: &InitialSettings) {
    let policy = PolicyChange {
        pool_timeout_ms: Some(seed.pool_timeout_ms.min(POOL_TIMEOUT_MS_MAX)),
        archive_after_ms: Some(Some(ARCHIVE_AFTER_MS)),
        ..PolicyChange::default()
    };

    // An earlier attempt may still be in the log. The first command changes nothing, but once it is applied, the state
    // shows the outcome of that attempt. The policy comes last, because its row marks the initialization as complete.
    let commands = [Command::Pool(PoolChange::default()), Command::Pool(seed.pool.clone()), Command::Policy(policy)];

    loop {
        for command in &commands {
            if are_applied(queue) {
                return;
            }
            match queue.propose(command.clone()).await {
                ProposalOutcome::Applied { answer: CommandResponse::Refused(refusal), .. } => {
                    tracing::error!(%refusal, "the settings of the configuration file are refused; set others with `raftq pool`");
                }
                ProposalOutcome::Applied { .. } => {}
                ProposalOutcome::NotApplied | ProposalOutcome::Unknown => break,
            }
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// Enables token authentication. This must precede the settings: clients are served only once the settings exist
/// (`src/server/src/http/auth/bootstrap.rs`), so no request is served without a token.
async fn require_tokens<Q: QueueHandle>(queue: &Q, seed: &InitialSettings) {
    let is_undecided = |_: &State, rows: &dyn RowReader| rows.get(&RowKey::AuthMode).is_none();
    while seed.requires_tokens && !are_applied(queue) && queue.with_state(is_undecided) {
        queue.propose(Command::AuthMode(AuthMode::RequireApart)).await;
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

pub(crate) fn are_applied<Q: QueueHandle>(queue: &Q) -> bool {
    queue.with_state(|_, rows| has_initial_settings(rows))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::tests::harness::LeaderHarness;

    /// Whether tokens are required once the leader has applied the settings.
    async fn founded(before: &[Command]) -> AuthMode {
        let queue = LeaderHarness::new();
        queue.set_leader(true);
        before.iter().for_each(|command| drop(queue.apply(command.clone())));
        let seed = InitialSettings { pool: PoolChange::default(), pool_timeout_ms: 2_000, requires_tokens: true };
        let term = watch::Sender::new(Some(LeaderTerm { term: 1, node: 1, incarnation: 7 }));
        let leading = tokio::spawn(run(queue.clone(), seed, term.subscribe()));
        while !are_applied(&queue) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        leading.abort();
        queue.with_state(|state, _| state.access().mode)
    }

    #[tokio::test]
    async fn new_cluster_requires_tokens_and_configured_cluster_is_unchanged() {
        assert_eq!(founded(&[]).await, AuthMode::Require);
        assert_eq!(founded(&[LeaderHarness::submission(1.0)]).await, AuthMode::Require, "a client was faster");
        assert_eq!(founded(&[Command::AuthMode(AuthMode::Off)]).await, AuthMode::Off);
        assert_eq!(founded(&[Command::Policy(PolicyChange::default())]).await, AuthMode::Off);
    }
}

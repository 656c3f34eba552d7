//! Decides how long the leader's pool can keep running commands, so that they are dead before a successor restarts
//! them.
//!
//! A successor is elected only after the last request that a majority acknowledged, and then waits for the replicated
//! pool timeout before it restarts any job. Commands can therefore run for the pool timeout after that request was
//! sent, minus the time needed to kill them. A sole voter has no successor, so its commands have no deadline.
//!
//! Both rules depend on facts that a log entry can change, and that entry can commit without this node learning of it.
//! So the pool holds a [`PermitGuard`] while it relies on either rule, and the leader proposes such an entry only after
//! all guards are released. During the change, the permit shrinks to the leader lease, which fits every valid pool
//! timeout.

use std::{sync::Arc, time::Duration};

use openraft::Instant as _;
use raftq_types::command::CommandRequest;
use tokio::time::{Instant, MissedTickBehavior, timeout_at};

use crate::{
    leadership::permit::{CommandPermit, PermitExtension, PermitGuard},
    membership::error::{MembershipError, MembershipResult},
    node_core::NodeCore,
    options::KILL_BUDGET_MS,
    proposal::handle::{CommittedResponse, ProposalExtras, ProposalSender, ProposeError},
    types::ChangeMembers,
};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Longer than any leader term that cannot commit.
pub(super) const DECISION_TIMEOUT: Duration = Duration::from_hours(365 * 24);

impl NodeCore {
    pub fn command_permit(&self) -> Option<CommandPermit> {
        // Lock first, so that the facts below cannot be outdated by a change that has just finished.
        let terms = Arc::clone(&self.permit_terms).try_read_owned().ok();
        let confirmed_ms = self.leadership_confirmed_ms()?;
        let extended_ms = self.replica.summary().pool_timeout_ms.saturating_sub(KILL_BUDGET_MS);
        // After the timers were lengthened, the lease outlasts the pool timeout until the leader has raised it.
        let lease_ms = self.leader_lease_ms().min(extended_ms);
        let extension = terms.map(|terms| {
            let is_current = self.membership().log_id().is_some_and(|id| id.index >= terms.sole_voter_from);
            let until_ms = (!(is_current && self.is_sole_voter())).then_some(confirmed_ms + extended_ms);
            PermitExtension { until_ms, guard: PermitGuard { _terms: terms } }
        });
        Some(CommandPermit { until_ms: confirmed_ms + lease_ms, extension })
    }

    /// Whether this node is the leader but its lease has expired, so that another node might be the leader by now.
    pub(crate) fn has_lost_quorum(&self) -> bool {
        let lease_end_ms = self.leadership_confirmed_ms().map(|confirmed_ms| confirmed_ms + self.leader_lease_ms());
        self.own_leadership().is_some() && lease_end_ms.is_none_or(|end_ms| end_ms <= self.options.clock.monotonic_ms())
    }

    /// When this leader sent the last request that a majority acknowledged.
    fn leadership_confirmed_ms(&self) -> Option<u64> {
        self.own_leadership()?;
        if self.is_sole_voter() {
            return Some(self.options.clock.monotonic_ms());
        }
        let sent = Instant::now().checked_sub(self.with_metrics(|metrics| metrics.last_quorum_acked)?.elapsed())?;
        self.lease.to_boot_ms(sent)
    }

    fn is_sole_voter(&self) -> bool {
        self.membership().membership().voter_ids().eq([self.options.id])
    }

    /// Samples the clocks for the lease, and sends extra heartbeats while a voter has shorter election timeouts than
    /// this node, as during a rolling change of the timeouts. Runs on the consensus thread.
    pub(crate) async fn maintain_lease(self: Arc<Self>) {
        let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.lease.sample(&self.options.clock);
            if self.own_leadership().is_some()
                && self.has_member_with_shorter_timers()
                && let Err(error) = self.raft.trigger().heartbeat().await
            {
                tracing::debug!(%error, "cannot send a heartbeat");
            }
        }
    }

    /// Waits until the pool no longer relies on being the sole voter, if `change` can add voters.
    pub(crate) async fn wait_before_adding_voters(
        &self,
        change: &ChangeMembers,
        deadline: Instant,
    ) -> MembershipResult<()> {
        let adds_voters = matches!(change, ChangeMembers::AddVoterIds(_) | ChangeMembers::ReplaceAllVoters(_));
        if !adds_voters {
            return Ok(());
        }
        let terms = timeout_at(deadline, self.permit_terms.write()).await;
        let mut terms =
            terms.map_err(|_| MembershipError::Deadline("cannot set a time limit on this node's commands"))?;
        // Raft can write the change after its caller has given up, so the current membership is no longer a proof.
        terms.sole_voter_from = self.membership().log_id().map_or(0, |log_id| log_id.index + 1);
        Ok(())
    }

    /// Proposes a change of the pool timeout once the pool no longer relies on the current value.
    pub(crate) fn propose_pool_timeout(
        &self,
        proposals: ProposalSender,
        request: CommandRequest,
        deadline: Instant,
    ) -> impl Future<Output = Result<CommittedResponse, ProposeError>> + use<> {
        let terms = Arc::clone(&self.permit_terms);
        async move {
            let terms = timeout_at(deadline, terms.write_owned()).await.map_err(|_| ProposeError::Deadline)?;
            // The entry can commit after the caller has given up, so the task keeps the lock until the entry is applied
            // or the term ends.
            let proposing = tokio::spawn(async move {
                let _terms = terms;
                proposals.propose(request, ProposalExtras::default(), Instant::now() + DECISION_TIMEOUT).await
            });
            timeout_at(deadline, proposing).await.ok().and_then(Result::ok).unwrap_or(Err(ProposeError::OutcomeUnknown))
        }
    }
}

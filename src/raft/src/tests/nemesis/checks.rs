//! The invariants that are checked after every action and at the end of a run.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
};

use raftq_checker::{CallOutcome, Operation};
use raftq_core::state::invariants;
use raftq_types::{command::PolicyChange, job::Status};

use super::{
    super::*,
    client::status,
    cluster::NemesisCluster,
    timeouts::{HANG_TIMEOUT, TimeBudget, within},
};
use crate::storage::{BROKEN, DiskFault};

/// A voter with a slower disk cannot take part in an election within the timeouts.
const SLOW_DISK_THRESHOLD: Duration = Duration::from_millis(30);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// If a majority is up, a write commits within this time.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

impl NemesisCluster {
    /// # Errors
    /// A node stopped unexpectedly, or a majority is up but cannot commit a write.
    pub async fn check_invariants(&mut self) -> Result<(), String> {
        self.write(Command::Tick { hold_wall: true }).await.map(drop)
    }

    /// Sets retention periods of days. No finished job may expire during a test, whatever the clocks show.
    pub async fn set_retention(&mut self) -> Result<(), String> {
        const DAY_MS: u64 = 24 * 3_600_000;
        let archive_after_ms = Some(Some(DAY_MS));
        let delete_after_ms = Some(Some(2 * DAY_MS));
        let rules = PolicyChange { archive_after_ms, delete_after_ms, ..PolicyChange::default() };
        let mut budget = TimeBudget::new();
        loop {
            match self.write(Command::Policy(rules.clone())).await? {
                Some(CommandResponse::Done) => return Ok(()),
                _ if budget.pause().await => {}
                answer => return Err(format!("cannot set the retention policy: {answer:?}")),
            }
        }
    }

    /// Shuts down the nodes that have reported a stop reason.
    async fn shut_down_stopped_nodes(&mut self) -> Result<(), String> {
        let reason = |node: &Node| node.watch_fatal_error().borrow().clone();
        let stopped: Vec<_> = self.running().filter_map(|(id, node)| Some((id, reason(node)?))).collect();
        for (id, reason) in stopped {
            let is_expected = match &reason {
                FatalError::Removed => self.voters().iter().all(|voters| !voters.contains(&id)),
                FatalError::Disk(why) => why.contains(BROKEN),
                _ => false,
            };
            if !is_expected {
                return Err(format!("node {id} stopped: {reason}"));
            }
            self.halt(id).await;
            self.set_disk_fault(id, None);
        }
        Ok(())
    }

    /// A majority of running voters that can reach each other, if there is one.
    fn majority(&mut self) -> Option<Vec<u64>> {
        let voter_sets = self.voters();
        let is_fast = |id: &u64| match self.hosts[id].disk_fault {
            None => true,
            Some(DiskFault::Slow(delay)) => delay <= SLOW_DISK_THRESHOLD,
            Some(DiskFault::Broken | DiskFault::Hung) => false,
        };
        let healthy: Vec<u64> = self.running().map(|(id, _)| id).filter(is_fast).collect();
        let groups = (0..1_usize << healthy.len()).map(|bits| {
            let chosen = healthy.iter().enumerate().filter(|(at, _)| bits >> at & 1 == 1);
            chosen.map(|(_, id)| *id).collect::<Vec<u64>>()
        });

        let reach_each_other =
            |group: &[u64]| self.cuts.iter().all(|(from, to)| !(group.contains(from) && group.contains(to)));
        let has_quorum = |group: &[u64], voters: &BTreeSet<u64>| {
            voters.iter().filter(|id| group.contains(id)).count() > voters.len() / 2
        };

        // The final entry of a change may exist only on a node that is down. Both voter sets then still apply.
        let local_voter_sets = |group: &[u64]| {
            let known = group.iter().filter_map(|id| Some(self.node(*id)?.core().membership()));
            let newest = known.max_by_key(|known| known.log_id().map(|id| id.index));
            newest.map_or_default(|known| known.membership().get_joint_config().clone())
        };

        let is_majority = |group: &Vec<u64>| {
            let has_votes = voter_sets.iter().chain(&local_voter_sets(group)).all(|voters| has_quorum(group, voters));
            !voter_sets.is_empty() && has_votes && reach_each_other(group)
        };
        groups.filter(is_majority).max_by_key(Vec::len)
    }

    /// Writes through any node of a majority. `None` if there is no majority.
    async fn write(&mut self, command: Command) -> Result<Option<CommandResponse>, String> {
        self.shut_down_stopped_nodes().await?;
        let Some(majority_ids) = self.majority() else { return Ok(None) };

        let mut budget = TimeBudget::of(COMMIT_TIMEOUT);
        for id in majority_ids.iter().cycle() {
            let Some(node) = self.node(*id) else { continue };
            let attempt = node.propose_or_forward(request(command.clone()), Instant::now() + ATTEMPT_TIMEOUT);
            match within(HANG_TIMEOUT, attempt).await {
                (Some(Ok(committed)), _) => return Ok(Some(committed.answer)),
                (_, elapsed) if budget.pause_after(elapsed).await => {}
                (outcome, _) => {
                    let known = self.shared.progress();
                    return Err(format!(
                        "nodes {majority_ids:?} are a majority, and no write commits: {outcome:?}; {known}"
                    ));
                }
            }
        }
        Ok(None)
    }

    /// Starts everything that was ever a member, and waits until all members have the same state.
    ///
    /// # Errors
    /// A member fails to start, or its state differs.
    pub async fn recover(&mut self) -> Result<(), String> {
        self.heal();
        let ids: Vec<u64> = self.hosts.keys().copied().collect();
        for id in ids {
            self.start(id).await?;
        }
        self.check_invariants().await
    }

    /// Waits until no member has a job that is leased to a dead worker.
    async fn wait_for_dead_worker_leases(&mut self) -> Result<(), String> {
        let abandoned_jobs = self.shared.history.observations().abandoned_jobs.clone();
        let mut budget = TimeBudget::new();
        let running_status = Some(Status::Running);
        let is_held =
            |node: &Node| node.with_state(|guard| abandoned_jobs.iter().any(|id| status(guard, *id) == running_status));
        loop {
            self.check_invariants().await?;
            // A node that has not learned of its removal keeps its stale state.
            let node_with_lease = self.members().into_iter().find(|id| self.node(*id).is_some_and(is_held));
            match node_with_lease {
                None => return Ok(()),
                Some(_) if budget.pause().await => {}
                Some(id) => {
                    return Err(format!("a dead worker still holds a job at node {id}: {}", self.shared.progress()));
                }
            }
        }
    }

    /// Reads every past and present job on every node, and records the nodes' contents once they have converged.
    ///
    /// # Errors
    /// A node does not respond.
    pub async fn record_final_state(&mut self) -> Result<(), String> {
        self.wait_for_dead_worker_leases().await?;
        let history = Arc::clone(&self.shared.history);
        let mut budget = TimeBudget::new();

        // The leader may still finish a change that an operator abandoned, which can remove a voter.
        while self.voters().len() > 1 {
            if !budget.pause().await {
                return Err(format!(
                    "a change of the voters is not finished, though all are up: {}",
                    self.shared.progress()
                ));
            }
        }
        self.check_invariants().await?;

        let members: BTreeSet<u64> = self.voters().into_iter().flatten().collect();
        for id in &members {
            let Some(node) = self.node(*id) else { continue };
            let (started_at, view) = loop {
                let started_at = history.now();
                match within(HANG_TIMEOUT, node.view(Consistency::Linearizable, 0, Instant::now() + ATTEMPT_TIMEOUT))
                    .await
                {
                    (Some(Ok(view)), _) => break (started_at, view),
                    (_, elapsed) if budget.pause_after(elapsed).await => {}
                    (Some(Err(error)), _) => {
                        return Err(format!(
                            "all nodes are up, and node {id} does not read: {error}; {}",
                            self.shared.progress()
                        ));
                    }
                    (None, _) => return Err(format!("all nodes are up, and a read at node {id} does not end")),
                }
            };

            let statuses: Vec<_> = view.with_state(|reading| {
                invariants::check(reading.state());
                let jobs = (1..=reading.state().counters().last_job.0).map(JobId);
                jobs.map(|job| (job, status(reading, job))).collect()
            });
            let span = (started_at, history.now());
            let mut observations = history.observations();
            for (job, status) in statuses {
                observations.record_job_call(job, span, Operation::Read, Some(CallOutcome::Is(status)));
            }
        }

        loop {
            let nodes = members.iter().filter_map(|id| Some((*id, self.node(*id)?)));
            let hashes: BTreeMap<u64, u64> = nodes.map(|(id, node)| (id, hash(&node.local_rows()))).collect();
            let agree = hashes.values().collect::<BTreeSet<_>>().len() <= 1;
            if agree || !budget.pause().await {
                history.observations().members = hashes;
                return Ok(());
            }
        }
    }
}

fn hash(rows: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    rows.hash(&mut hasher);
    hasher.finish()
}

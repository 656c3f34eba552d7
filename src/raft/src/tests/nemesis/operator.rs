//! Performs operator actions and injects faults.

use std::future::pending;

use raftq_types::command::{Claim, ClaimTarget};

use super::{
    super::{
        restores::{AT_ONCE, download, sent_to},
        *,
    },
    action::NemesisAction,
    cluster::NemesisCluster,
    timeouts::{HANG_TIMEOUT, TimeBudget, within},
};
use crate::storage::DiskFault;

/// How long an operator waits for a response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for a large request, which takes seconds to send on a busy machine.
const LARGE_REQUEST_TIMEOUT: Duration = Duration::from_secs(6);
const HOSTS_MAX: usize = 6;
/// With fewer voters, the cluster cannot determine which clock is wrong.
const CLOCK_VOTERS_MIN: usize = 3;
const MIB: usize = 1 << 20;

fn soon() -> Instant {
    Instant::now() + REQUEST_TIMEOUT
}

/// Whether a retry is pointless: a removed member stays unknown, and a learner cannot become the leader.
fn is_final(error: &MembershipError) -> bool {
    matches!(error, MembershipError::UnknownMember { .. } | MembershipError::Learner { .. })
}

fn nth(ids: impl Iterator<Item = u64>, n: usize) -> Option<u64> {
    let ids: Vec<u64> = ids.collect();
    ids.get(n.checked_rem(ids.len())?).copied()
}

impl NemesisCluster {
    /// The node that an action targets, or `None` if no node qualifies.
    fn target(&self, action: NemesisAction) -> Option<u64> {
        let stopped = self.hosts.iter().filter(|(_, host)| host.node.is_none()).map(|(id, _)| *id);
        match action {
            NemesisAction::Start(n) => nth(stopped, n),
            NemesisAction::Promote(n)
            | NemesisAction::Remove(n)
            | NemesisAction::Replace(n)
            | NemesisAction::ReplaceBy(n, _)
            | NemesisAction::Transfer(n)
            | NemesisAction::Cut(n, _)
            | NemesisAction::SetClock(n, _)
            | NemesisAction::Upgrade(n) => nth(self.hosts.keys().copied(), n),
            NemesisAction::Halt(n)
            | NemesisAction::LosePower(n, _)
            | NemesisAction::DamageBlock(n, _)
            | NemesisAction::Revoke(n)
            | NemesisAction::Stop(n)
            | NemesisAction::Restart(n)
            | NemesisAction::Snapshot(n)
            | NemesisAction::Backup(n)
            | NemesisAction::CutOff(n)
            | NemesisAction::SlowDisk(n, _)
            | NemesisAction::StallMajority(n, _)
            | NemesisAction::LargeOutput(n, _)
            | NemesisAction::BreakDisk(n) => nth(self.running().map(|(id, _)| id), n),
            NemesisAction::HaltAll
            | NemesisAction::Add
            | NemesisAction::Restore(_)
            | NemesisAction::Heal
            | NemesisAction::FillDisks
            | NemesisAction::Large(_)
            | NemesisAction::Idle(_) => nth(self.running().map(|(id, _)| id), 0),
        }
    }

    /// Performs an action and describes its outcome.
    ///
    /// # Errors
    /// The action revealed a bug.
    pub async fn perform(&mut self, action: NemesisAction) -> Result<String, String> {
        let Some(id) = self.target(action) else { return Ok("no eligible node".to_owned()) };

        let mut outcome = Ok(());
        match action {
            NemesisAction::Halt(_) => self.halt(id).await,
            NemesisAction::HaltAll => self.halt_all().await,
            NemesisAction::LosePower(_, torn_bytes) => self.restart_after_power_failure(id, torn_bytes).await?,
            NemesisAction::DamageBlock(_, position) => self.damage_last_write(id, position).await?,
            NemesisAction::Revoke(_) => self.revoke_before_power_failure(id).await?,
            NemesisAction::Stop(_) => {
                let node = self.take(id).expect("the node is running");
                node.shutdown().await;
            }
            NemesisAction::Start(_) => self.start(id).await?,
            NemesisAction::Restart(_) => {
                self.halt(id).await;
                self.start(id).await?;
            }
            NemesisAction::Upgrade(_) => {
                self.upgrade(id);
                self.halt(id).await;
                self.start(id).await?;
            }

            NemesisAction::Add => {
                let new = self.spare_node_address().await?;
                outcome = self.at_leader(async |leader| leader.add_member(None, &new).await.map(drop)).await;
            }
            NemesisAction::Promote(_) => {
                outcome = self.at_leader(async |leader| leader.promote_learner(id, soon()).await).await;
            }
            NemesisAction::Remove(_) => {
                self.correct_clocks();
                outcome = self.at_leader(async |leader| leader.remove_member(id, soon()).await.map(drop)).await;
            }
            NemesisAction::Replace(_) => {
                let new = self.spare_node_address().await?;
                outcome =
                    self.at_leader(async |leader| leader.replace_member(id, None, &new, soon()).await.map(drop)).await;
            }
            NemesisAction::ReplaceBy(_, n) => {
                let by = nth(self.hosts.keys().copied(), n).unwrap_or(id);
                let peer = self.peer(by);
                outcome = self
                    .at_leader(async |leader| leader.replace_member(id, Some(by), &peer, soon()).await.map(drop))
                    .await;
            }
            NemesisAction::Transfer(_) => {
                outcome =
                    self.at_leader(async |leader| leader.transfer_leadership(Some(id), soon()).await.map(drop)).await;
            }

            NemesisAction::Snapshot(_) => {
                outcome = self.node(id).expect("the node is running").snapshot_now(soon()).await.map(drop);
            }
            NemesisAction::Backup(_) => self.back_up(id).await,
            NemesisAction::Restore(n) => self.rehearse_restore(id, n).await?,

            NemesisAction::Cut(_, n) => {
                let to = nth(self.hosts.keys().copied().filter(|other| *other != id), n);
                self.cuts.extend(to.map(|to| (id, to)));
            }
            NemesisAction::CutOff(_) => {
                let others = self.hosts.keys().filter(|other| **other != id);
                self.cuts.extend(others.flat_map(|other| [(id, *other), (*other, id)]));
            }
            NemesisAction::Heal => self.heal(),
            NemesisAction::SetClock(_, minutes) => {
                self.correct_clocks();
                if self.voters().iter().all(|voters| voters.len() >= CLOCK_VOTERS_MIN) {
                    self.set_clock(id, minutes);
                }
            }

            NemesisAction::SlowDisk(_, ms) => self.set_disk_fault(id, Some(DiskFault::Slow(Duration::from_millis(ms)))),
            NemesisAction::StallMajority(_, ms) => self.stall_majority(id, Duration::from_millis(ms)).await,
            NemesisAction::LargeOutput(_, mib) => self.write_output(id, mib).await?,
            NemesisAction::BreakDisk(_) => self.set_disk_fault(id, Some(DiskFault::Broken)),
            NemesisAction::FillDisks => {
                self.running().for_each(|(_, node)| _ = node.core().disk_state.send_replace(DiskState::Full));
            }

            NemesisAction::Large(mib) => {
                let value = Json(format!("\"{}\"", "x".repeat(mib * MIB)).into());
                let large = request(Command::Environment { digest: 1, value });
                let attempt = self
                    .node(id)
                    .expect("the node is running")
                    .propose_or_forward(large, Instant::now() + HANG_TIMEOUT);
                drop(within(LARGE_REQUEST_TIMEOUT, attempt).await);
            }
            NemesisAction::Idle(ms) => drop(within(Duration::from_millis(ms), pending::<()>()).await),
        }

        self.apply_partitions();
        Ok(outcome.map_or_else(|error| format!("node {id}: {error}"), |()| format!("node {id}")))
    }

    pub async fn halt(&mut self, id: u64) {
        if let Some(node) = self.take(id) {
            node.halt().await;
        }
    }

    /// Halts all nodes concurrently.
    pub async fn halt_all(&mut self) {
        let ids: Vec<u64> = self.hosts.keys().copied().collect();
        let nodes: Vec<Node> = ids.into_iter().filter_map(|id| self.take(id)).collect();
        futures::future::join_all(nodes.into_iter().map(Node::halt)).await;
    }

    pub fn heal(&mut self) {
        self.cuts.clear();
        self.apply_partitions();
        let ids: Vec<u64> = self.hosts.keys().copied().collect();
        ids.into_iter().for_each(|id| self.set_disk_fault(id, None));
    }

    /// Stalls the disks of the smallest majority that starts at node `first`, and then restores their previous faults.
    async fn stall_majority(&mut self, first: u64, stall: Duration) {
        let voters: BTreeSet<u64> = self.voters().into_iter().flatten().collect();
        let majority = voters.range(first..).chain(voters.range(..first)).take(voters.len() / 2 + 1);
        let before: Vec<_> = majority.filter_map(|id| Some((*id, self.hosts.get(id)?.disk_fault))).collect();
        for (id, _) in &before {
            self.set_disk_fault(*id, Some(DiskFault::Slow(stall)));
        }
        within(stall, pending::<()>()).await;
        for (id, fault) in before {
            self.set_disk_fault(id, fault);
        }
    }

    fn correct_clocks(&mut self) {
        let ids: Vec<u64> = self.hosts.keys().copied().collect();
        ids.into_iter().for_each(|id| self.set_clock(id, 0));
    }

    /// Sends a request to the current leader, as the CLI does.
    async fn at_leader(
        &self,
        change: impl AsyncFn(&Node) -> Result<(), MembershipError>,
    ) -> Result<(), MembershipError> {
        let deadline = soon();
        let mut budget = TimeBudget::new();
        loop {
            let leader =
                self.running().find(|(_, node)| node.status().role == RaftRole::Leader && !node.has_lost_quorum());
            let attempt = match leader {
                Some((_, leader)) => change(leader).await,
                None => Err(MembershipError::NotLeader { leader: None }),
            };
            match attempt {
                Err(MembershipError::NotLeader { .. }) if Instant::now() < deadline => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                Err(error) if self.retries_actions && !is_final(&error) && budget.pause().await => {}
                outcome => return outcome,
            }
        }
    }

    /// The address of a node that is not a voter. This is either a running spare node or a new node.
    async fn spare_node_address(&mut self) -> Result<String, String> {
        let voters: BTreeSet<u64> = self.voters().into_iter().flatten().collect();
        let spare = self.running().find(|(id, _)| !voters.contains(id)).map(|(id, _)| id);
        let id = match spare {
            Some(id) if self.hosts.len() >= HOSTS_MAX || id % 2 == 0 => id,
            _ => self.new_host(),
        };
        self.start(id).await?;
        Ok(self.peer(id))
    }

    async fn back_up(&mut self, id: u64) {
        let is_voter = self.voters().iter().any(|voters| voters.contains(&id));
        let node = self.node(id).expect("the node is running");
        let mut backup = node.backup(Consistency::Linearizable, soon()).await;
        if backup.is_err() && is_voter {
            // Without a majority, fall back to the node's local state.
            backup = node.backup(Consistency::Local, soon()).await;
        }
        let Ok(backup) = backup else { return };
        let Ok(bytes) = download(backup).await else { return };
        self.backups.push(bytes);
    }

    /// Restores a backup into a separate cluster, and records the job ID and lease ID that this cluster issues.
    async fn rehearse_restore(&mut self, id: u64, n: usize) -> Result<(), String> {
        if self.backups.is_empty() {
            self.back_up(id).await;
        }
        let Some(backup) = self.backups.get(n % self.backups.len().max(1)) else { return Ok(()) };
        let new = TestCluster::started(1, RaftOptions::default()).await;
        let incoming = sent_to(new.node(1), backup).await;
        new.node(1).restore(incoming, AT_ONCE).await.map_err(|error| format!("a backup is not restored: {error}"))?;
        // Submissions may have been closed when the backup was taken.
        committed(new.node(1), request(Command::Drain { drained: false, reason: None })).await?;
        let job = submitted_id(&committed(new.node(1), submit(10)).await?);
        let claim = Claim { start: true, ..Claim::of("restored", ClaimTarget::Ids(vec![job])) };
        let claimed = committed(new.node(1), request(Command::Claim(claim))).await?;
        let CommandResponse::Claimed(claimed) = claimed.answer else { return Err(format!("{claimed:?}")) };
        if let Some(Ok(claimed)) = claimed.first() {
            self.shared.history.observations().restored.push((job, claimed.lease));
        }
        new.shutdown().await;
        Ok(())
    }
}

/// Retries a request on the only node of a restored cluster until it commits.
async fn committed(node: &Node, request: CommandRequest) -> Result<CommittedResponse, String> {
    let mut budget = TimeBudget::new();
    loop {
        match within(HANG_TIMEOUT, node.propose(request.clone(), soon())).await {
            (Some(Ok(committed)), _) => return Ok(committed),
            (_, took) if budget.pause_after(took).await => {}
            (outcome, _) => return Err(format!("a restored cluster takes no write: {outcome:?}")),
        }
    }
}

//! Reports the status of this node and its cluster.

use std::sync::atomic::Ordering;

use openraft::{LogIdOptionExt, ServerState};

use crate::{
    membership::joint_config::NodeList,
    node_core::NodeCore,
    status::{LeaderInfo, Leadership, MemberStatus, RaftRole, RaftStatus, SyncStatus},
};

/// The default explanation when no leader is known.
const NO_LEADER: &str = "no leader is known: more than half of the members must be up and reach each other";

/// The explanation from a leader that has lost its majority.
const QUORUM_LOST: &str =
    "too few members respond to this node: more than half of them must be up and reach each other";

impl NodeCore {
    /// Why this node does not serve requests, if it knows.
    pub fn problem(&self) -> Option<String> {
        let known = self.problem.borrow().clone();
        known
            .or_else(|| self.cut_off_reason())
            .or_else(|| (self.awaited_members().is_empty() && self.has_lost_quorum()).then(|| QUORUM_LOST.to_owned()))
            .or_else(|| self.level_problem())
    }

    fn cut_off_reason(&self) -> Option<String> {
        let members = self.members_with_leader.borrow().clone();
        (!members.is_empty() && !self.has_leader()).then(|| {
            format!(
                "node {} is cut off from the leader, but the cluster is working on {}; check the connections between \
                 the peer ports",
                self.options.id,
                NodeList(&members)
            )
        })
    }

    fn has_leader(&self) -> bool {
        self.leader().is_some() && !self.has_lost_quorum()
    }

    /// Explains why there is no leader, as far as this node can tell. Returns `None` if there is a leader.
    pub fn no_leader_reason(&self) -> Option<String> {
        (!self.has_leader()).then(|| self.problem().unwrap_or_else(|| NO_LEADER.to_owned()))
    }

    pub fn leadership(&self) -> Leadership {
        let (is_stopped, state, term) =
            self.with_metrics(|metrics| (metrics.running_state.is_err(), metrics.state, metrics.current_term));
        let role = self.role(is_stopped, state);
        let leader = self.leader().map(LeaderInfo::from);
        Leadership { role, term, leader }
    }

    pub fn status(&self) -> RaftStatus {
        let metrics = self.metrics();
        let Leadership { role, term, leader } = self.leadership();
        // A leader that cannot reach a majority may already have a successor, so it is not reported.
        let leader = leader.filter(|_| !self.has_lost_quorum());
        let summary = self.replica.summary();
        let is_cut_off = leader.is_none() && self.cut_off_reason().is_some();
        let problem = if leader.is_none() { self.problem() } else { self.level_problem() };

        // Release the borrow before building the status. Borrowing a watch channel twice deadlocks if a writer arrives
        // in between.
        let (clocks_ahead_ms, is_time_agreed) = {
            let wall_clock = self.wall_clock.borrow();
            (wall_clock.member_skews_ms(), wall_clock.has_majority())
        };
        let rows = *self.range_hash.borrow();

        RaftStatus {
            id: self.options.id,
            cluster: self.identity().cluster,
            role,
            term,
            leader,
            problem,
            is_cut_off,
            remarks: [self.disk_warnings(), self.snapshot_warnings(), self.config_warnings(), self.level_warnings()]
                .concat(),
            open_address: self.insecure_address().map(str::to_owned),
            reachable_address: self.options.exposure.address.clone(),
            applied: summary.index,
            committed: metrics.cluster_committed.index().unwrap_or(0).max(summary.index),
            members: self.members(),
            clocks_ahead_ms,
            is_time_agreed,
            voter_change: self.voter_change(),
            hash: (summary.index, summary.hash),
            mark: summary.mark,
            rows,
            feature_level: summary.feature_level,
            knows: self.replica.supported_level,
            level_hold: self.level_pin(),
            disk: self.free_space(),
            space: self.own_leadership().map(|_| *self.disk_state.borrow()),
            sync: self.sync_status(),
            proposed_entries: self.proposal_stats.entries.load(Ordering::Relaxed),
            proposed_requests: self.proposal_stats.requests.load(Ordering::Relaxed),
            last_log: metrics.last_log_index.unwrap_or(0),
            purged: metrics.purged.index(),
            snapshot: metrics.snapshot.index(),
        }
    }

    fn role(&self, stopped: bool, state: ServerState) -> RaftRole {
        match state {
            _ if stopped => RaftRole::Stopped,
            _ if !self.is_bootstrapped() => RaftRole::Pristine,
            ServerState::Leader if self.is_deposed(self.with_metrics(|metrics| metrics.current_term)) => {
                RaftRole::Follower
            }
            ServerState::Leader => RaftRole::Leader,
            ServerState::Follower => RaftRole::Follower,
            ServerState::Candidate => RaftRole::Candidate,
            ServerState::Learner => RaftRole::Learner,
            ServerState::Shutdown => RaftRole::Stopped,
        }
    }

    pub(crate) fn members(&self) -> Vec<MemberStatus> {
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        let voters: std::collections::BTreeSet<u64> = membership.voter_ids().collect();
        let last = metrics.last_log_index.unwrap_or(0);
        // In this order, a member whose first response arrives in between is in both sets, and not in neither.
        let awaited = self.awaited_members();
        let responsive = self.recently_responsive();
        let required = self.log_ends.required_index(metrics.current_term);
        let durable = last.min(*self.log.watch_durable_index().borrow());
        let disks = self.disks.borrow().clone();
        let clocks = self.own_leadership().map(|_| self.wall_clock.borrow().member_skews_ms());

        let member_status = |(&id, member): (&u64, &crate::types::Member)| {
            let is_self = id == self.options.id;
            // A new leader does not know yet which entries the other members have.
            let matched = metrics.replication.as_ref().and_then(|all| all.get(&id)?.index());
            let applied = if is_self && metrics.replication.is_some() { Some(durable) } else { matched };
            let recent = responsive.as_ref().filter(|_| !awaited.contains(&id)).map(|ids| ids.contains(&id));
            MemberStatus {
                id,
                api: member.api.clone(),
                peer: member.peer.clone(),
                voter: voters.contains(&id),
                reachable: if is_self { Some(true) } else { recent },
                healthy: recent.map(|is_recent| is_recent && applied >= required),
                applied,
                lag: applied.map(|applied| last.saturating_sub(applied)),
                disk: if is_self { Some(self.free_space()) } else { matched.and(disks.get(&id).copied()) },
                clock_ahead_ms: clocks.as_ref().and_then(|clocks| clocks.get(&id).copied()),
            }
        };
        membership.nodes().map(member_status).collect()
    }

    fn sync_status(&self) -> SyncStatus {
        use Ordering::Relaxed;
        let latency = self.log.sync_latency();
        SyncStatus {
            count: latency.syncs.load(Relaxed),
            total_micros: latency.sync_micros.load(Relaxed),
            max_micros: latency.sync_micros_max.load(Relaxed),
        }
    }
}

//! The cluster status that a node reports.

pub mod clock_skew;
pub mod notes;
pub mod public_status;
pub mod tls;

use raftq_api::{ClusterStatus, LeaderView, LevelPinView, MemberView, PoolView, StateHashView, VoterChangeView};
use raftq_common::{clock::Clock, net::local_users::LocalUsers, tls::TlsPorts};
use raftq_raft::{DiskState, JointConfig, LevelPin, MemberStatus, RaftRole, RaftStatus, RangeHashStatus};
use raftq_types::access::AuthMode;

/// Returns everything that a node knows about the cluster and itself.
pub fn cluster_status(
    status: &RaftStatus,
    auth: AuthMode,
    local_users: Option<&LocalUsers>,
    ports: &TlsPorts,
    clock: &Clock,
    pool: PoolView,
) -> ClusterStatus {
    ClusterStatus {
        cluster: status.cluster.map(|cluster| cluster.to_string()),
        id: status.id,
        role: role_name(status).to_owned(),
        term: status.term,
        leader: status.leader.as_ref().map(|leader| LeaderView { id: leader.id, api: leader.api.clone() }),
        problem: leadership_problem(status),
        remarks: status.remarks.clone(),
        insecure: status.open_address.clone(),
        tls: tls::tls_status(ports, clock),
        auth: Some(auth.name().to_owned()),
        open: exposed_address(status, auth).map(str::to_owned),
        local_users: local_users.map(ToString::to_string),
        notes: notes::security_notes(auth, ports),
        applied: status.applied,
        committed: status.committed,
        hash: Some(state_hash_view(status.hash)),
        mark: status.mark.map(state_hash_view),
        rows: status.rows.map(range_hash_view),
        feature_level: Some(status.feature_level.0),
        feature_level_known: Some(status.knows.0),
        feature_level_hold: status.level_hold.as_ref().map(level_pin_view),
        space: status.space.map(|space| disk_state_name(space).to_owned()),
        members: status.members.iter().map(member_view).collect(),
        clock_problem: clock_skew::skew_warning(status),
        change: status.voter_change.as_ref().map(voter_change_view),
        pool,
        version: Some(env!("CARGO_PKG_VERSION").to_owned()),
    }
}

fn state_hash_view((index, hash): (u64, u128)) -> StateHashView {
    StateHashView { index: index as i64, slice: None, value: format!("{hash:032x}") }
}

fn range_hash_view(RangeHashStatus { index, slice, hash }: RangeHashStatus) -> StateHashView {
    StateHashView { slice: Some(format!("{slice:016x}")), ..state_hash_view((index, hash)) }
}

/// Why there is no leader, or what the leader waits for.
pub fn leadership_problem(status: &RaftStatus) -> Option<String> {
    let change = status.voter_change.as_ref().filter(|change| !change.waits_for.is_empty());
    status.problem.clone().or_else(|| change.map(ToString::to_string))
}

/// Returns a cluster address that other machines can reach without a token, if there is one.
pub fn exposed_address(status: &RaftStatus, auth: AuthMode) -> Option<&str> {
    status.reachable_address.as_deref().filter(|_| auth != AuthMode::Require)
}

/// Whether others can run commands, or read what clients send.
pub fn is_insecure(status: &RaftStatus, auth: AuthMode) -> bool {
    status.open_address.is_some() || exposed_address(status, auth).is_some()
}

fn level_pin_view(pin: &LevelPin) -> LevelPinView {
    LevelPinView { max: pin.max.0, nodes: pin.nodes.clone(), possible: pin.possible.map(|level| level.0) }
}

fn voter_change_view(change: &JointConfig) -> VoterChangeView {
    VoterChangeView {
        from: change.from.iter().copied().collect(),
        to: change.to.iter().copied().collect(),
        waits_for: change.waits_for.iter().copied().collect(),
    }
}

fn role_name(status: &RaftStatus) -> &'static str {
    match status.role {
        RaftRole::Leader => "leader",
        RaftRole::Follower => "follower",
        RaftRole::Candidate => "candidate",
        RaftRole::Learner => "learner",
        RaftRole::Pristine => "pristine",
        RaftRole::Stopped => "stopped",
    }
}

fn disk_state_name(space: DiskState) -> &'static str {
    match space {
        DiskState::Sufficient => "plenty",
        DiskState::Low => "low",
        DiskState::Full => "full",
    }
}

pub fn member_view(member: &MemberStatus) -> MemberView {
    let role = if member.voter { "voter" } else { "learner" };
    MemberView {
        id: member.id,
        api: member.api.clone(),
        peer: member.peer.clone(),
        role: role.to_owned(),
        reachable: member.reachable,
        healthy: member.healthy,
        applied: member.applied,
        lag: member.lag,
        disk_free_mb: member.disk.map(|disk| disk.free >> 20),
        disk_low_mb: member.disk.map(|disk| disk.low >> 20),
        clock_ahead_ms: member.clock_ahead_ms,
    }
}

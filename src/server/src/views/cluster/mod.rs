//! The cluster status that a node reports.

pub mod clock_skew;
pub mod public_status;
pub mod tls;

use raftq_api::PoolView;
use raftq_common::tls::TlsPorts;
use raftq_raft::{DiskState, JointConfig, LevelPin, MemberStatus, RaftRole, RaftStatus, RangeHashStatus};
use raftq_types::access::AuthMode;
use serde_json::{Value, json};

/// Returns everything that a node knows about the cluster and itself.
pub fn cluster_status(status: &RaftStatus, auth: AuthMode, ports: &TlsPorts, pool: &PoolView) -> Value {
    let members: Vec<Value> = status.members.iter().map(member_json).collect();
    let hash = |(index, hash): (u64, u128)| json!({ "index": index, "value": format!("{hash:032x}") });
    json!({
        "cluster": status.cluster.map(|cluster| cluster.to_string()),
        "id": status.id,
        "role": role_name(status),
        "term": status.term,
        "leader": status.leader.as_ref().map(|leader| json!({ "id": leader.id, "api": leader.api })),
        "problem": leadership_problem(status),
        "remarks": status.remarks,
        "insecure": status.open_address,
        "tls": tls::tls_status(ports),
        "auth": auth.name(),
        "open": exposed_address(status, auth),
        "applied": status.applied,
        "committed": status.committed,
        "hash": hash(status.hash),
        "mark": status.mark.map(hash),
        "rows": status.rows.map(range_hash_json),
        "feature_level": status.feature_level,
        "feature_level_known": status.knows,
        "feature_level_hold": status.level_hold.as_ref().map(level_pin_json),
        "space": status.space.map(disk_state_name),
        "members": members,
        "clock_problem": clock_skew::skew_warning(status),
        "change": status.voter_change.as_ref().map(voter_change_json),
        "pool": pool,
        "version": env!("CARGO_PKG_VERSION"),
    })
}

fn range_hash_json(RangeHashStatus { index, slice, hash }: RangeHashStatus) -> Value {
    json!({ "index": index, "slice": format!("{slice:016x}"), "value": format!("{hash:032x}") })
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

fn level_pin_json(hold: &LevelPin) -> Value {
    json!({ "max": hold.max, "nodes": hold.nodes, "possible": hold.possible })
}

fn voter_change_json(change: &JointConfig) -> Value {
    json!({ "from": change.from, "to": change.to, "waits_for": change.waits_for })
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

pub fn member_json(member: &MemberStatus) -> Value {
    json!({
        "id": member.id,
        "api": member.api,
        "peer": member.peer,
        "role": if member.voter { "voter" } else { "learner" },
        "reachable": member.reachable,
        "applied": member.applied,
        "lag": member.lag,
        "disk_free_mb": member.disk.map(|disk| disk.free >> 20),
        "disk_low_mb": member.disk.map(|disk| disk.low >> 20),
        "clock_ahead_ms": member.clock_ahead_ms,
    })
}

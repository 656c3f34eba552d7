//! The cluster status that a node reports.

pub mod clock_skew;
pub mod public_status;
pub mod tls;

use raftq_api::PoolView;
use raftq_common::tls::Ports;
use raftq_raft::{DiskState, LevelHold, MemberStatus, Role, SliceStatus, Status, VoterChange};
use raftq_types::access::AuthMode;
use serde_json::{Value, json};

/// Returns everything that a node knows about the cluster and itself.
pub fn status(status: &Status, auth: AuthMode, ports: &Ports, pool: &PoolView) -> Value {
    let members: Vec<Value> = status.members.iter().map(member).collect();
    let hash = |(index, hash): (u64, u128)| json!({ "index": index, "value": format!("{hash:032x}") });
    json!({
        "cluster": status.cluster.map(|cluster| cluster.to_string()),
        "id": status.id,
        "role": role(status),
        "term": status.term,
        "leader": status.leader.as_ref().map(|leader| json!({ "id": leader.id, "api": leader.api })),
        "problem": problem(status),
        "remarks": status.remarks,
        "insecure": status.open_address,
        "tls": tls::view(ports),
        "auth": auth.name(),
        "open": open_address(status, auth),
        "applied": status.applied,
        "committed": status.committed,
        "hash": hash(status.hash),
        "mark": status.mark.map(hash),
        "rows": status.rows.map(slice),
        "feature_level": status.feature_level,
        "feature_level_known": status.knows,
        "feature_level_hold": status.level_hold.as_ref().map(level_hold),
        "space": status.space.map(space),
        "members": members,
        "clock_problem": clock_skew::problem(status),
        "change": status.voter_change.as_ref().map(voter_change),
        "pool": pool,
        "version": env!("CARGO_PKG_VERSION"),
    })
}

fn slice(SliceStatus { index, slice, hash }: SliceStatus) -> Value {
    json!({ "index": index, "slice": format!("{slice:016x}"), "value": format!("{hash:032x}") })
}

/// Why there is no leader, or what the leader waits for.
pub fn problem(status: &Status) -> Option<String> {
    let change = status.voter_change.as_ref().filter(|change| !change.waits_for.is_empty());
    status.problem.clone().or_else(|| change.map(ToString::to_string))
}

/// Returns a cluster address that other machines can reach without a token, if there is one.
pub fn open_address(status: &Status, auth: AuthMode) -> Option<&str> {
    status.reachable_address.as_deref().filter(|_| auth != AuthMode::Require)
}

/// Whether others can run commands, or read what clients send.
pub fn is_open(status: &Status, auth: AuthMode) -> bool {
    status.open_address.is_some() || open_address(status, auth).is_some()
}

fn level_hold(hold: &LevelHold) -> Value {
    json!({ "max": hold.max, "nodes": hold.nodes, "possible": hold.possible })
}

fn voter_change(change: &VoterChange) -> Value {
    json!({ "from": change.from, "to": change.to, "waits_for": change.waits_for })
}

fn role(status: &Status) -> &'static str {
    match status.role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Learner => "learner",
        Role::Pristine => "pristine",
        Role::Stopped => "stopped",
    }
}

fn space(space: DiskState) -> &'static str {
    match space {
        DiskState::Plenty => "plenty",
        DiskState::Low => "low",
        DiskState::Full => "full",
    }
}

pub fn member(member: &MemberStatus) -> Value {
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

//! The reduced GET /v1/cluster response for a token without the `read` role. It has the leader and the member
//! addresses, which every client needs regardless of its permissions.

use raftq_api::{ClusterStatus, MemberView, StateHashView};

/// Copies only the public fields, so that a new field is hidden by default. The other fields are blank instead of
/// absent, because clients may rely on their presence.
pub fn redact_status(status: ClusterStatus) -> ClusterStatus {
    ClusterStatus {
        cluster: status.cluster,
        id: status.id,
        role: status.role,
        term: status.term,
        leader: status.leader,
        auth: status.auth,
        applied: status.applied,
        committed: status.committed,
        hash: Some(StateHashView::redacted()),
        feature_level: status.feature_level,
        feature_level_known: status.feature_level_known,
        feature_level_hold: status.feature_level_hold,
        members: status.members.into_iter().map(redact_member).collect(),
        version: status.version,
        ..ClusterStatus::default()
    }
}

fn redact_member(member: MemberView) -> MemberView {
    MemberView { id: member.id, api: member.api, role: member.role, ..MemberView::default() }
}

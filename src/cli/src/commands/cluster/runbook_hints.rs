//! Maps problems in `raftq cluster status` to sections of docs/operations/runbooks.md.

use raftq_api::{ClusterStatus, HealthProblemView};

const ONE_IS_DOWN: &str = "see docs/operations/runbooks.md, `One machine is down`";
const MAJORITY_IS_DOWN: &str = "check the other nodes on their own machines; if they are down, see \
                                docs/operations/runbooks.md, `Two of three are down`";

/// Returns a reference for each emergency, in page order.
pub fn runbook_hints(status: &ClusterStatus, problems: &[HealthProblemView]) -> Vec<&'static str> {
    if status.is_pristine() {
        return Vec::new();
    }
    if status.leader.is_none() {
        // The problem names a node if only that node lacks a leader.
        let is_cut_off = problems.iter().any(|problem| problem.code == "no_leader" && problem.node.is_some());
        return vec![if is_cut_off { ONE_IS_DOWN } else { MAJORITY_IS_DOWN }];
    }

    let is_down = status.members.iter().any(|member| member.reachable == Some(false) || member.healthy == Some(false));
    let is_full = matches!(status.space.as_deref(), Some("low" | "full"));
    let hints = [
        (is_down, ONE_IS_DOWN),
        (is_full, "see docs/operations/runbooks.md, `A disk is full`"),
        (status.clock_problem.is_some(), "see docs/operations/runbooks.md, `A clock is wrong`"),
    ];
    hints.into_iter().filter_map(|(applies, advice)| applies.then_some(advice)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_emergency_links_to_a_runbook_section() {
        let healthy = json!({ "role": "leader", "leader": { "id": 1 }, "space": "plenty", "clock_problem": null,
                           "members": [{ "id": 1, "reachable": true }, { "id": 2, "reachable": null }] });
        for (field, value, parts) in [
            ("role", json!("leader"), &[][..]),
            ("role", json!("pristine"), &[]),
            ("leader", json!(null), &["Two of three are down"]),
            ("members", json!([{ "id": 2, "reachable": false }]), &["One machine is down"]),
            ("space", json!("low"), &["A disk is full"]),
            ("clock_problem", json!("node 2 is ahead"), &["A clock is wrong"]),
        ] {
            let mut status = healthy.clone();
            status[field] = value;
            let hints = runbook_hints(&serde_json::from_value(status.clone()).unwrap(), &[]);
            assert_eq!(hints.len(), parts.len(), "{status}: {hints:?}");
            assert!(hints.iter().zip(parts).all(|(hint, part)| hint.contains(part)), "{status}: {hints:?}");
        }
    }
}

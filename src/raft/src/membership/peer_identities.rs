//! Information about the members' processes, collected by
//! [`cluster::introductions`](crate::membership::clone_detection).

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use crate::{options::Timers, rpc::message::ProcessIdentity};

#[derive(Debug, Default)]
pub struct PeerIdentities {
    /// The most recently seen process of each other member.
    pub members: BTreeMap<u64, ProcessIdentity>,
    /// Warnings for the operator about the nodes' configuration, one sentence each.
    pub remarks: Vec<String>,
    /// When members started following another process that has this node's disk ID, and that process's address.
    pub leads_elsewhere: Option<(Instant, String)>,
}

impl PeerIdentities {
    /// How long a leader with `own_timers` can assume that it is still the leader after a majority has responded.
    /// After that, the voter with the shortest timeouts may have elected a new leader.
    pub fn leader_lease_ms(&self, own_timers: Timers, voters: &BTreeSet<u64>) -> u64 {
        self.timers(voters).map(|(_, timers)| timers.election_max_ms).fold(own_timers.election_max_ms, u64::min)
    }

    /// Finds a voter whose timeouts differ from `own_timers`.
    pub fn find_timer_mismatch(&self, own_timers: Timers, voters: &BTreeSet<u64>) -> Option<(u64, Timers)> {
        self.timers(voters).find(|(_, timers)| *timers != own_timers)
    }

    fn timers(&self, voters: &BTreeSet<u64>) -> impl Iterator<Item = (u64, Timers)> {
        let members = self.members.iter().filter(|(id, _)| voters.contains(id));
        members.map(|(&id, member)| (id, member.timers))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::DiskId;

    fn member(node: u64, timers: Timers) -> (u64, ProcessIdentity) {
        let disk = DiskId(node.into());
        let api = String::new();
        let peer = String::new();
        (node, ProcessIdentity { node, disk, cluster: None, process: node, api, peer, timers, files_left: None })
    }

    #[test]
    fn leader_lease_uses_shortest_voter_timeouts() {
        let known = PeerIdentities {
            members: BTreeMap::from([member(2, Timers::WAN), member(3, Timers::TEST), member(4, Timers::LAN)]),
            ..PeerIdentities::default()
        };
        for (own_timers, voters, lease_ms, other) in [
            (Timers::WAN, &[1][..], 2_000, None),
            (Timers::WAN, &[1, 2], 2_000, None),
            (Timers::WAN, &[1, 2, 3], 1_000, Some(3)),
            (Timers::WAN, &[1, 2, 3, 4], 320, Some(3)),
            (Timers::LAN, &[1, 2, 3], 320, Some(2)),
        ] {
            let voters = voters.iter().copied().collect();
            assert_eq!(known.leader_lease_ms(own_timers, &voters), lease_ms, "{own_timers:?} {voters:?}");
            assert_eq!(
                known.find_timer_mismatch(own_timers, &voters).map(|(id, _)| id),
                other,
                "{own_timers:?} {voters:?}"
            );
        }
    }
}

//! Errors for membership changes that were rejected or have not finished.

use std::collections::BTreeSet;

use crate::{
    membership::joint_config::{JointConfig, NodeList, QuorumShortfall},
    status::KnownLeader,
};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    #[error("this node does not lead")]
    NotLeader { leader: Option<KnownLeader> },
    #[error("another change of the members is under way")]
    Busy,
    #[error(
        "cannot reach {peer}: {reason}; check that a node runs there, that this is its peer address, and that it listens for other machines (else \
         its log says so); then ask again"
    )]
    Unreachable { peer: String, reason: String },
    /// The new node would send clients and reads to the leader's address.
    #[error(
        "the node at {peer} does not reach this leader at {own}, the address that it would be given: {reason}; set api and peer of node {leader} to \
         an address that the new node reaches, restart it (with TLS or --insecure), and ask again"
    )]
    LeaderUnreachable { peer: String, leader: u64, own: String, reason: String },
    #[error("{peer} answers as node {found} where node {wanted} was expected; check the configuration files")]
    NodeIdMismatch { peer: String, found: u64, wanted: u64 },
    #[error(
        "node {id} at {peer} already belongs to a cluster; to take it into this one, start it with an empty data directory, under an \
         id that is new here and without --init-if-new, and ask again"
    )]
    NotPristine { id: u64, peer: String },
    #[error("a cluster is formed already")]
    AlreadyFormed,
    #[error(
        "this node has begun to form a cluster; finish that with `raftq cluster init`, or start it with an empty data directory"
    )]
    BootstrapInProgress,
    #[error(
        "a restore was begun on this node and interrupted; repeat it here, or start the node with an empty data directory"
    )]
    RestoreInProgress,
    #[error("this node is not among the founding members of its configuration; it waits to be added")]
    NotInitialMember,
    #[error(
        "id {id} was used before, with another disk, and ids are never used twice; start the new node with an empty data directory \
         under another id, and ask again with that one"
    )]
    IdRetired { id: u64 },
    #[error(
        "there is no member {id}: the members are {}; a new one comes in by `raftq cluster add`",
        NodeList(members)
    )]
    UnknownMember { id: u64, members: BTreeSet<u64> },
    #[error("node {id} is no voter, so it can't lead; `raftq cluster promote {id}` makes it one")]
    Learner { id: u64 },
    #[error("{}, so this node leads on; `raftq cluster status` says who answers", describe_unresponsive_voter(*.wanted))]
    NoSuccessor { wanted: Option<u64> },
    #[error("node {id} has not caught up yet; it goes on doing so: ask again")]
    Behind { id: u64 },
    #[error(
        "node {id} stays until it has copied {mb} MB of output that no other node has; to leave that behind, stop node {id} first"
    )]
    UnreplicatedOutputs { id: u64, mb: u64 },
    #[error("node {id} is the last voter and must stay; `raftq cluster add --promote` gives it company first")]
    LastVoter { id: u64 },
    #[error(
        "{address} can be reached from other machines, and whoever reaches it can run commands on the nodes. To protect it, make certificates \
         (`raftq certs init`, `raftq certs node`) and give each node a [tls] section. To keep the cluster on this machine, give the nodes \
         addresses like 127.0.0.1:7401. To form it open to everybody, say so: `raftq cluster init --insecure`, or \
         `insecure = true` in the nodes' configuration files, `raftq node --insecure`, RAFTQ_INSECURE=1"
    )]
    InsecureCluster { address: String },
    #[error(
        "cannot add the node: other machines can reach {address} without TLS, so anyone on the network could run commands on this \
         cluster. Set up TLS (docs/security.md), or accept the risk by restarting node {leader} with --insecure"
    )]
    InsecureMember { address: String, leader: u64 },
    #[error("{0}")]
    ExpectedMember(String),
    #[error("{0}")]
    NoMajority(QuorumShortfall),
    #[error("{0}")]
    Unfinished(JointConfig),
    #[error("{0} before the deadline; `raftq cluster status --local` says who answers")]
    Deadline(&'static str),
    #[error("the change failed: {0}")]
    Failed(String),
}

pub(crate) type MembershipResult<T> = Result<T, MembershipError>;

fn describe_unresponsive_voter(wanted: Option<u64>) -> String {
    wanted.map_or_else(|| "no other voter answers".to_owned(), |id| format!("node {id} does not answer"))
}

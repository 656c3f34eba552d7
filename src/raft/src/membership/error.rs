//! Errors for membership changes that were rejected or have not finished.

use std::collections::BTreeSet;

use crate::{
    membership::joint_config::{JointConfig, NodeList, QuorumShortfall},
    status::KnownLeader,
};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    #[error("this node is not the leader")]
    NotLeader { leader: Option<KnownLeader> },
    #[error("another membership change is in progress")]
    Busy,
    #[error(
        "cannot reach {peer}: {reason}; check that a node runs there, that this is its peer address, and that it \
         accepts connections from other machines (see its log); then retry"
    )]
    Unreachable { peer: String, reason: String },
    /// The new node would send clients and reads to the leader's address.
    #[error(
        "the node at {peer} cannot reach this leader at its advertised address {own}: {reason}; set api and peer of \
         node {leader} to an address that the new node can reach, restart it (with TLS or --insecure), and retry"
    )]
    LeaderUnreachable { peer: String, leader: u64, own: String, reason: String },
    #[error("{peer} responds as node {found}, but node {wanted} was expected; check the configuration files")]
    NodeIdMismatch { peer: String, found: u64, wanted: u64 },
    #[error(
        "node {id} at {peer} already belongs to a cluster; to add it to this cluster, start it with an empty data \
         directory, an unused ID and without --init-if-new, and retry"
    )]
    NotPristine { id: u64, peer: String },
    #[error("the cluster is already initialized")]
    AlreadyFormed,
    #[error(
        "this node has started to initialize a cluster; finish with `raftq cluster init`, or start the node with an \
         empty data directory"
    )]
    BootstrapInProgress,
    #[error(
        "a restore on this node was interrupted; retry the restore here, or start the node with an empty data \
         directory"
    )]
    RestoreInProgress,
    #[error("this node is not one of the initial members in its configuration; it is waiting to be added")]
    NotInitialMember,
    #[error(
        "ID {id} was already used with another disk, and IDs cannot be reused; start the new node with an empty \
         data directory and another ID, and retry with that ID"
    )]
    IdRetired { id: u64 },
    #[error(
        "member {id} not found: the members are {}; to add one, see docs/operations/membership.md, `Add a node`",
        NodeList(members)
    )]
    UnknownMember { id: u64, members: BTreeSet<u64> },
    #[error("node {id} is not a voter, so it cannot become the leader; promote it with `raftq cluster promote {id}`")]
    Learner { id: u64 },
    #[error("{}, so this node remains the leader; see `raftq cluster status`", describe_unresponsive_voter(*.wanted))]
    NoSuccessor { wanted: Option<u64> },
    #[error("node {id} has not caught up yet; retry while it continues to catch up")]
    Behind { id: u64 },
    #[error("node {id} cannot catch up: {cause}; then retry")]
    CannotCatchUp { id: u64, cause: String },
    #[error(
        "cannot remove node {id} until it has copied {mb} MB of output that no other node has; to discard that \
         output, stop node {id} first"
    )]
    UnreplicatedOutputs { id: u64, mb: u64 },
    #[error(
        "cannot remove node {id}: it is the last voter; add another voter first (docs/operations/membership.md, `Add a node`)"
    )]
    LastVoter { id: u64 },
    #[error(
        "other machines can reach {address}, so anyone on the network could run commands on the nodes. To create \
         a secure cluster, run `raftq cluster init --host ADDRESS`, or give these nodes certificates from `raftq certs init`. \
         To keep the cluster on this machine, use addresses such as 127.0.0.1:7401. To accept the risk, use \
         `raftq cluster init --insecure`, `insecure = true` in the nodes' configuration files, `raftq node \
         --insecure` or RAFTQ_INSECURE=1"
    )]
    InsecureCluster { address: String },
    #[error(
        "cannot add the node: other machines can reach {address} without TLS, so anyone on the network could run commands on this \
         cluster. Set up TLS (docs/operations/security.md), or accept the risk by restarting node {leader} with --insecure"
    )]
    InsecureMember { address: String, leader: u64 },
    #[error("{0}")]
    ExpectedMember(String),
    #[error("{0}")]
    NoMajority(QuorumShortfall),
    #[error("{0}")]
    Unfinished(JointConfig),
    #[error("{0} before the deadline; see `raftq cluster status --local`")]
    Deadline(&'static str),
    #[error("the change failed: {0}")]
    Failed(String),
}

pub(crate) type MembershipResult<T> = Result<T, MembershipError>;

fn describe_unresponsive_voter(wanted: Option<u64>) -> String {
    wanted.map_or_else(|| "no other voter is responding".to_owned(), |id| format!("node {id} is not responding"))
}

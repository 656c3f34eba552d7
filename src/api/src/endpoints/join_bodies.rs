//! The bodies of the routes that add machines and manage the CAs. Types that contain keys have no `Debug` output.

use std::sync::Arc;

use raftq_types::{command::TokenSeed, refusal::Refusal};
use serde::{Deserialize, Serialize};

use crate::messages::access::parse_digest;
#[cfg(test)]
use crate::openapi::schema;

/// The public part of a token that the client generated.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TokenDigest {
    #[cfg_attr(test, schemars(with = "schema::TokenId"))]
    pub id: Arc<str>,
    /// SHA-256 of the secret, in hexadecimal.
    pub sha256: String,
}

/// What a machine joins as.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub enum MachineKind {
    Node,
    Worker,
}

/// A join token to create.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NewJoinToken {
    pub token: TokenDigest,
    pub kind: MachineKind,
    /// How long the token is valid.
    pub lifetime_ms: u64,
    /// The queues that the workers can claim from, as names or as prefixes that end in `*`. The default is all queues.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub queues: Vec<Arc<str>>,
}

/// What a join command needs in addition to the token.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JoinTarget {
    /// SHA-256 of the certificate of the client port's CA, in hexadecimal.
    pub ca_sha256: String,
    /// The members' client addresses.
    pub servers: Vec<String>,
}

/// The ID and the keys of a new node.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeEnrollment {
    /// An ID that no other node gets.
    pub id: u64,
    /// The CAs with their keys, as the node stores them.
    pub keyring: String,
}

/// An enrolled node that is running.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JoiningNode {
    pub id: u64,
    /// The peer address, as HOST:PORT.
    pub peer: String,
    /// An unreachable member to replace. The default is the member that has the same peer address, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<u64>,
}

/// A node that has become a voter.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JoinedNode {
    pub id: u64,
    /// The member that this request replaced.
    pub replaced: Option<u64>,
    /// The members that do not respond.
    pub unreachable: Vec<u64>,
}

/// A worker that joins.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JoiningWorker {
    pub token: TokenDigest,
    /// The worker's host, which becomes the name of its token.
    pub host: String,
}

/// The successor of a joined worker's token.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TokenRenewal {
    pub token: TokenDigest,
    /// The version of the CA certificates that the worker has stored.
    pub ca_version: u64,
}

/// What a client needs in order to stay connected.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ClusterTrust {
    /// The CA certificates of the client port, in PEM format.
    pub ca: String,
    /// Increases with each step of a rotation.
    pub ca_version: u64,
    /// The members' client addresses.
    pub servers: Vec<String>,
    /// Whether the request's token belongs to a joined worker and is due for renewal.
    pub renew_token: bool,
    /// When a joined worker should ask again.
    pub check_after_ms: u64,
}

/// The files of `raftq certs init`, in PEM format.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CaAdoption {
    pub peer_certificate: String,
    pub peer_key: String,
    pub api_certificate: String,
    pub api_key: String,
    /// The lifetime of the nodes' certificates and of the joined workers' tokens.
    pub lifetime_s: u64,
}

/// How far a rotation goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub enum RotationGoal {
    Prepared,
    Finished,
}

/// A rotation of the CAs.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CaRotation {
    /// `prepared` creates new CAs and trusts them too. `finished` switches to those CAs and stops trusting the old ones.
    pub until: RotationGoal,
    /// Does not wait for joined workers that lack the new CA.
    #[serde(default)]
    pub force: bool,
}

/// The progress of a change to the CAs.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CaProgress {
    /// If false, repeat the request.
    pub done: bool,
    /// The members that do not respond or do not use the latest change yet.
    pub waiting_for_nodes: Vec<u64>,
    /// The token ID and the host of each running worker that lacks the new CA.
    pub waiting_for_workers: Vec<String>,
    /// The offline workers without which this request has continued. They must join again if they return.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub departed_workers: Vec<String>,
    /// The CA certificates of the client port, in PEM format.
    pub ca: String,
}

impl TokenDigest {
    pub fn into_seed(self, lifetime_ms: u64) -> Result<TokenSeed, Refusal> {
        let invalid = || Refusal::invalid("sha256", "expected the 64 hexadecimal digits of a SHA-256 digest");
        Ok(TokenSeed { id: self.id, digest: parse_digest(&self.sha256).ok_or_else(invalid)?, lifetime_ms })
    }
}

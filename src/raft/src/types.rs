//! openraft's type parameters (entries, responses and members) and the types derived from them.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use openraft::{RaftTypeConfig, raft::responder::Responder};
use raftq_common::sync::Mutex;
use raftq_types::{
    applied::CommandResponse,
    codec::{self, CodecError, Format},
    command::QueueEntry,
    feature_level::FeatureLevel,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::storage::{DiskId, Journal};

/// Configures openraft with this project's entry, response and member types.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeConfig;

impl RaftTypeConfig for TypeConfig {
    type D = Payload;
    type R = EntryResponses;
    type NodeId = u64;
    type Node = Member;
    type Term = u64;
    type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = ChangeMembers;
    type Payload = openraft::EntryPayload<Payload, Membership>;
    type Entry = openraft::Entry<LeaderId, Self::Payload>;
    type AsyncRuntime = openraft::impls::TokioRuntime;
    type Responder<T>
        = ProposalCallback<T>
    where
        T: Send + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// Passes the outcome of a proposal directly to the callers, on the thread that applied it. Each caller is woken once,
/// without an intermediate task. Dropping the callback without calling it closes the callers' channels, which signals
/// that the outcome is unknown.
pub struct ProposalCallback<T>(Box<dyn FnOnce(T) + Send>);

impl<T> ProposalCallback<T> {
    pub fn new(call: impl FnOnce(T) + Send + 'static) -> Self {
        Self(Box::new(call))
    }
}

impl<T: Send + 'static> Responder<TypeConfig, T> for ProposalCallback<T> {
    fn on_complete(self, result: T) {
        (self.0)(result);
    }
}

pub type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
pub type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
pub type LogEntry = openraft::type_config::alias::EntryOf<TypeConfig>;
pub type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
pub type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
pub type Membership = openraft::Membership<u64, Member>;
pub type ChangeMembers = openraft::impls::ChangeMembers<u64, Member>;

/// A member, as the replicated membership records it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The address for clients.
    pub api: String,
    /// The address for other nodes.
    pub peer: String,
    /// The disk that stores this member's votes and log. A node with the same ID but another disk is not this member.
    pub disk: DiskId,
}

/// The content of a log entry. The proposing node encodes it once, and the log, replication and the apply thread share
/// the bytes. A follower decodes them once, when it applies the entry.
#[derive(Clone)]
pub struct Payload(Arc<PayloadInner>);

struct PayloadInner {
    bytes: Bytes,
    /// Retained only until the entry is applied. The newest entries stay in memory for followers, which need only the
    /// bytes.
    decoded: Mutex<Option<EntryBody>>,
    is_placeholder: bool,
}

/// The content of a [`Payload`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryBody {
    /// Requests for the queue.
    Queue(QueueEntry),
    /// Every node records its state hash at this entry, for later comparison.
    HashMark,
    /// The members' state hashes at the entry `mark`.
    HashVerdict { mark: u64, hashes: Vec<(u64, u128)> },
    /// Activates this feature level, starting with the next entry.
    FeatureLevel(FeatureLevel),
    /// The version that all members run, or `None` if their versions differ.
    Version(Option<Box<str>>),
}

impl Payload {
    pub fn new(body: EntryBody) -> Self {
        let bytes = Bytes::from(codec::encode(Format::ENTRY, &body));
        Self(Arc::new(PayloadInner { bytes, decoded: Mutex::new(Some(body)), is_placeholder: false }))
    }

    /// Builds a queue entry from requests that their callers have already encoded.
    pub fn from_requests(entry: QueueEntry, requests: &[Vec<u8>]) -> Self {
        /// The index of the variant `Queue` in [`EntryBody`].
        const QUEUE: u32 = 0;
        let bytes = codec::encode_list(Format::ENTRY, &(QUEUE, entry.clocks, entry.leader_term), requests);
        Self(Arc::new(PayloadInner {
            bytes: Bytes::from(bytes),
            decoded: Mutex::new(Some(EntryBody::Queue(entry))),
            is_placeholder: false,
        }))
    }

    /// Returns a payload that stands in for a committed one, which must be read from the log before it is applied
    /// ([`crate::log::placeholder`]).
    pub fn placeholder() -> Self {
        Self(Arc::new(PayloadInner { bytes: Bytes::new(), decoded: Mutex::new(None), is_placeholder: true }))
    }

    pub fn is_placeholder(&self) -> bool {
        self.0.is_placeholder
    }

    /// Takes the decoded content. The apply thread calls this once. A second call has to decode the bytes again.
    ///
    /// # Errors
    /// Fails if the bytes were written by a newer version or are not a valid entry.
    pub fn take_body(&self) -> Result<EntryBody, CodecError> {
        let decoded = self.0.decoded.lock().take();
        decoded.map_or_else(|| codec::decode(Format::ENTRY, &self.0.bytes), Ok)
    }

    pub fn bytes(&self) -> &Bytes {
        &self.0.bytes
    }
}

impl PartialEq for Payload {
    fn eq(&self, other: &Self) -> bool {
        self.0.bytes == other.0.bytes
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Payload({} bytes)", self.0.bytes.len())
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.bytes.len())
    }
}

impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0.bytes)
    }
}

impl<'de> Deserialize<'de> for Payload {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = Bytes::deserialize(deserializer)?;
        Ok(Self(Arc::new(PayloadInner { bytes, decoded: Mutex::new(None), is_placeholder: false })))
    }
}

/// The result of applying an entry: one response per request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryResponses(pub Vec<CommandResponse>);

impl fmt::Display for EntryResponses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} answers", self.0.len())
    }
}

/// The approximate size of an entry in the log, in bytes.
pub fn entry_bytes(entry: &LogEntry) -> usize {
    const OVERHEAD: usize = 64;
    match &entry.payload {
        openraft::EntryPayload::Normal(payload) => payload.bytes().len() + OVERHEAD,
        openraft::EntryPayload::Blank | openraft::EntryPayload::Membership(_) => OVERHEAD,
    }
}

/// Like [`entry_bytes`], but rounded up to full disk blocks, because a write may contain only this entry.
pub fn entry_disk_bytes(entry: &LogEntry) -> u64 {
    (entry_bytes(entry) as u64).next_multiple_of(Journal::BLOCK_BYTES)
}

#[cfg(test)]
mod tests {
    use raftq_types::{
        command::{Command, CommandRequest, EntryClocks},
        ids::{ClusterMs, WallMs},
        job::LeaderTerm,
    };

    use super::*;

    fn entry() -> EntryBody {
        let requests =
            vec![CommandRequest { principal: Arc::from("ann"), key: None, command: Command::Tick { hold_wall: true } }];
        let clocks = EntryClocks { cluster: ClusterMs(300), wall: WallMs(1_700_000_000_000) };
        EntryBody::Queue(QueueEntry { clocks, leader_term: LeaderTerm { term: 7, node: 2, incarnation: 9 }, requests })
    }

    /// An entry as version 1 wrote it. If this test fails, logs on disk can no longer be read: give the new layout a
    /// new format byte.
    const STORED: &str = "0100fb2c01fd0068e5cf8b0100000702090103616e6e000001";

    #[test]
    fn legacy_body_decodes() {
        let hex: String = Payload::new(entry()).bytes().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, STORED);
        let bytes: Vec<u8> =
            (0..STORED.len()).step_by(2).map(|at| u8::from_str_radix(&STORED[at..at + 2], 16).unwrap()).collect();
        assert_eq!(codec::decode::<EntryBody>(Format::ENTRY, &bytes).unwrap(), entry());
    }

    #[test]
    fn payload_of_encoded_requests_is_the_encoded_body() {
        let EntryBody::Queue(entry) = entry() else { panic!("an entry is work") };
        let requests: Vec<Vec<u8>> = entry.requests.iter().map(codec::encode_part).collect();
        assert_eq!(Payload::from_requests(entry.clone(), &requests), Payload::new(EntryBody::Queue(entry)));
    }

    #[test]
    fn body_round_trips_through_log_record() {
        let record = LogEntry {
            log_id: LogId { leader_id: LeaderId { term: 7, node_id: 2 }, index: 5 },
            payload: openraft::EntryPayload::Normal(Payload::new(entry())),
        };
        let back: LogEntry = codec::decode(Format::LOG, &codec::encode(Format::LOG, &record)).unwrap();
        let openraft::EntryPayload::Normal(payload) = &back.payload else { panic!("{back:?}") };
        assert_eq!(payload.take_body().unwrap(), entry());
        assert_eq!(back.log_id, record.log_id);
    }
}

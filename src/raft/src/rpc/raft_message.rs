//! Raft's requests and responses as they are sent between nodes.
//!
//! The encoding has no field names, and nodes of different versions communicate during a rolling upgrade. openraft
//! changes its message types between versions, so raftq defines the wire format here and converts at the boundary.
//! Votes, log IDs and entries have the same encoding as in the log on disk.

use openraft::raft;
use serde::{Deserialize, Serialize};

use crate::types::{LogEntry, LogId, TypeConfig, Vote};

/// AppendEntries. A heartbeat has no entries.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AppendRequest {
    pub vote: Vote,
    pub prev_log_id: Option<LogId>,
    pub entries: Vec<LogEntry>,
    pub leader_commit: Option<LogId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendResponse {
    Success,
    /// The follower accepted the entries up to this one.
    PartialSuccess(Option<LogId>),
    /// The follower's log does not contain `prev_log_id`.
    Conflict,
    HigherVote(Vote),
}

/// RequestVote, also used for pre-votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteRequest {
    pub vote: Vote,
    pub last_log_id: Option<LogId>,
    /// The leader told the candidate to start this election, so voters ignore the leader's lease.
    pub is_transfer: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteResponse {
    pub vote: Vote,
    pub is_granted: bool,
    pub last_log_id: Option<LogId>,
}

/// Tells a voter to start an election once its log contains `last_log_id`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferRequest {
    pub from_leader: Vote,
    pub to: u64,
    pub last_log_id: Option<LogId>,
}

pub type TransferResponse = Result<(), TransferError>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum TransferError {
    #[error("the voter's vote changed from {expected} to {actual}")]
    VoteChanged { expected: Vote, actual: Vote },
    #[error("the voter has synced its log up to {actual:?} and needs {expected:?}")]
    LogNotFlushed { expected: Option<LogId>, actual: Option<LogId> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotResponse {
    pub vote: Vote,
}

impl AppendRequest {
    /// The entry up to which a successful response confirms the follower's log.
    pub fn last_log_id(&self) -> Option<LogId> {
        self.entries.last().map(|entry| entry.log_id).or(self.prev_log_id)
    }
}

impl From<raft::AppendEntriesRequest<TypeConfig>> for AppendRequest {
    fn from(request: raft::AppendEntriesRequest<TypeConfig>) -> Self {
        let raft::AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = request;
        Self { vote, prev_log_id, entries, leader_commit }
    }
}

impl From<AppendRequest> for raft::AppendEntriesRequest<TypeConfig> {
    fn from(AppendRequest { vote, prev_log_id, entries, leader_commit }: AppendRequest) -> Self {
        Self { vote, prev_log_id, entries, leader_commit }
    }
}

impl AppendResponse {
    /// Encodes openraft's result for a request that ends at `last`. The wire format has no room for a conflict's hint,
    /// so the leader finds the matching entry with a binary search.
    pub fn from_result(result: raft::AppendResult<TypeConfig>, last: Option<LogId>) -> Self {
        match result {
            Ok(matching) if matching == last => Self::Success,
            Ok(matching) => Self::PartialSuccess(matching),
            Err(raft::AppendError::Conflict { .. }) => Self::Conflict,
            Err(raft::AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// Decodes the response to a request whose entries follow `previous` and end at `last`.
    pub fn into_result(self, previous: Option<LogId>, last: Option<LogId>) -> raft::AppendResult<TypeConfig> {
        match self {
            Self::Success => Ok(last),
            Self::PartialSuccess(matching) => Ok(matching),
            Self::Conflict => {
                let log_id = previous.expect("a request that starts the log cannot conflict");
                Err(raft::AppendError::Conflict { log_id, hint: None })
            }
            Self::HigherVote(vote) => Err(raft::AppendError::HigherVote(vote)),
        }
    }
}

impl From<raft::VoteRequest<TypeConfig>> for VoteRequest {
    fn from(request: raft::VoteRequest<TypeConfig>) -> Self {
        let is_transfer = request.leadership_transfer_from.is_some();
        Self { vote: request.vote, last_log_id: request.last_log_id, is_transfer }
    }
}

impl VoteRequest {
    /// Converts the request for a voter whose current vote is `own_vote`.
    ///
    /// openraft ignores a leader's lease only if that leader authorized the transfer, but the wire format does not name
    /// the leader. The target of a transfer campaigns in the term after its leader's, which identifies the leader well
    /// enough to keep a delayed request from overriding the lease of a later term.
    pub fn for_voter(self, own_vote: Vote) -> raft::VoteRequest<TypeConfig> {
        let is_next_term = own_vote.leader_id.term + 1 == self.vote.leader_id.term;
        let leadership_transfer_from = (self.is_transfer && is_next_term).then_some(own_vote);
        raft::VoteRequest { vote: self.vote, last_log_id: self.last_log_id, leadership_transfer_from }
    }
}

impl From<raft::VoteResponse<TypeConfig>> for VoteResponse {
    fn from(response: raft::VoteResponse<TypeConfig>) -> Self {
        Self { vote: response.vote, is_granted: response.vote_granted, last_log_id: response.last_log_id }
    }
}

impl From<VoteResponse> for raft::VoteResponse<TypeConfig> {
    fn from(VoteResponse { vote, is_granted, last_log_id }: VoteResponse) -> Self {
        Self { vote, vote_granted: is_granted, last_log_id }
    }
}

impl From<raft::TransferLeaderRequest<TypeConfig>> for TransferRequest {
    fn from(request: raft::TransferLeaderRequest<TypeConfig>) -> Self {
        let last_log_id = request.last_log_id().copied();
        Self { from_leader: *request.from_leader(), to: *request.to_node_id(), last_log_id }
    }
}

impl From<TransferRequest> for raft::TransferLeaderRequest<TypeConfig> {
    fn from(TransferRequest { from_leader, to, last_log_id }: TransferRequest) -> Self {
        Self::new(from_leader, to, last_log_id)
    }
}

impl From<raft::TransferLeaderError<TypeConfig>> for TransferError {
    fn from(error: raft::TransferLeaderError<TypeConfig>) -> Self {
        match error {
            raft::TransferLeaderError::VoteChanged { expected, actual } => Self::VoteChanged { expected, actual },
            raft::TransferLeaderError::LogNotFlushed { expected, actual } => Self::LogNotFlushed { expected, actual },
        }
    }
}

impl From<TransferError> for raft::TransferLeaderError<TypeConfig> {
    fn from(error: TransferError) -> Self {
        match error {
            TransferError::VoteChanged { expected, actual } => Self::VoteChanged { expected, actual },
            TransferError::LogNotFlushed { expected, actual } => Self::LogNotFlushed { expected, actual },
        }
    }
}

impl From<raft::SnapshotResponse<TypeConfig>> for SnapshotResponse {
    fn from(response: raft::SnapshotResponse<TypeConfig>) -> Self {
        Self { vote: response.vote }
    }
}

impl From<SnapshotResponse> for raft::SnapshotResponse<TypeConfig> {
    fn from(SnapshotResponse { vote }: SnapshotResponse) -> Self {
        Self { vote }
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use raftq_types::codec::{self, Format};
    use serde::de::DeserializeOwned;

    use super::*;
    use crate::types::{EntryBody, LeaderId, Payload};

    fn log_id(index: u64) -> LogId {
        LogId { leader_id: LeaderId { term: 7, node_id: 2 }, index }
    }

    /// Checks that the message is encoded as the released versions encode it, also after decoding and after a
    /// conversion to openraft's type `R` and back.
    #[track_caller]
    fn assert_released<R, M>(message: M, released: &str)
    where
        M: Serialize + DeserializeOwned + From<R> + Into<R>,
    {
        assert_released_through(message, released, |decoded| M::from(Into::<R>::into(decoded)));
    }

    /// Like [`assert_released`], for a message whose conversion needs context.
    #[track_caller]
    fn assert_released_through<M: Serialize + DeserializeOwned>(message: M, released: &str, convert: impl Fn(M) -> M) {
        let bytes = codec::encode(Format::PEER, &message);
        assert_eq!(bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), released);
        let converted = convert(codec::decode(Format::PEER, &bytes).unwrap());
        assert_eq!(codec::encode(Format::PEER, &converted), bytes);
    }

    #[test]
    fn append_keeps_the_released_bytes() {
        let vote = Vote::new_committed(7, 2);
        let entries = vec![
            LogEntry { log_id: log_id(5), payload: EntryPayload::Blank },
            LogEntry { log_id: log_id(6), payload: EntryPayload::Normal(Payload::new(EntryBody::HashMark)) },
        ];
        let request = AppendRequest { vote, prev_log_id: Some(log_id(4)), entries, leader_commit: Some(log_id(3)) };
        assert_released::<raft::AppendEntriesRequest<TypeConfig>, _>(
            request,
            "010702010107020402070205000702060102010101070203",
        );

        let previous = Some(log_id(4));
        let last = Some(log_id(6));
        let convert =
            |response: AppendResponse| AppendResponse::from_result(response.into_result(previous, last), last);
        assert_released_through(AppendResponse::Success, "0100", convert);
        assert_released_through(AppendResponse::PartialSuccess(Some(log_id(5))), "010101070205", convert);
        assert_released_through(AppendResponse::Conflict, "0102", convert);
        assert_released_through(AppendResponse::HigherVote(vote), "0103070201", convert);
    }

    #[test]
    fn vote_keeps_the_released_bytes() {
        let vote = Vote::new(8, 3);
        let last_log_id = Some(log_id(6));

        let request = VoteRequest { vote, last_log_id, is_transfer: true };
        let convert = |request: VoteRequest| request.for_voter(Vote::new_committed(7, 2)).into();
        assert_released_through(request, "010803000107020601", convert);
        assert_released_through(VoteRequest { is_transfer: false, ..request }, "010803000107020600", convert);

        let response = VoteResponse { vote, is_granted: true, last_log_id };
        assert_released::<raft::VoteResponse<TypeConfig>, _>(response, "010803000101070206");
    }

    #[test]
    fn transfer_overrides_only_the_lease_of_the_previous_term() {
        let request = VoteRequest { vote: Vote::new(8, 3), last_log_id: Some(log_id(6)), is_transfer: true };
        let authorizing = Vote::new_committed(7, 2);
        let later = Vote::new_committed(8, 1);
        assert_eq!(request.for_voter(authorizing).leadership_transfer_from, Some(authorizing));
        assert_eq!(request.for_voter(later).leadership_transfer_from, None);
    }

    #[test]
    fn transfer_and_snapshot_keep_the_released_bytes() {
        type Error = raft::TransferLeaderError<TypeConfig>;
        let vote = Vote::new_committed(7, 2);

        let request = TransferRequest { from_leader: vote, to: 3, last_log_id: Some(log_id(6)) };
        assert_released::<raft::TransferLeaderRequest<TypeConfig>, _>(request, "010702010301070206");

        let changed = TransferError::VoteChanged { expected: vote, actual: Vote::new(8, 3) };
        assert_released::<Error, _>(changed, "0100070201080300");
        let behind = TransferError::LogNotFlushed { expected: Some(log_id(6)), actual: None };
        assert_released::<Error, _>(behind, "01010107020600");

        assert_released::<raft::SnapshotResponse<TypeConfig>, _>(SnapshotResponse { vote }, "01070201");
    }
}

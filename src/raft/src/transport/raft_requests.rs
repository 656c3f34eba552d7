//! Handles the Raft requests of other nodes: appends, votes and leadership transfers. This code runs on the consensus
//! thread.

use std::{net::IpAddr, sync::atomic::Ordering};

use crate::{
    node_core::NodeCore,
    rpc::{
        message::PeerRejection,
        raft_message::{AppendRequest, AppendResponse, TransferRequest, TransferResponse, VoteRequest, VoteResponse},
    },
    transport::reply::failure_rejection,
};

impl NodeCore {
    /// Passes an append or a heartbeat to openraft.
    ///
    /// The response waits only until the request's own last entry is synced. A heartbeat refers to an entry that this
    /// node has already acknowledged, so a slow sync of later entries does not cost the leader its lease.
    pub(super) async fn handle_append(
        &self,
        request: AppendRequest,
        from: IpAddr,
    ) -> Result<AppendResponse, PeerRejection> {
        let last = request.last_log_id();
        let result = self.raft.append_entries(request.into()).await.map_err(failure_rejection)?;
        let response = AppendResponse::from_result(result, last);

        // A conflict also comes from a live leader. Only a higher vote shows that the sender has been deposed.
        if !matches!(response, AppendResponse::HigherVote(_)) {
            self.record_leader_contact(from);
        }
        Ok(response)
    }

    pub(super) async fn handle_vote(&self, from: u64, request: VoteRequest) -> Result<VoteResponse, PeerRejection> {
        self.admit_candidate(from, &request)?;
        let own_vote = self.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(failure_rejection)?;
        Ok(self.raft.vote(request.for_voter(own_vote)).await.map_err(failure_rejection)?.into())
    }

    pub(super) async fn handle_pre_vote(&self, from: u64, request: VoteRequest) -> Result<VoteResponse, PeerRejection> {
        self.admit_candidate(from, &request)?;

        // The target of a transfer skips the pre-vote.
        let request = openraft::raft::VoteRequest::new(request.vote, request.last_log_id);
        let response = self.raft.pre_vote(request).await.map_err(failure_rejection)?;

        // Fast failover reads this time, so that this node does not compete with a candidate that it supports.
        if response.vote_granted {
            self.pre_vote_granted_ms.store(self.options.clock.monotonic_ms(), Ordering::Relaxed);
        }
        Ok(response.into())
    }

    pub(super) async fn handle_transfer(&self, request: TransferRequest) -> Result<TransferResponse, PeerRejection> {
        let outcome = self.raft.handle_transfer_leader(request.into()).await.map_err(failure_rejection)?;
        Ok(outcome.map_err(Into::into))
    }

    /// Rejects a candidate that missed its own removal, and that would otherwise request votes forever.
    ///
    /// Only the candidate's log can prove the removal. An unknown node may have been added while this node was down,
    /// and a majority can depend on this vote (Raft dissertation, 4.1). Such a node has entries after the membership
    /// known here.
    fn admit_candidate(&self, from: u64, request: &VoteRequest) -> Result<(), PeerRejection> {
        let membership = self.metrics().committed_membership_config;
        let is_formed = membership.membership().nodes().next().is_some();
        let is_member = membership.membership().get_node(&from).is_some();
        let may_be_new = request.last_log_id >= *membership.log_id();
        if !is_formed || is_member || may_be_new {
            return Ok(());
        }

        Err(PeerRejection::NotMember { membership: membership.log_id().map(|id| id.index) })
    }
}

//! Decodes peer requests and encodes their responses.

use bytes::Bytes;
use raftq_types::codec::{self, Format};
use serde::{Serialize, de::DeserializeOwned};

use crate::rpc::message::PeerRefusal;

/// Decodes a request, runs its handler and encodes the response.
pub(super) async fn respond<Q, A, F>(request: &[u8], handler: impl FnOnce(Q) -> F) -> Bytes
where
    Q: DeserializeOwned,
    A: Serialize,
    F: Future<Output = Result<A, PeerRefusal>>,
{
    let handling = codec::decode(Format::PEER, request).map(handler).map_err(undecodable);
    encoded(&match handling {
        Ok(handling) => handling.await,
        Err(refusal) => Err(refusal),
    })
}

pub(super) fn encoded<A: Serialize>(outcome: &Result<A, PeerRefusal>) -> Bytes {
    codec::encode(Format::PEER, outcome).into()
}

pub(super) fn failed(error: impl std::fmt::Display) -> PeerRefusal {
    PeerRefusal::Failed(error.to_string())
}

pub(super) fn undecodable(error: impl std::fmt::Display) -> PeerRefusal {
    failed(format!("the question does not decode: {error}"))
}

//! Decodes peer requests and encodes their responses.

use bytes::Bytes;
use raftq_types::codec::{self, Format};
use serde::{Serialize, de::DeserializeOwned};

use crate::rpc::message::PeerRejection;

/// Decodes a request, runs its handler and encodes the response.
pub(super) async fn respond<Q, A, F>(request: &[u8], handler: impl FnOnce(Q) -> F) -> Bytes
where
    Q: DeserializeOwned,
    A: Serialize,
    F: Future<Output = Result<A, PeerRejection>>,
{
    let handling = codec::decode(Format::PEER, request).map(handler).map_err(decode_rejection);
    encode_response(&match handling {
        Ok(handling) => handling.await,
        Err(refusal) => Err(refusal),
    })
}

pub(super) fn encode_response<A: Serialize>(outcome: &Result<A, PeerRejection>) -> Bytes {
    codec::encode(Format::PEER, outcome).into()
}

pub(super) fn failure_rejection(error: impl std::fmt::Display) -> PeerRejection {
    PeerRejection::Failed(error.to_string())
}

pub(super) fn decode_rejection(error: impl std::fmt::Display) -> PeerRejection {
    failure_rejection(format!("cannot decode the request: {error}"))
}

//! The follower's side of replication. It reads further requests while earlier ones wait for the disk, so that one sync
//! covers them all, and responds in the order of the requests.

use std::{io, net::IpAddr};

use bytes::{Bytes, BytesMut};
use futures::{StreamExt, stream::FuturesOrdered};
use raftq_common::tls::PortConfigWatch;
use tokio::task::unconstrained;

#[cfg(test)]
use crate::transport::drop_injection::{self, DropKind};
use crate::{
    node_core::NodeCore,
    rpc::{
        message::{PeerRejection, RpcHeader, RpcKind},
        pipeline::PipelinedConnection,
    },
    transport::{
        append_stream::WINDOW_REQUESTS,
        reply::{encode_response, failure_rejection, respond},
        server::REQUEST_BYTES_MAX,
    },
};

/// Serves a connection until the leader closes it, or until this node's TLS settings change.
pub(super) async fn serve(
    mut connection: PipelinedConnection,
    from: IpAddr,
    core: &NodeCore,
    mut tls_changes: PortConfigWatch,
) -> io::Result<()> {
    let mut request = PartialRequest::default();
    let mut responses = FuturesOrdered::new();
    #[cfg(test)]
    let mut last_head = Bytes::new();

    loop {
        tokio::select! {
            // This branch also starts each request before the next one is read, so openraft gets them in order.
            biased;
            Some(response) = responses.next() => {
                #[cfg(test)]
                if drop_injection::drop_stream(&last_head, core, DropKind::Response, &mut connection).await {
                    return Ok(());
                }
                connection.queue_frame(response);
            }
            _ = tls_changes.changed() => if !core.options.tls.peer.is_current(&connection.peer) {
                return connection.flush().await;
            },
            frame = connection.next_frame(), if responses.len() <= WINDOW_REQUESTS => {
                let Some(frame) = frame? else { return Ok(()) };
                let Some(CompleteRequest { head, body }) = request.add(frame)? else { continue };
                #[cfg(test)]
                {
                    last_head = head.clone();
                    if drop_injection::drop_stream(&head, core, DropKind::Request, &mut connection).await {
                        return Ok(());
                    }
                }

                let head_check = core.check_head(&head, &connection.peer);
                // If tokio's budget suspended a request, a later one could overtake it.
                responses.push_back(unconstrained(handle_request(core, head_check, body, from)));
            }
        }
    }
}

async fn handle_request(core: &NodeCore, head: Result<RpcHeader, PeerRejection>, body: Bytes, from: IpAddr) -> Bytes {
    match head.map(|head| head.topic) {
        Ok(RpcKind::Append) => respond(&body, |append| core.handle_append(append, from)).await,
        // The leader repeats this request if it gave up before the first response.
        Ok(RpcKind::Pipeline) => encode_response(&Ok(())),
        Ok(_) => encode_response::<()>(&Err(failure_rejection("this connection is for replication"))),
        Err(rejection) => encode_response::<()>(&Err(rejection)),
    }
}

struct CompleteRequest {
    head: Bytes,
    body: Bytes,
}

/// The frames of the request that is arriving.
#[derive(Default)]
struct PartialRequest {
    head: Option<Bytes>,
    body: Bytes,
}

impl PartialRequest {
    /// Returns the request once it is complete: a head, the frames of the body, and then an empty frame.
    fn add(&mut self, frame: Bytes) -> io::Result<Option<CompleteRequest>> {
        if self.head.is_none() {
            self.head = Some(frame);
        } else if frame.is_empty() {
            return Ok(self.head.take().map(|head| CompleteRequest { head, body: std::mem::take(&mut self.body) }));
        } else if self.body.is_empty() {
            // Most bodies are a single frame, which needs no copy.
            self.body = frame;
        } else if self.body.len() + frame.len() > REQUEST_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the request is too large"));
        } else {
            let mut body = BytesMut::from(std::mem::take(&mut self.body));
            body.extend_from_slice(&frame);
            self.body = body.freeze();
        }
        Ok(None)
    }
}

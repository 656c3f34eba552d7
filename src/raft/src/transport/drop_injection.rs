//! Test support for dropping requests and responses between nodes.

use std::{collections::BTreeSet, time::Duration};

use raftq_common::sync::Mutex;
use raftq_types::codec::{self, Format};
use tokio::time::timeout;

use crate::{
    node_core::NodeCore,
    rpc::{framing::FramedConnection, message::RpcHeader, pipeline::PipelinedConnection},
    storage::DiskId,
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DropKind {
    /// A request that a node would receive.
    Request,
    /// A response that a node sends.
    Response,
}

/// Keyed by the receiver's disk ID and the sender's node ID.
static DROP_RULES: Mutex<BTreeSet<(DiskId, u64, DropKind)>> = Mutex::new(BTreeSet::new());

/// Sets which messages are dropped, per sender, for requests to the node with this disk.
pub fn set_drop_rules(receiver: DiskId, losses: impl IntoIterator<Item = (u64, DropKind)>) {
    let mut lost = DROP_RULES.lock();
    lost.retain(|(disk, ..)| *disk != receiver);
    lost.extend(losses.into_iter().map(|(sender, kind)| (receiver, sender, kind)));
}

pub fn should_drop(head: &[u8], core: &NodeCore, kind: DropKind) -> bool {
    let head: Result<RpcHeader, _> = codec::decode(Format::PEER, head);
    head.is_ok_and(|head| DROP_RULES.lock().contains(&(core.identity().disk, head.envelope.from, kind)))
}

/// Waits until the sender gives up or the link is restored. At that point, real TCP would deliver the buffered data or
/// close the connection. It would never leave a sender waiting for the minutes that a snapshot response can take.
pub async fn stay_silent(connection: &FramedConnection, head: &[u8], core: &NodeCore, kind: DropKind) {
    while should_drop(head, core, kind) && timeout(POLL_INTERVAL, connection.wait_for_hangup()).await.is_err() {}
}

/// Like [`stay_silent`], for a pipelined connection. Returns whether a message was dropped, which ends the connection.
pub async fn drop_stream(head: &[u8], core: &NodeCore, kind: DropKind, connection: &mut PipelinedConnection) -> bool {
    let is_dropped = should_drop(head, core, kind);
    while is_dropped && should_drop(head, core, kind) {
        if let Ok(Ok(None) | Err(_)) = timeout(POLL_INTERVAL, connection.next_frame()).await {
            break;
        }
    }
    is_dropped
}

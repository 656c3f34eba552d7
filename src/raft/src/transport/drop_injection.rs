//! Test support for dropping requests and responses between nodes.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use raftq_types::codec::{self, Format};
use tokio::time::timeout;

use crate::{
    node_core::NodeCore,
    rpc::{framing::Wire, message::Head},
    storage::DiskId,
};

const LOOK: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lost {
    /// A request that a node would receive.
    Request,
    /// A response that a node sends.
    Answer,
}

/// Keyed by the receiver's disk ID and the sender's node ID.
static LOST: Mutex<BTreeSet<(DiskId, u64, Lost)>> = Mutex::new(BTreeSet::new());

fn lost() -> MutexGuard<'static, BTreeSet<(DiskId, u64, Lost)>> {
    LOST.lock().expect("no holder of this lock panics")
}

/// Sets which messages are dropped, per sender, for requests to the node with this disk.
pub fn lose(receiver: DiskId, losses: impl IntoIterator<Item = (u64, Lost)>) {
    let mut lost = lost();
    lost.retain(|(disk, ..)| *disk != receiver);
    lost.extend(losses.into_iter().map(|(sender, what)| (receiver, sender, what)));
}

pub fn is_lost(head: &[u8], core: &NodeCore, what: Lost) -> bool {
    let head: Result<Head, _> = codec::decode(Format::PEER, head);
    head.is_ok_and(|head| lost().contains(&(core.identity().disk, head.envelope.from, what)))
}

/// Waits until the sender gives up or the link is restored. At that point, real TCP would deliver the buffered data or
/// close the connection. It would never leave a sender waiting for the minutes that a snapshot response can take.
pub async fn stay_silent(wire: &Wire, head: &[u8], core: &NodeCore, what: Lost) {
    while is_lost(head, core, what) && timeout(LOOK, wire.hung_up()).await.is_err() {}
}

//! For tests: requests between nodes, and the answers to them, that get lost on their way.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use tokio::time::timeout;

use crate::{
    codec::{self, Format},
    raft::{
        core::NodeCore,
        peer::{message::Head, wire::Wire},
    },
    storage::DiskId,
};

const LOOK: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lost {
    /// A request that a node would receive.
    Request,
    /// An answer that a node gives.
    Answer,
}

/// By the disk of the node that receives the requests, and by the node that sends them.
static LOST: Mutex<BTreeSet<(DiskId, u64, Lost)>> = Mutex::new(BTreeSet::new());

fn lost() -> MutexGuard<'static, BTreeSet<(DiskId, u64, Lost)>> {
    LOST.lock().expect("no holder of this lock panics")
}

/// Says what gets lost from now on of the requests that the node with this disk receives, by their senders.
pub fn lose(receiver: DiskId, losses: impl IntoIterator<Item = (u64, Lost)>) {
    let mut lost = lost();
    lost.retain(|(disk, ..)| *disk != receiver);
    lost.extend(losses.into_iter().map(|(sender, what)| (receiver, sender, what)));
}

pub fn is_lost(head: &[u8], core: &NodeCore, what: Lost) -> bool {
    let head: Result<Head, _> = codec::decode(Format::PEER, head);
    head.is_ok_and(|head| lost().contains(&(core.identity().disk, head.envelope.from, what)))
}

/// Returns when the sender has given up, or when the link is mended: TCP then delivers what it has, or ends the
/// connection. It never keeps a sender waiting for the minutes that the answer to a snapshot may take.
pub async fn stay_silent(wire: &Wire, head: &[u8], core: &NodeCore, what: Lost) {
    while is_lost(head, core, what) && timeout(LOOK, wire.hung_up()).await.is_err() {}
}

//! Linearizable reads on any node.
//!
//! A linearizable read sees everything that was acknowledged before it began. The leader confirms its leadership with a
//! round of heartbeats and returns its commit index (ReadIndex). The reading node waits until it has applied that
//! index. Lease-based reads would save the round trip, but they would trust clocks and delay failover.
//!
//! Only one request to the leader is in flight at a time. Reads that start during that request share the next request,
//! because a response covers only reads that began before its request was sent.

use std::{sync::Arc, time::Duration};

use openraft::{ReadPolicy, errors::RaftError};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout_at},
};

use crate::{
    node_core::NodeCore,
    rpc::message::{PeerRejection, ReadIndexRequest, RpcKind},
    status::KnownLeader,
};

const WAITING_MAX: usize = 16_384;
const BATCH_READS_MAX: usize = 4_096;
/// The delay before a failed request is retried. It is short because elections finish quickly.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The leader responds within one round of heartbeats, or not at all.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// The read sees everything that was acknowledged before it began.
    Linearizable,
    /// The read sees the state that this node has applied, and reports its index.
    Local,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No node could confirm its leadership before the deadline.
    #[error("no leader was found before the deadline")]
    NoLeader,
    /// The deadline passed while this node was waiting for a response. A leader may exist.
    #[error("no leader responded before the deadline")]
    NoResponse,
    /// The leader confirmed the index, but this node did not apply it before the deadline.
    #[error("index {wanted} was not applied here before the deadline; this node is at {applied}")]
    Behind { wanted: u64, applied: u64 },
    #[error("too many reads are pending")]
    Busy,
    #[error("the node is stopping")]
    Stopped,
}

type ReadIndexResponder = oneshot::Sender<Result<u64, ReadError>>;

#[derive(Clone)]
pub struct ReadIndexClient(mpsc::Sender<ReadIndexResponder>);

/// The task that requests the read index on behalf of all reads.
pub struct ReadIndexTask {
    core: Arc<NodeCore>,
    waiting_reads: mpsc::Receiver<ReadIndexResponder>,
}

pub fn channel(core: Arc<NodeCore>) -> (ReadIndexClient, ReadIndexTask) {
    let (sender, waiting_reads) = mpsc::channel(WAITING_MAX);
    (ReadIndexClient(sender), ReadIndexTask { core, waiting_reads })
}

impl ReadIndexClient {
    /// The index that a read beginning now must wait for.
    pub async fn get(&self, deadline: Instant) -> Result<u64, ReadError> {
        let mut timeout_error = ReadError::NoResponse;
        loop {
            let (responder, response) = oneshot::channel();
            self.0.try_send(responder).map_err(|error| match error {
                mpsc::error::TrySendError::Full(_) => ReadError::Busy,
                mpsc::error::TrySendError::Closed(_) => ReadError::Stopped,
            })?;

            let Ok(received) = timeout_at(deadline, response).await else { return Err(timeout_error) };
            let outcome = received.unwrap_or(Err(ReadError::NoLeader));
            if outcome.is_ok() || Instant::now() + RETRY_DELAY >= deadline {
                return outcome;
            }

            // An election may be in progress. If a retry times out, the missing leader is the more useful explanation.
            timeout_error = ReadError::NoLeader;
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

impl ReadIndexTask {
    /// Runs until every [`ReadIndexClient`] is dropped.
    pub async fn run(self) {
        answer_in_batches(self.waiting_reads, || self.core.fetch_read_index()).await;
    }
}

impl NodeCore {
    async fn fetch_read_index(&self) -> Result<u64, ReadError> {
        let leader = self.leader().ok_or(ReadError::NoLeader)?;
        let response = if leader.id == self.options.id {
            self.local_read_index().await.map_err(|error| error.to_string())
        } else {
            self.fetch_read_index_from(&leader).await
        };

        response.map_err(|error| {
            tracing::debug!(leader = leader.id, %error, "read index not confirmed");
            ReadError::NoLeader
        })
    }

    async fn fetch_read_index_from(&self, leader: &KnownLeader) -> Result<u64, String> {
        let call =
            self.call_member((leader.id, &leader.member), RpcKind::ReadIndex, &ReadIndexRequest, REQUEST_TIMEOUT);
        call.await.map_err(|error| error.to_string())
    }

    /// Confirms that this node is the leader, and returns the index that a linearizable read must wait for.
    pub(crate) async fn local_read_index(&self) -> Result<u64, PeerRejection> {
        match self.raft.get_read_log_id(ReadPolicy::ReadIndex).await {
            Ok((read, _)) => Ok(read.index()),
            Err(RaftError::APIError(error)) => {
                tracing::debug!(%error, "cannot confirm leadership");
                Err(PeerRejection::NotLeader { leader: self.leader().map(|leader| leader.id) })
            }
            Err(error) => Err(PeerRejection::Failed(error.to_string())),
        }
    }

    /// Waits until `index` is applied here.
    pub(crate) async fn wait_until_applied(&self, index: u64, deadline: Instant) -> Result<(), ReadError> {
        let mut applied = self.replica.watch_index();
        let waiting = applied.wait_for(|&applied| applied >= index);
        match timeout_at(deadline, waiting).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ReadError::Stopped),
            Err(_) => Err(ReadError::Behind { wanted: index, applied: *self.replica.watch_index().borrow() }),
        }
    }
}

async fn answer_in_batches<Fetch>(mut waiting_reads: mpsc::Receiver<ReadIndexResponder>, fetch: impl Fn() -> Fetch)
where
    Fetch: Future<Output = Result<u64, ReadError>>,
{
    let mut batch = Vec::with_capacity(BATCH_READS_MAX);
    while waiting_reads.recv_many(&mut batch, BATCH_READS_MAX).await > 0 {
        batch.retain(|responder| !responder.is_closed());
        if batch.is_empty() {
            continue;
        }

        // The batch is closed before the request is sent. A read that joined later could miss a write that was
        // acknowledged in between.
        let response = fetch().await;
        for responder in batch.drain(..) {
            drop(responder.send(response.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, pin::pin};

    use futures::poll;
    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn get_during_a_delayed_response_sees_the_write_in_between() {
        let commit_index = Cell::new(1);
        let responses = Semaphore::new(0);
        let (sender, waiting_reads) = mpsc::channel(WAITING_MAX);
        let client = ReadIndexClient(sender);
        let deadline = Instant::now() + Duration::from_secs(60);
        let mut task = pin!(answer_in_batches(waiting_reads, || async {
            let index = commit_index.get();
            responses.acquire().await.expect("stays open").forget();
            Ok(index)
        }));

        // The leader has answered the first read, but its response is still on the way when a write commits.
        let mut first = pin!(client.get(deadline));
        assert!(poll!(&mut first).is_pending());
        assert!(poll!(&mut task).is_pending());
        commit_index.set(2);

        let mut second = pin!(client.get(deadline));
        assert!(poll!(&mut second).is_pending());
        assert!(poll!(&mut task).is_pending());
        responses.add_permits(2);
        assert!(poll!(&mut task).is_pending());

        assert_eq!(first.await, Ok(1));
        assert_eq!(second.await, Ok(2));
    }
}

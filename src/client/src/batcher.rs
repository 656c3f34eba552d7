//! Merges concurrent calls to one route into batches, without a timer.
//!
//! A free sender lets the other ready tasks run until they add no more calls, and then sends all queued calls. Calls
//! that arrive while all senders are busy wait for the next free sender. Batches therefore grow with the load, and a
//! lone call is not delayed.
//! A sender is a separate task, so a caller that gives up does not affect the rest of its batch.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use raftq_common::sync::Mutex;
use raftq_types::error_code::ErrorCode;
use tokio::{sync::oneshot, time::Instant};

use crate::{Client, ClientError, error::unexpected_response};

/// The cluster pipelines writes, so a call need not wait for earlier batches to commit. Batches can overtake each
/// other, so a caller that needs an order waits for each result before its next call.
const SENDERS_MAX: usize = 8;
/// Bounds the delay of a call while other calls keep arriving.
const YIELDS_MAX: usize = 8;
const ITEMS_MAX: usize = 1000;
/// 8 MiB, minus an allowance for the separators and the other fields of the request.
const BYTES_MAX: usize = (8 << 20) - (512 << 10);
/// How long a caller waits past its deadline for the batch's error, which reports whether the write may be applied.
const DEADLINE_TOLERANCE: Duration = Duration::from_millis(100);

/// A route that accepts a list of items and responds with one result for each item.
pub(crate) trait BatchRoute: Clone + Send + Sync + 'static {
    /// What an item hands to the request besides its JSON.
    type Attachment: Send + 'static;
    type Reply: Send + 'static;

    fn client(&self) -> &Client;

    fn batcher(&self) -> &Batcher<Self::Attachment, Self::Reply>;

    fn send(
        &self,
        request: BatchRequest<Self::Attachment>,
    ) -> impl Future<Output = Result<Vec<Result<Self::Reply, ClientError>>, ClientError>> + Send;
}

pub(crate) struct BatchRequest<A> {
    pub items: Vec<Bytes>,
    pub attachments: Vec<A>,
    pub key: Arc<str>,
    pub deadline: Instant,
}

pub(crate) struct Batcher<A, R> {
    queue: Mutex<Queue<A, R>>,
}

struct Queue<A, R> {
    entries: VecDeque<Entry<A, R>>,
    senders: usize,
}

struct Entry<A, R> {
    item: Bytes,
    attachment: Option<A>,
    deadline: Instant,
    /// The item was part of a rejected request. Such entries are at the front of the queue.
    is_isolated: bool,
    stage: Arc<Mutex<Stage>>,
    reply: oneshot::Sender<Result<R, ClientError>>,
}

#[derive(Clone)]
enum Stage {
    Queued,
    Sent {
        key: Arc<str>,
        deadline: Instant,
    },
    /// The caller was told that nothing was sent.
    Withdrawn,
}

/// Occupies a sender slot until the queue is empty or the sender's runtime shuts down.
struct Sender<B: BatchRoute> {
    route: B,
    is_counted: bool,
}

impl<A, R> Default for Batcher<A, R> {
    fn default() -> Self {
        Self { queue: Mutex::new(Queue { entries: VecDeque::new(), senders: 0 }) }
    }
}

/// Sends `item` in the next batch, and returns the item's own result.
pub(crate) async fn send<B: BatchRoute>(
    route: &B,
    item: Bytes,
    attachment: Option<B::Attachment>,
    deadline: Instant,
) -> Result<B::Reply, ClientError> {
    let (reply, mut result) = oneshot::channel();
    let stage = Arc::new(Mutex::new(Stage::Queued));
    enqueue(route, Entry { item, attachment, deadline, is_isolated: false, stage: Arc::clone(&stage), reply });

    match tokio::time::timeout_at(deadline, &mut result).await {
        Ok(Ok(result)) => result,
        Ok(Err(_)) => Err(abandon(route, &stage, "the runtime that sent the batch has shut down")),
        Err(_) => {
            let ends_soon =
                matches!(*stage.lock(), Stage::Sent { deadline: end, .. } if end <= deadline + DEADLINE_TOLERANCE);
            if ends_soon && let Ok(result) = result.await {
                return result;
            }
            Err(abandon(route, &stage, "the deadline expired while a batch was in flight"))
        }
    }
}

/// Returns `{"NAME":[ITEM,...]`, so that the caller can append more fields and the closing brace.
pub(crate) fn begin_object(name: &str, items: &[Bytes]) -> Vec<u8> {
    let mut body = format!("{{\"{name}\":[").into_bytes();
    body.reserve(items.iter().map(|item| item.len() + 1).sum::<usize>() + 1);
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            body.push(b',');
        }
        body.extend_from_slice(item);
    }
    body.push(b']');
    body
}

fn enqueue<B: BatchRoute>(route: &B, entry: Entry<B::Attachment, B::Reply>) {
    let mut queue = route.batcher().queue.lock();
    if entry.is_isolated {
        queue.entries.push_front(entry);
    } else {
        queue.entries.push_back(entry);
    }
    if queue.senders < SENDERS_MAX {
        queue.senders += 1;
        drop(queue);
        tokio::spawn(Sender { route: route.clone(), is_counted: true }.run());
    }
}

fn abandon(route: &impl BatchRoute, stage: &Mutex<Stage>, cause: &str) -> ClientError {
    let previous = std::mem::replace(&mut *stage.lock(), Stage::Withdrawn);
    match previous {
        Stage::Sent { key, .. } => ClientError::OutcomeUnknown { key: key.to_string(), cause: cause.to_owned() },
        Stage::Queued | Stage::Withdrawn => {
            ClientError::Timeout { servers: route.client().servers(), cause: format!("nothing was sent: {cause}") }
        }
    }
}

impl<B: BatchRoute> Sender<B> {
    async fn run(mut self) {
        while let Some(batch) = self.gather_batch().await {
            // The request's future is large, and most of the senders that a burst starts never need one.
            for entry in Box::pin(self.send_batch(batch)).await.into_iter().rev() {
                enqueue(&self.route, Entry { is_isolated: true, ..entry });
            }
        }
    }

    async fn gather_batch(&mut self) -> Option<Vec<Entry<B::Attachment, B::Reply>>> {
        // One log entry wakes many callers. If the first of them occupied all senders, the others would miss the next
        // entry, for which the leader is waiting.
        let mut queued = self.queued_calls();
        for _ in 0..YIELDS_MAX {
            tokio::task::yield_now().await;
            let before = std::mem::replace(&mut queued, self.queued_calls());
            if queued <= before {
                break;
            }
        }
        self.next_batch()
    }

    fn queued_calls(&self) -> usize {
        self.route.batcher().queue.lock().entries.len()
    }

    fn next_batch(&mut self) -> Option<Vec<Entry<B::Attachment, B::Reply>>> {
        let mut queue = self.route.batcher().queue.lock();
        if queue.entries.is_empty() {
            // Retiring under the same lock ensures that the next call starts a new sender.
            queue.senders -= 1;
            self.is_counted = false;
            return None;
        }
        let mut bytes = 0;
        let fitting = queue.entries.iter().take(ITEMS_MAX).take_while(|entry| {
            bytes += entry.item.len();
            bytes <= BYTES_MAX && !entry.is_isolated
        });
        let count = fitting.count().max(1);
        Some(queue.entries.drain(..count).collect())
    }

    /// Sends one request and delivers its results. If the cluster rejects a merged request as a whole, one item can be
    /// at fault, so the entries are returned to be sent alone.
    async fn send_batch(&self, mut batch: Vec<Entry<B::Attachment, B::Reply>>) -> Vec<Entry<B::Attachment, B::Reply>> {
        let Some(deadline) = batch.iter().map(|entry| entry.deadline).max() else { return Vec::new() };
        let key = self.route.client().shared.keys.acquire();
        let sent = Stage::Sent { key: key.text(), deadline };
        batch.retain(|entry| entry.advance_to(&sent));
        if batch.is_empty() {
            return batch;
        }

        let items = batch.iter().map(|entry| entry.item.clone()).collect();
        let attachments = batch.iter_mut().filter_map(|entry| entry.attachment.take()).collect();
        let results = match self.route.send(BatchRequest { items, attachments, key: key.text(), deadline }).await {
            Ok(results) if results.len() == batch.len() => results,
            Ok(results) => {
                let error = unexpected_response(format!("{} results for {} items", results.len(), batch.len()));
                batch.iter().map(|_| Err(error.clone())).collect()
            }
            // One item, or the combined size, can cause the rejection of the whole request.
            Err(error)
                if batch.len() > 1 && matches!(error.known_code(), Some(ErrorCode::Invalid | ErrorCode::TooLarge)) =>
            {
                batch.retain(|entry| entry.advance_to(&Stage::Queued));
                return batch;
            }
            Err(error) => batch.iter().map(|_| Err(error.clone())).collect(),
        };

        for (entry, result) in batch.into_iter().zip(results) {
            // The caller might have stopped waiting.
            let _ = entry.reply.send(result);
        }
        Vec::new()
    }
}

impl<B: BatchRoute> Drop for Sender<B> {
    fn drop(&mut self) {
        if self.is_counted {
            self.route.batcher().queue.lock().senders -= 1;
        }
    }
}

impl<A, R> Entry<A, R> {
    /// Returns `false` if the caller no longer wants the item to be sent.
    fn advance_to(&self, next: &Stage) -> bool {
        let mut stage = self.stage.lock();
        let is_wanted = !matches!(*stage, Stage::Withdrawn) && !self.reply.is_closed();
        if is_wanted {
            *stage = next.clone();
        }
        is_wanted
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use futures::future::join_all;
    use raftq_api::ErrorBody;

    use super::*;
    use crate::testing::TestCluster;

    /// Rejects merged requests, and echoes single items.
    struct SingleItemRoute {
        client: Client,
        batcher: Batcher<(), Bytes>,
        in_flight: AtomicUsize,
        peak: AtomicUsize,
    }

    impl BatchRoute for Arc<SingleItemRoute> {
        type Attachment = ();
        type Reply = Bytes;

        fn client(&self) -> &Client {
            &self.client
        }

        fn batcher(&self) -> &Batcher<(), Bytes> {
            &self.batcher
        }

        async fn send(&self, request: BatchRequest<()>) -> Result<Vec<Result<Bytes, ClientError>>, ClientError> {
            self.peak.fetch_max(self.in_flight.fetch_add(1, Relaxed) + 1, Relaxed);
            tokio::task::yield_now().await;
            self.in_flight.fetch_sub(1, Relaxed);
            match &request.items[..] {
                [item] => Ok(vec![Ok(item.clone())]),
                _ => Err(ClientError::Refused(ErrorBody::new("too_large", "expected one item"))),
            }
        }
    }

    #[tokio::test]
    async fn split_of_rejected_batches_stays_within_limit_of_requests_in_flight() {
        let route = Arc::new(SingleItemRoute {
            client: TestCluster::new().client(),
            batcher: Batcher::default(),
            in_flight: AtomicUsize::new(0),
            peak: AtomicUsize::new(0),
        });
        let items: Vec<Bytes> = (0..2 * ITEMS_MAX).map(|number| number.to_string().into()).collect();
        let deadline = Instant::now() + Duration::from_secs(120);

        let replies = join_all(items.iter().map(|item| send(&route, item.clone(), None, deadline))).await;

        assert_eq!(replies.into_iter().collect::<Result<Vec<_>, _>>().unwrap(), items);
        assert_eq!(route.peak.load(Relaxed), SENDERS_MAX);
    }
}

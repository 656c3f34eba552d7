//! Batches concurrent operations from multiple sessions into one request.
//!
//! While a request is in flight, operations accumulate for the next request. Under load, each request therefore carries
//! many operations, which share one log entry and one sync. No timer delays an operation.

use std::collections::VecDeque;

use raftq_common::os::abort_on_panic::abort_on_panic;
use tokio::{
    sync::{mpsc, oneshot},
    task::yield_now,
};

use super::error::BackendError;
use crate::PANIC_MESSAGE;

/// The maximum number of operations per request.
const OPERATIONS_MAX: usize = 1_000;
/// The maximum request size, counting 4 bytes for every 3 body bytes. A node accepts 16 MiB, and JSON escaping can
/// expand one byte to six.
const BYTES_MAX: usize = 3 << 20;
/// How many times to yield to other tasks before sending a request. Sessions that receive responses together tend to
/// send their next commands together. Without yielding, the first command would be sent alone and the rest would wait
/// for the next request.
const YIELDS_BEFORE_SEND: usize = 3;

pub struct RequestBatcher<Q, A> {
    sender: mpsc::UnboundedSender<PendingOperation<Q, A>>,
}

struct PendingOperation<Q, A> {
    operation: Q,
    bytes: usize,
    answer: oneshot::Sender<Result<A, BackendError>>,
}

impl<Q: Send + 'static, A: Send + 'static> RequestBatcher<Q, A> {
    /// Starts the batching task. `send` must submit a batch as one request and return one result per operation, in
    /// order.
    pub fn start<F>(send: impl Fn(Vec<Q>) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<Vec<A>, BackendError>> + Send + 'static,
    {
        let (sender, receiver) = mpsc::unbounded_channel();
        tokio::spawn(abort_on_panic(PANIC_MESSAGE, run(receiver, send)));
        Self { sender }
    }

    /// Submits an operation and waits for the result. `bytes` estimates the operation's encoded size.
    pub async fn call(&self, operation: Q, bytes: usize) -> Result<A, BackendError> {
        self.enqueue(operation, bytes).await.unwrap_or(Err(BackendError::NoResponse))
    }

    /// Submits an operation without waiting for the result.
    pub fn call_detached(&self, operation: Q) {
        drop(self.enqueue(operation, 0));
    }

    fn enqueue(&self, operation: Q, bytes: usize) -> oneshot::Receiver<Result<A, BackendError>> {
        let (answer, answered) = oneshot::channel();
        // The batching task exits only at runtime shutdown, when no caller remains to receive a result.
        drop(self.sender.send(PendingOperation { operation, bytes, answer }));
        answered
    }
}

async fn run<Q, A, F>(mut receiver: mpsc::UnboundedReceiver<PendingOperation<Q, A>>, send: impl Fn(Vec<Q>) -> F)
where
    F: Future<Output = Result<Vec<A>, BackendError>>,
{
    let mut pending = VecDeque::new();
    loop {
        if pending.is_empty() {
            let Some(first) = receiver.recv().await else { return };
            pending.push_back(first);
        }
        for _ in 0..YIELDS_BEFORE_SEND {
            yield_now().await;
            while let Ok(more) = receiver.try_recv() {
                pending.push_back(more);
            }
        }

        let (operations, responders): (Vec<Q>, Vec<_>) = take_batch(&mut pending).into_iter().unzip();
        match send(operations).await {
            Ok(responses) => {
                for (responder, response) in responders.into_iter().zip(responses) {
                    drop(responder.send(Ok(response)));
                }
            }
            Err(error) => responders.into_iter().for_each(|responder| drop(responder.send(Err(error.clone())))),
        }
    }
}

type OperationResponder<A> = oneshot::Sender<Result<A, BackendError>>;

/// Removes the oldest operations that fit in one request, always including at least one.
fn take_batch<Q, A>(pending: &mut VecDeque<PendingOperation<Q, A>>) -> Vec<(Q, OperationResponder<A>)> {
    let mut count = 0;
    let mut bytes = 0;
    for next in pending.iter().take(OPERATIONS_MAX) {
        bytes += next.bytes;
        if count > 0 && bytes > BYTES_MAX {
            break;
        }
        count += 1;
    }
    pending.drain(..count).map(|next| (next.operation, next.answer)).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    #[tokio::test]
    async fn concurrent_calls_share_a_request() {
        let requests = Arc::new(Mutex::new(Vec::new()));
        let recorded_requests = Arc::clone(&requests);
        let batcher = RequestBatcher::start(move |operations: Vec<usize>| {
            recorded_requests.lock().expect("no holder of this lock panics").push(operations.len());
            async move { Ok(operations.into_iter().map(|number| number * 2).collect()) }
        });

        let calls = (0..100).map(|number| batcher.call(number, 1));
        let answers: Vec<_> = futures::future::join_all(calls).await;

        assert!(
            answers.iter().enumerate().all(|(number, answer)| matches!(answer, Ok(double) if *double == 2 * number))
        );
        assert_eq!(*requests.lock().expect("no holder of this lock panics"), [100]);
    }

    #[tokio::test]
    async fn large_calls_are_split_across_requests() {
        let batcher =
            RequestBatcher::start(|operations: Vec<()>| async move { Ok(vec![operations.len(); operations.len()]) });
        let calls = (0..5).map(|_| batcher.call((), BYTES_MAX / 2));
        let answers: Vec<usize> = futures::future::join_all(calls).await.into_iter().flatten().collect();
        assert_eq!(answers, [2, 2, 2, 2, 1]);
    }
}

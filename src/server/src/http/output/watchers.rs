//! Shares one watcher among all clients that follow the same output stream on this node.
//!
//! A watcher is a task that polls the end of a stream and broadcasts what it finds. It never waits for a reader. Every
//! update has an offset, so a reader that joins late or falls behind knows which bytes it must fetch itself.

use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use futures::StreamExt;
use raftq_common::{sync::Mutex, task};
use raftq_output::{AttemptId, Stream};
use tokio::sync::broadcast::{self, error::RecvError};
use tokio_util::task::AbortOnDropHandle;

/// How many updates a watcher retains for its slowest reader. Updates that all readers have received take no memory.
const BACKLOG: usize = 16;

/// What a stream contains at some offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamContent {
    Bytes(Bytes),
    /// This many bytes are no longer available.
    Gap(u64),
    End,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamUpdate {
    pub offset: u64,
    pub content: StreamContent,
}

/// The watchers of this node. Their subscriptions own them, so a watcher stops when its last reader leaves.
#[derive(Default)]
pub struct OutputWatchers {
    watchers: Mutex<BTreeMap<(AttemptId, Stream), Weak<OutputWatcher>>>,
}

pub struct Subscription {
    /// The watcher broadcasts no bytes before this offset to this subscription.
    pub start: u64,
    updates: broadcast::Receiver<StreamUpdate>,
    _watcher: Arc<OutputWatcher>,
}

struct OutputWatcher {
    /// Weak, so that the channel closes when the task ends.
    updates: broadcast::WeakSender<StreamUpdate>,
    /// The offset of the next update.
    offset: Arc<AtomicU64>,
    _task: AbortOnDropHandle<()>,
}

impl StreamContent {
    /// How far this advances the offset.
    pub fn length(&self) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::Gap(length) => *length,
            Self::End => 0,
        }
    }

    /// Removes the first `count` bytes. Returns `None` if nothing remains; the end always remains.
    pub fn skip(self, count: u64) -> Option<Self> {
        match self {
            Self::End => Some(Self::End),
            _ if count >= self.length() => None,
            Self::Bytes(bytes) => Some(Self::Bytes(bytes.slice(count as usize..))),
            Self::Gap(length) => Some(Self::Gap(length - count)),
        }
    }
}

impl OutputWatchers {
    /// Subscribes to the stream's watcher. If there is none, starts one that broadcasts `contents`, which must begin at
    /// `offset`. Otherwise `contents` is dropped without being polled.
    pub fn subscribe(
        &self,
        key: (AttemptId, Stream),
        offset: u64,
        contents: impl futures::Stream<Item = StreamContent> + Send + 'static,
    ) -> Subscription {
        let mut watchers = self.watchers.lock();
        if let Some(watcher) = watchers.get(&key).and_then(Weak::upgrade)
            && let Some(sender) = watcher.updates.upgrade()
        {
            // Subscribe before reading the offset, so that no update falls between the two.
            let updates = sender.subscribe();
            let start = watcher.offset.load(Ordering::SeqCst);
            return Subscription { start, updates, _watcher: watcher };
        }

        let (sender, updates) = broadcast::channel(BACKLOG);
        let weak_sender = sender.downgrade();
        let next_offset = Arc::new(AtomicU64::new(offset));
        let task = AbortOnDropHandle::new(task::spawn(publish(contents, Arc::clone(&next_offset), sender)));
        let watcher = Arc::new(OutputWatcher { updates: weak_sender, offset: next_offset, _task: task });

        watchers.retain(|_, watcher| watcher.strong_count() > 0);
        watchers.insert(key, Arc::downgrade(&watcher));
        Subscription { start: offset, updates, _watcher: watcher }
    }
}

impl Subscription {
    /// Returns the oldest update that is still retained, or `None` once the watcher has stopped. Cancel safe.
    pub async fn next(&mut self) -> Option<StreamUpdate> {
        loop {
            match self.updates.recv().await {
                Ok(update) => return Some(update),
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return None,
            }
        }
    }
}

async fn publish(
    contents: impl futures::Stream<Item = StreamContent>,
    next_offset: Arc<AtomicU64>,
    sender: broadcast::Sender<StreamUpdate>,
) {
    let mut contents = pin!(contents);
    while let Some(content) = contents.next().await {
        let offset = next_offset.fetch_add(content.length(), Ordering::SeqCst);
        if sender.send(StreamUpdate { offset, content }).is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use raftq_types::ids::{JobId, LeaseId};
    use tokio::sync::mpsc;

    use super::*;

    const KEY: (AttemptId, Stream) = (AttemptId { job: JobId(1), lease: LeaseId(2) }, Stream::Stdout);

    fn subscribe(watchers: &OutputWatchers) -> (mpsc::UnboundedSender<StreamContent>, Subscription) {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let contents = stream::poll_fn(move |context| receiver.poll_recv(context));
        (sender, watchers.subscribe(KEY, 10, contents))
    }

    fn bytes(text: &'static str) -> StreamContent {
        StreamContent::Bytes(Bytes::from_static(text.as_bytes()))
    }

    #[tokio::test]
    async fn subscribe_many_readers_polls_one_source_until_the_last_leaves() {
        let watchers = OutputWatchers::default();
        let (source, first) = subscribe(&watchers);
        let (unused, mut readers): (Vec<_>, Vec<_>) = (0..1000).map(|_| subscribe(&watchers)).unzip();
        assert!(unused.iter().all(|source| source.is_closed()));

        drop(first);
        source.send(bytes("abc")).expect("the watcher outlives its first reader");
        for reader in &mut readers {
            assert_eq!(reader.next().await, Some(StreamUpdate { offset: 10, content: bytes("abc") }));
        }
        assert_eq!(subscribe(&watchers).1.start, 13);

        drop(readers);
        source.closed().await;
        let (source, _reader) = subscribe(&watchers);
        assert!(!source.is_closed(), "a new reader starts a new watcher");
    }

    #[tokio::test]
    async fn next_after_falling_behind_returns_a_later_offset() {
        let watchers = OutputWatchers::default();
        let (source, mut reader) = subscribe(&watchers);
        for _ in 0..2 * BACKLOG {
            source.send(bytes("x")).expect("the watcher runs");
        }
        assert_eq!(reader.next().await.map(|update| update.offset), Some(10 + BACKLOG as u64));
    }

    #[test]
    fn skip_removes_only_received_bytes() {
        assert_eq!(bytes("abc").skip(1), Some(bytes("bc")));
        assert_eq!(bytes("abc").skip(3), None);
        assert_eq!(StreamContent::Gap(5).skip(2), Some(StreamContent::Gap(3)));
        assert_eq!(StreamContent::End.skip(7), Some(StreamContent::End));
    }
}

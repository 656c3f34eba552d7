//! Idempotency keys `NAME/N` (docs/clients/http.md, Idempotency keys). NAME is random, and N counts up.
//!
//! The cluster remembers only the last 1,024 numbers of a name. If concurrent writes shared a name, fast writes could
//! expire the key of a write that is still being retried. Each name therefore serves one write at a time.

use std::sync::Arc;

use raftq_api::text_digest;
use raftq_common::sync::Mutex;
use raftq_types::limits::NAME_BYTES_MAX;

/// Returns the header's value for an application's own key. The cluster would take `order/17` for a counter, and a
/// header cannot carry every text.
pub(crate) fn plain_name(key: Arc<str>) -> Arc<str> {
    let is_plain = key.len() <= NAME_BYTES_MAX && key.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'/');
    if is_plain { key } else { text_digest(&key).into() }
}

#[derive(Default)]
pub(super) struct KeyPool {
    /// A stack, so that a client uses few names and the cluster's table of names stays small.
    idle: Mutex<Vec<KeySequence>>,
}

#[derive(Clone, Copy)]
struct KeySequence {
    name: u128,
    number: u64,
}

/// The key of one write and its retries. Dropping the key returns its name to the pool.
pub(super) struct PooledKey<'a> {
    pool: &'a KeyPool,
    sequence: KeySequence,
}

impl KeyPool {
    pub fn acquire(&self) -> PooledKey<'_> {
        // 96 random bits are enough to prevent collisions between clients.
        let sequence =
            self.idle.lock().pop().unwrap_or_else(|| KeySequence { name: rand::random::<u128>() >> 32, number: 0 });
        PooledKey { pool: self, sequence }
    }
}

impl PooledKey<'_> {
    pub fn text(&self) -> Arc<str> {
        format!("{:024x}/{}", self.sequence.name, self.sequence.number).into()
    }
}

impl Drop for PooledKey<'_> {
    fn drop(&mut self) {
        self.pool.idle.lock().push(KeySequence { number: self.sequence.number + 1, ..self.sequence });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acquire_reuses_name_only_after_release() {
        let pool = KeyPool::default();
        let first = pool.acquire();
        let second = pool.acquire();
        assert_ne!(first.sequence.name, second.sequence.name);
        let expected = second.text().replace("/0", "/1");
        drop(second);
        assert_eq!(*pool.acquire().text(), expected);
    }
}

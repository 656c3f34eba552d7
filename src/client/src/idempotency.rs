//! Idempotency keys `NAME/N` (docs/http.md, Idempotency keys). NAME is random, one for each client, and N counts up.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

pub(super) struct KeyGenerator {
    name: String,
    next: AtomicU64,
}

impl KeyGenerator {
    /// Generates a name of 96 random bits, so that clients do not collide. Using one name per client keeps the
    /// cluster's table of names small.
    pub fn random() -> Self {
        let random: [u8; 12] = rand::random();
        let name = random.iter().map(|byte| format!("{byte:02x}")).collect();
        Self { name, next: AtomicU64::new(0) }
    }

    /// Returns the key for a new write. Retries of that write reuse the key.
    pub fn next(&self) -> Arc<str> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        Arc::from(format!("{}/{number}", self.name))
    }
}

//! Limits the entries that are proposed but not yet applied.
//!
//! Every request waits for the entries ahead of it, so the window is bounded in bytes as well as in entries. The backlog
//! then stays in the [queue](super::queue), where urgent requests can pass it.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum number of small entries in flight.
const SLOTS: u32 = 16;
/// An entry takes one more slot for each of these bytes.
const BYTES_PER_SLOT: usize = 256 << 10;

pub struct EntryWindow(Arc<Semaphore>);

/// A part of the window, which is freed on drop.
pub struct WindowSlots(OwnedSemaphorePermit);

impl Default for EntryWindow {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(SLOTS as usize)))
    }
}

impl EntryWindow {
    /// Waits until another entry can overlap the entries in flight.
    pub async fn reserve_one(&self) -> WindowSlots {
        self.reserve(1).await
    }

    /// Waits until no entry is in flight, and holds back further entries.
    pub async fn reserve_all(&self) -> WindowSlots {
        self.reserve(SLOTS).await
    }

    async fn reserve(&self, slots: u32) -> WindowSlots {
        WindowSlots(Arc::clone(&self.0).acquire_many_owned(slots).await.expect("the semaphore is never closed"))
    }
}

impl WindowSlots {
    /// Takes the additional slots for an entry of this size, as far as they are free.
    pub fn grow_for(&mut self, bytes: usize) {
        let semaphore = Arc::clone(self.0.semaphore());
        let slots = (bytes / BYTES_PER_SLOT).min(semaphore.available_permits());
        if let Ok(more) = semaphore.try_acquire_many_owned(slots as u32) {
            self.0.merge(more);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn fill(window: &EntryWindow, entry_bytes: usize) -> Vec<WindowSlots> {
        let entries = std::iter::from_fn(|| {
            let mut slots = window.reserve_one().now_or_never()?;
            slots.grow_for(entry_bytes);
            Some(slots)
        });
        entries.collect()
    }

    #[test]
    fn window_holds_fewer_large_entries() {
        let window = EntryWindow::default();
        assert_eq!([100, 1 << 20, 48 << 20].map(|bytes| fill(&window, bytes).len()), [16, 4, 1]);
    }

    #[test]
    fn reserve_all_waits_for_every_entry() {
        let window = EntryWindow::default();
        let entry = window.reserve_one().now_or_never();
        assert!(window.reserve_all().now_or_never().is_none());
        drop(entry);
        let all = window.reserve_all().now_or_never();
        assert!(all.is_some());
        assert!(fill(&window, 100).is_empty());
    }
}

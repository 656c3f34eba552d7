//! A mutex for data that no holder leaves inconsistent.

use std::sync::{self, MutexGuard};

/// Like [`std::sync::Mutex`], but treats poisoning as a broken invariant instead of returning it to each caller.
#[derive(Debug, Default)]
pub struct Mutex<T>(sync::Mutex<T>);

impl<T> Mutex<T> {
    pub const fn new(value: T) -> Self {
        Self(sync::Mutex::new(value))
    }

    #[track_caller]
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().expect("no holder of this lock panics")
    }
}

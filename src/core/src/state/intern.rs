//! Interns values that many jobs have in common.
//!
//! The interner counts references itself instead of using the `Arc` count. Pending row writes also hold clones, and
//! would retain values that no live job uses.

use std::{collections::BTreeMap, sync::Arc};

#[derive(Debug, PartialEq)]
pub struct Interner<T: ?Sized + Ord> {
    known: BTreeMap<Arc<T>, InternedValue<T>>,
}

#[derive(Debug, PartialEq)]
struct InternedValue<T: ?Sized> {
    /// A second reference to the key, because a map does not return its key together with a mutable value.
    value: Arc<T>,
    uses: u64,
}

impl<T: ?Sized + Ord> Clone for Interner<T> {
    fn clone(&self) -> Self {
        let known = self.known.values().map(|InternedValue { value, uses }| {
            let known = InternedValue { value: Arc::clone(value), uses: *uses };
            (Arc::clone(value), known)
        });
        Self { known: known.collect() }
    }
}

impl<T: ?Sized + Ord> Default for Interner<T> {
    fn default() -> Self {
        Self { known: BTreeMap::new() }
    }
}

impl<T: ?Sized + Ord> Interner<T> {
    /// Replaces `value` with the shared copy and increments its reference count. Returns whether the value is new.
    pub fn intern(&mut self, value: &mut Arc<T>) -> bool {
        let Some(known) = self.known.get_mut(&**value) else {
            self.known.insert(Arc::clone(value), InternedValue { value: Arc::clone(value), uses: 1 });
            return true;
        };
        known.uses += 1;
        if !Arc::ptr_eq(&known.value, value) {
            *value = Arc::clone(&known.value);
        }
        false
    }

    /// The shared copy of a value.
    pub fn find(&self, value: &T) -> Option<&Arc<T>> {
        self.known.get(value).map(|known| &known.value)
    }

    /// Decrements the reference count. Drops the value and returns `true` when the count reaches zero.
    pub fn release(&mut self, value: &T) -> bool {
        let known = self.known.get_mut(value).expect("a released value was shared before");
        known.uses -= 1;
        known.uses == 0 && self.known.remove(value).is_some()
    }

    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.known.keys().map(|value| &**value)
    }

    /// Number of distinct values.
    pub fn count(&self) -> usize {
        self.known.len()
    }

    pub fn contains(&self, value: &T) -> bool {
        self.known.contains_key(value)
    }

    /// Returns the reference count of a value.
    pub fn uses(&self, value: &T) -> u64 {
        self.known.get(value).map_or(0, |known| known.uses)
    }

    /// Returns the shared copies in ascending order, starting at `first`.
    pub fn starting_at(&self, first: Arc<T>) -> impl Iterator<Item = &Arc<T>> {
        self.known.range(first..).map(|(value, _)| value)
    }
}

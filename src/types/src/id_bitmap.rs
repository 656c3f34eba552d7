//! Sets of job IDs as bitmaps. One integer covers 64 consecutive IDs, called a span.
//!
//! On disk, a flag for 64 jobs is one small row, which is written once per batch. In memory, jobs that were submitted
//! together take a few bytes, and the tree stays shallow.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
};

use crate::ids::{JobId, Priority};

const SPAN_LEN: u64 = u64::BITS as u64;

/// Returns the span of an ID and the ID's bit mask within that span.
pub fn span_and_bit(id: JobId) -> (u64, u64) {
    (id.0 / SPAN_LEN, 1 << (id.0 % SPAN_LEN))
}

/// Returns the IDs whose bits are set, in ascending order.
pub fn ids(span: u64, mut bits: u64) -> impl Iterator<Item = JobId> {
    iter::from_fn(move || {
        let id = first(span, bits);
        bits &= bits.wrapping_sub(1);
        id
    })
}

/// Returns the IDs whose bits are set, in descending order.
fn ids_descending(span: u64, mut bits: u64) -> impl Iterator<Item = JobId> {
    iter::from_fn(move || {
        let bit = bits.checked_ilog2()?;
        bits &= !(1 << bit);
        Some(JobId(span * SPAN_LEN + u64::from(bit)))
    })
}

fn first(span: u64, bits: u64) -> Option<JobId> {
    (bits != 0).then(|| JobId(span * SPAN_LEN + u64::from(bits.trailing_zeros())))
}

/// Clears the bits below `bit`.
fn bits_from(bits: u64, bit: u64) -> u64 {
    bits & !(bit - 1)
}

/// A set of job IDs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobIdSet {
    /// Bitmaps by span. Empty bitmaps are removed.
    bits: BTreeMap<u64, u64>,
    count: usize,
}

impl JobIdSet {
    pub fn insert(&mut self, id: JobId) {
        let (span, bit) = span_and_bit(id);
        let bits = self.bits.entry(span).or_default();
        self.count += usize::from(*bits & bit == 0);
        *bits |= bit;
    }

    pub fn remove(&mut self, id: JobId) {
        let (span, bit) = span_and_bit(id);
        let Some(bits) = self.bits.get_mut(&span).filter(|bits| **bits & bit != 0) else { return };
        *bits &= !bit;
        self.count -= 1;
        if *bits == 0 {
            self.bits.remove(&span);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.bits.is_empty()
    }

    pub fn len(&self) -> usize {
        self.count
    }

    /// Returns the IDs starting at `start`, in ascending order.
    pub fn iter_from(&self, start: JobId) -> impl Iterator<Item = JobId> {
        let (first, bit) = span_and_bit(start);
        let spans = self.bits.range(first..);
        spans.flat_map(move |(&span, &bits)| ids(span, if span == first { bits_from(bits, bit) } else { bits }))
    }

    /// Returns the IDs below `end`, in descending order.
    pub fn iter_before(&self, end: JobId) -> impl Iterator<Item = JobId> {
        let (last, bit) = span_and_bit(end);
        let spans = self.bits.range(..=last).rev();
        spans.flat_map(move |(&span, &bits)| ids_descending(span, if span == last { bits & (bit - 1) } else { bits }))
    }
}

/// A set of jobs in claim order: ascending by priority number, then by ID.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PriorityJobSet {
    /// Bitmaps by priority and span. Empty bitmaps are removed.
    bits: BTreeMap<(Priority, u64), u64>,
    count: usize,
}

impl PriorityJobSet {
    pub fn insert(&mut self, priority: Priority, id: JobId) {
        let (span, bit) = span_and_bit(id);
        let bits = self.bits.entry((priority, span)).or_default();
        self.count += usize::from(*bits & bit == 0);
        *bits |= bit;
    }

    pub fn remove(&mut self, priority: Priority, id: JobId) {
        let (span, bit) = span_and_bit(id);
        let Some(bits) = self.bits.get_mut(&(priority, span)).filter(|bits| **bits & bit != 0) else { return };
        *bits &= !bit;
        self.count -= 1;
        if *bits == 0 {
            self.bits.remove(&(priority, span));
        }
    }

    pub fn is_empty(&self) -> bool {
        self.bits.is_empty()
    }

    pub fn len(&self) -> usize {
        self.count
    }

    pub fn first(&self) -> Option<(Priority, JobId)> {
        let (&(priority, span), &bits) = self.bits.first_key_value()?;
        Some((priority, first(span, bits)?))
    }

    pub fn iter(&self) -> impl Iterator<Item = (Priority, JobId)> {
        self.iter_from(Priority(i64::MIN), JobId(0))
    }

    /// Returns the jobs in claim order, starting at the given position.
    pub fn iter_from(&self, priority: Priority, id: JobId) -> impl Iterator<Item = (Priority, JobId)> {
        let (span, bit) = span_and_bit(id);
        let start = (priority, span);
        self.bits.range(start..).flat_map(move |(&place, &bits)| {
            let bits = if place == start { bits_from(bits, bit) } else { bits };
            ids(place.1, bits).map(move |id| (place.0, id))
        })
    }
}

/// A set of job IDs that tracks which spans must be written.
#[derive(Clone, Debug, Default)]
pub struct PersistentIdSet {
    /// Bitmaps by span. Empty bitmaps are removed.
    bits: BTreeMap<u64, u64>,
    /// Spans that have changed since their row was written.
    changed: BTreeSet<u64>,
}

/// Ignores `changed`, which only tracks pending writes. An always-equal wrapper type for these fields would take more
/// code than the few manual implementations.
impl PartialEq for PersistentIdSet {
    fn eq(&self, other: &Self) -> bool {
        self.bits == other.bits
    }
}

impl PersistentIdSet {
    /// Adds a span that was read from storage.
    pub fn load(&mut self, span: u64, bits: u64) {
        self.bits.insert(span, bits);
    }

    pub fn contains(&self, id: JobId) -> bool {
        let (span, bit) = span_and_bit(id);
        self.bits.get(&span).is_some_and(|bits| bits & bit != 0)
    }

    pub fn add(&mut self, id: JobId) {
        let (span, bit) = span_and_bit(id);
        *self.bits.entry(span).or_default() |= bit;
        self.changed.insert(span);
    }

    /// Removes the ID and returns whether it was in the set.
    pub fn remove(&mut self, id: JobId) -> bool {
        let (span, bit) = span_and_bit(id);
        let Some(bits) = self.bits.get_mut(&span).filter(|bits| **bits & bit != 0) else { return false };
        *bits &= !bit;
        if *bits == 0 {
            self.bits.remove(&span);
        }
        self.changed.insert(span);
        true
    }

    pub fn iter(&self) -> impl Iterator<Item = (u64, u64)> {
        self.bits.iter().map(|(span, bits)| (*span, *bits))
    }

    /// Returns the spans that have changed since the last call, with their current bits.
    pub fn take_changed(&mut self) -> impl Iterator<Item = (u64, u64)> {
        let bits = &self.bits;
        std::mem::take(&mut self.changed).into_iter().map(|span| (span, bits.get(&span).copied().unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_match_inserted_ids() {
        let all = [0, 1, 63, 64, 127, 6400, 6463].map(JobId);
        let mut spans = PersistentIdSet::default();
        all.iter().for_each(|id| spans.add(*id));
        let found: Vec<JobId> = spans.iter().flat_map(|(span, bits)| ids(span, bits)).collect();
        assert_eq!(found, all);
        assert!(spans.contains(JobId(63)));
        assert!(!spans.contains(JobId(62)));
    }

    #[test]
    fn ids_since_given_id_are_ordered_and_counted() {
        let all = [0, 1, 63, 64, 127, 6400, 6463].map(JobId);
        let mut ids = JobIdSet::default();
        all.iter().chain(&all).for_each(|id| ids.insert(*id));

        for start in 0..6500 {
            let since = all.iter().copied().filter(|id| id.0 >= start);
            assert!(ids.iter_from(JobId(start)).eq(since), "since {start}");
            let before = all.iter().copied().rev().filter(|id| id.0 < start);
            assert!(ids.iter_before(JobId(start)).eq(before), "before {start}");
        }
        assert_eq!(ids.len(), all.len());

        ids.remove(JobId(2));
        all.iter().for_each(|id| ids.remove(*id));
        assert_eq!(ids, JobIdSet::default());
    }

    #[test]
    fn priority_order_sorts_by_priority_then_id() {
        let order =
            [(-5, 300), (0, 1), (0, 64), (0, 65), (7, 0), (7, 2)].map(|(priority, id)| (Priority(priority), JobId(id)));
        let mut jobs = PriorityJobSet::default();
        order.iter().rev().for_each(|(priority, id)| jobs.insert(*priority, *id));

        assert!(jobs.iter().eq(order));
        for (at, (priority, id)) in order.into_iter().enumerate() {
            assert!(jobs.iter_from(priority, id).eq(order[at..].iter().copied()), "since {priority} {id}");
        }

        for (priority, id) in order {
            assert_eq!(jobs.first(), Some((priority, id)));
            jobs.remove(priority, id);
        }
        assert!(jobs.is_empty());
        assert!(jobs.first().is_none());
    }

    #[test]
    fn take_changed_includes_emptied_spans() {
        let mut spans = PersistentIdSet::default();
        [1, 2, 64].map(JobId).into_iter().for_each(|id| spans.add(id));
        assert_eq!(spans.take_changed().collect::<Vec<_>>(), [(0, 0b110), (1, 1)]);
        assert_eq!(spans.take_changed().count(), 0);
        assert!(spans.remove(JobId(64)));
        assert!(!spans.remove(JobId(64)));
        assert!(spans.remove(JobId(1)));
        assert_eq!(spans.take_changed().collect::<Vec<_>>(), [(0, 0b100), (1, 0)]);
        assert_eq!(spans.iter().collect::<Vec<_>>(), [(0, 0b100)]);
    }
}

//! The in-memory index of a journal, which maps records to frames. The same code updates the index when frames are
//! written and when they are replayed at startup.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
    sync::Arc,
};

use super::{
    frame::{FrameChange, MetadataKey, RecordRange},
    segment::Segment,
};

#[derive(Default)]
pub struct JournalIndex {
    /// Records below this number were released.
    first: u64,
    next: u64,
    /// The frames that hold records, in the order of the records.
    locations: VecDeque<FrameLocation>,
    /// Earlier records whose file is known, but whose frames are not indexed yet. Empty except while the journal is
    /// opening.
    external_ranges: Vec<RecordRange>,
    notes: BTreeMap<MetadataKey, Vec<u8>>,
}

/// The records in the frame at `offset`.
#[derive(Clone)]
pub struct FrameLocation {
    pub segment: Arc<Segment>,
    pub offset: u64,
    pub records: Range<u64>,
}

impl JournalIndex {
    pub fn first(&self) -> u64 {
        self.first
    }

    /// The number of the next record.
    pub fn next(&self) -> u64 {
        self.next
    }

    pub fn metadata(&self) -> &BTreeMap<MetadataKey, Vec<u8>> {
        &self.notes
    }

    /// The frames that hold these records.
    pub fn locations(&self, records: Range<u64>) -> Vec<FrameLocation> {
        let first = self.locations.partition_point(|location| location.records.end <= records.start);
        self.locations.range(first..).take_while(|location| location.records.start < records.end).cloned().collect()
    }

    /// The range of records in each file.
    pub fn ranges(&self) -> Vec<RecordRange> {
        let mut ranges: Vec<RecordRange> = Vec::new();
        for FrameLocation { segment, records, offset } in &self.locations {
            match ranges.last_mut().filter(|range| range.segment == segment.number) {
                Some(range) => {
                    range.records.end = records.end;
                    range.offset = *offset;
                }
                None => ranges.push(RecordRange { segment: segment.number, records: records.clone(), offset: *offset }),
            }
        }
        ranges
    }

    /// Applies the changes of the frame at `offset` of `segment`.
    pub fn apply_frame(&mut self, segment: &Arc<Segment>, offset: u64, changes: &[FrameChange<'_>]) {
        for change in changes {
            match *change {
                FrameChange::Record(number, _) => self.record(number, segment, offset),
                FrameChange::Truncate(from) => self.truncate(from),
                FrameChange::Release(below) => self.release(below),
                FrameChange::Metadata(note, value) => drop(self.notes.insert(note, value.to_vec())),
                FrameChange::SetNext(number) => self.next = number,
                FrameChange::ExternalRange(ref range) => self.external_ranges.push(range.clone()),
            }
        }
    }

    fn record(&mut self, number: u64, segment: &Arc<Segment>, offset: u64) {
        // A record replaces any record with its number, and everything after it.
        self.truncate(number);
        self.next = number + 1;

        match self.locations.back_mut() {
            Some(last) if last.offset == offset && last.segment.number == segment.number => last.records.end += 1,
            _ => self.locations.push_back(FrameLocation {
                segment: Arc::clone(segment),
                offset,
                records: number..number + 1,
            }),
        }
    }

    fn truncate(&mut self, from: u64) {
        while self.locations.back().is_some_and(|last| last.records.start >= from) {
            self.locations.pop_back();
        }
        if let Some(last) = self.locations.back_mut() {
            last.records.end = last.records.end.min(from);
        }

        self.external_ranges.iter_mut().for_each(|range| range.records.end = range.records.end.min(from));
        self.next = self.next.min(from);
    }

    fn release(&mut self, below: u64) {
        // Dropping the last location in a file frees that file for reuse.
        while self.locations.front().is_some_and(|first| first.records.end <= below) {
            self.locations.pop_front();
        }
        if let Some(first) = self.locations.front_mut() {
            first.records.start = first.records.start.max(below);
        }

        self.external_ranges.iter_mut().for_each(|range| range.records.start = range.records.start.max(below));
        self.first = self.first.max(below);
        self.next = self.next.max(below);
    }

    /// Takes the list of records that are in other files, newest first.
    pub fn take_external_ranges(&mut self) -> impl Iterator<Item = RecordRange> + use<> {
        std::mem::take(&mut self.external_ranges).into_iter().rev().filter(|range| !range.records.is_empty())
    }

    /// Moves `records` here from the index of the file that holds them. They must precede all records in this index.
    pub fn adopt(&mut self, mut file: JournalIndex, records: &Range<u64>) {
        file.truncate(records.end);
        file.release(records.start);
        while let Some(location) = file.locations.pop_back() {
            self.locations.push_front(location);
        }
    }

    /// The first missing record, if there is one.
    pub fn first_missing(&self) -> Option<u64> {
        let mut expected = self.first;
        for FrameLocation { records, .. } in &self.locations {
            if records.start != expected {
                return Some(expected);
            }
            expected = records.end;
        }
        (expected < self.next).then_some(expected)
    }
}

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
    places: VecDeque<FrameLocation>,
    /// Earlier records whose file is known, but whose frames are not indexed yet. Empty except while the journal is
    /// opening.
    elsewhere: Vec<RecordRange>,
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
        let first = self.places.partition_point(|place| place.records.end <= records.start);
        self.places.range(first..).take_while(|place| place.records.start < records.end).cloned().collect()
    }

    /// The range of records in each file.
    pub fn ranges(&self) -> Vec<RecordRange> {
        let mut parts: Vec<RecordRange> = Vec::new();
        for FrameLocation { segment, records, offset } in &self.places {
            match parts.last_mut().filter(|part| part.segment == segment.number) {
                Some(part) => (part.records.end, part.offset) = (records.end, *offset),
                None => parts.push(RecordRange { segment: segment.number, records: records.clone(), offset: *offset }),
            }
        }
        parts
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
                FrameChange::ExternalRange(ref part) => self.elsewhere.push(part.clone()),
            }
        }
    }

    fn record(&mut self, number: u64, segment: &Arc<Segment>, offset: u64) {
        self.truncate(number);
        self.next = number + 1;
        match self.places.back_mut() {
            Some(last) if last.offset == offset && last.segment.number == segment.number => last.records.end += 1,
            _ => self.places.push_back(FrameLocation {
                segment: Arc::clone(segment),
                offset,
                records: number..number + 1,
            }),
        }
    }

    fn truncate(&mut self, from: u64) {
        while self.places.back().is_some_and(|last| last.records.start >= from) {
            self.places.pop_back();
        }
        if let Some(last) = self.places.back_mut() {
            last.records.end = last.records.end.min(from);
        }
        self.elsewhere.iter_mut().for_each(|part| part.records.end = part.records.end.min(from));
        self.next = self.next.min(from);
    }

    fn release(&mut self, below: u64) {
        while self.places.front().is_some_and(|first| first.records.end <= below) {
            self.places.pop_front();
        }
        if let Some(first) = self.places.front_mut() {
            first.records.start = first.records.start.max(below);
        }
        self.elsewhere.iter_mut().for_each(|part| part.records.start = part.records.start.max(below));
        self.first = self.first.max(below);
        self.next = self.next.max(below);
    }

    /// Takes the list of records that are in other files, newest first.
    pub fn take_external_ranges(&mut self) -> impl Iterator<Item = RecordRange> + use<> {
        std::mem::take(&mut self.elsewhere).into_iter().rev().filter(|part| !part.records.is_empty())
    }

    /// Moves `records` here from the index of the file that holds them. They must precede all records in this index.
    pub fn adopt(&mut self, mut file: JournalIndex, records: &Range<u64>) {
        file.truncate(records.end);
        file.release(records.start);
        while let Some(place) = file.places.pop_back() {
            self.places.push_front(place);
        }
    }

    /// The first missing record, if there is one.
    pub fn first_missing(&self) -> Option<u64> {
        let mut expected = self.first;
        for FrameLocation { records, .. } in &self.places {
            if records.start != expected {
                return Some(expected);
            }
            expected = records.end;
        }
        (expected < self.next).then_some(expected)
    }
}

//! Counts the activity of applied entries.

use std::{collections::HashMap, sync::Arc};

use raftq_core::rows::RowReader;
use raftq_raft::AppliedEntry;
use raftq_types::{
    applied::{Activity, AttemptOutcome},
    ids::JobId,
};

use super::{
    counters::AttemptCounters,
    file::ActivityFile,
    intervals::{Sample, SeriesKey},
    names::JobNames,
    recent::{AttemptSource, EndedAttempt},
};
use crate::views::jobs::read::stored_spec;

/// Everything that this node knows about past attempts.
#[derive(Default)]
pub struct ActivityRecord {
    pub stored: ActivityFile,
    pub counters: AttemptCounters,
    /// Attempts before this time may be missing, because the node was down or received a snapshot.
    pub complete_since: u64,
    pub(super) names: JobNames,
    pub(super) has_unsaved_changes: bool,
}

/// Reads the names that [`JobNames`] does not cover. Short jobs start and end in the same pass, and are read once.
pub struct StoredNames<'a> {
    rows: &'a dyn RowReader,
    cache: HashMap<JobId, Option<Arc<str>>>,
}

impl ActivityRecord {
    /// Counts an entry, unless it was counted before a restart.
    pub(super) fn add(&mut self, entry: &AppliedEntry, stored_names: &mut StoredNames<'_>, now: u64) {
        // A job can start in the entry that submits it.
        for activity in &entry.activity {
            if let Activity::Named { job, name } = activity {
                self.names.set(*job, name);
            }
        }

        if entry.activity.is_empty() || entry.index <= self.stored.index {
            return;
        }
        self.stored.index = entry.index;
        self.has_unsaved_changes = true;

        let at = self.stored.intervals.advance(entry.clocks.wall.0, now);
        for (job, queue, sample) in entry.activity.iter().filter_map(to_sample) {
            let name = if self.names.covers(job) { self.names.get(job).cloned() } else { stored_names.get(job) };
            let key = SeriesKey { queue: Some(Arc::clone(queue)), name };
            self.stored.intervals.record(&key, sample);
            self.counters.record(&key, sample, at, || self.stored.intervals.recent_sample_count(&key));
        }

        for activity in &entry.activity {
            if let Activity::Ended { job, queue, kind, outcome, .. } = activity
                && *outcome != AttemptOutcome::Other
            {
                let attempt = EndedAttempt { at, job: *job, has_failed: *outcome == AttemptOutcome::Failed };
                AttemptSource::all_of(queue, kind).for_each(|source| self.stored.recent.record(source, attempt));
            }
        }
    }
}

impl<'a> StoredNames<'a> {
    pub fn new(rows: &'a dyn RowReader) -> Self {
        Self { rows, cache: HashMap::new() }
    }

    fn get(&mut self, job: JobId) -> Option<Arc<str>> {
        let rows = self.rows;
        self.cache.entry(job).or_insert_with(|| stored_spec(rows, job)?.name.as_deref().map(Arc::from)).clone()
    }
}

fn to_sample(activity: &Activity) -> Option<(JobId, &Arc<str>, Sample)> {
    match *activity {
        Activity::Named { .. } => None,
        Activity::Started { job, ref queue, waited_ms } => Some((job, queue, Sample::Started { waited_ms })),
        Activity::Ended { job, ref queue, outcome, run_ms, .. } => match outcome {
            AttemptOutcome::Succeeded => Some((job, queue, Sample::Succeeded { run_ms })),
            AttemptOutcome::Failed => Some((job, queue, Sample::Failed { run_ms })),
            AttemptOutcome::Other => None,
        },
    }
}

#[cfg(test)]
mod tests {
    use raftq_types::{command::EntryClocks, ids::WallMs};
    use serde_json::json;

    use super::*;
    use crate::views::testing::TestQueue;

    #[test]
    fn add_replayed_entry_counts_once_under_stored_and_reported_names() {
        let mut queue = TestQueue::default();
        let old = queue.submit(json!({ "kind": "x", "name": "stored" }));
        let new = JobId(2);
        let ended = |job| Activity::Ended {
            job,
            queue: "q".into(),
            kind: "x".into(),
            outcome: AttemptOutcome::Failed,
            run_ms: 1,
        };

        let activity = vec![ended(old), ended(new), Activity::Named { job: new, name: "reported".into() }];
        let clocks = EntryClocks { wall: WallMs(1), ..EntryClocks::default() };
        let entry = AppliedEntry { index: 5, clocks, effects: Vec::new(), activity };

        let mut record = ActivityRecord { names: JobNames::starting_at(new), ..ActivityRecord::default() };
        (0..2).for_each(|_| record.add(&entry, &mut StoredNames::new(queue.rows()), 1));
        let failed = record.counters.series().iter().map(|(key, counters)| (key.name.as_deref(), counters.failed));
        assert_eq!(failed.collect::<Vec<_>>(), [(Some("reported"), 1), (Some("stored"), 1)]);
    }
}

//! Reads jobs at one log index. The live part comes from the in-memory state, and the rest from rows pinned at the same
//! index. Only the data for the requested fields is read.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_api::{Blocker, Field, Inherited, JobParts, JobState, Source, StatusName};
use raftq_core::{
    State,
    rows::{FinishedJob, JobLogEntry, RowReader, TypedRows, batches::read_memberships, keys, live},
};
use raftq_raft::{PinnedRows, ReadGuard, StateView};
use raftq_types::{
    ids::JobId,
    job::{Job, LogLine, Reason, Spec, Status},
};

use super::wait_reasons;

/// A value read from the state, with its log index.
pub struct AtIndex<T> {
    pub index: u64,
    pub value: T,
}

/// A value read from the state, and the rows of the same index.
pub struct WithRows<T> {
    pub index: u64,
    pub rows: Arc<PinnedRows>,
    pub value: T,
}

/// Runs a query on the state in memory. The query can be expensive without delaying other requests.
pub fn query_state<T>(view: &StateView, query: impl FnOnce(&State) -> T) -> AtIndex<T> {
    view.query(|reading| AtIndex { index: reading.index(), value: query(reading.state()) })
}

/// Reads the state and pins the rows. They can be read later, while new entries are applied.
pub fn query_and_pin<T>(view: &StateView, query: impl FnOnce(&State) -> T) -> WithRows<T> {
    view.with_state(|reading: &ReadGuard<'_>| WithRows {
        index: reading.index(),
        rows: Arc::clone(reading.rows()),
        value: query(reading.state()),
    })
}

/// Reads live or finished jobs with the in-memory data for these fields. [`load_fields`] reads the rest.
pub fn read_jobs(view: &StateView, ids: &[JobId], fields: &[Field]) -> WithRows<Vec<Option<JobParts>>> {
    let mut result = view.with_state(|reading| WithRows {
        index: reading.index(),
        rows: Arc::clone(reading.rows()),
        value: ids.iter().map(|id| read_current_live_job(reading, *id, fields)).collect::<Vec<_>>(),
    });

    // Finished jobs come from disk, so they are read after the state lock is released.
    for (id, job) in ids.iter().zip(&mut result.value) {
        if job.is_none() {
            *job = read_finished_job(&*result.rows, *id);
        }
    }
    result
}

fn read_current_live_job(reading: &ReadGuard<'_>, id: JobId, fields: &[Field]) -> Option<JobParts> {
    let mut parts = read_live_job(reading.state(), id, fields)?;
    parts.spec = reading.recent_spec(id);
    Some(parts)
}

pub fn read_job(view: &StateView, id: JobId, fields: &[Field]) -> WithRows<Option<JobParts>> {
    let mut result = read_jobs(view, &[id], fields);
    let value = result.value.pop().flatten();
    WithRows { index: result.index, rows: result.rows, value }
}

/// Reads a live job with the in-memory data for these fields.
pub fn read_live_job(state: &State, id: JobId, fields: &[Field]) -> Option<JobParts> {
    let mut parts = JobParts::new(state.job(id)?.clone());
    parts.needs = state.needs(&parts.job);
    parts.heard_at = state.last_heartbeat_at(&parts.job);
    if fields.iter().any(|field| field.source() == Source::State) {
        parts.blocked_by = state.blocked_by(id).into_iter().map(|id| blocker(state, id)).collect();
        parts.blocker_states = blocker_states(state, &parts.blocked_by);
        parts.wait_reasons = wait_reasons::describe(state, &parts.job);
        parts.ready_at = state.ready_at(id);
    }
    Some(parts)
}

fn blocker(state: &State, id: JobId) -> Blocker {
    let (status, queue) = state.job(id).map(|job| (StatusName(job.status()), job.shape.queue.clone())).unzip();
    Blocker { id, status, queue }
}

pub fn blocker_states(state: &State, blockers: &[Blocker]) -> BTreeMap<JobId, JobState> {
    blockers.iter().filter_map(|blocker| Some((blocker.id, state.job(blocker.id)?.state()))).collect()
}

pub fn suspended_in_awaited_groups(state: &State, id: JobId) -> Vec<Blocker> {
    state.suspended_in_awaited_groups(id).into_iter().map(|id| blocker(state, id)).collect()
}

/// Reads a live or finished job from its rows alone.
pub fn read_stored_job(rows: &dyn RowReader, id: JobId) -> Option<JobParts> {
    live::read_job(rows, id).map(|job| JobParts::new(*job)).or_else(|| read_finished_job(rows, id))
}

pub fn read_finished_job(rows: &dyn RowReader, id: JobId) -> Option<JobParts> {
    rows.read(keys::Ended(id)).or_else(|| rows.read(keys::Archived(id))).map(from_finished_row)
}

/// Converts the row of a finished job, including the attempt stored in it.
pub fn from_finished_row(finished: FinishedJob) -> JobParts {
    let mut parts = JobParts::new(*finished.job);
    parts.attempts.extend(finished.attempt.map(|attempt| (0, vec![*attempt])));
    parts
}

/// Reads what these fields need in addition to the job and the state.
pub fn load_fields(rows: &dyn RowReader, parts: &mut JobParts, fields: &[Field]) {
    let sources: BTreeSet<Source> = fields.iter().map(|field| field.source()).collect();
    let id = parts.job.id;
    let was_granted = parts.job.was_granted();

    for source in sources {
        match source {
            Source::Job | Source::State => {}
            Source::Spec => read_spec(rows, parts),
            Source::Ops => {
                read_spec(rows, parts);
                if was_granted {
                    read_ops(rows, parts);
                }
            }
            Source::Reasons => {
                read_spec(rows, parts);
                parts.reasons = read_reasons(rows, parts);
            }
            // A job that was never granted has neither row. Skip the lookup, because a miss costs as much as a hit.
            Source::Progress | Source::Checkpoint if !was_granted => {}
            Source::Progress => parts.progress = rows.read(keys::Progress(id)),
            Source::Checkpoint => parts.checkpoint = rows.read(keys::Checkpoint(id)),
            Source::Counts => {
                if let Some(counts) = rows.read(keys::Counts(id)) {
                    parts.counts = counts;
                }
            }
        }
    }
}

/// Returns whether another job has taken over a failed or canceled job's place. A retry would do the work twice.
pub fn is_superseded(rows: &dyn RowReader, job: &Job) -> bool {
    let is_unsuccessful = job.has_failed() || job.status() == Status::Canceled;
    let has_left_batch = || read_memberships(rows, job.id).iter().any(|membership| membership.is_superseded(job));
    is_unsuccessful && (job.has_lost_place() || has_left_batch())
}

pub fn stored_spec(rows: &dyn RowReader, id: JobId) -> Option<Arc<Spec>> {
    rows.read(keys::Spec(id)).map(|stored| stored.spec)
}

pub fn read_submitter(rows: &dyn RowReader, id: JobId) -> Option<String> {
    stored_spec(rows, id)?.submitted_by.as_deref().map(str::to_owned)
}

fn read_spec(rows: &dyn RowReader, parts: &mut JobParts) {
    if parts.spec.is_none() {
        parts.spec = stored_spec(rows, parts.job.id);
    }
}

fn read_ops(rows: &dyn RowReader, parts: &mut JobParts) {
    let id = parts.job.id;
    rows.scan_prefix(keys::Result(id, 0)).for_each(|keys::Result(_, op), result| {
        parts.results.insert(op, result);
    });

    rows.scan_prefix(keys::Attempt(id, 0, 0)).for_each(|keys::Attempt(_, op, _), attempt| {
        let attempts = parts.attempts.entry(op).or_default();
        // Listing similar jobs reads the attempts twice: once to group the jobs and once to show them.
        if attempts.iter().all(|known| known.lease != attempt.lease) {
            attempts.push(*attempt);
        }
    });
    for (op, attempts) in &mut parts.attempts {
        parts.job.ops[*op as usize].runs().sort_oldest_first(attempts);
    }
}

fn read_reasons(rows: &dyn RowReader, parts: &JobParts) -> Vec<Reason> {
    let id = parts.job.id;
    let mut reasons = parts.spec.as_ref().map_or_default(|spec| spec.reasons.clone());
    reasons.extend(parts.job.reason_slots().filter_map(|slot| rows.read(keys::Reason(id, slot))));
    reasons
}

/// Returns the digest that identifies a job's inherited environment.
pub fn inherited_digest(rows: &dyn RowReader, spec: &Spec) -> Option<Inherited> {
    raftq_api::inherited(&rows.read(keys::Environment(spec.environment?))?)
}

/// Log lines newer than `after`, with their serials.
pub fn read_log(rows: &dyn RowReader, id: JobId, after: u64, max: usize) -> Vec<(u64, LogLine)> {
    rows.scan_prefix(keys::Log(id, after.saturating_add(1))).map_first(max, |keys::Log(_, serial), entry| match entry {
        JobLogEntry::Line(line) => (serial, line),
        JobLogEntry::StreamEvent(event) => (serial, event.into_line()),
    })
}

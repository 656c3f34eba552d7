//! Appends to a job's log, which holds lines of text and the events of the job's stream.

use raftq_types::{
    command::{NewLogEntry, ValuePlace},
    job::{Job, Json, LeaseEnd, LogLine, StreamPlaces},
    limits,
    stream::{StreamContent, StreamEvent},
};

use crate::{
    context::writer::JobRowWriter,
    rows::{JobLogEntry, keys, workflow::place_key},
};

/// The size that each entry is charged in addition to its contents.
const ENTRY_BYTES: usize = 16;
/// A step has at most one outcome that a handler receives, unless the job is retried. Further places repeat their values.
const PLACE_ROWS_MAX: u32 = 2 * limits::STEPS_MAX;

/// Appends entries of the current op.
pub fn append(job: &mut Job, writer: &mut JobRowWriter, entries: impl ExactSizeIterator<Item = NewLogEntry>) {
    if entries.len() == 0 {
        return;
    }

    for entry in entries {
        match entry {
            NewLogEntry::Line { kind, text } => {
                let line = LogLine { op: job.current() as u32, at: writer.clocks.wall, kind, text };
                put(job, writer, JobLogEntry::Line(line));
            }
            NewLogEntry::Value { value, step } => put_event(job, writer, StreamContent::Value { value, step }),
            NewLogEntry::PlacedValue { value, place } => put_placed_value(job, writer, value, place),
        }
    }
    drop_oldest(job, writer);
}

/// Tells the readers of the stream that the next run can repeat values. Call this before each grant.
pub fn mark_retry(job: &mut Job, writer: &mut JobRowWriter) {
    let Some(stream) = job.extras.as_mut().and_then(|extras| extras.stream.as_mut()) else { return };
    let repeats_steps = std::mem::take(&mut stream.repeats_steps);

    if repeats_steps || is_retry(job) {
        let attempt = job.current_op().runs().attempts.saturating_add(1);
        put_event(job, writer, StreamContent::Retry { attempt });
        drop_oldest(job, writer);
    }
}

/// Drops the oldest entries until the job is within its size limit.
pub(super) fn drop_oldest(job: &mut Job, writer: &mut JobRowWriter) {
    let id = job.id;
    let fixed_bytes = u64::from(job.spec_bytes) + u64::from(job.extras().output_bytes);

    while fixed_bytes + u64::from(job.extras().log_bytes) > limits::JOB_TOTAL_BYTES_MAX {
        let extras = job.extras_mut();
        let is_log_empty = extras.log_dropped == extras.log_serial;
        if is_log_empty {
            return;
        }

        let serial = extras.log_dropped + 1;
        let entry = writer.read(keys::Log(id, serial)).expect("a log has no gaps after its dropped entries");
        writer.changes.delete(keys::Log(id, serial));
        extras.log_dropped = serial;
        extras.log_bytes = extras.log_bytes.saturating_sub(entry_bytes(&entry));

        // Readers of the stream must learn that they have missed an event. They never see the lines of text.
        if matches!(entry, JobLogEntry::StreamEvent(_)) {
            extras.stream.get_or_insert_default().last_dropped = serial;
        }
    }
}

/// A job that suspended continues where it stopped, so resuming it is not a retry.
fn is_retry(job: &Job) -> bool {
    job.current_op().runs().last.as_ref().is_some_and(|last| last.ended_by != LeaseEnd::Suspended)
}

/// Appends a value unless an earlier run has filled its place.
///
/// If a replay has another number of values there, nothing tells which of them are new, so the place starts over.
fn put_placed_value(job: &mut Job, writer: &mut JobRowWriter, value: Json, place: ValuePlace) {
    let stored = count_at(job, writer, place.after);
    let lease = job.lease().map(|lease| lease.id);
    let has_repeated = places_of(job).repeated_under == lease;

    // Once one value has moved, an equal count elsewhere can hide a new value in the place of an old one.
    let is_unchanged = place.count == Some(stored) && !(place.is_uncertain && has_repeated);
    if place.number < stored && (place.number > 0 || is_unchanged) {
        return;
    }

    let may_repeat = place.number < stored || place.count.is_some() || place.is_uncertain;
    if may_repeat && !has_repeated {
        places_of(job).repeated_under = lease;
        // A retry has had its marker since the grant.
        if job.extras().stream.is_some() && !is_retry(job) {
            let attempt = job.current_op().runs().attempts;
            put_event(job, writer, StreamContent::Retry { attempt });
        }
    }

    set_count_at(job, writer, place, stored);
    put_event(job, writer, StreamContent::Value { value, step: None });
}

fn places_of(job: &mut Job) -> &mut StreamPlaces {
    let op = job.current() as u32;
    let places = job.extras_mut().places.get_or_insert_default();
    if places.op != op {
        **places = StreamPlaces { op, ..StreamPlaces::default() };
    }
    places
}

fn count_at(job: &mut Job, writer: &JobRowWriter, after: u64) -> u32 {
    match after {
        0 => places_of(job).count_at_start,
        _ => writer.read(place_key(job.id, after)).map_or(0, |count| count as u32),
    }
}

/// Makes this value the last one of its place, which had `stored` values.
fn set_count_at(job: &mut Job, writer: &mut JobRowWriter, place: ValuePlace, stored: u32) {
    let id = job.id;
    let count = place.number.saturating_add(1);
    let has_outcomes = job.workflow().is_some();
    let places = places_of(job);

    if place.after == 0 {
        places.count_at_start = count;
    } else if has_outcomes && (stored > 0 || places.rows < PLACE_ROWS_MAX) {
        places.rows += u32::from(stored == 0);
        places.last = places.last.max(place.after);
        writer.changes.put(place_key(id, place.after), count.into());
    }
}

fn put_event(job: &mut Job, writer: &mut JobRowWriter, content: StreamContent) {
    // Readers search the log for events only if the job has a stream.
    job.extras_mut().stream.get_or_insert_default();

    let event = StreamEvent { op: job.current() as u32, at: writer.clocks.wall, content };
    put(job, writer, JobLogEntry::StreamEvent(Box::new(event)));
}

fn put(job: &mut Job, writer: &mut JobRowWriter, entry: JobLogEntry) {
    let id = job.id;
    let extras = job.extras_mut();
    extras.log_serial += 1;
    extras.log_bytes = extras.log_bytes.saturating_add(entry_bytes(&entry));
    writer.changes.put(keys::Log(id, extras.log_serial), entry);
}

fn entry_bytes(entry: &JobLogEntry) -> u32 {
    let content_bytes = match entry {
        JobLogEntry::Line(line) => line.kind.len() + line.text.len(),
        JobLogEntry::StreamEvent(event) => event.content.bytes(),
    };
    (content_bytes + ENTRY_BYTES) as u32
}

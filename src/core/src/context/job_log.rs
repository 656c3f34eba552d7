//! Appends to a job's log, which holds lines of text and the events of the job's stream.

use raftq_types::{
    command::NewLogEntry,
    job::{Job, LeaseEnd, LogLine},
    limits,
    stream::{StreamContent, StreamEvent},
};

use crate::{
    context::writer::JobRowWriter,
    rows::{JobLogEntry, keys},
};

/// The size that each entry is charged in addition to its contents.
const ENTRY_BYTES: usize = 16;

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
        }
    }
    drop_oldest(job, writer);
}

/// Tells the readers of the stream that the next run can repeat values. Call this before each grant.
pub fn mark_retry(job: &mut Job, writer: &mut JobRowWriter) {
    let Some(stream) = job.extras.as_mut().and_then(|extras| extras.stream.as_mut()) else { return };
    let repeats_steps = std::mem::take(&mut stream.repeats_steps);

    // A job that suspended continues where it stopped, so resuming it is not a retry.
    let runs = job.current_op().runs();
    let is_retry = runs.last.as_ref().is_some_and(|last| last.ended_by != LeaseEnd::Suspended);
    if repeats_steps || is_retry {
        let attempt = runs.attempts.saturating_add(1);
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

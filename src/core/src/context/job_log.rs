//! Appends to a job's log, which holds lines of text and the events of the job's stream.

use raftq_types::{
    command::NewLogEntry,
    job::{Job, LeaseEnd, LogLine},
    limits,
    stream::{StreamContent, StreamEvent},
};

use crate::{
    context::writer::JobRowWriter,
    rows::{Row, RowKey},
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
                put(job, writer, Row::Log(line));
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
    let runs = job.current_op().runs();
    let attempt = runs.attempts.saturating_add(1);
    if repeats_steps || runs.last.as_ref().is_some_and(|last| last.ended_by != LeaseEnd::Suspended) {
        put_event(job, writer, StreamContent::Retry { attempt });
        drop_oldest(job, writer);
    }
}

/// Drops the oldest entries until the job is within its size limit.
pub(super) fn drop_oldest(job: &mut Job, writer: &mut JobRowWriter) {
    let others = u64::from(job.spec_bytes) + u64::from(job.extras().output_bytes);
    let id = job.id;
    while others + u64::from(job.extras().log_bytes) > limits::JOB_TOTAL_BYTES_MAX {
        let extras = job.extras_mut();
        if extras.log_dropped == extras.log_serial {
            return;
        }
        extras.log_dropped += 1;
        let key = RowKey::Log(id, extras.log_dropped);
        let row = writer.read(&key).expect("a log has no gaps between dropped and newest");
        extras.log_bytes = extras.log_bytes.saturating_sub(entry_bytes(&row));
        if matches!(row, Row::StreamEvent(_)) {
            extras.stream.get_or_insert_default().last_dropped = extras.log_dropped;
        }
        writer.changes.delete(key);
    }
}

fn put_event(job: &mut Job, writer: &mut JobRowWriter, content: StreamContent) {
    job.extras_mut().stream.get_or_insert_default();
    let event = StreamEvent { op: job.current() as u32, at: writer.clocks.wall, content };
    put(job, writer, Row::StreamEvent(Box::new(event)));
}

fn put(job: &mut Job, writer: &mut JobRowWriter, row: Row) {
    let id = job.id;
    let extras = job.extras_mut();
    extras.log_serial += 1;
    extras.log_bytes = extras.log_bytes.saturating_add(entry_bytes(&row));
    writer.changes.put(RowKey::Log(id, extras.log_serial), row);
}

fn entry_bytes(row: &Row) -> u32 {
    let contents = match row {
        Row::Log(line) => line.kind.len() + line.text.len(),
        Row::StreamEvent(event) => event.content.bytes(),
        _ => panic!("a log holds only lines and events"),
    };
    (contents + ENTRY_BYTES) as u32
}

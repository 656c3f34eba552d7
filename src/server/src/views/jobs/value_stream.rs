//! Reads the events of a job's stream from its log.

use raftq_api::{StreamEventView, StreamPage, raw_value};
use raftq_core::rows::{Row, RowKey, RowReader};
use raftq_types::{job::Job, stream::StreamContent};

/// Returns up to `limit` events after the log entry with the serial number `after`.
pub fn read_events(rows: &dyn RowReader, job: &Job, after: u64, limit: usize) -> StreamPage {
    let newest = job.extras().log_serial;
    let mut events = Vec::new();
    if let Some(stream) = job.extras().stream.as_deref().filter(|_| after < newest) {
        if after < stream.last_dropped {
            events.push(StreamEventView { id: stream.last_dropped, kind: "gap".into(), ..StreamEventView::default() });
        }
        rows.scan(&RowKey::Log(job.id, after + 1), &mut |key, row| {
            let RowKey::Log(of, serial) = key else { return false };
            if of != job.id || events.len() >= limit {
                return false;
            }
            if let Row::StreamEvent(event) = row {
                events.push(describe(serial, event.content));
            }
            true
        });
    }
    // A page that is not full has passed over all lines of text, which the next read need not scan again.
    let next = events.last().filter(|_| events.len() >= limit).map_or(newest.max(after), |last| last.id);
    let has_ended = job.status().is_final() || job.awaits_retry();
    StreamPage { events, next, done: has_ended && next >= newest, status: job.status().into() }
}

fn describe(id: u64, content: StreamContent) -> StreamEventView {
    match content {
        StreamContent::Value { value, step } => {
            StreamEventView { id, kind: "value".into(), value: raw_value(&value), step, attempt: None }
        }
        StreamContent::Retry { attempt } => {
            StreamEventView { id, kind: "retry".into(), attempt: Some(attempt), ..StreamEventView::default() }
        }
    }
}

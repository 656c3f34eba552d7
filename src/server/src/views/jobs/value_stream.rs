//! Reads the events of a job's stream from its log.

use raftq_api::{StreamEventView, StreamPage, raw_value};
use raftq_core::{
    query::successors::latest_continuation,
    rows::{JobLogEntry, RowReader, TypedRows, keys},
};
use raftq_types::{job::Job, stream::StreamContent};

use super::read::read_stored_job;

/// Returns up to `limit` events after the event with the ID `after`.
pub fn read_events(rows: &dyn RowReader, job: &Job, after: u64, limit: usize) -> StreamPage {
    let newest = job.stream_position();
    let events = if after < newest { events_after(rows, job, after, limit) } else { Vec::new() };

    // A page that is not full has passed over all lines of text, which the next read need not scan again.
    let next = events.last().filter(|_| events.len() >= limit).map_or(newest.max(after), |last| last.id);
    let has_ended = job.status().is_final() || job.awaits_retry();
    let done = has_ended && next >= newest;

    let mut page = StreamPage {
        events,
        next,
        done,
        status: job.status().into(),
        state: Some(job.state().into()),
        successor: job.successor().filter(|_| done),
    };
    skip_deleted_continuations(rows, job, limit, &mut page);
    page
}

/// Retention keeps the first job of a chain, but not the jobs after it. The reader continues with the latest job instead,
/// and learns that it has missed events.
fn skip_deleted_continuations(rows: &dyn RowReader, job: &Job, limit: usize, page: &mut StreamPage) {
    let is_deleted = |id| read_stored_job(rows, id).is_none();
    if !page.done || !job.continued_as().is_some_and(is_deleted) {
        return;
    }
    let Some(latest) = latest_continuation(rows, job).and_then(|id| read_stored_job(rows, id)) else { return };

    let last_missed = latest.job.event_id(0);
    page.successor = Some(latest.job.id);
    if page.next >= last_missed {
        return;
    }

    if page.events.len() < limit {
        page.events.push(gap(last_missed));
        page.next = last_missed;
    } else {
        page.done = false;
        page.successor = None;
    }
}

fn gap(id: u64) -> StreamEventView {
    StreamEventView { id, kind: "gap".into(), ..StreamEventView::default() }
}

fn events_after(rows: &dyn RowReader, job: &Job, after: u64, limit: usize) -> Vec<StreamEventView> {
    let Some(stream) = &job.extras().stream else { return Vec::new() };
    // Lower IDs belong to the job's predecessors.
    let after_serial = after.saturating_sub(job.event_id(0));

    let mut events = Vec::new();
    if after_serial < stream.last_dropped {
        events.push(gap(job.event_id(stream.last_dropped)));
    }

    rows.scan_prefix(keys::Log(job.id, after_serial + 1)).visit_while(|keys::Log(_, serial), entry| {
        let has_room = events.len() < limit;
        if has_room && let JobLogEntry::StreamEvent(event) = entry {
            events.push(describe(job.event_id(serial), event.content));
        }
        has_room
    });
    events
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

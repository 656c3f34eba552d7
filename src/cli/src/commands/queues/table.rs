//! The queue tables of `raftq queues` and `raftq status` on a terminal.

use raftq_api::{JobStatus, QueueList, QueueView};

use crate::output::{
    format::{Cell, ColumnWidth, RenderContext, Style, pluralize, relative_time, render_columns},
    vocabulary::count_jobs,
};

const LIVE_HEADINGS: [&str; 5] = ["QUEUE", "WAITING", "RUNNING", "FAILED", "ON HOLD"];

/// Renders every queue with its live jobs and its totals of finished jobs.
pub fn render_all(list: &QueueList, context: RenderContext) -> String {
    let row = |queue: &QueueView| {
        let mut notes = settings(list, queue, context.now);
        // FAILED counts only the jobs that await a retry. This total also includes failed jobs that were canceled.
        notes.extend((queue.totals.error > 0).then(|| pluralize(queue.totals.error, "earlier failure")));
        let mut row = live_cells(queue);
        row.extend([Cell::count(queue.totals.success, Style::Good), Cell::count(queue.totals.canceled, Style::Plain)]);
        row.push(Cell::new(notes.join(", "), Style::Held));
        row
    };
    render(&["SUCCEEDED", "CANCELED"], &list.queues.iter().map(row).collect::<Vec<_>>(), context)
}

/// A queue with live jobs, and what is known about its oldest ready job.
pub struct Backlog<'a> {
    pub queue: &'a QueueView,
    pub waiting_since: Option<u64>,
    pub wait_reason: Option<String>,
}

/// Renders queues with the age and the wait reason of their oldest ready jobs.
pub fn render_backlogs(list: &QueueList, backlogs: &[Backlog], context: RenderContext) -> String {
    let row = |backlog: &Backlog| {
        let mut notes = settings(list, backlog.queue, context.now);
        notes.extend(backlog.wait_reason.clone().filter(|_| !list.paused && !backlog.queue.paused));
        let mut row = live_cells(backlog.queue);
        row.push(backlog.waiting_since.map_or_else(|| "-".to_owned(), |at| relative_time(at, context.now)).into());
        row.push(Cell::new(notes.join(", "), Style::Held));
        row
    };
    render(&["OLDEST"], &backlogs.iter().map(row).collect::<Vec<_>>(), context)
}

fn render(more_headings: &[&str], rows: &[Vec<Cell>], context: RenderContext) -> String {
    let names = LIVE_HEADINGS.iter().chain(more_headings);
    let headings: Vec<_> = names.map(|name| (*name, ColumnWidth::Content)).chain([("", ColumnWidth::Fill)]).collect();
    render_columns(&headings, rows, context)
}

fn live_cells(queue: &QueueView) -> Vec<Cell> {
    vec![
        Cell::from(&*queue.name),
        Cell::count(count_jobs(queue, &JobStatus::WAITING), Style::Plain),
        Cell::count(count_jobs(queue, &JobStatus::LEASED), Style::Busy),
        Cell::count(count_jobs(queue, &[JobStatus::Buried]).saturating_sub(queue.aside), Style::Bad),
        Cell::count(queue.aside, Style::Held),
    ]
}

/// Lists the settings that differ from the defaults.
fn settings(list: &QueueList, queue: &QueueView, now: u64) -> Vec<String> {
    let pauses = [(list.paused, list.until), (queue.paused, queue.until)].into_iter().filter(|(paused, _)| *paused);
    // The queue resumes when both pauses have expired. A pause without an end sorts last.
    let end = pauses.map(|(_, until)| until.map(|at| at.0)).max_by_key(|end| end.unwrap_or(u64::MAX));
    let pause = end.map(|end| match end {
        Some(at) => format!("paused, resumes {}", relative_time(at, now)),
        None => "paused".to_owned(),
    });
    pause.into_iter().chain(queue.fair.then(|| "fair".to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn render_queues_merges_statuses_into_the_vocabulary() {
        let counts = json!({ "queued": 2, "delayed": 3, "blocked": 1, "reserved": 1, "running": 1, "buried": 5 });
        let queue = json!({ "name": "etl", "paused": true, "until": 300_000, "fair": true, "counts": counts, "aside": 2,
                            "totals": { "success": 70, "error": 1, "canceled": 0 } });
        let list = serde_json::from_value(json!({ "paused": false, "queues": [queue] })).expect("a valid list");
        assert_eq!(
            render_all(&list, RenderContext { width: 120, color: false, now: 0 }),
            "QUEUE  WAITING  RUNNING  FAILED  ON HOLD  SUCCEEDED  CANCELED\n\
             etl    6        2        3       2        70         -         \
             paused, resumes in 5 min, fair, 1 earlier failure\n"
        );
    }
}

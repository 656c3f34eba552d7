//! The queue tables of `raftq queue list` and `raftq status` on a terminal.

use raftq_api::{DeleteAfter, JobState, QueueList, QueueRetentionView, QueueView};

use crate::{
    output::{
        format::{Cell, ColumnWidth, RenderContext, Style, pluralize, relative_time, render_columns},
        humanize,
    },
    requests::states::Counts,
};

const UNFINISHED_STATES: [JobState; 6] =
    [JobState::Waiting, JobState::Scheduled, JobState::Retrying, JobState::Running, JobState::Failed, JobState::OnHold];

/// A queue, and the cells that follow its counts.
type QueueRow<'a> = (&'a QueueView, Vec<Cell>);

/// Renders every queue with the number of its jobs in each state.
pub fn render_all(list: &QueueList, context: RenderContext) -> String {
    let rows = list.queues.iter().map(|queue| {
        let mut notes = settings(list, queue, context.now);
        notes.extend(queue.retention.iter().flat_map(describe_retention));
        (queue, vec![Cell::new(notes.join(", "), Style::Held)])
    });
    let states = [&UNFINISHED_STATES[..], &[JobState::Succeeded, JobState::Canceled]].concat();
    render(&states, &[], rows.collect(), context)
}

/// Returns one phrase for each setting, such as `deletes jobs after 1h`.
pub fn describe_retention(retention: &QueueRetentionView) -> Vec<String> {
    let deletion = retention.delete_after_ms.map(|age| match age {
        DeleteAfter::Ms(age_ms) => format!("deletes jobs after {}", humanize::duration(age_ms)),
        DeleteAfter::Never => "never deletes jobs".to_owned(),
    });
    let age =
        retention.finish_failed_after_ms.map(|ms| format!("finishes failed jobs after {}", humanize::duration(ms)));
    let count =
        retention.failed_jobs_max.map(|max| format!("keeps at most {} for a retry", pluralize(max, "failed job")));
    [deletion, age, count].into_iter().flatten().collect()
}

/// A queue with live jobs, and what is known about its oldest ready job.
pub struct Backlog<'a> {
    pub queue: &'a QueueView,
    pub waiting_since: Option<u64>,
    pub wait_reason: Option<String>,
}

/// Renders queues with the age and the wait reason of their oldest ready jobs.
pub fn render_backlogs(list: &QueueList, backlogs: &[Backlog], context: RenderContext) -> String {
    let rows = backlogs.iter().map(|backlog| {
        let mut notes = settings(list, backlog.queue, context.now);
        notes.extend(backlog.wait_reason.clone().filter(|_| !list.paused && !backlog.queue.paused));
        let oldest = backlog.waiting_since.map_or_else(|| "-".to_owned(), |at| relative_time(at, context.now));
        (backlog.queue, vec![oldest.into(), Cell::new(notes.join(", "), Style::Held)])
    });
    render(&UNFINISHED_STATES, &["OLDEST"], rows.collect(), context)
}

/// Scheduled and retrying jobs get a column only if there are any, so that the usual table fits in 80 columns.
fn render(states: &[JobState], more_headings: &[&str], rows: Vec<QueueRow>, context: RenderContext) -> String {
    let is_shown = |state: &JobState| {
        !matches!(state, JobState::Scheduled | JobState::Retrying)
            || rows.iter().any(|(queue, _)| Counts::of_queue(queue).get(*state) > 0)
    };
    let states: Vec<(JobState, String)> =
        states.iter().copied().filter(is_shown).map(|state| (state, state.label().to_uppercase())).collect();

    let mut headings = vec![("QUEUE", ColumnWidth::Content)];
    headings.extend(states.iter().map(|(state, label)| {
        (label.as_str(), if UNFINISHED_STATES.contains(state) { ColumnWidth::Content } else { ColumnWidth::Optional })
    }));
    headings.extend(more_headings.iter().map(|name| (*name, ColumnWidth::Optional)).chain([("", ColumnWidth::Fill)]));

    let row = |(queue, more): QueueRow| {
        let counts = Counts::of_queue(queue);
        let counts = states.iter().map(|(state, _)| Cell::count(counts.get(*state), Style::for_state(Some(*state))));
        [Cell::from(&*queue.name)].into_iter().chain(counts).chain(more).collect()
    };
    render_columns(&headings, &rows.into_iter().map(row).collect::<Vec<_>>(), context)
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
    fn render_paused_queue_shows_its_states_and_settings() {
        let states = json!({ "waiting": 6, "running": 2, "failed": 3, "on_hold": 2, "succeeded": 70 });
        let queue = json!({ "name": "etl", "paused": true, "until": 300_000, "fair": true, "counts": {}, "states": states,
                            "totals": { "success": 70, "error": 1, "canceled": 0 } });
        let list = serde_json::from_value(json!({ "paused": false, "queues": [queue] })).expect("a valid list");
        assert_eq!(
            render_all(&list, RenderContext { width: 120, color: false, now: 0 }),
            "QUEUE  WAITING  RUNNING  FAILED  ON HOLD  SUCCEEDED  CANCELED\n\
             etl    6        2        3       2        70         -         \
             paused, resumes in 5 min, fair\n"
        );
    }
}

//! The terminal views of `raftq group`.

use raftq_api::{GroupView, JobState, spec::exec_args::format_command_line};

use crate::{
    output::{
        details::Details,
        format::{Cell, ColumnWidth, RenderContext, Style, progress_bar, render_columns},
        humanize,
        vocabulary::state_label,
    },
    requests::states::{self, Counts, FAILURES_FIRST},
};

/// The minimum terminal width for one column per state.
const WIDE_LAYOUT_WIDTH: usize = 110;
const LIST_BAR_WIDTH: usize = 10;
const DETAIL_BAR_WIDTH: usize = 30;

pub fn render_list(groups: &[GroupView], render_context: RenderContext) -> String {
    if groups.is_empty() {
        return "No groups. Add jobs to a group with `raftq submit --group NAME`.\n".to_owned();
    }

    let is_wide = render_context.width >= WIDE_LAYOUT_WIDTH;
    let is_shown = |state: &JobState| {
        !matches!(state, JobState::Scheduled | JobState::Retrying)
            || groups.iter().any(|group| Counts::of_group(group).get(*state) > 0)
    };
    let states: Vec<JobState> = JobState::ALL.into_iter().filter(is_shown).collect();
    let labels: Vec<String> = states.iter().map(|state| state.label().to_uppercase()).collect();

    let mut headings = vec![("GROUP", ColumnWidth::Fill)];
    headings.extend(["PROGRESS", "TIME LEFT", "TOTAL"].map(|name| (name, ColumnWidth::Content)));
    if is_wide {
        headings.extend(labels.iter().map(|label| (label.as_str(), ColumnWidth::Content)));
    } else {
        headings.push(("JOBS", ColumnWidth::Fill));
    }

    let row = |group: &GroupView| {
        let mut row = vec![
            Cell::from(&group.name),
            Cell::new(progress_bar(group.progress, LIST_BAR_WIDTH), progress_style(group)),
            time_left(group).unwrap_or_else(|| "-".to_owned()).into(),
            group.total.to_string().into(),
        ];
        let counts = Counts::of_group(group);
        if is_wide {
            row.extend(states.iter().map(|state| Cell::count(counts.get(*state), Style::for_state(Some(*state)))));
        } else {
            row.push(counts.describe(&FAILURES_FIRST).into());
        }
        row
    };
    render_columns(&headings, &groups.iter().map(row).collect::<Vec<_>>(), render_context)
}

pub fn describe(group: &GroupView, now: u64) -> Details {
    let mut details = Details::default();
    details.add("Group", &group.name);
    details.add_styled("Progress", progress_bar(group.progress, DETAIL_BAR_WIDTH), progress_style(group));
    details.add("Total", group.total.to_string());
    let counts = Counts::of_group(group);
    details.add("Jobs", counts.describe(&FAILURES_FIRST));
    details.add_optional("Time left", time_left(group).map(|time| format!("about {time}")));

    if let Some(outcome) = &group.outcome {
        let state = states::of_status(&outcome.0.into());
        details.add_styled("Outcome", state_label(state), Style::for_state(state));
    }
    details.add_optional("Started", group.started_at.map(|at| humanize::timestamp(at, now)));
    details.add_optional("Last finished", group.last_finished_at.map(|at| humanize::timestamp(at, now)));

    if counts.get(JobState::Failed) + counts.get(JobState::Retrying) > 0 {
        details.add("Next step", format_command_line(["raftq", "failures", "--group", group.name.as_str()]));
    }
    details
}

fn progress_style(group: &GroupView) -> Style {
    match (group.counts.failed, group.settled) {
        (1.., _) => Style::Bad,
        (0, false) => Style::Busy,
        (0, true) if group.counts.succeeded == group.total => Style::Good,
        (0, true) => Style::Held,
    }
}

/// Rounds the estimate up to whole seconds.
fn time_left(group: &GroupView) -> Option<String> {
    group.eta_ms.filter(|ms| *ms > 0).map(|ms| humanize::duration(ms.div_ceil(1000).saturating_mul(1000)))
}

#[cfg(test)]
mod tests {
    use raftq_api::GroupCountsView;

    use super::*;

    #[test]
    fn render_list_on_narrow_terminal_shows_progress_and_failures() {
        let counts = GroupCountsView { waiting: 4, succeeded: 5, failed: 1, ..GroupCountsView::default() };
        let name = "render".to_owned();
        let eta_ms = Some(64_200);
        let states =
            [("waiting", 4), ("succeeded", 5), ("failed", 1)].map(|(state, count)| (state.to_owned(), count)).into();
        let group = GroupView { name, states, total: 10, counts, progress: 0.6, eta_ms, ..GroupView::default() };
        assert_eq!(
            render_list(&[group], RenderContext { width: 80, color: false, now: 0 }),
            "GROUP   PROGRESS         TIME LEFT  TOTAL  JOBS\n\
             render  ██████░░░░  60%  1m05s      10     1 failed, 4 waiting, 5 succeeded\n"
        );
    }
}

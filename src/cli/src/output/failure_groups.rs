//! The terminal views of failure groups, for `raftq failures` and `raftq status`.

use raftq_api::{FailureGroupView, JobState, MaybeKnown, spec::exec_args::format_command_line};

use crate::{
    output::{
        details::Details,
        format::{Cell, ColumnWidth, RenderContext, Style, pluralize, relative_time, render_columns},
        humanize,
        job_text::{self, title},
        vocabulary::{describe_failure, with_error_line},
    },
    parse::selector::SelectorArgs,
    requests::job_json::JobJson,
};

/// Returns whether the group's jobs have failed or are retrying.
pub fn state_of(group: &FailureGroupView) -> JobState {
    group.state.as_ref().and_then(MaybeKnown::known).unwrap_or(JobState::Failed)
}

/// Renders one line per group, followed by the variants of its error. `examples` provides the commands.
pub fn render_table(groups: &[FailureGroupView], examples: &[JobJson], render_context: RenderContext) -> String {
    let states = states_of(groups);
    let labels: Vec<String> = states.iter().map(|state| state.label().to_uppercase()).collect();
    let is_sweep = !examples.is_empty() && examples.iter().all(|job| job_text::params(job).is_some());
    let mut headings: Vec<_> = labels.iter().map(|label| (label.as_str(), ColumnWidth::Content)).collect();
    headings.extend([
        ("BLOCKS", ColumnWidth::Content),
        ("EXAMPLE", ColumnWidth::Content),
        (if is_sweep { "PARAMS" } else { "TITLE" }, ColumnWidth::Capped),
        ("CAUSE", ColumnWidth::Fill),
        ("LAST", ColumnWidth::Optional),
    ]);

    let cause_column = headings.len() - 2;
    let mut rows = Vec::new();
    for group in groups {
        rows.push(group_row(group, &states, examples, render_context));
        for variant in describe_variants(group) {
            let blanks = (0..cause_column).map(|_| Cell::from(String::new()));
            rows.push(blanks.chain([Cell::new(format!("  {variant}"), Style::Dim), String::new().into()]).collect());
        }
    }
    render_columns(&headings, &rows, render_context)
}

/// The row starts with a count for each of `states`.
fn group_row(
    group: &FailureGroupView,
    states: &[JobState],
    examples: &[JobJson],
    render_context: RenderContext,
) -> Vec<Cell> {
    let count = |state: &JobState| if state_of(group) == *state { group.count } else { 0 };
    let mut row: Vec<Cell> =
        states.iter().map(|state| Cell::count(count(state), Style::for_state(Some(*state)))).collect();

    let example = example_of(group, examples);
    let name = example.and_then(|job| job_text::indexed_name(job, render_context.capped_width()));
    row.extend([
        Cell::count(group.blocks, Style::Held),
        name.map_or_else(|| group.example.to_string(), |name| format!("{} {name}", group.example)).into(),
        example.map_or_default(|job| job_text::params(job).unwrap_or_else(|| title(job))).into(),
        cause(group).into(),
        Cell::new(relative_time(group.last_at, render_context.now), Style::Dim),
    ]);
    row
}

/// Returns a line for each main variant of the group's error, and one for the remaining jobs.
pub fn describe_variants(group: &FailureGroupView) -> Vec<String> {
    let mut lines: Vec<String> =
        group.variants.iter().map(|variant| format!("{}: {}", pluralize(variant.count, "job"), variant.text)).collect();

    let listed: u64 = group.variants.iter().map(|variant| variant.count).sum();
    if listed > 0 && listed < group.count {
        lines.push(format!("{}: other variants", pluralize(group.count - listed, "job")));
    }
    lines
}

/// Describes each group without truncation. `selection` is the selection that produced the groups.
pub fn describe(groups: &[FailureGroupView], examples: &[JobJson], selection: &SelectorArgs, now: u64) -> Details {
    let mut details = Details::default();
    for (index, group) in groups.iter().enumerate() {
        if index > 0 {
            details.start_section();
        }
        details.add_styled("Cause", cause(group), Style::Bad);
        for variant in describe_variants(group) {
            details.add("Variant", variant);
        }

        let jobs = format!("{} in {}", pluralize(group.count, "job"), group.queues.join(", "));
        details.add(&humanize::words(state_of(group).label()), jobs);
        details.add_optional("Blocks", (group.blocks > 0).then(|| pluralize(group.blocks, "job")));
        let example = example_of(group, examples).map(|job| format!("{}: {}", job_text::subject(job), title(job)));
        details.add("Example", example.unwrap_or_else(|| format!("job {}", group.example)));

        details.add("First", humanize::timestamp(group.first_at, now));
        details.add("Last", humanize::timestamp(group.last_at, now));
        details.add("Retry", retry_command(group, selection));
    }
    details
}

/// Returns the command that lists the jobs of all groups.
pub fn list_command(groups: &[FailureGroupView], selection: &SelectorArgs) -> String {
    command_line("list", &SelectorArgs { state: states_of(groups), ..selection.clone() })
}

/// The group's filter includes the filter of the request, and therefore the IDs and the unique key.
fn retry_command(group: &FailureGroupView, selection: &SelectorArgs) -> String {
    let state = vec![group.state.as_ref().and_then(MaybeKnown::known).unwrap_or(JobState::Failed)];
    let filter = Some(group.select.filter.clone());
    command_line("retry", &SelectorArgs { ids: Vec::new(), state, unique: None, filter, ..selection.clone() })
}

fn command_line(command: &str, selection: &SelectorArgs) -> String {
    format!("raftq {command} {}", format_command_line(selection.arguments().iter().map(String::as_str)))
}

fn states_of(groups: &[FailureGroupView]) -> Vec<JobState> {
    let occurs = |state: &JobState| groups.iter().any(|group| state_of(group) == *state);
    [JobState::Failed, JobState::Retrying].into_iter().filter(occurs).collect()
}

fn cause(group: &FailureGroupView) -> String {
    let exit_code = group.exit_code.map(i64::from);
    let signal = group.signal_number.map(i64::from);
    // If the command printed nothing, the error line only repeats the signal.
    let line = group.error_line.as_deref().filter(|line| signal.is_none() || Some(*line) != group.signal.as_deref());
    with_error_line(
        describe_failure(Some(&group.fail_reason), exit_code, signal),
        group.common_text.as_deref().or(line),
    )
}

fn example_of<'a>(group: &FailureGroupView, examples: &'a [JobJson]) -> Option<&'a JobJson> {
    examples.iter().find(|job| job.id() == group.example)
}

//! The terminal views of failure groups, for `raftq failures` and `raftq status`.

use raftq_api::{FailureGroupView, spec::exec_args::format_command_line};

use crate::{
    commands::list::table::command,
    output::{
        details::Details,
        format::{Cell, ColumnWidth, RenderContext, Style, pluralize, relative_time, render_columns},
        humanize,
        vocabulary::describe_failure,
    },
    requests::job_json::JobJson,
};

/// Renders one line per group. `examples` provides the commands.
pub fn render_table(groups: &[FailureGroupView], examples: &[JobJson], render_context: RenderContext) -> String {
    let row = |group: &FailureGroupView| {
        vec![
            Cell::count(group.count, Style::Bad),
            Cell::count(group.blocks, Style::Held),
            group.example.to_string().into(),
            example_command(group, examples).into(),
            cause(group).into(),
            Cell::new(relative_time(group.last_at, render_context.now), Style::Dim),
        ]
    };
    let headings = [
        ("FAILED", ColumnWidth::Content),
        ("BLOCKS", ColumnWidth::Content),
        ("EXAMPLE", ColumnWidth::Content),
        ("COMMAND", ColumnWidth::Capped),
        ("CAUSE", ColumnWidth::Fill),
        ("LAST", ColumnWidth::Content),
    ];
    render_columns(&headings, &groups.iter().map(row).collect::<Vec<_>>(), render_context)
}

/// Describes each group without truncation.
pub fn describe(groups: &[FailureGroupView], examples: &[JobJson], now: u64) -> Details {
    let mut details = Details::default();
    for (index, group) in groups.iter().enumerate() {
        if index > 0 {
            details.start_section();
        }
        details.add_styled("Cause", cause(group), Style::Bad);
        details.add("Failed", format!("{} in {}", pluralize(group.count, "job"), group.queues.join(", ")));
        details.add_optional("Blocks", (group.blocks > 0).then(|| pluralize(group.blocks, "job")));
        details.add("Example", format!("job {}: {}", group.example, example_command(group, examples)));
        details.add("First", humanize::timestamp(group.first_at, now));
        details.add("Last", humanize::timestamp(group.last_at, now));
        let words = ["raftq", "retry", "--status", "failed", "--filter", group.select.filter.as_str()];
        details.add("Retry", format_command_line(words));
    }
    details
}

fn cause(group: &FailureGroupView) -> String {
    let (exit_code, signal) = (group.exit_code.map(i64::from), group.signal_number.map(i64::from));
    let cause = describe_failure(Some(&group.fail_reason), exit_code, signal);
    // If the command printed nothing, the error line only repeats the signal.
    match group.error_line.as_ref().filter(|line| signal.is_none() || Some(*line) != group.signal.as_ref()) {
        Some(line) => format!("{cause}: {line}"),
        None => cause,
    }
}

fn example_command(group: &FailureGroupView, examples: &[JobJson]) -> String {
    examples.iter().find(|job| job.id() == group.example).map(|job| command(&job.ops)).unwrap_or_default()
}

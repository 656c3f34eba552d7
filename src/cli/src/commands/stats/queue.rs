//! `raftq stats -q`: the attempts of one queue over time and by job name.

use raftq_api::{
    ActivityResponse, ActivitySeries, ActivitySummary, Percentiles,
    endpoints::{ActivityQuery, ShowActivity},
};

use super::{HistoryRange, chart};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::{
        details::Details,
        format::{Cell, ColumnWidth, RenderContext, Style, render_columns, sanitize_line},
        humanize,
    },
    parse::units,
};

const COLUMNS: [(&str, ColumnWidth); 7] = [
    ("NAME", ColumnWidth::Fill),
    ("SUCCEEDED", ColumnWidth::Content),
    ("FAILED", ColumnWidth::Content),
    ("WAIT P95", ColumnWidth::Content),
    ("RUN P50", ColumnWidth::Content),
    ("RUN P95", ColumnWidth::Content),
    ("RUN P99", ColumnWidth::Content),
];

/// Prints a queue's statistics, or those of one job name in the queue. In a pipe, a `history` selects one row per
/// interval instead of one per name.
pub async fn show(context: &CliContext, queue: &str, name: Option<&str>, history: Option<HistoryRange>) -> CliResult {
    let range = history.unwrap_or(HistoryRange::Hour);
    if range == HistoryRange::Year {
        return Err(CliError::usage("a queue's statistics cover at most a week; use --history hour, day or week"));
    }

    let query = ActivityQuery { queue: Some(queue.to_owned()), range: Some(range.name().to_owned()), by: None };
    let response = context.request(ShowActivity).query(&query).send_decoded().await?;

    let output = &context.output;
    let activity = match name {
        None if output.is_json() => {
            output.json(&response.raw)?;
            return Ok(ExitKind::Ok);
        }
        None => response.typed,
        Some(name) => with_only_name(response.typed, name),
    };

    if output.is_json() {
        output.json(&serde_json::json!(activity))?;
    } else if output.is_terminal() {
        output.raw(render(&activity, queue, name, range, output.render_context()).as_bytes())?;
    } else {
        output.rows(&[], &if history.is_some() { interval_rows(&activity) } else { name_rows(&activity) })?;
    }
    Ok(ExitKind::Ok)
}

fn with_only_name(mut activity: ActivityResponse, name: &str) -> ActivityResponse {
    activity.names.retain(|series| series.name.as_deref() == Some(name));
    activity.total = ActivitySeries { name: None, ..activity.names.first().cloned().unwrap_or_default() };
    activity
}

fn render(
    activity: &ActivityResponse,
    queue: &str,
    name: Option<&str>,
    range: HistoryRange,
    context: RenderContext,
) -> String {
    let subject = match name {
        Some(name) => format!("{} in queue {queue}", sanitize_line(name)),
        None => format!("queue {queue}"),
    };
    if activity.names.is_empty() {
        let hint = if name.is_some() { " Rare names are counted together as (other)." } else { "" };
        return format!("No attempts were recorded for {subject} in the last {}.{hint}\n", range.name());
    }

    let mut text = format!("The last {} of {subject}\n\n", range.name());
    text += &describe(&activity.total.summary).render(context.color);
    text += &format!("\n{}", chart::draw_attempts(activity, context));
    if name.is_none() && activity.names.iter().any(|series| series.name.is_some()) {
        let rows: Vec<_> = activity.names.iter().map(table_row).collect();
        text += &format!("\n{}", render_columns(&COLUMNS, &rows, context));
    }
    text
}

fn describe(summary: &ActivitySummary) -> Details {
    let ActivitySummary { succeeded, failed_attempts, wait_ms, run_ms } = *summary;
    let percentiles = |Percentiles { p50, p95, p99 }| {
        p50.map(|_| format!("p50 {}, p95 {}, p99 {}", duration(p50), duration(p95), duration(p99)))
    };
    let ratio = match failed_attempts {
        0 => String::new(),
        failed => format!(" ({:.1}%)", failed as f64 * 100.0 / (succeeded + failed) as f64),
    };
    let mut details = Details::default();
    details.add("Attempts", format!("{succeeded} succeeded, {failed_attempts} failed{ratio}"));
    details.add_optional("Wait time", percentiles(wait_ms));
    details.add_optional("Run time", percentiles(run_ms));
    details
}

fn table_row(series: &ActivitySeries) -> Vec<Cell> {
    let ActivitySummary { succeeded, failed_attempts, wait_ms, run_ms } = series.summary;
    let name = series.name.as_ref().map_or_else(|| Cell::new("(other)", Style::Dim), Cell::from);
    let counts = [name, Cell::count(succeeded, Style::Good), Cell::count(failed_attempts, Style::Bad)];
    counts.into_iter().chain([wait_ms.p95, run_ms.p50, run_ms.p95, run_ms.p99].map(duration).map(Cell::from)).collect()
}

fn duration(ms: Option<u64>) -> String {
    ms.map_or_else(|| "-".to_owned(), humanize::duration)
}

fn name_rows(activity: &ActivityResponse) -> Vec<Vec<String>> {
    let row = |series: &ActivitySeries| {
        let ActivitySummary { succeeded, failed_attempts, wait_ms: wait, run_ms: run } = series.summary;
        let values = [Some(succeeded), Some(failed_attempts), wait.p50, wait.p95, wait.p99, run.p50, run.p95, run.p99];
        plain_row(series.name.clone().unwrap_or_else(|| "-".to_owned()), values)
    };
    activity.names.iter().map(row).collect()
}

fn interval_rows(activity: &ActivityResponse) -> Vec<Vec<String>> {
    let ActivitySeries { succeeded, failed_attempts, wait_ms: wait, run_ms: run, .. } = &activity.total;
    let row = |(step, at): (usize, &u64)| {
        let counts = [succeeded, failed_attempts].map(|counts| Some(counts.get(step).copied().unwrap_or(0)));
        let times = [&wait.p50, &wait.p95, &wait.p99, &run.p50, &run.p95, &run.p99];
        let times = times.map(|times| times.get(step).copied().flatten());
        plain_row(units::format_time(*at), counts.into_iter().chain(times))
    };
    activity.at.iter().enumerate().map(row).collect()
}

fn plain_row(first: String, values: impl IntoIterator<Item = Option<u64>>) -> Vec<String> {
    let values = values.into_iter().map(|value| value.map_or_else(|| "-".to_owned(), |value| value.to_string()));
    std::iter::once(first).chain(values).collect()
}

#[cfg(test)]
mod tests {
    use raftq_api::PercentileSeries;

    use super::*;

    const NOW: u64 = 1_797_710_700_000;

    /// An hour in which `send_mail` became slow and started to fail.
    fn activity() -> ActivityResponse {
        let times = |ms: fn(u64) -> u64| PercentileSeries {
            p95: (0..60).map(|step| Some(ms(step))).collect(),
            ..PercentileSeries::default()
        };
        let percentiles = Percentiles { p50: Some(120), p95: Some(9_000), p99: Some(12_500) };
        let total = ActivitySeries {
            name: None,
            succeeded: (0..60).map(|step| if step < 40 { 30 } else { 0 }).collect(),
            failed_attempts: (0..60).map(|step| if step < 40 { 0 } else { 20 }).collect(),
            wait_ms: times(|step| step * 100),
            run_ms: times(|step| if step < 40 { 150 } else { 9_000 }),
            summary: ActivitySummary {
                succeeded: 1200,
                failed_attempts: 400,
                wait_ms: percentiles,
                run_ms: percentiles,
            },
        };

        let named = ActivitySeries { name: Some("send_mail".to_owned()), ..total.clone() };
        let at = (0..60).map(|step| NOW - (60 - step) * 60_000).collect();
        ActivityResponse { step_ms: 60_000, at, total, names: vec![named, ActivitySeries::default()] }
    }

    fn rendered(activity: &ActivityResponse, name: Option<&str>) -> String {
        render(activity, "mail", name, HistoryRange::Hour, RenderContext { width: 80, color: false, now: NOW })
    }

    #[test]
    fn render_hour_fits_80_columns() {
        let text = rendered(&activity(), None);
        assert!(text == include_str!("queue_golden.txt"), "{text}");
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
    }

    #[test]
    fn render_unknown_name_says_so() {
        let text = rendered(&with_only_name(activity(), "other"), Some("other"));
        assert!(text.starts_with("No attempts were recorded for other in queue mail in the last hour."), "{text}");
    }
}

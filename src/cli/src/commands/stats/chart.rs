//! Draws the history as bar charts of block characters.

use std::time::Duration;

use raftq_api::{ActivityResponse, HistoryResponse};

use super::HistoryRange;
use crate::{
    output::{
        format::{RenderContext, Style, relative_time},
        humanize,
    },
    parse::units::format_duration,
};

/// The widths of the name and of the figures next to a chart.
const NAME_WIDTH: usize = 11;
const FIGURES_WIDTH: usize = 18;
/// A chart has two lines of these blocks, which gives sixteen heights.
const BLOCKS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const HEIGHTS: u64 = 16;

/// How the data points in one column are aggregated.
#[derive(Clone, Copy)]
enum Aggregation {
    /// The points are counts, shown per minute.
    Sum,
    /// The points are gauges, and the column shows their maximum.
    Max,
}

pub fn draw(history: &HistoryResponse, range: HistoryRange, context: RenderContext) -> String {
    let Some(since) = history.since else {
        return "No history yet: the node has just started, or the cluster has no leader.\n".to_owned();
    };
    if history.at.is_empty() {
        return "The node has just started recording. Try again in a few seconds.\n".to_owned();
    }

    let width = chart_width(context);
    let begin = start_time(history, range, width, context.now);
    let columns = |values: &[u64], aggregation| columns(history, values, begin, width, context.now, aggregation);
    let mut drawn = heading(since, range, context) + "\n";

    let counters = [
        ("submitted", &history.submitted, Style::Busy),
        ("succeeded", &history.succeeded, Style::Good),
        ("failed", &history.failed, Style::Bad),
    ];
    for (name, counts, style) in counters {
        let figures = counter_figures(counts, history.step_ms);
        drawn += &chart(name, &columns(counts, Aggregation::Sum), figures, style, context);
    }

    let format_age = |ms: u64| format_duration(Duration::from_millis(ms));
    let gauges = [
        ("waiting", &history.waiting, gauge_figures(&history.waiting, |jobs| jobs.to_string())),
        ("oldest", &history.oldest_ms, gauge_figures(&history.oldest_ms, format_age)),
    ];
    for (name, values, figures) in gauges {
        drawn += &chart(name, &columns(values, Aggregation::Max), figures, Style::Held, context);
    }

    drawn + &axis(begin, width, context)
}

fn counter_figures(counts: &[u64], step_ms: u64) -> [String; 2] {
    [format!("peak {}/min", peak_per_minute(counts, step_ms)), format!("{} total", counts.iter().sum::<u64>())]
}

fn gauge_figures(values: &[u64], describe: impl Fn(u64) -> String) -> [String; 2] {
    let peak = values.iter().copied().max().unwrap_or_default();
    let latest = values.last().copied().unwrap_or_default();
    [format!("peak {}", describe(peak)), format!("{} now", describe(latest))]
}

/// Draws the total of a queue's attempts.
pub fn draw_attempts(activity: &ActivityResponse, context: RenderContext) -> String {
    let total = &activity.total;
    let width = chart_width(context);
    let mut drawn = String::new();

    for (name, counts, style) in
        [("succeeded", &total.succeeded, Style::Good), ("failed", &total.failed_attempts, Style::Bad)]
    {
        let peak = (counts.iter().max().unwrap_or(&0) * 60_000).div_ceil(activity.step_ms.max(1));
        let figures = [format!("peak {peak}/min"), format!("{} total", counts.iter().sum::<u64>())];
        let counts: Vec<_> = counts.iter().copied().map(Some).collect();
        drawn += &chart(name, &resample(&counts, width), figures, style, context);
    }

    for (name, times) in [("wait p95", &total.wait_ms.p95), ("run p95", &total.run_ms.p95)] {
        let peak = times.iter().flatten().max();
        let latest = times.iter().flatten().next_back();
        let figures = [("peak", peak), ("last", latest)]
            .map(|(label, ms)| ms.map_or_default(|ms| format!("{label} {}", humanize::duration(*ms))));
        drawn += &chart(name, &resample(times, width), figures, Style::Busy, context);
    }

    drawn + &axis(activity.at.first().copied().unwrap_or(context.now), width, context)
}

fn chart_width(context: RenderContext) -> usize {
    context.width.clamp(50, 160) - NAME_WIDTH - FIGURES_WIDTH
}

/// Stretches or shrinks evenly spaced values to `width` columns. A column shows the maximum of its values.
fn resample(values: &[Option<u64>], width: usize) -> Vec<Option<u64>> {
    let column = |column: usize| {
        let first = column * values.len() / width;
        let end = (column + 1) * values.len() / width;
        values.get(first..end.max(first + 1))?.iter().flatten().copied().max()
    };
    (0..width).map(column).collect()
}

fn heading(since: u64, range: HistoryRange, context: RenderContext) -> String {
    let is_whole = since + range.milliseconds() <= context.now;
    let observed_period = match relative_time(since, context.now).strip_suffix(" ago") {
        Some(time) if !is_whole => format!("; data covers the last {time}"),
        _ => String::new(),
    };
    format!("The last {}{observed_period}\n", range.name())
}

/// Returns the start time of the charts, which cover the part of the range that the node has data for.
fn start_time(history: &HistoryResponse, range: HistoryRange, width: usize, now: u64) -> u64 {
    let observed_ms = now.saturating_sub(history.since.unwrap_or(now));
    // Each column needs at least one point, or the chart would have gaps.
    let least = width as u64 * history.step_ms * 5 / 4;
    now.saturating_sub(observed_ms.max(least).min(range.milliseconds()))
}

/// Returns the peak count per minute. A point that spans more than a minute is treated as evenly distributed.
fn peak_per_minute(values: &[u64], step_ms: u64) -> u64 {
    let points = (60_000 / step_ms.max(1)).max(1) as usize;
    let peak = values.windows(points.min(values.len())).map(|minute| minute.iter().sum::<u64>()).max().unwrap_or(0);
    (peak * 60_000).div_ceil(step_ms.max(60_000))
}

/// Returns one value per chart column, or `None` where the node has no data.
fn columns(
    history: &HistoryResponse,
    values: &[u64],
    begin: u64,
    width: usize,
    now: u64,
    joined: Aggregation,
) -> Vec<Option<u64>> {
    let mut columns: Vec<Vec<u64>> = vec![Vec::new(); width];
    for (at, value) in history.at.iter().zip(values).filter(|(at, _)| **at > begin) {
        let place = (at - begin) * width as u64 / (now - begin).max(1);
        columns[(place as usize).min(width - 1)].push(*value);
    }
    let join = |values: Vec<u64>| match joined {
        _ if values.is_empty() => None,
        Aggregation::Sum => {
            let time = values.len() as u64 * history.step_ms.max(1);
            Some((values.iter().sum::<u64>() * 60_000).div_ceil(time))
        }
        Aggregation::Max => values.into_iter().max(),
    };
    columns.into_iter().map(join).collect()
}

/// Draws a two-line chart with a figure next to each line.
fn chart(name: &str, columns: &[Option<u64>], figures: [String; 2], style: Style, context: RenderContext) -> String {
    let maximum = columns.iter().flatten().copied().max().unwrap_or(0).max(1);
    // Round up so that every nonzero value is visible.
    let height = |value: u64| (value * HEIGHTS).div_ceil(maximum);
    let heights: Vec<Option<u64>> = columns.iter().map(|value| value.map(height)).collect();
    let upper = heights.iter().map(|height| BLOCKS[height.unwrap_or(0).saturating_sub(8) as usize]);
    let lower = heights.iter().map(|height| match height {
        None => ' ',
        Some(0) => '·',
        Some(height) => BLOCKS[(*height).min(8) as usize],
    });

    let [above, below] = figures;
    let line = |name: &str, blocks: String, figure: &str| {
        let name = Style::Dim.paint(&format!("{name:NAME_WIDTH$}"), context.color);
        format!("{name}{}  {figure}", style.paint(&blocks, context.color)).trim_end().to_owned() + "\n"
    };
    line(name, upper.collect(), &above) + &line("", lower.collect(), &below)
}

fn axis(begin: u64, width: usize, context: RenderContext) -> String {
    let half = width / 2;
    let rest = width - width / 2 - "now".len();
    let first = relative_time(begin, context.now);
    let middle = relative_time(begin.midpoint(context.now), context.now);
    Style::Dim.paint(&format!("{:NAME_WIDTH$}{first:half$}{middle:rest$}now", ""), context.color) + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hourly_chart_fits_80_columns() {
        let now = 1_797_710_700_000;
        let points: Vec<u64> = (0..240).collect();
        let history = HistoryResponse {
            since: Some(now - 2_400_000),
            step_ms: 10_000,
            at: points.iter().map(|point| now - 2_390_000 + point * 10_000).collect(),
            submitted: points.iter().map(|point| point / 20).collect(),
            succeeded: points.iter().map(|point| (240 - point) / 30).collect(),
            failed: points.iter().map(|point| u64::from(point % 50 == 0)).collect(),
            waiting: points.iter().map(|point| point * 5).collect(),
            oldest_ms: points.iter().map(|point| point * 1_000).collect(),
            ..HistoryResponse::default()
        };
        let drawn = draw(&history, HistoryRange::Hour, RenderContext { width: 80, color: false, now });
        assert!(drawn == include_str!("golden.txt"), "{drawn}");
        assert!(drawn.lines().all(|line| line.chars().count() <= 80), "{drawn}");
    }
}

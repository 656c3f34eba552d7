//! The layout that the terminal and piped screens of `raftq status` share. A screen fits on 24 lines.

use raftq_api::HealthLevel;

use super::{StatusSnapshot, health};
use crate::{
    output::format::{
        self, Cell, ColumnWidth, RenderContext, Style, relative_time, render_columns, sanitize_line, truncate_to_width,
    },
    requests::workers::is_pool,
};

/// The maximum number of rows in each of the lower tables.
pub const ROWS_MAX: usize = 3;
const NAME_WIDTH: usize = 9;

/// Renders the health report, the labeled `summary` lines, the `tables` that exist, the upcoming schedules and the notes.
pub fn render(
    snapshot: &StatusSnapshot,
    summary: &[(&str, String)],
    tables: [Option<String>; 2],
    context: RenderContext,
) -> String {
    let style = match snapshot.health.level {
        HealthLevel::Ok => Style::Good,
        HealthLevel::Warning => Style::Held,
        HealthLevel::Critical | HealthLevel::Unknown => Style::Bad,
    };

    let mut rendered = health::health_paragraphs(&snapshot.health)
        .iter()
        .flat_map(|paragraph| wrap_words(&sanitize_line(paragraph), context.width))
        .map(|line| style.paint(&line, context.color) + "\n")
        .collect::<String>();

    rendered.push('\n');
    for (name, text) in summary {
        let text = truncate_to_width(&sanitize_line(text), context.width.saturating_sub(NAME_WIDTH));
        rendered.push_str(&format!("{}{text}\n", Style::Dim.paint(&format!("{name:NAME_WIDTH$}"), context.color)));
    }

    for table in tables.into_iter().chain([schedule_table(snapshot, context)]).flatten() {
        rendered.push('\n');
        rendered.push_str(&table);
    }

    for note in &snapshot.notes {
        rendered.push('\n');
        for line in wrap_words(&sanitize_line(&format!("Warning: {note}")), context.width) {
            rendered.push_str(&(Style::Held.paint(&line, context.color) + "\n"));
        }
    }
    rendered
}

/// Breaks a sentence between words.
fn wrap_words(text: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split(' ') {
        let line = lines.last_mut().expect("the list starts with one line");
        if line.is_empty() {
            line.push_str(word);
        } else if line.chars().count() + 1 + word.chars().count() <= width {
            line.push(' ');
            line.push_str(word);
        } else {
            lines.push(word.to_owned());
        }
    }
    lines.iter().map(|line| truncate_to_width(line, width)).collect()
}

/// `2 of 8 slots busy, for queues default; 3 other workers`
pub fn pool_summary(snapshot: &StatusSnapshot) -> String {
    let pool = &snapshot.pool;
    let queues: Vec<&str> = pool.queues.iter().map(|name| &**name).collect();
    let off = if pool.active { "" } else { "off; " };
    let others = snapshot.workers.workers.iter().filter(|worker| !is_pool(worker)).count();
    let others = match others {
        0 => String::new(),
        others => format!("; {}", format::pluralize(others as u64, "other worker")),
    };
    // The token may have no access to any of the pool's queues.
    let queues = if queues.is_empty() { String::new() } else { format!(", for {}", queues.join(", ")) };
    format!("{off}{} of {} slots busy{queues}{others}", pool.running, pool.size)
}

/// Returns the finished jobs per second, unless the rate is negligible.
pub fn throughput(snapshot: &StatusSnapshot) -> Option<f64> {
    Some(snapshot.stats.rates.ended_per_s).filter(|rate| *rate >= 0.1)
}

fn schedule_table(snapshot: &StatusSnapshot, context: RenderContext) -> Option<String> {
    let active = snapshot.schedules.schedules.iter().filter(|schedule| !schedule.paused);
    let mut next: Vec<(u64, &str)> = active.filter_map(|schedule| Some((schedule.next_at?, &*schedule.name))).collect();
    next.sort_unstable();
    let row = |(at, name): &(u64, &str)| vec![Cell::from(name), relative_time(*at, context.now).into()];
    let rows: Vec<Vec<Cell>> = next.iter().take(ROWS_MAX).map(row).collect();
    (!rows.is_empty())
        .then(|| render_columns(&[("SCHEDULE", ColumnWidth::Fill), ("DUE", ColumnWidth::Content)], &rows, context))
}

//! Prints results as a table on a terminal, as tab-separated lines in a pipe, or as JSON with `--json`.
//!
//! Only results go to standard output. Notes, progress and errors go to standard error. With `--json`, each message is
//! one JSON object per line: `{"note"}` or `{"error"}`.
//!
//! The reader can close the pipe early (`| head -1`). The command then completes its work without further output and
//! returns its normal exit code. A command that has only printing left exits early ([`Console::check_stdout_open`]).

pub mod confirm;
pub mod control_lines;
pub mod details;
pub mod error_messages;
pub mod failure_groups;
pub mod format;
pub mod formulas;
pub mod humanize;
pub mod job_settings;
pub mod job_text;
pub mod private_stdout;
pub mod queue_table;
pub mod restarts;
pub mod security_warnings;
pub mod summary;
mod terminal_state;
pub mod tls_status;
pub mod vocabulary;
pub mod waits;

use std::{
    fmt,
    io::{self, IsTerminal, Write},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use indicatif::{ProgressBar, ProgressState, ProgressStyle};
use raftq_api::{ErrorBody, ErrorEnvelope, json::big_numbers};
use raftq_common::{clock::Clock, os::stderr};
use serde_json::{Value, json};

use super::{
    output::{
        details::Details,
        format::{Cell, ColumnWidth, RenderContext, Style},
        terminal_state::TerminalState,
    },
    parse::units,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputFormat {
    Json,
    /// Aligned columns with headings, fitted to the terminal.
    Table,
    /// One tab-separated line per row, without headings, for `cut`, `awk` and `while read`.
    Plain,
}

/// When to use color. The variants have no help text, because clap would then spread the help of every command over
/// twice as many lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum ColorWhen {
    Auto,
    Always,
    Never,
}

impl ColorWhen {
    /// Returns whether to use color. `NO_COLOR` applies only if it is not empty (no-color.org).
    fn is_enabled(self, terminal: bool) -> bool {
        let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        match self {
            Self::Auto => terminal && !is_set("NO_COLOR") && std::env::var_os("TERM").is_none_or(|name| name != "dumb"),
            Self::Always => true,
            Self::Never => false,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Console {
    format: OutputFormat,
    color: bool,
    /// Whether to show progress bars.
    progress: bool,
    /// Whether writes block when the reader of standard error stalls.
    waits_for_reader: bool,
}

/// Whether `--human` is set. Like the presence of a terminal, this is a fact about the whole process.
static HUMAN_REQUESTED: AtomicBool = AtomicBool::new(false);

/// Selects a terminal's words and layout for a pipe. Colors, prompts and progress bars still need a real terminal.
pub fn request_human() {
    HUMAN_REQUESTED.store(true, Ordering::Relaxed);
}

pub fn is_human_requested() -> bool {
    HUMAN_REQUESTED.load(Ordering::Relaxed)
}

impl Console {
    pub fn detect(json: bool) -> Self {
        let terminal = io::stdout().is_terminal();
        let format = if json {
            OutputFormat::Json
        } else if terminal || is_human_requested() {
            OutputFormat::Table
        } else {
            OutputFormat::Plain
        };
        let color = ColorWhen::Auto.is_enabled(terminal);
        Self { format, color, progress: io::stderr().is_terminal(), waits_for_reader: true }
    }

    pub fn with_color(self, when: ColorWhen) -> Self {
        Self { color: when.is_enabled(io::stdout().is_terminal()), ..self }
    }

    /// Returns the current rendering parameters.
    pub fn render_context(&self) -> RenderContext {
        let width = terminal_size::terminal_size().map_or(FALLBACK_WIDTH, |(width, _)| usize::from(width.0));
        RenderContext { width, color: self.color, now: Clock::system().wall_ms() }
    }

    /// Makes messages nonblocking, for commands that must keep working when standard error is not being read.
    pub fn nonblocking(self) -> Self {
        Self { waits_for_reader: false, ..self }
    }

    pub fn is_json(&self) -> bool {
        self.format == OutputFormat::Json
    }

    /// Returns whether output can be overwritten, which is never the case in a pipe.
    pub fn can_redraw(&self) -> bool {
        self.is_terminal() && io::stdout().is_terminal()
    }

    /// Returns whether the output is for people: on a terminal, or with `--human`.
    pub fn is_terminal(&self) -> bool {
        self.format == OutputFormat::Table
    }

    /// Prints one JSON document on one line.
    pub fn json(&self, value: &Value) -> io::Result<()> {
        self.line(&big_numbers::restore_numbers(value.to_string()))
    }

    /// Prints a line. On a terminal, control characters in it are made visible.
    pub fn line(&self, text: &str) -> io::Result<()> {
        match self.format {
            OutputFormat::Table => {
                self.raw(format!("{}{}\n", TERMINAL_STATE.line_prefix(), format::sanitize(text)).as_bytes())
            }
            OutputFormat::Plain | OutputFormat::Json => self.raw(format!("{text}\n").as_bytes()),
        }
    }

    /// Prints a job's standard output unchanged.
    pub fn command_stdout(&self, bytes: &[u8]) -> io::Result<()> {
        if io::stdout().is_terminal() {
            TERMINAL_STATE.record_output(bytes);
        }
        self.raw(bytes)
    }

    /// Prints bytes unchanged.
    pub fn raw(&self, bytes: &[u8]) -> io::Result<()> {
        let mut out = io::stdout().lock();
        match out.write_all(bytes).and_then(|()| out.flush()) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                STDOUT_CLOSED.store(true, Ordering::Relaxed);
                Ok(())
            }
            written => written.map_err(stdout_error),
        }
    }

    /// Fails with a broken pipe if the reader has closed standard output. Call this when only printing remains.
    pub fn check_stdout_open(&self) -> io::Result<()> {
        if STDOUT_CLOSED.load(Ordering::Relaxed) { Err(io::ErrorKind::BrokenPipe.into()) } else { Ok(()) }
    }

    /// Prints text unchanged to standard error. Ignores write errors, because there is nowhere to report them.
    pub fn raw_stderr(&self, text: impl AsRef<[u8]>) {
        if io::stderr().is_terminal() {
            TERMINAL_STATE.record_output(text.as_ref());
        }
        let _unread = io::stderr().lock().write_all(text.as_ref());
    }

    pub fn rows(&self, headings: &[&str], rows: &[Vec<String>]) -> io::Result<()> {
        let text = match self.format {
            OutputFormat::Table if rows.is_empty() => return Ok(()),
            OutputFormat::Table => render_table(headings, rows, self.render_context()),
            OutputFormat::Plain if self.color => render_plain(&colorize_rows(headings, rows)),
            OutputFormat::Plain | OutputFormat::Json => render_plain(rows),
        };
        self.raw(text.as_bytes())
    }

    /// Prints the list `name` of a response with `fields` as columns. With `--json`, prints the response unchanged.
    pub fn listing(&self, fields: &[&str], answer: &Value, name: &str) -> io::Result<()> {
        if self.is_json() {
            return self.json(answer);
        }
        let items = answer[name].as_array().map_or(&[][..], Vec::as_slice);
        if self.is_terminal() {
            let labels: Vec<String> = fields.iter().map(|field| humanize::label(field)).collect();
            let row = |item: &Value| fields.iter().map(|field| humanize::value(field, &item[*field])).collect();
            let headings: Vec<&str> = labels.iter().map(String::as_str).collect();
            return self.rows(&headings, &items.iter().map(row).collect::<Vec<_>>());
        }
        let row = |item: &Value| fields.iter().map(|field| format_cell(field, &item[*field])).collect();
        self.rows(fields, &items.iter().map(row).collect::<Vec<_>>())
    }

    /// Prints named fields, one per line.
    pub fn record(&self, fields: &[(&str, String)]) -> io::Result<()> {
        if !self.is_terminal() {
            let lines: String = fields.iter().map(|(name, value)| format!("{name}\t{}\n", escape(value))).collect();
            return self.raw(big_numbers::restore_numbers(lines).as_bytes());
        }
        let mut details = Details::default();
        for (name, value) in fields {
            let value = value.parse().map_or(value.as_str(), |flag| humanize::yes_no(flag));
            details.add(&humanize::words(name), big_numbers::restore_numbers(value.to_owned()));
        }
        self.details(&details)
    }

    /// Prints labeled values on a terminal.
    pub fn details(&self, details: &Details) -> io::Result<()> {
        self.raw(details.render(self.color).as_bytes())
    }

    /// Prints any response: unchanged with `--json`, and otherwise as one line per field.
    pub fn document(&self, value: &Value) -> io::Result<()> {
        if self.is_json() {
            return self.json(value);
        }
        let mut fields = Vec::new();
        flatten("", value, &mut fields);
        let fields: Vec<(String, &Value)> = fields
            .into_iter()
            .filter_map(|(path, value)| Some((vocabulary::field_name(&path)?.to_owned(), value)))
            .collect();
        if self.is_terminal() {
            let mut details = Details::default();
            for (path, value) in &fields {
                details.add(&humanize::label(path), humanize::value(field_name(path), value));
            }
            return self.details(&details);
        }
        let fields = fields.iter().map(|(path, value)| (path.as_str(), format_cell(field_name(path), value)));
        self.record(&fields.collect::<Vec<_>>())
    }

    /// Reports the result of a change: `sentence` on a terminal, and otherwise the response.
    pub fn outcome(&self, sentence: &str, response: &Value) -> io::Result<()> {
        if self.is_terminal() { self.line(sentence) } else { self.document(response) }
    }

    /// Prints a note to standard error.
    pub fn note(&self, text: &str) {
        self.stderr_line(&json!({ "note": text }), text);
    }

    /// Reports that one item (`job 17`, `line 3`) was rejected. The command continues with the other items.
    pub fn report_rejection(&self, label: &'static str, number: u64, error: &ErrorBody) {
        self.stderr_line(&json!({ label: number, "error": error }), &format!("{label} {number}: {}", error.message));
    }

    /// Prints why the command failed. This is the last line on standard error.
    pub fn error(&self, error: ErrorBody) {
        let message = error.message.clone();
        self.stderr_line(&json!(ErrorEnvelope { error }), &message);
    }

    /// Prints a line to standard error. A failed write does not stop the command.
    fn stderr_line(&self, json: &Value, text: &str) {
        let line = if self.is_json() { format!("{json}\n") } else { format!("raftq: {}\n", format::sanitize(text)) };
        if self.waits_for_reader {
            if io::stderr().is_terminal() {
                let _unread = io::stderr().write_all(TERMINAL_STATE.line_prefix().as_bytes());
            }
            return self.raw_stderr(&line);
        }
        let dropped = stderr::write_or_drop(line.as_bytes());
        if dropped > 0 {
            self.note(&format!("dropped {dropped} lines because standard error was not being read"));
        }
    }

    /// Returns a progress bar with an ETA, for work that advances steadily. `length` is `None` if the total is unknown.
    pub fn progress(&self, length: Option<u64>, label: &'static str) -> ProgressBar {
        match length {
            Some(length) => self.bar(ProgressBar::new(length), "{msg} {bar:32} {human_pos}/{human_len}{left}", label),
            None => self.bar(ProgressBar::new_spinner(), "{msg} {human_pos}", label),
        }
    }

    /// Returns a progress bar for awaited jobs. The bar has no ETA, because finished jobs do not predict the duration
    /// of the remaining jobs.
    pub fn job_progress(&self, count: u64, label: &'static str) -> ProgressBar {
        self.bar(ProgressBar::new(count), "{msg} {bar:32} {human_pos}/{human_len}  {elapsed}", label)
    }

    /// Shows the bar on a terminal only.
    fn bar(&self, bar: ProgressBar, template: &str, label: &'static str) -> ProgressBar {
        if !self.progress || self.is_json() {
            return ProgressBar::hidden();
        }
        let write_left = |state: &ProgressState, into: &mut dyn fmt::Write| {
            let left = time_left(state.elapsed(), state.pos(), state.len().unwrap_or(0));
            // If the estimate can't be written, the bar is drawn without it.
            let _drawn = left.map(|left| write!(into, "  about {} left", units::format_duration(left)));
        };
        let style = ProgressStyle::with_template(template).expect("the templates above are valid");
        let bar = bar.with_style(style.with_key("left", write_left)).with_message(label);
        // Redraws the bar each second. Otherwise it would keep showing the estimate of the last step.
        bar.enable_steady_tick(Duration::from_secs(1));
        bar
    }
}

/// The cursor state is global because the process has only one terminal.
static TERMINAL_STATE: TerminalState = TerminalState::new();

/// Set when a write to standard output fails with a broken pipe. The flag is global, like standard output.
static STDOUT_CLOSED: AtomicBool = AtomicBool::new(false);

/// Adds context to a write error, because `No space left on device` alone could refer to the cluster.
pub fn stdout_error(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot write to standard output: {error}"))
}

/// No ETA is shown before this time, because early rates are too noisy.
const ESTIMATE_AFTER: Duration = Duration::from_secs(2);

/// Estimates the remaining time from the elapsed time. The estimate grows while the work is stalled.
fn time_left(elapsed: Duration, done: u64, total: u64) -> Option<Duration> {
    let left = total.checked_sub(done).filter(|left| *left > 0)?;
    let is_known = done > 0 && elapsed >= ESTIMATE_AFTER;
    is_known.then(|| Duration::from_secs((elapsed.as_secs_f64() * left as f64 / done as f64).ceil() as u64))
}

/// The width of a view when there is no terminal.
const FALLBACK_WIDTH: usize = 120;

/// Colors the state column, for `--color always`.
fn colorize_rows(headings: &[&str], rows: &[Vec<String>]) -> Vec<Vec<String>> {
    let mut rows = rows.to_vec();
    if let Some(column) = headings.iter().position(|heading| *heading == "state") {
        for row in &mut rows {
            row[column] = Style::for_state(raftq_api::JobState::parse(&row[column])).paint(&row[column], true);
        }
    }
    rows
}

/// Renders a table in which every value is complete.
fn render_table(headings: &[&str], rows: &[Vec<String>], context: RenderContext) -> String {
    let labels: Vec<String> = headings.iter().map(|heading| heading.replace('_', " ").to_uppercase()).collect();
    let headings: Vec<_> = labels.iter().map(|label| (label.as_str(), ColumnWidth::Content)).collect();
    let rows: Vec<Vec<Cell>> = rows.iter().map(|row| row.iter().map(Cell::from).collect()).collect();
    format::render_columns(&headings, &rows, context)
}

fn render_plain(rows: &[Vec<String>]) -> String {
    rows.iter().map(|row| row.iter().map(|cell| escape(cell)).collect::<Vec<_>>().join("\t") + "\n").collect()
}

/// Escapes tabs and newlines, which would split a field in two.
fn escape(cell: &str) -> String {
    cell.replace('\\', "\\\\").replace('\t', "\\t").replace('\n', "\\n").replace('\r', "\\r")
}

/// Turns `{"a": {"b": 1}}` into `a.b 1`.
fn flatten<'v>(path: &str, value: &'v Value, fields: &mut Vec<(String, &'v Value)>) {
    let below = |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
    match value {
        Value::Object(object) => object.iter().for_each(|(name, value)| flatten(&below(name), value, fields)),
        Value::Array(items) if items.iter().any(|item| item.is_object() || item.is_array()) => {
            items.iter().enumerate().for_each(|(index, item)| flatten(&below(&index.to_string()), item, fields));
        }
        value => fields.push((path.to_owned(), value)),
    }
}

/// Returns the last component of a dotted path.
fn field_name(path: &str) -> &str {
    path.rsplit('.').next().unwrap_or(path)
}

/// Formats a job field for display: timestamps in local time, `-` for a missing value, and comma-separated lists.
pub fn format_cell(name: &str, value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::String(text) => big_numbers::restore_numbers(text.clone()),
        Value::Number(number) if matches!(name, "at" | "until") || name.ends_with("_at") => {
            number.as_u64().map_or_else(|| number.to_string(), units::format_time)
        }
        Value::Array(items) if items.is_empty() => "-".into(),
        Value::Array(items) if items.iter().all(|item| !item.is_object() && !item.is_array()) => {
            items.iter().map(|item| format_cell("", item)).collect::<Vec<_>>().join(",")
        }
        Value::Array(blockers) if name == "blocked_by" => {
            let blockers = blockers.iter().map(|blocker| json!({ "id": blocker["id"], "state": blocker["state"] }));
            blockers.collect::<Value>().to_string()
        }
        other => big_numbers::restore_numbers(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn plain_rows_occupy_one_line_each() {
        let rows = vec![vec!["17".into(), "two\nlines\tand a tab".into()], vec!["18".into(), "-".into()]];
        assert_eq!(render_plain(&rows), "17\ttwo\\nlines\\tand a tab\n18\t-\n");
    }

    #[test]
    fn table_has_headings_and_columns() {
        let rows = vec![vec!["17".into(), "queued".into()], vec!["1234".into(), "success".into()]];
        let context = RenderContext { width: 80, color: false, now: 0 };
        assert_eq!(render_table(&["id", "status"], &rows, context), "ID    STATUS\n17    queued\n1234  success\n");
    }

    #[test]
    fn time_left_is_estimated_from_progress() {
        let seconds = Duration::from_secs;
        for (elapsed, done, total, left) in [
            (10, 250, 1000, Some(30)),
            (20, 250, 1000, Some(60)),
            (1, 250, 1000, None),
            (10, 0, 1000, None),
            (10, 1000, 1000, None),
        ] {
            assert_eq!(time_left(seconds(elapsed), done, total), left.map(seconds), "{done} of {total} in {elapsed} s");
        }
    }

    #[test]
    fn flatten_produces_dotted_paths() {
        let mut fields = Vec::new();
        let document = json!({ "a": { "b": 1, "c": [1, 2] }, "d": [{ "e": null }] });
        flatten("", &document, &mut fields);
        let fields: Vec<_> =
            fields.iter().map(|(path, value)| format!("{path}={}", format_cell(path, value))).collect();
        assert_eq!(fields, ["a.b=1", "a.c=1,2", "d.0.e=-"]);
    }

    #[test]
    fn format_cell_renders_plain_text() {
        for (name, value, expect) in [
            ("name", json!(null), "-"),
            ("name", json!("nightly"), "nightly"),
            ("groups", json!(["a", "b"]), "a,b"),
            ("groups", json!([]), "-"),
            ("attempts", json!(3), "3"),
            ("archived", json!(true), "true"),
        ] {
            assert_eq!(format_cell(name, &value), expect);
        }
    }
}

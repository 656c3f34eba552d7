//! Helpers for terminal views: fitted columns, colors, relative times such as "3 min ago", and sanitized user text.
//!
//! All functions are pure, so that views can be compared with golden files.

use raftq_api::JobState;
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

/// The rendering parameters of a view.
#[derive(Clone, Copy, Debug)]
pub struct RenderContext {
    /// Columns of the terminal.
    pub width: usize,
    pub color: bool,
    /// Milliseconds since 1970.
    pub now: u64,
}

impl RenderContext {
    /// Returns the maximum width of a [`ColumnWidth::Capped`] column.
    pub fn capped_width(self) -> usize {
        self.width / 6
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Style {
    #[default]
    Plain,
    Dim,
    Good,
    Bad,
    Busy,
    Held,
}

impl Style {
    pub fn for_state(state: Option<JobState>) -> Self {
        match state {
            Some(JobState::Succeeded) => Self::Good,
            Some(JobState::Failed) => Self::Bad,
            Some(JobState::Running) => Self::Busy,
            Some(JobState::Retrying | JobState::OnHold) => Self::Held,
            Some(JobState::Canceled) => Self::Dim,
            Some(JobState::Waiting | JobState::Scheduled) | None => Self::Plain,
        }
    }

    /// Returns the ANSI code. Colors come from the terminal's palette, so they are readable on the user's background.
    fn code(self) -> &'static str {
        match self {
            Self::Plain => "",
            Self::Dim => "2",
            Self::Good => "32",
            Self::Bad => "31",
            Self::Busy => "36",
            Self::Held => "33",
        }
    }

    pub fn paint(self, text: &str, color: bool) -> String {
        if color && self != Self::Plain { format!("\x1b[{}m{text}\x1b[0m", self.code()) } else { text.to_owned() }
    }
}

/// Sanitizes user text so that it cannot move the cursor, change colors, ring the bell or reverse the text direction.
/// Color sequences are removed, and other control characters are escaped, as in `\x1b`. Line breaks and tabs are
/// preserved.
pub fn sanitize(text: &str) -> String {
    if !text.chars().any(is_control) {
        return text.to_owned();
    }

    let mut shown = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(letter) = rest.chars().next() {
        if let Some(behind) = strip_color_prefix(rest) {
            rest = behind;
            continue;
        }

        rest = &rest[letter.len_utf8()..];
        match letter {
            // Accept Windows line endings.
            '\r' if rest.starts_with('\n') => {}
            letter if !is_control(letter) => shown.push(letter),
            letter if letter.is_ascii() => shown.push_str(&format!("\\x{:02x}", u32::from(letter))),
            letter => shown.push_str(&format!("\\u{{{:x}}}", u32::from(letter))),
        }
    }
    shown
}

/// Like `sanitize`, but escapes line breaks as `\n`.
pub fn sanitize_line(text: &str) -> String {
    sanitize(text).replace('\n', "\\n").replace('\t', " ")
}

fn is_control(letter: char) -> bool {
    // The second condition covers characters that change the text direction.
    (letter.is_control() && !matches!(letter, '\n' | '\t'))
        || matches!(letter, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{2028}' | '\u{2029}')
}

/// Strips a leading color sequence such as `ESC [ 1 ; 31 m`. Returns `None` if there is no such sequence.
fn strip_color_prefix(text: &str) -> Option<&str> {
    let numbers = text.strip_prefix("\x1b[")?;
    numbers.trim_start_matches(|letter: char| letter.is_ascii_digit() || matches!(letter, ';' | ':')).strip_prefix('m')
}

/// Truncates the text to `width` columns and marks the truncation with `…`.
pub fn truncate_to_width(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let mut left = width.saturating_sub(1);
    let begins = text.chars().take_while(|letter| {
        let letter = letter.width().unwrap_or(0);
        let fits = letter <= left;
        left = left.saturating_sub(letter);
        fits
    });
    begins.chain((width > 0).then_some('…')).collect()
}

/// Formats a relative time: `3 min ago`, `in 2 h`, `now`. Future times are rounded, so a job that was just delayed by 5
/// h shows 5 h instead of 4 h.
pub fn relative_time(at: u64, now: u64) -> String {
    let seconds = at.abs_diff(now) / 1000;
    let whole = |unit: u64| (seconds + if at > now { unit / 2 } else { 0 }) / unit;
    let distance = match seconds {
        0 => return "now".to_owned(),
        1..60 => format!("{seconds} s"),
        60..3600 => format!("{} min", whole(60)),
        3600..172_800 => format!("{} h", whole(3600)),
        _ => format!("{} d", whole(86400)),
    };
    if at > now { format!("in {distance}") } else { format!("{distance} ago") }
}

/// `1 job`, `3 jobs`.
pub fn pluralize(number: u64, singular: &str) -> String {
    if number == 1 { format!("1 {singular}") } else { format!("{number} {singular}s") }
}

/// Draws a bar and a percentage, such as `██████░░░░  60%`. Rounds down, so that only complete work shows 100%.
pub fn progress_bar(fraction: f64, width: usize) -> String {
    // The epsilon compensates for fractions such as 0.29, which is slightly below 29% in binary.
    let percent = (fraction.clamp(0.0, 1.0) * 100.0 + 1e-9) as usize;
    let filled = percent * width / 100;
    format!("{}{} {percent:3}%", "█".repeat(filled), "░".repeat(width - filled))
}

#[derive(Clone, Debug, Default)]
pub struct Cell {
    pub text: String,
    pub style: Style,
}

impl Cell {
    pub fn new(text: impl AsRef<str>, style: Style) -> Self {
        Self { text: sanitize_line(text.as_ref()), style }
    }

    /// Shows a count, or a dash for zero so that the other counts stand out.
    pub fn count(number: u64, style: Style) -> Self {
        if number == 0 { Self::new("-", Style::Dim) } else { Self::new(number.to_string(), style) }
    }
}

impl<T: AsRef<str>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self::new(text, Style::Plain)
    }
}

/// How wide a column may become.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnWidth {
    /// As wide as its longest cell.
    Content,
    /// As wide as its longest cell, but omitted if the table does not fit. The rightmost such column is omitted first.
    Optional,
    /// As wide as its longest cell, up to a sixth of the terminal.
    Capped,
    /// An equal share of the width that the other columns leave.
    Fill,
}

const COLUMN_GAP: usize = 2;
/// The minimum width of a flexible column, even on a narrow terminal.
const FILL_WIDTH_MIN: usize = 8;

/// A column that is displayed.
#[derive(Clone, Copy)]
struct ColumnLayout {
    /// The position of the column's cell in each row.
    index: usize,
    sizing: ColumnWidth,
    width: usize,
}

/// Writes rows under their headings, one line each, within the width of the terminal.
///
/// A value is never split across lines. If the columns do not fit, even without the optional ones, the table continues
/// in another block that repeats the first column.
pub fn render_columns(headings: &[(&str, ColumnWidth)], rows: &[Vec<Cell>], context: RenderContext) -> String {
    let measure = |(index, (heading, sizing)): (usize, &(&str, ColumnWidth))| {
        let cells = rows.iter().filter_map(|row| row.get(index)).map(|cell| cell.text.width());
        let natural = cells.max().unwrap_or(0);
        let width = if *sizing == ColumnWidth::Capped { natural.min(context.capped_width()) } else { natural };
        ColumnLayout { index, sizing: *sizing, width: width.max(heading.width()) }
    };
    let mut columns: Vec<ColumnLayout> =
        headings.iter().enumerate().map(measure).filter(|column| column.width > 0).collect();

    while minimum_width(&columns) > context.width
        && let Some(optional) = columns.iter().rposition(|column| column.sizing == ColumnWidth::Optional)
    {
        columns.remove(optional);
    }

    let head: Vec<Cell> = headings.iter().map(|(heading, _)| Cell::new(heading, Style::Dim)).collect();
    let render_block = |mut block: Vec<ColumnLayout>| {
        shrink_flexible_columns(&mut block, context.width);
        std::iter::once(&head).chain(rows).map(|row| render_row(row, &block, context.color)).collect::<String>()
    };
    split_into_blocks(&columns, context.width).into_iter().map(render_block).collect::<Vec<_>>().join("\n")
}

fn minimum_width(columns: &[ColumnLayout]) -> usize {
    let minimum = |column: &ColumnLayout| match column.sizing {
        ColumnWidth::Fill => column.width.min(FILL_WIDTH_MIN),
        _ => column.width,
    };
    columns.iter().map(minimum).sum::<usize>() + COLUMN_GAP * columns.len().saturating_sub(1)
}

fn split_into_blocks(columns: &[ColumnLayout], width: usize) -> Vec<Vec<ColumnLayout>> {
    let Some((first, others)) = columns.split_first() else { return Vec::new() };
    let mut blocks = Vec::new();
    let mut block = vec![*first];
    for column in others {
        block.push(*column);
        if block.len() > 2 && minimum_width(&block) > width {
            block.pop();
            blocks.push(std::mem::replace(&mut block, vec![*first, *column]));
        }
    }
    blocks.push(block);
    blocks
}

/// Divides the width that the other columns leave among the flexible columns.
fn shrink_flexible_columns(columns: &mut [ColumnLayout], width: usize) {
    let gaps = COLUMN_GAP * columns.len().saturating_sub(1);
    let (mut flexible, fixed): (Vec<_>, Vec<_>) =
        columns.iter_mut().partition(|column| column.sizing == ColumnWidth::Fill);
    let mut rest = width.saturating_sub(fixed.iter().map(|column| column.width).sum::<usize>() + gaps);
    // Narrow columns go first, so that the wider columns get the space that they leave.
    flexible.sort_by_key(|column| column.width);
    let count = flexible.len();
    for (position, column) in flexible.into_iter().enumerate() {
        column.width = column.width.min((rest / (count - position)).max(FILL_WIDTH_MIN));
        rest = rest.saturating_sub(column.width);
    }
}

fn render_row(row: &[Cell], columns: &[ColumnLayout], color: bool) -> String {
    let cells: Vec<(&Cell, usize)> =
        columns.iter().filter_map(|column| Some((row.get(column.index)?, column.width))).collect();
    let last = cells.iter().rposition(|(cell, _)| !cell.text.is_empty()).unwrap_or(0);
    let mut line = String::new();
    for (position, (cell, width)) in cells.into_iter().enumerate().take(last + 1) {
        let text = truncate_to_width(&cell.text, width);
        line.push_str(&cell.style.paint(&text, color && !text.is_empty()));
        if position < last {
            line.push_str(&" ".repeat(width.saturating_sub(text.width()) + COLUMN_GAP));
        }
    }
    line + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_text_cannot_inject_terminal_controls() {
        for (text, shown) in [
            ("nightly über 夜", "nightly über 夜"),
            ("\x1b[31mred\x1b[0m", "red"),
            ("\x1b[2J\x1b[H", "\\x1b[2J\\x1b[H"),
            ("\x1b]0;title\x07", "\\x1b]0;title\\x07"),
            ("a\rb\x08\x7f", "a\\x0db\\x08\\x7f"),
            ("two\r\nlines\tand a tab", "two\nlines\tand a tab"),
            // This single control character is equivalent to `ESC [`.
            ("\u{9b}31m", "\\u{9b}31m"),
            ("\u{202e}gnp.exe", "\\u{202e}gnp.exe"),
            // Removing a color sequence must not create a new escape sequence.
            ("\x1b\x1b[31m[2J", "\\x1b[2J"),
        ] {
            assert_eq!(sanitize(text), shown, "{text:?}");
        }
        assert_eq!(sanitize_line("a\nb\tc"), "a\\nb c");
    }

    #[test]
    fn render_too_wide_table_omits_optional_columns_and_continues_below() {
        let content = ColumnWidth::Content;
        let optional = ColumnWidth::Optional;
        let headings = [("ID", content), ("API", content), ("LAG", optional), ("PEER", content)];
        let rows = [["1", "127.0.0.1:7401", "0", "127.0.0.1:7501"].map(Cell::from).to_vec()];
        let render = |width| render_columns(&headings, &rows, RenderContext { width, color: false, now: 0 });

        assert!(render(39).ends_with("\n1   127.0.0.1:7401  0    127.0.0.1:7501\n"));
        assert_eq!(render(38), "ID  API             PEER\n1   127.0.0.1:7401  127.0.0.1:7501\n");
        assert_eq!(render(20), "ID  API\n1   127.0.0.1:7401\n\nID  PEER\n1   127.0.0.1:7501\n");
    }

    #[test]
    fn truncate_uses_display_width() {
        for (text, width, shown) in [
            ("abcdef", 6, "abcdef"),
            ("abcdef", 5, "abcd…"),
            ("夜夜夜", 5, "夜夜…"),
            ("夜夜夜", 4, "夜…"),
            ("abc", 0, ""),
        ] {
            assert_eq!(truncate_to_width(text, width), shown);
            assert!(truncate_to_width(text, width).width() <= width);
        }
    }

    #[test]
    fn draw_progress_of_incomplete_work_stays_below_100_percent() {
        assert_eq!(progress_bar(0.999, 4), "███░  99%");
        assert_eq!(progress_bar(7.0, 4), "████ 100%");
        assert_eq!(progress_bar(f64::NAN, 4), "░░░░   0%");
    }

    #[test]
    fn times_are_human_readable() {
        let now: u64 = 1_000_000_000;
        for (seconds, expected) in [
            (0, "now"),
            (-5, "5 s ago"),
            (-200, "3 min ago"),
            (-7200, "2 h ago"),
            (-90_000, "25 h ago"),
            (-200_000, "2 d ago"),
            (300, "in 5 min"),
            (17_999, "in 5 h"),
        ] {
            assert_eq!(relative_time(now.saturating_add_signed(seconds * 1000), now), expected);
        }
    }
}

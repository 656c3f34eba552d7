//! Recognizes the rows that a spreadsheet has for its readers: a title, units and totals.
//!
//! These rows are rejected instead of skipped, because a wrong guess would otherwise drop a job silently.

use super::{Row, SyntaxError, Table};

const TOTAL_LABELS: [&str; 6] = ["total", "totals", "grand total", "subtotal", "summe", "gesamt"];
/// These are also ordinary values, such as a pooling method, so they count only if a number confirms them.
const SUM_LABELS: [&str; 2] = ["sum", ""];
const UNITS: [&str; 38] = [
    "-", "%", "unit", "units", "count", "n", "ns", "us", "µs", "ms", "s", "sec", "min", "h", "d", "nm", "um", "µm",
    "mm", "cm", "m", "km", "mg", "g", "kg", "ml", "l", "k", "°c", "hz", "v", "w", "kb", "mb", "gb", "usd", "eur", "$",
];

/// Checks that the first record names the columns of the second.
pub fn check_title(line: u64, first: &[&str], second: &[&str]) -> Result<(), SyntaxError> {
    let values = |texts: &[&str]| texts.iter().filter(|text| !text.is_empty()).count();
    let is_one_cell = values(first) == 1 && first.first().is_some_and(|text| !text.is_empty());
    if !is_one_cell || values(second) < 2 || second.iter().any(|text| number(text).is_some()) {
        return Ok(());
    }
    let message = "this looks like a title, because the next row has more values; remove the rows above the column \
        names, or quote a value that contains the delimiter";
    Err(SyntaxError { line, message: message.to_owned() })
}

pub fn check_rows(table: &Table) -> Result<(), SyntaxError> {
    let reject = |row: &Row, content: &str| {
        let message =
            format!("this looks like a row of {content}; remove it, or use JSON Lines if it is meant as a job");
        Err(SyntaxError { line: row.line, message })
    };
    match &*table.rows {
        [first, rest @ ..] if is_units(first, rest) => reject(first, "units"),
        [rest @ .., last] if is_totals(last, rest) => reject(last, "totals"),
        _ => Ok(()),
    }
}

/// Returns whether the row has only units, and one of them is above a column of numbers.
fn is_units(row: &Row, below: &[Row]) -> bool {
    let is_unit = |text: &str| {
        let is_bracketed =
            [('[', ']'), ('(', ')')].iter().any(|(open, close)| text.starts_with(*open) && text.ends_with(*close));
        let is_known = text.split('/').all(|part| UNITS.contains(&part.to_lowercase().as_str()));
        is_known || (is_bracketed && !text.contains(','))
    };
    let mut filled = texts(row).enumerate().filter(|(_, text)| !text.is_empty());
    filled.clone().all(|(_, text)| is_unit(text))
        && filled.any(|(column, text)| (text != "-" || row.cells.len() > 1) && sum(below, column).is_some())
}

/// Returns whether the row has a label such as `Total` and otherwise only numbers, or adds up the rows above.
fn is_totals(row: &Row, above: &[Row]) -> bool {
    let mut labels = texts(row).filter(|text| !text.is_empty() && number(text).is_none());
    let label = labels.next().unwrap_or_default().trim_end_matches(':').to_lowercase();
    if labels.next().is_some() || above.is_empty() || row.cells.len() < 2 {
        return false;
    }
    let is_sum = |(column, text): (usize, &str)| {
        number(text).zip(sum(above, column)).is_some_and(|(value, sum)| sum != 0.0 && (value / sum - 1.0).abs() < 1e-6)
    };
    let is_repeated = above.iter().flat_map(texts).any(|text| text.to_lowercase() == label);
    let lacks_label = texts(row).next().is_some_and(str::is_empty);
    let may_be_sum = SUM_LABELS.contains(&label.as_str()) && (lacks_label || !label.is_empty()) && above.len() > 1;
    !is_repeated && (TOTAL_LABELS.contains(&label.as_str()) || may_be_sum && texts(row).enumerate().any(is_sum))
}

fn texts(row: &Row) -> impl Iterator<Item = &str> + Clone {
    row.cells.iter().map(|cell| cell.value.text().trim())
}

/// Returns `None` unless the column has values, and all of them are numbers.
fn sum(rows: &[Row], column: usize) -> Option<f64> {
    let mut values =
        rows.iter().map(|row| row.cells[column].value.text().trim()).filter(|text| !text.is_empty()).peekable();
    values.peek()?;
    values.map(number).sum()
}

fn number(text: &str) -> Option<f64> {
    text.replacen(',', ".", 1).parse().ok().filter(|number: &f64| number.is_finite())
}

//! `--table`: one job per row of a CSV, TSV or JSON Lines file (docs/reference/tables.md).
//!
//! This module decodes the file, and `delimited` or `json_rows` parses it. `non_data` rejects rows that are not
//! meant as jobs, and `jobs` turns a row into a spec. `references` checks the command against the columns. `keyed`
//! identifies the rows with `--key`, and `once` without it. The whole table is held in memory, so a mistake in any row
//! stops the submission before it starts.

mod delimited;
mod files;
mod jobs;
mod json_rows;
mod keyed;
mod non_data;
mod once;
mod references;

use std::path::Path;

use raftq_common::{encoding, small_file};

pub use self::jobs::TableJobs;
use super::spec_stream::SyntaxError;
use crate::{error::CliError, parse::input::InputFile};

const BYTES_MAX: u64 = 256 << 20;
const ROWS_MAX: usize = 1_000_000;
const COLUMNS_MAX: usize = 1000;
/// The first bytes of `.xlsx` and `.ods` files, and of `.xls` files.
const WORKBOOK_SIGNATURES: [&[u8]; 2] = [b"PK\x03\x04", b"\xd0\xcf\x11\xe0"];

#[derive(Debug, Default)]
struct Table {
    columns: Vec<String>,
    rows: Vec<Row>,
    warnings: Vec<String>,
    /// Whether even the header is missing, in a format that has one.
    is_blank: bool,
}

#[derive(Debug)]
struct Row {
    /// The line on which the row starts.
    line: u64,
    /// A row of JSON can lack some columns.
    cells: Vec<Cell>,
    /// The columns at the end for which a delimited row has no field. Their cells are empty.
    omitted: Vec<usize>,
}

#[derive(Debug)]
struct Cell {
    column: usize,
    value: CellValue,
}

/// A value as it was written. Parsing a number would turn `1e-3` into `0.001`, and round a long seed.
#[derive(Debug)]
enum CellValue {
    Text(String),
    /// Any JSON value other than a string.
    Json(String),
}

/// Finds the line numbers of ascending offsets in a text whose lines end with LF, CRLF or CR.
struct LineCounter<'t> {
    text: &'t [u8],
    offset: usize,
    line: u64,
}

impl Table {
    fn read(input: &InputFile) -> Result<Self, CliError> {
        let unreadable = |cause: String| CliError::usage(format!("cannot read {}: {cause}", input.name()));
        let bytes = input.reader().and_then(|file| small_file::read_at_most(file, BYTES_MAX));
        let bytes = bytes.map_err(|error| unreadable(error.to_string()))?;
        if WORKBOOK_SIGNATURES.iter().any(|signature| bytes.starts_with(signature)) {
            return Err(unreadable("it is a workbook or an archive; save the sheet as CSV in UTF-8".to_owned()));
        }
        Self::parse(&bytes, input.name()).map_err(|error| unreadable(format!("line {}: {}", error.line, error.message)))
    }

    /// Chooses the format by the content, unless the file's name rules it out.
    fn parse(bytes: &[u8], file_name: &str) -> Result<Self, SyntaxError> {
        let text = decode(bytes)?;
        let extension = Path::new(file_name).extension().map(|extension| extension.to_string_lossy().to_lowercase());
        let starts_with_object = text.trim_start().trim_start_matches('[').trim_start().starts_with('{');
        match extension.as_deref() {
            Some("jsonl" | "ndjson" | "json") => json_rows::parse(&text),
            Some("tsv" | "tab") => delimited::parse(&text, b"\t"),
            Some("csv") => delimited::parse(&text, delimited::DELIMITERS),
            _ if starts_with_object => json_rows::parse(&text),
            _ => delimited::parse(&text, delimited::DELIMITERS),
        }
    }

    /// Returns the position of the new column.
    fn add_column(&mut self, name: String, line: u64) -> Result<usize, SyntaxError> {
        if self.columns.len() == COLUMNS_MAX {
            return Err(SyntaxError { line, message: format!("the table has more than {COLUMNS_MAX} columns") });
        }
        self.columns.push(name);
        Ok(self.columns.len() - 1)
    }

    fn add_row(&mut self, row: Row) -> Result<(), SyntaxError> {
        if self.rows.len() == ROWS_MAX {
            let message = format!("the table has more than {ROWS_MAX} rows; submit several smaller tables");
            return Err(SyntaxError { line: row.line, message });
        }
        self.rows.push(row);
        Ok(())
    }
}

impl CellValue {
    /// Returns the text for an argument or a variable. `null` is how JSON writes an empty cell.
    fn text(&self) -> &str {
        match self {
            Self::Json(json) if json == "null" => "",
            Self::Text(text) | Self::Json(text) => text,
        }
    }
}

impl<'t> LineCounter<'t> {
    fn new(text: &'t [u8]) -> Self {
        Self { text, offset: 0, line: 1 }
    }

    fn line_at(&mut self, offset: usize) -> u64 {
        let ends_line = |at: &usize| match self.text[*at] {
            b'\r' => self.text.get(at + 1) != Some(&b'\n'),
            byte => byte == b'\n',
        };
        self.line += (self.offset..offset).filter(ends_line).count() as u64;
        self.offset = offset;
        self.line
    }
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. Guessing a legacy encoding would silently change values.
fn decode(bytes: &[u8]) -> Result<String, SyntaxError> {
    let bytes = encoding::decode_with_bom(bytes);
    let error_at =
        |offset: usize, message: String| SyntaxError { line: LineCounter::new(&bytes).line_at(offset), message };
    if let Some(offset) = bytes.iter().position(|byte| *byte == 0) {
        return Err(error_at(offset, "the text contains a NUL byte; save the table as UTF-8".to_owned()));
    }
    let text = std::str::from_utf8(&bytes)
        .map_err(|error| error_at(error.valid_up_to(), encoding::utf8_error_message(&bytes).unwrap_or_default()))?;
    // Concatenated files have a byte order mark each, and some Windows tools append Ctrl-Z.
    Ok(text.trim_end_matches('\u{1a}').replace("\n\u{feff}", "\n"))
}

#[cfg(test)]
mod tests;

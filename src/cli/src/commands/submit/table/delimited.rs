//! Parses CSV and TSV as spreadsheets, data frames and editors write them.

use std::collections::BTreeSet;

use csv::{ReaderBuilder, StringRecord};

use super::{Cell, CellValue, LineCounter, Row, SyntaxError, Table, non_data};
use crate::output::formulas;

/// The delimiters, most distinctive first. A table with semicolons often has commas in its names and numbers.
pub const DELIMITERS: &[u8] = b"\t;,";
/// The number of records from which the delimiter is detected.
const SAMPLE_RECORDS_MAX: usize = 100;

struct Record {
    line: u64,
    fields: Vec<Field>,
}

struct Field {
    text: String,
    is_quoted: bool,
}

struct Header {
    /// The column of each field. A field without a name has none.
    columns: Vec<Option<usize>>,
    /// Whether the names are separated as in `lr, epochs`. Otherwise, spaces around a value are part of it.
    is_padded: bool,
}

/// Parses a table whose first record names the columns. Its delimiter is one of `candidates`, unless it declares one.
pub fn parse(text: &str, candidates: &[u8]) -> Result<Table, SyntaxError> {
    let (delimiter, text) = declared_delimiter(text).unwrap_or_else(|| (detect_delimiter(text, candidates), text));

    let mut table = Table::default();
    let mut records = records(text, delimiter).peekable();
    let Some(names) = records.next().transpose()? else {
        return Ok(Table { is_blank: true, ..table });
    };
    if let Some(Ok(next)) = records.peek() {
        non_data::check_title(names.line, &names.texts(), &next.texts())?;
    }
    let header = Header::parse(&names, &mut table)?;

    let mut unnamed = BTreeSet::new();
    for record in records {
        let record = record?;
        check_is_data(&record, &names)?;

        let fields = (1_usize..).zip(&record.fields).zip(&header.columns);
        unnamed
            .extend(fields.filter(|((_, field), column)| column.is_none() && !field.is_blank()).map(|((at, _), _)| at));

        table.add_row(header.parse_row(&record)?)?;
    }

    non_data::check_rows(&table)?;
    table.warnings.extend(unnamed.into_iter().map(|at| format!("ignored column {at}, which has no name")));
    table.warnings.extend(decimal_comma_warning(&table.rows).filter(|_| delimiter != b','));
    Ok(table)
}

/// Rejects a comment, and the header of a file that was appended to another.
fn check_is_data(record: &Record, header: &Record) -> Result<(), SyntaxError> {
    let is_comment = |field: &Field| !field.is_quoted && field.text.trim_start().starts_with('#');
    let message = if record.texts() == header.texts() {
        "the row repeats the column names; delete it, or use JSON to submit these values"
    } else if record.fields.first().is_some_and(is_comment) {
        "the row starts with `#`, but tables have no comments; delete it, or put the value in double quotes"
    } else {
        return Ok(());
    };
    Err(SyntaxError { line: record.line, message: message.to_owned() })
}

impl Record {
    fn texts(&self) -> Vec<&str> {
        self.fields.iter().map(|field| field.text.trim()).collect()
    }
}

impl Field {
    fn is_blank(&self) -> bool {
        self.text.trim().is_empty()
    }
}

impl Header {
    /// Adds the named columns to the table.
    fn parse(record: &Record, table: &mut Table) -> Result<Self, SyntaxError> {
        let line = record.line;
        let is_padded = record.fields.iter().any(|field| !field.is_blank() && field.text.starts_with(' '));
        let mut header = Self { columns: Vec::new(), is_padded };

        for field in &record.fields {
            let name = header.value(field, line)?.trim().to_owned();
            if table.columns.contains(&name) {
                return Err(SyntaxError {
                    line,
                    message: format!("two columns are named `{name}`; rename one of them"),
                });
            }
            header.columns.push((!name.is_empty()).then(|| table.add_column(name, line)).transpose()?);
        }

        let is_number = |field: &Field| !field.is_quoted && field.text.trim().parse().is_ok_and(f64::is_finite);
        if record.fields.iter().filter(|field| !field.is_blank()).all(is_number) {
            let message = "the first row must name the columns, but has only numbers; add the names, or put these \
                           in double quotes";
            return Err(SyntaxError { line, message: message.to_owned() });
        }
        Ok(header)
    }

    fn parse_row(&self, Record { line, fields }: &Record) -> Result<Row, SyntaxError> {
        if fields.iter().skip(self.columns.len()).any(|field| !field.is_blank()) {
            let message = format!(
                "the row has {} values, but the header has {}; quote a value that contains the delimiter, or remove \
                 any rows above the column names",
                fields.len(),
                self.columns.len()
            );
            return Err(SyntaxError { line: *line, message });
        }

        let mut cells = Vec::new();
        for (at, column) in self.columns.iter().enumerate() {
            let Some(column) = *column else { continue };
            let text = fields.get(at).map_or(Ok(""), |field| self.value(field, *line))?;
            if formulas::looks_neutralized(text) {
                let message = format!(
                    "`{text}` has an apostrophe that exports add for spreadsheets; remove it, or use JSON to keep it"
                );
                return Err(SyntaxError { line: *line, message });
            }
            cells.push(Cell { column, value: CellValue::Text(text.to_owned()) });
        }
        let omitted = self.columns.iter().skip(fields.len()).flatten().copied().collect();
        Ok(Row { line: *line, cells, omitted })
    }

    fn value<'f>(&self, field: &'f Field, line: u64) -> Result<&'f str, SyntaxError> {
        if field.is_quoted || !self.is_padded {
            return Ok(&field.text);
        }
        if field.text.trim_start().starts_with('"') {
            return Err(SyntaxError {
                line,
                message: "a quote must directly follow the delimiter; remove the space".into(),
            });
        }
        Ok(field.text.trim())
    }
}

/// Reads Excel's first line `sep=;`. The remaining text starts with that line's end, which preserves line numbers.
fn declared_delimiter(text: &str) -> Option<(u8, &str)> {
    let (first, rest) = text.split_at(text.find(['\r', '\n'])?);
    let (keyword, declared) = first.trim_start_matches('"').split_once('=')?;
    let (delimiter, padding) = declared.as_bytes().split_first()?;
    let is_declaration = keyword.eq_ignore_ascii_case("sep")
        && (delimiter.is_ascii_punctuation() || b"\t ".contains(delimiter))
        && *delimiter != b'"'
        && padding.iter().all(|byte| byte == delimiter || b"\" ".contains(byte));
    is_declaration.then_some((*delimiter, rest))
}

/// Prefers a delimiter that splits all records alike, and then the one that finds the most names. A table with one
/// column gets the last candidate.
fn detect_delimiter(text: &str, candidates: &[u8]) -> u8 {
    let score = |delimiter: &u8| {
        let sample = records(text, *delimiter).take(SAMPLE_RECORDS_MAX);
        let widths: Vec<usize> = sample.map(|record| record.map_or(0, |record| record.fields.len())).collect();
        match widths.first() {
            Some(&names @ 2..) if widths.len() > 1 && widths.iter().all(|width| *width == names) => usize::MAX,
            Some(&names @ 2..) => names,
            _ => 0,
        }
    };
    // Among equal scores, `max_by_key` returns the last.
    let best = candidates.iter().rev().map(|delimiter| (score(delimiter), delimiter)).max_by_key(|(score, _)| *score);
    best.filter(|(score, _)| *score > 0).map(|(_, delimiter)| delimiter).or(candidates.last()).copied().unwrap_or(b',')
}

/// Returns the records that have at least one value.
fn records(text: &str, delimiter: u8) -> impl Iterator<Item = Result<Record, SyntaxError>> {
    let reader =
        ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(text.as_bytes());
    let mut lines = LineCounter::new(text.as_bytes());
    let records = reader.into_records().map(move |record| {
        let record = record.map_err(|error| SyntaxError { line: lines.line, message: error.to_string() })?;
        let start = record.position().and_then(|position| usize::try_from(position.byte()).ok()).unwrap_or_default();
        // The position precedes any empty lines.
        let source = text.get(start..).unwrap_or_default().trim_start_matches(['\r', '\n']);
        let line = lines.line_at(text.len() - source.len());
        let message =
            "a quoted value is not closed, or has text after its closing quote; write a quote inside it as \"\"";
        let fields = match_source(&record, source).ok_or_else(|| SyntaxError { line, message: message.to_owned() })?;
        Ok(Record { line, fields })
    });
    records.filter(|record| !record.as_ref().is_ok_and(|record| record.fields.iter().all(Field::is_blank)))
}

/// Returns the fields if writing them again yields `source`. The csv crate accepts any input, so a stray quote would
/// otherwise swallow the following rows without an error.
fn match_source(record: &StringRecord, mut source: &str) -> Option<Vec<Field>> {
    let mut fields = Vec::with_capacity(record.len());
    for text in record {
        let is_quoted = source.starts_with('"');
        let rest = if is_quoted {
            source.strip_prefix(&format!("\"{}\"", text.replace('"', "\"\"")))?
        } else {
            source.strip_prefix(text)?
        };
        source = rest.get(1..).unwrap_or_default();
        fields.push(Field { text: text.to_owned(), is_quoted });
    }
    Some(fields)
}

/// Spreadsheets write `0,001` in many locales, but few programs accept that.
fn decimal_comma_warning(rows: &[Row]) -> Option<String> {
    let is_decimal = |text: &&str| text.contains(',') && text.replacen(',', ".", 1).parse::<f64>().is_ok();
    rows.iter().find_map(|row| {
        let text = row.cells.iter().map(|cell| cell.value.text()).find(is_decimal)?;
        Some(format!("line {} has the value `{text}`; raftq does not convert decimal commas to points", row.line))
    })
}

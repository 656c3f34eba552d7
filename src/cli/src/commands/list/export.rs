//! `raftq list --format csv|tsv`: a table for spreadsheets, with a column for each parameter and key of a result.
//!
//! The header depends on every job, so the table is written after the last page. Until then, the rows of a large table
//! wait in a temporary file.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, BufRead, BufReader, BufWriter, Seek, Write},
};

use serde_json::Value;
use tempfile::SpooledTempFile;

use super::columns::{self, PARAMS, RESULT};
use crate::{
    error::CliError,
    output::{format_cell, formulas::neutralize, job_text::plain_text},
    requests::job_json::JobJson,
};

pub const DEFAULT_COLUMNS: [&str; 8] = ["id", "state", "name", "index", PARAMS, RESULT, "run_ms", "error_line"];
/// Results that use data as keys would otherwise produce a table with a column for every job.
const COLUMNS_MAX: usize = 2_000;
/// The size up to which the rows stay in memory, and need no temporary directory.
const IN_MEMORY_BYTES_MAX: usize = 16 << 20;
/// The size at which the records so far are printed.
const PRINT_BYTES: usize = 64 << 10;

/// The variants have no help text, because clap would then spread the command's help over twice as many lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum ExportFormat {
    Csv,
    Tsv,
}

/// The position of a requested column, and the path of a key within its value. The empty path is the value itself.
type ColumnKey = (usize, Vec<String>);

pub struct ExportTable {
    format: ExportFormat,
    requested: Vec<String>,
    keys: BTreeSet<ColumnKey>,
    /// One line of JSON per row, with the key and the text of each cell.
    rows: BufWriter<SpooledTempFile>,
}

impl ExportTable {
    pub fn new(format: ExportFormat, requested: Vec<String>) -> Self {
        let rows = BufWriter::new(tempfile::spooled_tempfile(IN_MEMORY_BYTES_MAX));
        Self { format, requested, keys: BTreeSet::new(), rows }
    }

    pub fn push(&mut self, job: &JobJson) -> Result<(), CliError> {
        let mut row = BTreeMap::new();
        for (position, column) in self.requested.iter().enumerate() {
            let value = columns::value(column, job);
            if matches!(columns::split_key(column).0, PARAMS | RESULT) {
                flatten(&mut row, (position, Vec::new()), &value);
            } else if !value.is_null() && value.as_array().is_none_or(|items| !items.is_empty()) {
                row.insert((position, Vec::new()), format_cell(column, &value));
            }
        }
        self.keys.extend(row.keys().cloned());
        let cells: Vec<(ColumnKey, String)> = row.into_iter().collect();
        let line = serde_json::to_string(&cells).map_err(anyhow::Error::from)?;
        writeln!(self.rows, "{line}").map_err(spool_error)?;

        if self.keys.len() > COLUMNS_MAX {
            return Err(CliError::usage(format!(
                "cannot export the jobs: the table has more than {COLUMNS_MAX} columns; choose keys, as in \
                 `-o index,result.loss`"
            )));
        }
        Ok(())
    }

    /// Passes the table to `print_lines`, several records at a time and without their last newline.
    pub fn print(mut self, mut print_lines: impl FnMut(&str) -> io::Result<()>) -> Result<(), CliError> {
        // A requested column appears even if no job has a value.
        let filled: BTreeSet<usize> = self.keys.iter().map(|(position, _)| *position).collect();
        let empty = (0..self.requested.len()).filter(|position| !filled.contains(position));
        self.keys.extend(empty.map(|position| (position, Vec::new())));
        let delimiter = if self.format == ExportFormat::Csv { b',' } else { b'\t' };
        let new_writer = || csv::WriterBuilder::new().delimiter(delimiter).from_writer(Vec::<u8>::new());
        let mut writer = new_writer();
        writer.write_record(self.header().iter().map(|name| neutralize(name))).map_err(anyhow::Error::from)?;

        let mut rows = self.rows.into_inner().map_err(|error| spool_error(error.into_error()))?;
        rows.rewind().map_err(spool_error)?;
        for line in BufReader::new(rows).lines() {
            if writer.get_ref().len() >= PRINT_BYTES {
                print_lines(&into_lines(writer)?)?;
                writer = new_writer();
            }
            let line = line.map_err(spool_error)?;
            let stored: Vec<(ColumnKey, String)> = serde_json::from_str(&line).map_err(anyhow::Error::from)?;
            let row: BTreeMap<ColumnKey, String> = stored.into_iter().collect();
            let cells = self.keys.iter().map(|key| row.get(key).map_or_default(|text| neutralize(text)));
            writer.write_record(cells).map_err(anyhow::Error::from)?;
        }
        Ok(print_lines(&into_lines(writer)?)?)
    }

    /// Names a column after its key, such as `lr`, or `params.lr` if another column has the same name.
    fn header(&self) -> Vec<String> {
        let qualified =
            |(position, path): &ColumnKey| [&self.requested[*position..=*position], path].concat().join(".");
        let short = |key: &ColumnKey| {
            let name = qualified(key);
            columns::split_key(&name).1.unwrap_or(&name).to_owned()
        };
        let mut uses = BTreeMap::<String, usize>::new();
        for key in &self.keys {
            *uses.entry(short(key)).or_default() += 1;
        }
        self.keys.iter().map(|key| if uses[&short(key)] == 1 { short(key) } else { qualified(key) }).collect()
    }
}

/// Returns the text of one or more records, without the last newline.
fn into_lines(writer: csv::Writer<Vec<u8>>) -> io::Result<String> {
    let mut bytes = writer.into_inner().map_err(csv::IntoInnerError::into_error)?;
    bytes.pop();
    Ok(String::from_utf8(bytes).expect("every cell is text"))
}

fn spool_error(error: io::Error) -> anyhow::Error {
    anyhow::anyhow!("cannot export the jobs: their temporary file failed: {error}; set TMPDIR to another directory")
}

fn flatten(row: &mut BTreeMap<ColumnKey, String>, key: ColumnKey, value: &Value) {
    match value {
        Value::Null => {}
        Value::Object(members) => {
            for (name, member) in members {
                flatten(row, (key.0, [&key.1, std::slice::from_ref(name)].concat()), member);
            }
        }
        value => _ = row.insert(key, plain_text(value)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::requests::decoded::sample;

    fn printed_parts(table: ExportTable) -> Vec<String> {
        let mut parts = Vec::new();
        let collect = |lines: &str| -> io::Result<()> {
            parts.push(format!("{lines}\n"));
            Ok(())
        };
        table.print(collect).unwrap();
        parts
    }

    #[test]
    fn export_from_temporary_file_prints_whole_records_in_parts() {
        let text = format!("a\n{}", "b".repeat(2 * PRINT_BYTES));
        let mut table = ExportTable::new(ExportFormat::Tsv, ["index", PARAMS].map(str::to_owned).into());
        table.push(&sample(json!({ "index": 1, "params": { "text": text } }))).unwrap();
        table.rows.get_mut().roll().unwrap();
        table.push(&sample(json!({ "index": 2, "params": { "late": "c" } }))).unwrap();

        let first = format!("index\tlate\ttext\n1\t\t\"{text}\"\n");
        assert_eq!(printed_parts(table), [first.as_str(), "2\tc\t\n"]);
    }

    #[test]
    fn export_jobs_with_different_keys_has_one_column_per_key() {
        let job = |index: u64, params: Value, result: Value| {
            sample(json!({ "index": index, "params": params, "outcome": { "result": result } }))
        };
        let mut table =
            ExportTable::new(ExportFormat::Csv, ["index", PARAMS, RESULT, "name"].map(str::to_owned).into());
        table.push(&job(1, json!({ "lr": "-0.5", "index": "a,b" }), json!({ "val": { "loss": -2 } }))).unwrap();
        table.push(&job(2, json!({ "=x": true }), json!([1, 2]))).unwrap();
        assert_eq!(
            printed_parts(table).concat(),
            "index,'=x,params.index,lr,result,val.loss,name\n1,,\"a,b\",-0.5,,-2,\n2,true,,,\"[1,2]\",,\n"
        );
    }
}

//! `raftq list --format csv|tsv`: a table for spreadsheets, with a column for each parameter and key of a result.
//!
//! The header depends on every job, so the table is written after the last page.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::columns::{self, PARAMS, RESULT};
use crate::{
    error::CliError,
    output::{format_cell, formulas::neutralize, job_text::plain_text},
    requests::job_json::JobJson,
};

pub const DEFAULT_COLUMNS: [&str; 8] = ["id", "state", "name", "index", PARAMS, RESULT, "run_ms", "error_line"];
/// Results that use data as keys would otherwise produce a table with a column for every job.
const COLUMNS_MAX: usize = 2_000;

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
    rows: Vec<BTreeMap<ColumnKey, String>>,
}

impl ExportTable {
    pub fn new(format: ExportFormat, requested: Vec<String>) -> Self {
        Self { format, requested, keys: BTreeSet::new(), rows: Vec::new() }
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
        self.rows.push(row);

        if self.keys.len() > COLUMNS_MAX {
            return Err(CliError::usage(format!(
                "cannot export the jobs: the table has more than {COLUMNS_MAX} columns; choose keys, as in \
                 `-o index,result.loss`"
            )));
        }
        Ok(())
    }

    pub fn render(mut self) -> Result<String, CliError> {
        // A requested column appears even if no job has a value.
        let filled: BTreeSet<usize> = self.keys.iter().map(|(position, _)| *position).collect();
        let empty = (0..self.requested.len()).filter(|position| !filled.contains(position));
        self.keys.extend(empty.map(|position| (position, Vec::new())));
        let delimiter = if self.format == ExportFormat::Csv { b',' } else { b'\t' };
        let mut writer = csv::WriterBuilder::new().delimiter(delimiter).from_writer(Vec::new());
        writer.write_record(self.header().iter().map(|name| neutralize(name))).map_err(anyhow::Error::from)?;
        for row in &self.rows {
            let cells = self.keys.iter().map(|key| row.get(key).map(|text| neutralize(text)).unwrap_or_default());
            writer.write_record(cells).map_err(anyhow::Error::from)?;
        }
        let bytes = writer.into_inner().map_err(csv::IntoInnerError::into_error)?;
        Ok(String::from_utf8(bytes).expect("every cell is text"))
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
            table.render().unwrap(),
            "index,'=x,params.index,lr,result,val.loss,name\n1,,\"a,b\",-0.5,,-2,\n2,true,,,\"[1,2]\",,\n"
        );
    }
}

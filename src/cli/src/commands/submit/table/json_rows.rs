//! Parses a table whose rows are JSON objects: one per line, one after another, or in a list.

use std::{collections::HashMap, fmt};

use raftq_api::explain_json;
use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::value::RawValue;

use super::{Cell, CellValue, LineCounter, Row, SyntaxError, Table};

/// The members of an object in their written order. A map would hide a repeated name.
struct Members<'t>(Vec<(String, &'t RawValue)>);

struct MembersVisitor;

pub fn parse(text: &str) -> Result<Table, SyntaxError> {
    // serde_json counts only LF. A line break cannot occur inside a JSON string, so no value changes.
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let invalid = |error: serde_json::Error| SyntaxError {
        line: error.line() as u64,
        message: format!("invalid JSON: {}", explain_json(&text, &error).what),
    };

    let objects: serde_json::Result<Vec<&RawValue>> = if text.trim_start().starts_with('[') {
        serde_json::from_str(&text)
    } else {
        serde_json::Deserializer::from_str(&text).into_iter().collect()
    };
    let objects = objects.map_err(invalid)?;

    let mut table = Table::default();
    let mut columns = HashMap::new();
    let mut lines = LineCounter::new(text.as_bytes());
    for object in objects {
        // Each raw value borrows from `text`, so its address gives its offset.
        let line = lines.line_at(object.get().as_ptr().addr() - text.as_ptr().addr());
        let error = |message: String| SyntaxError { line, message };
        let Members(members) = serde_json::from_str(object.get())
            .map_err(|_| error(r#"expected an object of parameters, such as {"lr": 0.1}"#.to_owned()))?;

        let mut cells: Vec<Cell> = Vec::new();
        for (name, json) in members {
            let column = match columns.get(&name) {
                Some(column) => *column,
                None if name.is_empty() => return Err(error("a parameter has no name".to_owned())),
                None => table.add_column(name.clone(), line)?,
            };
            if cells.iter().any(|cell| cell.column == column) {
                return Err(error(format!("two parameters are named `{name}`; rename one of them")));
            }

            let value =
                parse_value(json).ok_or_else(|| error(format!("the value of `{name}` is not valid Unicode")))?;
            cells.push(Cell { column, value });
            columns.insert(name, column);
        }
        table.add_row(Row { line, cells, omitted: Vec::new() })?;
    }
    Ok(table)
}

fn parse_value(json: &RawValue) -> Option<CellValue> {
    match json.get() {
        string if string.starts_with('"') => serde_json::from_str(string).ok().map(CellValue::Text),
        other => Some(CellValue::Json(other.to_owned())),
    }
}

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(MembersVisitor)
    }
}

impl<'de> Visitor<'de> for MembersVisitor {
    type Value = Members<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect::<Result<_, _>>().map(Members)
    }
}

//! Comparisons with `params`.

use serde_json::Value;

use super::{any_at_path, field_types::parse_number};
use crate::Field;

/// Like [`any_at_path`], for a job's parameters, or else its function's arguments. A column's name can contain dots, as
/// in `model.depth`, and a cell of text also stands for the number or the truth value that it spells.
pub(super) fn any_parameter(job: &Value, path: &[String], test: &dyn Fn(&Value) -> bool) -> bool {
    let spelled = |text: &str| parse_number(text).or_else(|| text.to_ascii_lowercase().parse().ok().map(Value::Bool));
    let test = |found: &Value| {
        test(found) || found.as_str().and_then(|text| spelled(text.trim())).is_some_and(|spelling| test(&spelling))
    };

    // `params != null` selects only the rows of tables.
    let arguments = job.get(Field::Arguments.name()).filter(|value| value.is_object() && !path.is_empty());
    let params = arguments.unwrap_or(&job[Field::Params.name()]);
    match params.get(path.join(".")) {
        Some(cell) => any_at_path(cell, &[], &test),
        None => any_at_path(params, path, &test),
    }
}

//! `--set FIELD=VALUE`: converts the text to the field's type.
//!
//! A value that parses as JSON is used as JSON if the field accepts it, and otherwise as a string: `name=2026` sets a
//! name, and `retries=2` sets a number. For a list field, a single value becomes a one-element list. The submission
//! type determines what each field accepts, so this module does not duplicate the field list.

use std::collections::BTreeMap;

use raftq_api::{Spec, decode, json::big_numbers};
use serde_json::{Value, json, value::RawValue};

/// Returns the first interpretation that the field accepts. If none fits, the cluster gets the value and reports the
/// error.
pub fn coerce_value(field: &str, text: &str) -> Value {
    let word = Value::from(text);
    let json: Value = serde_json::from_str(&big_numbers::escape_numbers(text)).unwrap_or_else(|_| word.clone());
    // `null` removes the field.
    if json.is_null() {
        return json;
    }
    // `argv` is a list of arguments. A string with spaces is not a program name, so it is not wrapped in a list.
    let is_one = field != "argv" || !text.contains(char::is_whitespace);
    // Lists and objects are not wrapped in a list either.
    let is_one = is_one && !json.is_array() && !json.is_object();
    let lists = [json!([json]), json!([word])].into_iter().filter(|_| is_one);
    let mut readings = [json.clone(), word].into_iter().chain(stringify_values(text)).chain(lists);
    readings.find(|value| field_accepts(field, value)).unwrap_or(json)
}

/// Parses a list or object and converts its scalars to strings: `argv=["sleep",5]`, `env={"PORT":8080}`.
fn stringify_values(text: &str) -> Option<Value> {
    let as_text = |member: &RawValue| match member.get() {
        typed if typed == "null" || typed.starts_with(['"', '[', '{']) => {
            serde_json::from_str(typed).unwrap_or_default()
        }
        typed => Value::from(typed),
    };
    if let Ok(list) = serde_json::from_str::<Vec<&RawValue>>(text) {
        return Some(list.into_iter().map(as_text).collect());
    }
    let object: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
    Some(object.into_iter().map(|(name, member)| (name, as_text(member))).collect())
}

fn field_accepts(field: &str, value: &Value) -> bool {
    let spec = field.rsplit('.').fold(value.clone(), |inside, name| json!({ name: inside }));
    decode::<Spec>(big_numbers::restore_numbers(spec.to_string()).as_bytes()).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_parsed_by_field_type() {
        for (typed, json) in [
            ("retries=3", "3"),
            ("name=2026", r#""2026""#),
            ("name=true", r#""true""#),
            ("unique=null", "null"),
            ("env.PORT=8080", r#""8080""#),
            ("env.PORT=null", "null"),
            ("groups=night", r#"["night"]"#),
            ("groups=2026", r#"["2026"]"#),
            (r#"groups=["a","b"]"#, r#"["a","b"]"#),
            ("limits=db:2", r#"["db:2"]"#),
            ("argv=ls", r#"["ls"]"#),
            (r#"argv=["sleep",5]"#, r#"["sleep","5"]"#),
            (r#"argv=["sleep", 1.50]"#, r#"["sleep","1.50"]"#),
            (r#"argv=["sleep",null]"#, r#"["sleep",null]"#),
            (r#"env={"PORT":8080}"#, r#"{"PORT":"8080"}"#),
            ("argv=ls -l", r#""ls -l""#),
            ("priority=high", r#""high""#),
            ("needs.ram_mb=500", "500"),
            ("needs.cores=1.5", "1.5"),
            ("shell=echo a=b", r#""echo a=b""#),
            ("body=17", r#""17""#),
            ("meta.build=17", "17"),
            ("args={\"b\":123456789012345678901234567890}", r#"{"b":123456789012345678901234567890}"#),
            ("colour=5", "5"),
        ] {
            let (field, text) = typed.split_once('=').expect(typed);
            assert_eq!(big_numbers::restore_numbers(coerce_value(field, text).to_string()), json, "{typed}");
        }
    }
}

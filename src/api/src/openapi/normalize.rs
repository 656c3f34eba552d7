//! Converts the output of `schemars` to the conventions of the published file, which client generators depend on:
//!
//! - A description is the first paragraph of a doc comment. Later paragraphs are for readers of the Rust code.
//! - An optional field is not nullable, unless it is marked with [`nullable`](super::schema::nullable).
//! - Only requests have defaults. The defaults of a response type exist to decode the responses of older nodes.
//! - Alternatives use `oneOf`, and the variants of a plain enum are one `enum` list.
//! - An integer's format is `int32` or `int64`, because OpenAPI defines no unsigned formats.

use schemars::{Schema, generate::Contract, transform::transform_subschemas};
use serde_json::{Value, json};

/// The keywords that carry a field's attributes to its parent. They do not appear in the file.
pub(super) const NULLABLE: &str = "x-nullable";
pub(super) const OPTIONAL: &str = "x-optional";

pub(super) fn normalize(schema: &mut Schema, contract: &Contract) {
    if schema.as_bool().is_some() {
        return;
    }

    normalize_fields(schema);
    merge_variants(schema);
    if let Some(Value::String(text)) = schema.get_mut("description") {
        *text = paragraphs(text).into_iter().next().unwrap_or_default();
    }

    let is_empty = |value: &Value| [json!(null), json!(""), json!([]), json!({})].contains(value);
    if contract.is_serialize() || schema.get("default").is_some_and(is_empty) {
        schema.remove("default");
    }

    match schema.get("format").and_then(Value::as_str) {
        Some("uint" | "uint32" | "uint64") => schema.insert("format".into(), "int64".into()),
        Some("double") => schema.remove("format"),
        _ => None,
    };
    if schema.get("items") == Some(&json!(true)) {
        schema.insert("items".into(), json!({}));
    }

    transform_subschemas(&mut |child: &mut Schema| normalize(child, contract), schema);
}

/// Splits a doc comment into paragraphs, and unwraps their lines.
pub(super) fn paragraphs(doc: &str) -> Vec<String> {
    doc.split("\n\n").map(|paragraph| paragraph.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

/// Returns the names and schemas of an object's fields.
pub(super) fn fields(schema: &mut Schema) -> impl Iterator<Item = (&String, &mut Schema)> {
    let fields = schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten();
    fields.map(|(name, field)| (name, field.try_into().expect("a field has a schema")))
}

/// Reverses what `Option` does to a schema.
pub(super) fn remove_null(schema: &mut Schema) {
    let keywords = schema.ensure_object();
    if let Some(Value::Array(alternatives)) = keywords.get("anyOf")
        && let [Value::Object(inner), null] = &alternatives.clone()[..]
        && null["type"] == "null"
    {
        keywords.remove("anyOf");
        for (keyword, value) in inner {
            keywords.entry(keyword).or_insert_with(|| value.clone());
        }
    }

    if let Some(Value::Array(values)) = keywords.get_mut("enum") {
        values.retain(|value| !value.is_null());
    }
    if let Some(Value::Array(types)) = keywords.get_mut("type") {
        types.retain(|name| name != "null");
        if let [only] = &types[..] {
            keywords["type"] = only.clone();
        }
    }
}

fn normalize_fields(schema: &mut Schema) {
    let Some(mut required) = schema.get("properties").map(|_| required_fields(schema)) else { return };
    let count = required.len();
    for (name, field) in fields(schema) {
        field.ensure_object();
        if field.remove(NULLABLE).is_none() && !required.contains(name) {
            remove_null(field);
        }
        if field.remove(OPTIONAL).is_some() {
            required.retain(|other| other != name);
        }
    }

    if required.len() < count {
        schema.remove("required");
        if !required.is_empty() {
            schema.insert("required".into(), required.into());
        }
    }
}

pub(super) fn required_fields(schema: &Schema) -> Vec<String> {
    let names = schema.get("required").and_then(Value::as_array).into_iter().flatten();
    names.filter_map(Value::as_str).map(str::to_owned).collect()
}

fn merge_variants(schema: &mut Schema) {
    let keyword = if schema.get("anyOf").is_some() { "anyOf" } else { "oneOf" };
    let Some(Value::Array(variants)) = schema.remove(keyword) else { return };
    let names = |variant: &Value| match variant.get("const") {
        Some(name) => Some(vec![name.clone()]),
        None => variant["enum"].as_array().cloned(),
    };
    if let Some(names) = variants.iter().map(names).collect::<Option<Vec<_>>>() {
        schema.insert("type".into(), "string".into());
        schema.insert("enum".into(), names.concat().into());
    } else {
        let is_option = variants.iter().any(|variant| variant["type"] == "null");
        schema.insert(if is_option { "anyOf" } else { "oneOf" }.into(), variants.into());
    }
}

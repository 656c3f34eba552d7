//! Checks that the HTTP API is backward compatible: everything in the latest release's `openapi.json` must be in the current
//! document, with the same type. Paths, optional parameters, fields and enumeration values may be added, and only the
//! [`BREAKS`] may be removed or changed. Schemas are compared where a path uses them.

use std::{collections::BTreeSet, fs, path::Path};

use serde_json::{Map, Value, json};

use crate::{
    source::root,
    version::{latest_release, version_in},
};

/// The deliberate breaks: a part of the difference as this test prints it, and the bold title of the entry in CHANGELOG.md.
const BREAKS: &[(&str, &str)] = &[
    ("/v1/jobs/{id}/kick is gone", OLD_ACTIONS),
    ("/v1/jobs/{id}/bury is gone", OLD_ACTIONS),
    ("enum/bury is gone", OLD_ACTIONS),
    ("/capabilities is gone", "The `capabilities` of claims and lease calls"),
    ("/compensate_on_cancel is gone", COMPENSATION),
    ("/receipt/properties/compensating is gone", COMPENSATION),
    ("/compensations is gone", COMPENSATION),
    ("/compensates_for is gone", COMPENSATION),
    (
        "\"tokens\"/schema/default is gone",
        "Restoring a backup that has valid tokens needs `--keep-tokens` or `--no-tokens`",
    ),
];
const OLD_ACTIONS: &str = "The routes `kick` and `bury`, and the bulk action `bury`";
const COMPENSATION: &str = "The compensation fields of the worker protocol";
/// Documentation keywords, whose values may change.
const TEXTS: [&str; 3] = ["description", "summary", "examples"];
/// Validation keywords. A new constraint would reject requests that were written for an earlier release.
const DEMANDS: [&str; 11] = [
    "required",
    "enum",
    "type",
    "additionalProperties",
    "pattern",
    "minimum",
    "maximum",
    "minLength",
    "maxLength",
    "minItems",
    "maxItems",
];
/// Keywords whose members are user-defined names, which may be added freely.
const NAMED: [&str; 7] = ["properties", "paths", "schemas", "headers", "parameters", "responses", "content"];

#[test]
fn openapi_is_compatible_with_the_latest_release() {
    let released = document(&latest_release().join("openapi.json"));
    let mut broken = differences(&released, &document(&root().join("src/api/openapi.json")));

    for (part, _) in BREAKS {
        assert!(broken.iter().any(|difference| difference.contains(part)), "no difference has `{part}`: remove it");
    }
    broken.retain(|difference| BREAKS.iter().all(|(part, _)| !difference.contains(part)));
    assert!(
        broken.is_empty(),
        "restore these parts of the released API, or list them in BREAKS:\n{}",
        broken.join("\n")
    );
}

#[test]
fn each_break_names_its_entry_in_the_changelog() {
    let changelog = fs::read_to_string(root().join("CHANGELOG.md")).expect("the file exists");
    let heading = format!("\n## {} ", version_in(&latest_release()));
    let (unreleased, _) = changelog.split_once(&heading).expect("the changelog has the latest release");

    for (_, title) in BREAKS {
        assert!(unreleased.contains(&format!("- **{title}.**")), "CHANGELOG.md has no new entry `{title}`");
    }
}

#[test]
fn compare_openapi_reports_only_breaking_changes() {
    let released = r#"{"paths": {"/a": {"post": {"operationId": "a", "requestBody": {"required": ["a"],
        "type": "object", "properties": {"a": {"type": "integer", "maximum": 9}, "b": {"enum": ["x", "y"]}}}}}}}"#;
    let broken = |from: &str, to: &str| differences(&parse(released), &parse(&released.replace(from, to)));

    for (from, to) in [
        ("integer", "string"),
        (r#""a": {"type": "i"#, r#""c": {"type": "i"#),
        (r#"["a"]"#, r#"["a", "b"]"#),
        (r#""y"]"#, "1]"),
        (r#""integer""#, r#""integer", "minimum": 5"#),
        ("9", "8"),
    ] {
        assert_eq!(broken(from, to).len(), 1, "{from} to {to}");
    }

    for (from, to) in [
        (r#""y"]"#, r#""y", "z"]"#),
        (r#""b": {"#, r#""c": {}, "b": {"#),
        (r#""required""#, r#""description": "d", "required""#),
        (r#""required": ["a"]"#, r#""required": []"#),
        ("9", "10"),
    ] {
        assert_eq!(broken(from, to), Vec::<String>::new(), "{from} to {to}");
    }
}

/// Returns the changes that would break a client of the release.
fn differences(released: &Value, today: &Value) -> Vec<String> {
    let mut comparison = Comparison { broken: Vec::new() };
    comparison.values("", released, today);
    comparison.broken
}

struct Comparison {
    broken: Vec<String>,
}

impl Comparison {
    fn values(&mut self, place: &str, released: &Value, today: &Value) {
        match (released, today) {
            (Value::Object(released), Value::Object(today)) => self.objects(place, released, today),
            (Value::Array(released), Value::Array(today)) => self.lists(place, released, today),
            (released, today) if released == today || is_wider(place, released, today) => {}
            (released, today) => self.broken.push(format!("{place}: was {released}, is {today}")),
        }
    }

    fn objects(&mut self, place: &str, released: &Map<String, Value>, today: &Map<String, Value>) {
        for (name, value) in released {
            match today.get(name) {
                Some(now) => self.values(&format!("{place}/{name}"), value, now),
                None => self.broken.push(format!("{place}/{name} is gone")),
            }
        }
        // A response may gain guarantees.
        if place.contains("/responses/") || NAMED.iter().any(|word| place.ends_with(&format!("/{word}"))) {
            return;
        }
        let is_new =
            |word: &&&str| today.get(**word).is_some_and(|now| *now != false) && !released.contains_key(**word);
        let new = DEMANDS.iter().filter(is_new);
        self.broken.extend(new.map(|word| format!("{place}/{word} is new")));
    }

    fn lists(&mut self, place: &str, released: &[Value], today: &[Value]) {
        let released_set = as_set(released);
        let is = as_set(today);
        let mut report_missing = || {
            let missing = released_set.difference(&is);
            self.broken.extend(missing.map(|item| format!("{place}/{} is gone", item.trim_matches('"'))));
        };
        let holds = match place.rsplit('/').next().unwrap_or_default() {
            "parameters" => return self.parameters(place, released, today),
            "enum" | "x-extensible-enum" => return report_missing(),
            "required" if place.contains("/responses/") => return report_missing(),
            "required" => is.is_subset(&released_set),
            "type" if place.contains("/responses/") => released_set == is,
            "type" => released_set.is_subset(&is),
            _ if released.len() == today.len() => {
                return released.iter().zip(today).for_each(|(released, today)| self.values(place, released, today));
            }
            _ => false,
        };
        if !holds {
            self.broken.push(format!("{place}: was {released:?}, is {today:?}"));
        }
    }

    fn parameters(&mut self, place: &str, released: &[Value], today: &[Value]) {
        let name = |parameter: &Value| (parameter["in"].clone(), parameter["name"].clone());
        for parameter in released {
            match today.iter().find(|now| name(now) == name(parameter)) {
                Some(now) => self.values(&format!("{place}/{}", parameter["name"]), parameter, now),
                None => self.broken.push(format!("{place}: {parameter} is gone")),
            }
        }
        let new =
            today.iter().filter(|now| now["required"] == true && released.iter().all(|old| name(old) != name(now)));
        self.broken.extend(new.map(|parameter| format!("{place}: {} is needed", parameter["name"])));
    }
}

/// Returns whether a bound was relaxed.
fn is_wider(place: &str, released: &Value, today: &Value) -> bool {
    let (Some(released), Some(today)) = (released.as_f64(), today.as_f64()) else { return false };
    match place.rsplit('/').next().unwrap_or_default() {
        "maximum" | "maxLength" | "maxItems" => today > released,
        "minimum" | "minLength" | "minItems" => today < released,
        _ => false,
    }
}

fn as_set(list: &[Value]) -> BTreeSet<String> {
    list.iter().map(ToString::to_string).collect()
}

/// Reads and normalizes an OpenAPI document.
fn document(path: &Path) -> Value {
    parse(&fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display())))
}

/// Parses a document, inlines its references and removes its documentation.
fn parse(text: &str) -> Value {
    let mut document: Value = serde_json::from_str(text).expect("the text is JSON");
    drop_texts(&mut document);
    let components = json!({ "components": document["components"].take() });
    put_in_place(&mut document, &components);
    document
}

/// Removes documentation keywords. A property can have the same name as such a keyword, but its value is an object.
fn drop_texts(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, value| value.is_object() || !TEXTS.contains(&name.as_str()));
            fields.values_mut().for_each(drop_texts);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_texts),
        _ => {}
    }
}

/// Replaces each `$ref` with its target.
fn put_in_place(value: &mut Value, components: &Value) {
    if let Some(place) = value["$ref"].as_str().and_then(|place| place.strip_prefix('#')) {
        *value = components.pointer(place).unwrap_or_else(|| panic!("there is no {place}")).clone();
    }
    match value {
        Value::Object(fields) => fields.values_mut().for_each(|field| put_in_place(field, components)),
        Value::Array(items) => items.iter_mut().for_each(|item| put_in_place(item, components)),
        _ => {}
    }
    if let Some(schema) = or_null(value) {
        *value = schema;
    }
}

/// Converts `anyOf: [SCHEMA, null]` to a single schema whose `type` includes null.
fn or_null(value: &Value) -> Option<Value> {
    let [schema, null] = &value["anyOf"].as_array()?[..] else { return None };
    let kind = schema["type"].as_str().filter(|_| null["type"] == "null")?;
    let mut schema = schema.clone();
    schema["type"] = json!([kind, "null"]);
    Some(schema)
}

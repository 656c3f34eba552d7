//! Generates `openapi.json` from the table of endpoints, the types that the table names, and their doc comments.
//! `scripts/dev/generate-openapi` rewrites the file, and a test fails if the file is stale.
//!
//! Nodes serve the committed file, so only tests compile this module and the `JsonSchema` implementations.
//!
//! - `operation` describes an entry of the table.
//! - `schema` has what the `schemars` attributes of the types refer to.
//! - `untyped` describes the JSON that the code handles as plain maps.
//! - `normalize` converts the output of `schemars` to the conventions of the published file.

mod normalize;
pub(crate) mod operation;
pub(crate) mod schema;
pub(crate) mod untyped;

use std::{env, fs};

use serde_json::{Map, Value, json};

use self::operation::Components;
use crate::endpoints::{self, EventDoc};

const COLUMNS: usize = 120;
const INTRODUCTION: &str = "Any node accepts requests. A follower redirects writes to the leader with 307. Times are \
    milliseconds since 1970, and durations are milliseconds unless the field name ends with `_s`. Unknown fields are \
    rejected. In submissions, claims and lease calls, null means absent. docs/reference/errors.md describes how to \
    handle each error.";
const TAGS: [(&str, &str); 7] = [
    ("jobs", "Submit, list and change jobs."),
    ("workers", "Run jobs."),
    ("operate", "Queues, settings and monitoring."),
    ("schedules", "Recurring jobs."),
    ("access", "Authentication and tokens."),
    ("cluster", "Membership and backups."),
    ("node", "Routes of the responding node, for probes and browsers."),
];

#[test]
fn openapi_file_is_current() {
    let text = format_json(&document(), 0, 0) + "\n";
    if env::var_os("RAFTQ_WRITE_OPENAPI").is_some() {
        fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json"), text).expect("the file is writable");
    } else {
        assert!(text == endpoints::OPENAPI, "src/api/openapi.json is stale: run scripts/dev/generate-openapi");
    }
}

/// Generated clients name their types after the schemas. `schemars` would number two types that share a name.
#[test]
fn schemas_have_descriptions_and_distinct_names() {
    for (name, schema) in document()["components"]["schemas"].as_object().unwrap() {
        assert!(schema["description"].is_string(), "{name} needs a doc comment");
        assert!(!name.ends_with(|last: char| last.is_ascii_digit()), "{name} needs another name");
    }
}

fn document() -> Value {
    let mut components = Components::new();
    let mut paths = json!({});
    for operation in endpoints::operations(&mut components) {
        operation.add_to(&mut paths);
    }

    // Only the event stream contains this type, and OpenAPI cannot describe the data of server-sent events.
    components.responses.subschema_for::<EventDoc<'_>>();
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "raftq",
            "version": "1",
            "summary": "A replicated job queue.",
            "license": { "name": "MIT or Apache-2.0", "identifier": "MIT OR Apache-2.0" },
            "description": INTRODUCTION,
        },
        "tags": TAGS.map(|(name, description)| json!({ "name": name, "description": description })),
        "security": [{ "token": [] }, { "cookie": [] }, {}],
        "paths": paths,
        "components": components.into_json(),
    })
}

/// Formats a value on one line if it fits after `used` columns, and otherwise with one line per member.
fn format_json(value: &Value, used: usize, indent: usize) -> String {
    let format_field = |(name, value): (&String, &Value)| {
        let name = format!("{}: ", json!(name));
        format!("{name}{}", format_json(value, indent + 1 + name.len(), indent + 1))
    };
    let (open, members, close): (_, Vec<_>, _) = match value {
        Value::Object(fields) => ('{', in_reading_order(fields).map(format_field).collect(), '}'),
        Value::Array(items) => ('[', items.iter().map(|item| format_json(item, indent + 1, indent + 1)).collect(), ']'),
        scalar => return scalar.to_string(),
    };

    let line = format!("{open}{}{close}", members.join(", "));
    if used + line.len() < COLUMNS {
        return line;
    }

    let margin = format!("\n{}", " ".repeat(indent));
    format!("{open}{margin} {}{margin}{close}", members.join(&format!(",{margin} ")))
}

/// Returns the fields with the identifying ones first, and the others sorted by name. The feature `preserve_order`
/// would keep the declared order, but it would also reorder the responses of a node that is built with the tests.
fn in_reading_order(fields: &Map<String, Value>) -> impl Iterator<Item = (&String, &Value)> {
    const FIRST: [&str; 9] = ["openapi", "info", "operationId", "summary", "id", "name", "type", "tags", "paths"];
    let mut fields = Vec::from_iter(fields);
    fields.sort_by_key(|(name, _)| FIRST.iter().position(|first| first == name).unwrap_or(FIRST.len()));
    fields.into_iter()
}

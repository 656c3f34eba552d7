//! Filters accept every path in the published schema of a job.

use serde_json::{Value, json};

use crate::{Field, Filter, endpoints::OPENAPI};

/// A path in a job that has no properties of its own.
struct Leaf {
    path: String,
    /// A job in which only this path has a value.
    job: Value,
    /// That value in the syntax of filters.
    literal: String,
    is_nullable: bool,
}

struct Schemas(Value);

impl Schemas {
    fn published() -> Self {
        Self(serde_json::from_str(OPENAPI).expect("the document is JSON"))
    }

    fn job_leaves(&self) -> Vec<Leaf> {
        self.leaves(&json!({ "$ref": "#/components/schemas/Job" }))
    }

    fn leaves(&self, schema: &Value) -> Vec<Leaf> {
        if let Some(reference) = schema["$ref"].as_str() {
            return self.leaves(self.0.pointer(&reference[1..]).expect("the schema exists"));
        }
        if let Some(variants) = schema["oneOf"].as_array().or(schema["anyOf"].as_array()) {
            return self.variant_leaves(variants);
        }
        if let Some(item) = schema.get("items").or(schema["prefixItems"].get(0)) {
            return self.leaves(item).into_iter().map(|leaf| Leaf { job: json!([leaf.job]), ..leaf }).collect();
        }

        if let Some(properties) = schema["properties"].as_object() {
            let fields =
                properties.iter().filter(|(_, field)| field["x-list-marker"] != true || field["x-selectable"] == true);
            return fields.flat_map(|(name, field)| self.property_leaves(name, field)).collect();
        }
        // A schema without a type stands for the user's JSON.
        if has_type(schema, "object") || schema["type"].is_null() {
            return self.property_leaves("any_key", &json!({ "type": "integer" }));
        }

        let values = examples(schema).into_iter();
        let is_nullable = has_type(schema, "null");
        values.map(|job| Leaf { path: String::new(), literal: job.to_string(), job, is_nullable }).collect()
    }

    fn variant_leaves(&self, variants: &[Value]) -> Vec<Leaf> {
        let has_null = variants.iter().any(|variant| variant["type"] == "null");
        let others = variants.iter().filter(|variant| variant["type"] != "null");
        let leaves = others.flat_map(|variant| self.leaves(variant));
        leaves.map(|leaf| Leaf { is_nullable: leaf.is_nullable || has_null, ..leaf }).collect()
    }

    fn property_leaves(&self, name: &str, schema: &Value) -> Vec<Leaf> {
        let mut leaves = self.leaves(schema);
        for leaf in &mut leaves {
            leaf.path = if leaf.path.is_empty() { name.to_owned() } else { format!("{name}.{}", leaf.path) };
            leaf.job = json!({ name: leaf.job });
        }
        leaves
    }
}

fn has_type(schema: &Value, name: &str) -> bool {
    schema["type"] == name || schema["type"].as_array().is_some_and(|names| names.contains(&json!(name)))
}

/// Returns every value of an enumeration, or one value of any other type.
fn examples(schema: &Value) -> Vec<Value> {
    if let Some(values) = schema["enum"].as_array().or(schema["x-extensible-enum"].as_array()) {
        return values.clone();
    }
    if has_type(schema, "boolean") {
        return vec![json!(true)];
    }
    vec![if has_type(schema, "string") { json!("text") } else { json!(7) }]
}

fn parse(text: &str) -> Filter {
    Filter::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

#[test]
fn filter_on_each_path_of_schema_selects_job() {
    let leaves = Schemas::published().job_leaves();
    let paths: Vec<&str> = leaves.iter().map(|leaf| leaf.path.as_str()).collect();

    for field in Field::ALL {
        assert!(paths.iter().any(|path| path.split('.').next() == Some(field.name())), "the schema lacks {field:?}");
    }
    for path in ["wait_reasons.signal", "wait_reasons.step", "ops.timeout_s", "ops.heard_at", "ops.history.gpus"] {
        assert!(paths.contains(&path), "the test does not reach {path}");
    }

    for Leaf { path, job, literal, is_nullable } in leaves {
        let filter = parse(&format!("{path} = {literal}"));
        assert!(filter.fits(&job), "{path} = {literal} does not select {job}");
        assert!(!filter.fits(&json!({})), "{path} = {literal} selects every job");
        if is_nullable {
            assert!(!parse(&format!("{path} = null")).fits(&job), "{path} = null selects {job}");
        }
    }
}

/// A time is an integer in Rust and in the schema, so its declaration must say that it is a time.
#[test]
fn filter_on_each_timestamp_accepts_relative_time() {
    for Leaf { path, .. } in Schemas::published().job_leaves() {
        let is_timestamp = ["_at", ".at_ms", ".until"].iter().any(|suffix| path.ends_with(suffix));
        let filter = Filter::parse_at(&format!("{path} = yesterday"), &|_, _| Some(0..10));
        let job = path.rsplit('.').fold(json!(7), |value, name| json!({ name: value }));
        assert_eq!(filter.is_ok_and(|filter| filter.fits(&job)), is_timestamp, "{path}");
    }
}

//! Each route's fullest response, which is generated from the published schema, decodes as the route's types.
//!
//! `clients/python/tests/test_contract.py` checks the responses of a real node against the same schema.

use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::endpoints::{self, Endpoint, OPENAPI, Route};

/// Every generated object has this field, as if it came from a newer node.
const UNKNOWN_FIELD: &str = "added_later";

/// The response types of one route.
pub struct Decoder {
    route: Route,
    /// Decodes the response, and encodes it again.
    round_trip: fn(&str) -> serde_json::Result<String>,
}

impl Decoder {
    pub fn of<E>() -> Self
    where
        E: Endpoint<Response: DeserializeOwned + Serialize>,
    {
        Self { route: E::ROUTE, round_trip: |text| serde_json::to_string(&serde_json::from_str::<E::Response>(text)?) }
    }
}

#[test]
fn decode_fullest_response_keeps_every_field() {
    let mut problems = Vec::new();
    for (decoder, response) in fullest_responses() {
        let path = decoder.route.path;
        match (decoder.round_trip)(&response.to_string()) {
            Ok(text) => find_lost_fields(&response, &serde_json::from_str(&text).unwrap(), path, &mut problems),
            Err(error) => problems.push(format!("{path}: {error}")),
        }
    }

    assert!(problems.is_empty(), "{problems:#?}");
}

fn fullest_responses() -> Vec<(Decoder, Value)> {
    let document: Value = serde_json::from_str(OPENAPI).unwrap();
    let mut responses = Vec::new();
    for decoder in endpoints::response_decoders() {
        let operation = &document["paths"][decoder.route.path][decoder.route.method.as_str().to_lowercase()];
        let content = operation["responses"]["200"]["content"].as_object().expect("every route has a response");
        if let Some(json) = content.get("application/json") {
            responses.push((decoder, example(&document, "", &json["schema"])));
        }
    }
    responses
}

/// Returns a value for the field `name` in which nothing is absent, null or empty.
fn example(document: &Value, name: &str, schema: &Value) -> Value {
    // The schema merges the fields of all codes, which no single reason has.
    if schema["$ref"] == "#/components/schemas/WaitReason" {
        return json!({ "code": "delay", "until": 1, "message": "delayed", UNKNOWN_FIELD: 1 });
    }
    if let Some(reference) = schema["$ref"].as_str() {
        return example(document, name, document.pointer(&reference[1..]).unwrap());
    }
    if let Some(variant) = schema["oneOf"].get(0).or(schema["anyOf"].get(0)) {
        return example(document, name, variant);
    }

    if let Some(values) = schema["enum"].as_array().or(schema["x-extensible-enum"].as_array()) {
        // The first value is often a default, which the encoder omits.
        return values.iter().rfind(|value| !value.is_null()).unwrap().clone();
    }
    if let Some(items) = schema["prefixItems"].as_array() {
        return items.iter().map(|item| example(document, name, item)).collect();
    }

    if let Some(properties) = schema["properties"].as_object() {
        // An op cannot have both `sleep` and its alias.
        let fields = properties.iter().filter(|(name, _)| *name != "seconds");
        let mut object: Value = fields.map(|(name, field)| (name, example(document, name, field))).collect();
        object[UNKNOWN_FIELD] = json!(1);
        return object;
    }

    match (schema["type"].as_str().or(schema["type"][0].as_str()), name) {
        (Some("array"), _) => json!([example(document, name, &schema["items"])]),
        // The schema does not describe the results of a bulk action.
        (Some("object"), "results") => {
            json!({ "id": 1, "ok": true, "job": { "id": 1, "status": "buried", "version": 1, "state": "failed" } })
        }
        (Some("object"), _) if schema["additionalProperties"] == false => json!({ UNKNOWN_FIELD: 1 }),
        (Some("object"), _) => json!({ "key": example(document, name, &schema["additionalProperties"]) }),
        // A grant has `ok` only if it is false.
        (Some("boolean"), _) => json!(name != "ok"),
        // This text is also a valid rate.
        (Some("string"), _) => json!("1/s"),
        _ => json!(1),
    }
}

fn find_lost_fields(sent: &Value, decoded: &Value, path: &str, problems: &mut Vec<String>) {
    match sent {
        _ if decoded.is_null() => problems.push(format!("{path} is lost")),
        Value::Array(items) => find_lost_fields(&items[0], &decoded[0], path, problems),
        Value::Object(fields) => {
            for (name, value) in fields.iter().filter(|(name, _)| *name != UNKNOWN_FIELD) {
                find_lost_fields(value, &decoded[name], &format!("{path}.{name}"), problems);
            }
        }
        _ => {}
    }
}

//! Describes the entries of the table of endpoints, and the headers and errors that they share.
//!
//! An entry's `#[openapi(...)]` attribute calls methods of [`Operation`] to state what its types do not show.

use std::{any::TypeId, collections::BTreeMap};

use raftq_types::limits;
use schemars::{
    JsonSchema, Schema, SchemaGenerator,
    generate::{Contract, SchemaSettings},
};
use serde_json::{Map, Value, json};

use super::{
    normalize::{fields, normalize, paragraphs, required_fields},
    schema::{Consistency, Forward, Name, TokenId},
    untyped::SubmitRefusal,
};
use crate::{
    CODES, ErrorEnvelope,
    endpoints::{Endpoint, Method, OctetStream, Route, TextBody},
};

const READ_HEADERS: &[&str] = &["timeout", "min-index", "consistency"];
const WRITE_HEADERS: &[&str] = &["timeout", "min-index", "key", "forward", "user"];

/// Collects the named schemas that the operations use.
pub struct Components {
    pub requests: SchemaGenerator,
    pub responses: SchemaGenerator,
}

/// The description of one endpoint.
pub struct Operation {
    route: Route,
    json: Value,
    /// The parameters that belong to this operation.
    parameters: Vec<Value>,
    /// The keys of the request headers in [`Components::request_headers`] that apply.
    shared_headers: &'static [&'static str],
    can_redirect: bool,
}

impl Components {
    pub fn new() -> Self {
        Self { requests: generator(Contract::Deserialize), responses: generator(Contract::Serialize) }
    }

    pub fn into_json(mut self) -> Value {
        let parameters = self.request_headers();
        self.responses.subschema_for::<SubmitRefusal>();

        let error = self.responses.subschema_for::<ErrorEnvelope>();
        let mut failure = response(&error_description(), &json_content(&error));
        failure["headers"]["retry-after"] = component("headers", "retry-after");

        let mut redirect = response("Another node is the leader (not_leader).", &json_content(&error));
        redirect["headers"]["location"] = text_header("The same path on the leader.");
        redirect["headers"]["location"]["required"] = true.into();

        let mut index = text_header("CLUSTER.N: the log index that the response reflects.");
        index["required"] = true.into();

        // A type that appears in both directions is published in its request form, which is the more lenient one.
        let mut schemas = Map::new();
        for mut generator in [self.responses, self.requests] {
            for (name, schema) in generator.take_definitions(false) {
                schemas.insert(name, normalized(schema.try_into().expect("a schema"), &generator).into());
            }
        }

        json!({
            "schemas": schemas,
            "parameters": parameters,
            "responses": { "Error": failure, "Redirect": redirect },
            "headers": {
                "raftq-index": index,
                "raftq-members": {
                    "description": "The client addresses of the members, separated by commas. Requires authentication.",
                    "schema": { "type": "string" },
                },
                "retry-after": {
                    "description": "The seconds to wait before a retry. Sent with `no_leader` and `unavailable`.",
                    "schema": { "type": "integer" },
                },
            },
            "securitySchemes": {
                "token": { "type": "http", "scheme": "bearer", "description": "A token from `raftq token create`." },
                "cookie": {
                    "type": "apiKey", "in": "cookie", "name": "raftq-token",
                    "description": "The token as a cookie. `POST /v1/session` sets the cookie under a name that starts \
                        with this prefix and ends with the cluster ID.",
                },
            },
        })
    }

    fn request_headers(&mut self) -> Value {
        let with_default = |mut schema: Schema, default: &str| {
            schema.insert("default".into(), default.into());
            schema.to_value()
        };

        json!({
            "timeout": header_parameter(
                "raftq-timeout-ms",
                "The request timeout, from 1 to 120000 ms. The wait of a long poll is added to this timeout.",
                &json!({ "type": "integer", "format": "int64", "minimum": 0, "default": 10_000 }),
            ),
            "min-index": header_parameter(
                "raftq-min-index",
                "The `raftq-index` of an earlier response. This response is at least as recent.",
                &json!({ "type": "string", "pattern": r"^.+\.[0-9]+$" }),
            ),
            "consistency": header_parameter(
                "raftq-consistency",
                "With `local`, the node responds from its own state without contacting other nodes.",
                &with_default(self.requests.subschema_for::<Consistency>(), "linearizable"),
            ),
            "key": header_parameter(
                "idempotency-key",
                "NAME/N with an increasing number, or any other text as a plain name. A retry takes effect only once \
                    and gets the first response.",
                &json!({ "type": "string", "minLength": 1 }),
            ),
            "forward": header_parameter(
                "raftq-forward",
                "With 1, a follower forwards the request to the leader instead of redirecting.",
                &with_default(self.requests.subschema_for::<Forward>(), "0"),
            ),
            "user": header_parameter(
                "raftq-user",
                "The user that the client claims to be.",
                &json!({
                    "type": "string", "minLength": 1, "maxLength": limits::NAME_BYTES_MAX, "default": "anonymous",
                }),
            ),
        })
    }
}

impl Operation {
    /// Describes an endpoint. The first paragraph of `doc` is the summary, and the rest is the description.
    pub fn new<E>(components: &mut Components, tag: &str, name: &str, doc: &str) -> Self
    where
        E: Endpoint<Query: JsonSchema, Body: JsonSchema + 'static, Response: JsonSchema + 'static>,
    {
        let doc = paragraphs(doc);
        let success = content::<E::Response>(&mut components.responses);
        let mut json = json!({
            "operationId": name[..1].to_lowercase() + &name[1..],
            "tags": [tag],
            "summary": doc[0],
            "responses": { "200": response("Success.", &success), "default": component("responses", "Error") },
        });
        if doc.len() > 1 {
            json["description"] = doc[1..].join(" ").into();
        }
        if TypeId::of::<E::Body>() != TypeId::of::<()>() {
            json["requestBody"] = json!({ "content": content::<E::Body>(&mut components.requests) });
        }

        let mut parameters = Vec::from_iter(path_parameter(E::ROUTE.path, &mut components.requests));
        parameters.extend(query_parameters::<E::Query>(&mut components.requests));
        let shared_headers = match (tag, E::ROUTE.method) {
            ("node", _) => &[],
            (_, Method::Get) => READ_HEADERS,
            // Changes to the cluster itself are not commands, so they have no idempotency key.
            ("cluster", _) => &["timeout", "min-index", "forward", "user"],
            _ => WRITE_HEADERS,
        };

        Self { route: E::ROUTE, json, parameters, shared_headers, can_redirect: true }
    }

    pub fn add_to(mut self, paths: &mut Value) {
        self.parameters.extend(self.shared_headers.iter().map(|key| component("parameters", key)));
        if !self.parameters.is_empty() {
            self.json["parameters"] = self.parameters.into();
        }
        if self.can_redirect && self.shared_headers.contains(&"forward") {
            self.json["responses"]["307"] = component("responses", "Redirect");
        }
        paths[self.route.path][self.route.method.as_str().to_lowercase()] = self.json;
    }

    pub fn requires_body(mut self, is_required: bool) -> Self {
        if let Some(body) = self.json.get_mut("requestBody") {
            body["required"] = is_required.into();
        }
        self
    }

    /// Replaces the shared request headers that the method implies.
    pub fn shared_headers(mut self, keys: &'static [&'static str]) -> Self {
        self.shared_headers = keys;
        self
    }

    /// Marks a read that only the leader can serve.
    pub fn reads_on_leader(self) -> Self {
        self.shared_headers(&["timeout", "min-index", "consistency", "forward"])
    }

    /// Marks a write that the receiving node handles itself.
    pub fn never_redirects(mut self) -> Self {
        self.can_redirect = false;
        self
    }

    pub fn request_header(mut self, name: &str, description: &str) -> Self {
        self.parameters.push(header_parameter(name, description, &json!({ "type": "string" })));
        self
    }

    /// Adds a request header that is an alternative to the only query parameter.
    pub fn query_as_header(mut self, name: &str, description: &str) -> Self {
        let [parameter] = &self.parameters[..] else { panic!("expected one parameter") };
        self.parameters.push(header_parameter(name, description, &parameter["schema"]));
        self
    }

    pub fn response_header(mut self, name: &str, description: &str) -> Self {
        self.json["responses"]["200"]["headers"][name] = text_header(description);
        self
    }

    /// States the media types of a [`TextBody`].
    pub fn media_types(mut self, types: &[&str]) -> Self {
        let content = types.iter().map(|name| (*name, json!({ "schema": { "type": "string" } })));
        self.json["responses"]["200"]["content"] = content.collect();
        self
    }

    /// Describes a status whose response has the same form as a success.
    pub fn status(mut self, status: u16, description: &str) -> Self {
        let mut response = self.json["responses"]["200"].clone();
        response["description"] = description.into();
        self.json["responses"][status.to_string()] = response;
        self
    }

    /// Describes a status whose response has no body.
    pub fn empty_status(mut self, status: u16, description: &str) -> Self {
        self.json["responses"][status.to_string()] = response(description, &Value::Null);
        self
    }

    /// Replaces the usual error response with a named schema.
    pub fn error(mut self, schema: &str, description: &str) -> Self {
        self.json["responses"]["default"] = response(
            description,
            &json!({
                "application/json": { "schema": component("schemas", schema) },
            }),
        );
        self
    }

    /// Describes the download of one output stream of a job.
    pub fn output_stream(mut self) -> Self {
        self = self
            .reads_on_leader()
            .request_header("range", "The requested byte range. HEAD ignores this header.")
            .request_header("if-range", "The `etag` of an earlier response. If it does not match, `range` is ignored.");
        for (name, description) in [
            ("raftq-attempt", "The attempt, as OP.ATTEMPT. Absent if the job has not run."),
            ("raftq-lease", "The lease of that attempt."),
            ("raftq-unasked", "Unreachable members that may have the missing bytes."),
            ("raftq-incomplete", "`true` if the stream has gaps, or if its worker was lost."),
            ("etag", "Identifies a finished attempt. The tag is weak if the body marks missing bytes."),
        ] {
            self = self.response_header(name, description);
        }

        let success = &mut self.json["responses"]["200"];
        success["headers"]["raftq-lease"]["schema"] = json!({ "type": "integer", "format": "int64" });
        self = self.status(200, "The text.").status(206, "The requested range.");
        self.json["responses"]["206"]["headers"]["content-range"] =
            text_header("The returned byte range. The length is `*` while the command runs.");
        self
    }
}

pub(super) fn generator(contract: Contract) -> SchemaGenerator {
    let mut settings = SchemaSettings::draft2020_12();
    settings.definitions_path = "/components/schemas".into();
    settings.contract = contract;
    settings.into_generator()
}

fn normalized(mut schema: Schema, generator: &SchemaGenerator) -> Schema {
    normalize(&mut schema, generator.contract());
    schema
}

/// Describes the parameter in a path, which has the same meaning in all paths that start alike.
fn path_parameter(path: &str, generator: &mut SchemaGenerator) -> Option<Value> {
    let (start, rest) = path.split_once('{')?;
    let (name, _) = rest.split_once('}')?;
    let id = json!({ "type": "integer", "format": "int64", "minimum": 0 });
    let any_name = generator.subschema_for::<Name>().to_value();

    let (description, schema) = match start.trim_start_matches("/v1") {
        "/jobs/" => ("The job ID.", id),
        "/cluster/members/" => ("The member ID.", id),
        "/tokens/" => ("The token ID.", generator.subschema_for::<TokenId>().to_value()),
        // `*` is not a `QueueName`.
        "/queues/" => (
            "The queue's name.",
            json!({ "type": "string", "minLength": 1, "maxLength": limits::QUEUE_NAME_BYTES_MAX }),
        ),
        "/ui/" => ("The name of the file.", json!({ "type": "string" })),
        "/workers/" => ("The worker's name.", any_name),
        "/groups/" => ("The group's name.", any_name),
        "/limits/" => ("The name of the limit group.", any_name),
        "/schedules/" => ("The schedule's name.", any_name),
        "/stats/groups/" => ("The name of the resource group.", any_name),
        _ => ("The name.", any_name),
    };

    Some(json!({ "name": name, "in": "path", "required": true, "description": description, "schema": schema }))
}

fn query_parameters<Q: JsonSchema>(generator: &mut SchemaGenerator) -> Vec<Value> {
    let mut query = normalized(Q::json_schema(generator), generator);
    let required = required_fields(&query);
    let describe = |(name, field): (&String, &mut Schema)| {
        let description = field.remove("description").unwrap_or_else(|| panic!("`{name}` needs a doc comment"));
        let mut parameter = json!({ "name": name, "in": "query", "description": description, "schema": field });
        if required.contains(name) {
            parameter["required"] = true.into();
        }
        parameter
    };
    fields(&mut query).map(describe).collect()
}

fn content<T: JsonSchema + 'static>(generator: &mut SchemaGenerator) -> Value {
    let schema = normalized(generator.subschema_for::<T>(), generator);
    match TypeId::of::<T>() {
        body if body == TypeId::of::<OctetStream>() => json!({ "application/octet-stream": { "schema": schema } }),
        body if body == TypeId::of::<TextBody>() => json!({ "text/plain": { "schema": schema } }),
        body if body == TypeId::of::<Value>() => json!({ "application/json": { "schema": { "type": "object" } } }),
        _ => json_content(&schema),
    }
}

fn json_content(schema: &Schema) -> Value {
    json!({ "application/json": { "schema": schema } })
}

fn response(description: &str, content: &Value) -> Value {
    let headers = json!({
        "raftq-index": component("headers", "raftq-index"),
        "raftq-members": component("headers", "raftq-members"),
    });
    let mut response = json!({ "description": description, "headers": headers });
    if !content.is_null() {
        response["content"] = content.clone();
    }
    response
}

fn error_description() -> String {
    let mut codes: BTreeMap<u16, Vec<&str>> = BTreeMap::new();
    for (code, status) in CODES.into_iter().filter(|(_, status)| *status >= 400) {
        codes.entry(status).or_default().push(code);
    }
    let codes: Vec<_> = codes.iter().map(|(status, codes)| format!("{status}: {}", codes.join(", "))).collect();
    format!("The request failed, or its outcome is unknown. The error codes by status are {}.", codes.join("; "))
}

fn header_parameter(name: &str, description: &str, schema: &Value) -> Value {
    json!({ "name": name, "in": "header", "description": description, "schema": schema })
}

fn text_header(description: &str) -> Value {
    json!({ "description": description, "schema": { "type": "string" } })
}

fn component(kind: &str, name: &str) -> Value {
    json!({ "$ref": format!("#/components/{kind}/{name}") })
}

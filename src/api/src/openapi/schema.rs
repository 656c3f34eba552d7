//! What the `schemars` attributes of the API types refer to: transforms for `transform`, and named schemas for `with`.

use std::collections::BTreeMap;

use raftq_types::limits;
use schemars::{JsonSchema, Schema, SchemaGenerator, generate::Contract, json_schema};
use serde_json::{Map, Value, json};

use super::{
    normalize::{NULLABLE, OPTIONAL, fields, paragraphs, remove_null},
    operation::generator,
};

/// The largest integer that every JSON parser reads exactly.
pub const NUMBER_MAX: u64 = raftq_types::ids::NUMBER_LIMIT - 1;

/// Any JSON object.
pub type Object = Map<String, Value>;
/// Environment variables.
pub type Variables = BTreeMap<String, String>;

/// Implements `JsonSchema` for a type with handwritten serde code. The schema is published under the name after `as`,
/// and is repeated wherever it is used if there is no name. The closure receives the generator.
macro_rules! implement {
    ($type:ty $(as $name:literal)?, $schema:expr) => {
        impl schemars::JsonSchema for $type {
            fn inline_schema() -> bool {
                <[&str]>::is_empty(&[$($name)?])
            }

            fn schema_name() -> std::borrow::Cow<'static, str> {
                [$($name,)? stringify!($type)][0].into()
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                let schema: fn(&mut schemars::SchemaGenerator) -> serde_json::Value = $schema;
                schema(generator).try_into().expect("a schema is an object")
            }
        }
    };
}
pub(crate) use implement;

/// Publishes a type with the schema of another type.
macro_rules! same_as {
    ($type:ty, $other:ty) => {
        $crate::openapi::schema::implement!($type, |generator| generator.subschema_for::<$other>().into());
    };
}
pub(crate) use same_as;

/// Defines named schemas for values that the code stores as plain strings, numbers or maps.
macro_rules! named_schemas {
    ($($(#[doc = $doc:literal])+ $name:ident = $schema:tt;)*) => {$(
        $(#[doc = $doc])+
        #[derive(JsonSchema)]
        #[schemars(transform = merge(json_schema!($schema)))]
        pub struct $name(#[expect(dead_code, reason = "only the schema is used")] Value);
    )*};
}

named_schemas! {
    /// A name of 1 to 200 bytes, without control characters.
    Name = { "type": "string", "minLength": 1, "maxLength": limits::NAME_BYTES_MAX };
    /// The name of a queue, of 1 to 200 bytes.
    QueueName = {
        "type": "string", "minLength": 1, "maxLength": limits::QUEUE_NAME_BYTES_MAX,
        "pattern": "^[A-Za-z0-9+/;.$_()][A-Za-z0-9+/;.$_()-]*$",
    };
    /// Text of at most 4,096 bytes.
    Text = { "type": "string", "maxLength": limits::TEXT_BYTES_MAX };
    /// Which requests apply once the resource group has learned usage. 0: the learned usage; 1: the larger value; 2:
    /// the job's own requests.
    NeedsOverride = { "type": "integer", "enum": [0, 1, 2] };
    /// Named resources and their amounts, with up to three decimals, such as `{"gpu": 0.5, "license": 2}`. An amount of
    /// `gpu` above 1 must be an integer.
    Resources = {
        "type": "object", "maxProperties": limits::RESOURCES_PER_JOB_MAX,
        "additionalProperties": { "type": "number", "minimum": 0.001, "maximum": limits::RESOURCE_AMOUNT_MAX },
    };
    /// Live jobs by status.
    Counts = { "type": "object", "additionalProperties": { "type": "integer" } };
    /// The action. `retry` never lifts a hold, and `unhold` lifts only holds. `kick` is deprecated.
    BulkVerb = {
        "type": "string",
        "enum": ["cancel", "kick", "priority", "archive", "delete", "retry", "hold", "unhold", "edit"],
    };
    /// The public part of a token.
    TokenId = { "type": "string", "pattern": "^[a-z2-7]{8}$" };
    /// A token's role: read, submit, run jobs, operate, administer or download backups.
    Role = { "type": "string", "enum": ["read", "submit", "work", "operate", "admin", "backup"] };
    /// Whether tokens are required.
    AuthMode = { "type": "string", "enum": ["off", "observe", "require"] };
    /// The consistency of a read. `local` reads the responding node's state.
    Consistency = { "type": "string", "enum": ["linearizable", "local"] };
    /// With 1, a follower forwards the request to the leader instead of redirecting.
    Forward = { "type": "string", "enum": ["0", "1"] };
}

/// Documents null for an `Option` that can also be absent.
pub fn nullable(field: &mut Schema) {
    field.insert(NULLABLE.into(), true.into());
}

/// Marks a response field that older nodes omit, although this version always sends it.
pub fn optional(field: &mut Schema) {
    field.insert(OPTIONAL.into(), true.into());
}

/// Applies [`optional`] to every field of a response.
pub fn optional_fields(object: &mut Schema) {
    fields(object).for_each(|(_, field)| optional(field));
}

/// Makes the fields of a response optional in the same way as those of the request that it repeats.
pub fn without_required(object: &mut Schema) {
    object.remove("required");
}

/// Marks an added field that every node sends.
pub fn require(name: &'static str) -> impl FnMut(&mut Schema) {
    move |object| {
        let required = object.ensure_object()["required"].as_array_mut().expect("other fields are required");
        required.push(name.into());
    }
}

/// Marks text that a node shortens to its maximum length instead of rejecting it.
pub fn truncated(field: &mut Schema) {
    field.insert("x-truncated".into(), true.into());
}

/// Marks a property of a job that is present only in some responses, and that cannot be selected or filtered.
pub fn list_marker(field: &mut Schema) {
    field.insert("x-list-marker".into(), true.into());
}

/// Marks a field that can be selected and filtered, although a release has published it with [`list_marker`].
pub fn selectable_marker(field: &mut Schema) {
    list_marker(field);
    field.insert("x-selectable".into(), true.into());
}

/// Adds the fields of `T` to an object, as optional fields.
pub fn add_fields<T: JsonSchema>(object: &mut Schema) {
    for (name, field) in fields(&mut T::json_schema(&mut generator(Contract::Deserialize))) {
        object.ensure_object()["properties"][name] = field.clone().into();
    }
}

/// Adds an alternative name for a field, because `schemars` ignores serde's `alias`.
pub fn alias(alias: &'static str, name: &'static str) -> impl FnMut(&mut Schema) {
    move |object| {
        let fields = &mut object.ensure_object()["properties"];
        fields[alias] = fields[name].clone();
        fields[alias]["description"] = format!("The same as `{name}`.").into();
    }
}

/// Returns the schema of a JSON merge patch for `T`, in which every field is nullable and has no default.
pub fn merge_patch<T: JsonSchema>(generator: &mut SchemaGenerator, description: &str) -> Value {
    let mut patch = T::json_schema(generator);
    patch.insert("description".into(), description.into());
    for (_, field) in fields(&mut patch) {
        remove_null(field);
        field.remove("default");
        if let Some(reference) = field.remove("$ref") {
            field.insert("anyOf".into(), json!([{ "$ref": reference }, { "type": "null" }]));
        } else if let Some(name) = field.remove("type") {
            field.insert("type".into(), json!([name, "null"]));
        }
        nullable(field);
    }
    patch.into()
}

/// Describes an enum that is tagged with `code` as one object, so that clients accept codes that are added later. Each
/// field's description lists the codes that have the field.
pub fn open_enum(schema: &mut Schema) {
    let Some(Value::Array(variants)) = schema.remove("oneOf") else { panic!("expected an enum") };

    let mut codes = Vec::new();
    let mut uses: BTreeMap<&String, Vec<(&str, &Value)>> = BTreeMap::new();
    for variant in &variants {
        let code = variant["properties"]["code"]["const"].as_str().expect("the tag is `code`");
        codes.push(code);
        for (name, field) in variant["properties"].as_object().expect("a variant has fields") {
            uses.entry(name).or_default().push((code, field));
        }
    }

    let mut properties = json!({});
    for (name, uses) in uses {
        let users = uses.iter().map(|(code, _)| format!("`{code}`")).collect::<Vec<_>>().join(", ");
        let doc = uses.iter().find_map(|(_, field)| field["description"].as_str()).unwrap_or_default();
        let (_, field) = uses.iter().find(|(_, field)| field["type"].is_array()).unwrap_or(&uses[0]);
        properties[name] = (*field).clone();
        properties[name]["description"] = format!("For {users}. {}", paragraphs(doc)[0]).into();
        properties[name][NULLABLE] = true.into();
    }

    let description = schema.get("description");
    properties["code"] = json!({ "type": "string", "x-extensible-enum": codes, "description": description });
    *schema = json_schema!({ "type": "object", "required": ["code"], "properties": properties });
}

fn merge(mut keywords: Schema) -> impl FnMut(&mut Schema) {
    move |schema| schema.ensure_object().append(keywords.ensure_object())
}

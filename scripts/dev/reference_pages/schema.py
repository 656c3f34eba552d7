"""Describes the JSON Schema of a value or an object in Markdown."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from .markdown import heading_link, sentences, table

Json = dict[str, Any]

# The keywords for the minimum and the maximum, with their label.
BOUNDS = [
    ("minimum", "maximum", "Range"),
    ("minLength", "maxLength", "Length"),
    ("minItems", "maxItems", "Items"),
    ("minProperties", "maxProperties", "Entries"),
]


@dataclass(frozen=True)
class SchemaWriter:
    """Writes schemas for one page."""

    schemas: Mapping[str, Json]
    #: The page that describes each named schema. The name of the writer's own page is empty.
    locations: Mapping[str, str]

    def section(self, name: str) -> list[str]:
        """Returns the blocks that describe a named schema."""
        schema = self.schemas[name]
        summary = sentences(schema.get("description", ""), *constraints(schema))
        if schema.get("properties"):
            return [summary, table(["Field", "Type", "Description"], self.field_rows(schema, ""))]
        items = [f"{n}. {self.type_of(item)}. {self.describe(item)}" for n, item in enumerate(schema.get("prefixItems", []), 1)]
        return [summary, f"Type: {self.type_of(schema)}.", "\n".join(item.strip() for item in items)]

    def field_rows(self, schema: Json, prefix: str) -> Iterator[tuple[str, str, str]]:
        for name, field in schema.get("properties", {}).items():
            required = ", required" if name in schema.get("required", []) else ""
            yield f"`{prefix}{name}`", self.type_of(field) + required, self.describe(field)
            for alternative in [field, *alternatives(field)]:
                yield from self.field_rows(alternative, f"{prefix}{name}.")

    def describe(self, schema: Json) -> str:
        """Returns a value's description, which defaults to the description of its type, and its constraints."""
        names = [referenced_name(part) for part in [schema, *alternatives(schema)] if "$ref" in part]
        inherited: str = self.schemas[names[0]].get("description", "") if names else ""
        return sentences(schema.get("description", inherited), *constraints(schema))

    def type_of(self, schema: Json) -> str:
        if "$ref" in schema:
            name = referenced_name(schema)
            return heading_link(name, name, self.locations[name])
        if "const" in schema:
            return literal(schema["const"])
        if values := schema.get("enum") or schema.get("x-extensible-enum"):
            return "one of " + ", ".join(map(literal, values))
        if options := alternatives(schema):
            return " or ".join(map(self.type_of, options))
        types = schema.get("type", "any JSON value")
        type_names = [types] if isinstance(types, str) else types
        return " or ".join(self.container_type(name, schema) for name in type_names)

    def container_type(self, name: str, schema: Json) -> str:
        """Adds the type of the members to `array` and `object`."""
        if name == "array" and schema.get("items"):
            return f"array of {self.member_type(schema['items'])}"
        if name == "object" and isinstance(schema.get("additionalProperties"), dict):
            return f"map of {self.member_type(schema['additionalProperties'])}"
        if name == "object" and schema.get("properties"):
            return "object with " + ", ".join(f"`{field}`" for field in schema["properties"])
        return "bytes" if schema.get("format") == "binary" else name

    def member_type(self, schema: Json) -> str:
        text = self.type_of(schema)
        return f"({text})" if " " in text else text


def referenced_name(reference: Json) -> str:
    return str(reference["$ref"]).rsplit("/", 1)[-1]


def alternatives(schema: Json) -> list[Json]:
    return [*schema.get("oneOf", []), *schema.get("anyOf", [])]


def constraints(schema: Json) -> Iterator[str]:
    for low_keyword, high_keyword, label in BOUNDS:
        low, high = schema.get(low_keyword), schema.get(high_keyword)
        if high is not None:
            yield f"{label}: at most {high:,}." if low is None else f"{label}: {low:,} to {high:,}."
        elif low:
            yield f"{label}: at least {low:,}."

    if "pattern" in schema:
        yield f"Pattern: `{schema['pattern']}`."
    if examples := [example for part in [schema, *alternatives(schema)] for example in part.get("examples", [])]:
        yield f"Examples: {', '.join(map(literal, examples))}."
    if "default" in schema:
        yield f"Default: {literal(schema['default'])}."


def literal(value: object) -> str:
    return f"`{value if isinstance(value, str) and value else json.dumps(value)}`"

"""Builds the pages for routes, job fields and the other JSON types from the OpenAPI specification."""

import json
from collections.abc import Iterator

from .markdown import document, heading_link, sentences, table
from .repository import SourceError, read
from .schema import Json, SchemaWriter, referenced_name

SOURCE = "src/api/openapi.json"
JOB_PAGE = "job-fields.md"
SCHEMAS_PAGE = "schemas.md"

ROUTES_INTRODUCTION = """\
This page lists the parameters, request body and responses of every route. The [HTTP API guide](../clients/http.md) explains
consistency, idempotency keys and redirects. Any route can fail with an [error](errors.md). Each node also serves
this information as an OpenAPI specification at `/v1/openapi.json`."""
JOB_INTRODUCTION = """\
You submit a job as a [Spec](#spec), in an HTTP request, a client library or a file for `raftq submit --file`. raftq returns
a [Job](#job), whose fields you can also select with `raftq list -o`. See also [Concepts](../concepts.md).

Times are milliseconds since 1970, and durations are milliseconds unless the field name ends with `_s`."""
SCHEMAS_INTRODUCTION = """\
This page describes the request and response bodies of the [routes](routes.md), in alphabetical order. For specs and jobs,
see [Job fields](job-fields.md). A required field must be present in a request, and is always present in a response."""
# The headings of the job page, each with the schema whose fields and types the section describes.
JOB_SECTIONS = {"Submitting a job": "Spec", "Reading a job": "Job"}


def load() -> Json:
    specification: Json = json.loads(read(SOURCE))
    return specification


def routes_page(specification: Json) -> str:
    writer = writer_for(specification, "routes.md")
    tags: dict[str, list[tuple[str, Json]]] = {tag["name"]: [] for tag in specification["tags"]}
    for path, methods in specification["paths"].items():
        for method, operation in methods.items():
            route = f"{method.upper()} {path}"
            tag = operation.get("tags", [None])[0]
            if tag not in tags:
                raise SourceError(f"{route} has no known tag in {SOURCE}")
            tags[tag].append((route, operation))

    index = [(heading_link(tag["name"].capitalize(), tag["name"]), tag["description"]) for tag in specification["tags"]]
    headers = specification["components"]["parameters"].values()
    blocks = ["# Route reference", ROUTES_INTRODUCTION, table(["Section", "Purpose"], index)]
    blocks += ["## Request headers", parameter_table(list(headers), writer)]
    for tag, operations in tags.items():
        blocks.append(f"## {tag.capitalize()}")
        for route, operation in operations:
            blocks += [f"### `{route}`", *operation_blocks(operation, specification, writer)]
    return document(blocks)


def job_fields_page(specification: Json) -> str:
    writer = writer_for(specification, JOB_PAGE)
    blocks = ["# Job fields", JOB_INTRODUCTION]
    for heading, names in job_sections(specification).items():
        blocks.append(f"## {heading}")
        for name in names:
            blocks += [f"### {name}", *writer.section(name)]
    return document(blocks)


def schemas_page(specification: Json) -> str:
    writer = writer_for(specification, SCHEMAS_PAGE)
    blocks = ["# JSON types", SCHEMAS_INTRODUCTION]
    for name in sorted((name for name, page in writer.locations.items() if not page), key=str.lower):
        blocks += [f"## {name}", *writer.section(name)]
    return document(blocks)


def operation_blocks(operation: Json, specification: Json, writer: SchemaWriter) -> Iterator[str]:
    yield sentences(operation["summary"], operation.get("description", ""))
    parameters = operation.get("parameters", [])
    if inline_parameters := [parameter for parameter in parameters if "$ref" not in parameter]:
        yield parameter_table(inline_parameters, writer)

    facts = []
    shared = specification["components"]["parameters"]
    if headers := [f"`{shared[referenced_name(parameter)]['name']}`" for parameter in parameters if "$ref" in parameter]:
        facts.append(f"[Headers](#request-headers): {', '.join(headers)}.")
    if body := operation.get("requestBody"):
        facts.append(f"{'Body' if body.get('required') else 'Optional body'}: {content_type(body, writer)}.")

    for status, response in operation["responses"].items():
        if status == "default":
            continue
        if "$ref" in response:
            response = specification["components"]["responses"][referenced_name(response)]
        description = "" if response["description"] == "Success." else response["description"]
        facts.append(sentences(f"Response {status}: {content_type(response, writer)}.", description))
    yield "\n".join(f"- {fact}" for fact in facts)


def parameter_table(parameters: list[Json], writer: SchemaWriter) -> str:
    rows = []
    for parameter in parameters:
        location = parameter["in"]
        # A path parameter is always required, so the table need not say so.
        if parameter.get("required") and location != "path":
            location += ", required"
        description = writer.describe(parameter["schema"] | {"description": parameter.get("description", "")})
        rows.append((f"`{parameter['name']}`", location, writer.type_of(parameter["schema"]), description))
    return table(["Parameter", "In", "Type", "Description"], rows)


def content_type(message: Json, writer: SchemaWriter) -> str:
    types = [
        writer.type_of(content["schema"]) if media_type == "application/json" else f"`{media_type}`"
        for media_type, content in message.get("content", {}).items()
    ]
    return " or ".join(types) or "no body"


def writer_for(specification: Json, page: str) -> SchemaWriter:
    schemas = specification["components"]["schemas"]
    job_schemas = {name for names in job_sections(specification).values() for name in names}
    locations = {name: JOB_PAGE if name in job_schemas else SCHEMAS_PAGE for name in schemas}
    return SchemaWriter(schemas, {name: "" if location == page else location for name, location in locations.items()})


def job_sections(specification: Json) -> dict[str, list[str]]:
    """Returns the schemas in each section of the job page: the main schema, and the types that appear there first."""
    seen: set[str] = set()
    sections = {}
    for heading, main in JOB_SECTIONS.items():
        used = reachable_schemas(main, specification["components"]["schemas"]) - seen
        sections[heading] = [main, *sorted(used - {main})]
        seen |= used
    return sections


def reachable_schemas(start: str, schemas: Json) -> set[str]:
    names: set[str] = set()
    pending = [start]
    while pending:
        if (name := pending.pop()) not in names:
            names.add(name)
            pending += references(schemas[name])
    return names


def references(value: object) -> Iterator[str]:
    if isinstance(value, dict):
        if "$ref" in value:
            yield referenced_name(value)
        value = list(value.values())
    if isinstance(value, list):
        for member in value:
            yield from references(member)

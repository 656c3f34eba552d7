"""Validates requests and responses against the OpenAPI specification that a node serves."""

from __future__ import annotations

import http.client
import json
import ssl
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

from jsonschema import Draft202012Validator

JSON = "application/json"
QUEUE = "contract"

# The CA file of each node that requires TLS.
CA_FILES: dict[str, str] = {}


class Operation(NamedTuple):
    """One method of one path."""

    method: str
    path: str
    described: dict[str, Any]


class Response(NamedTuple):
    """A node's response. A JSON body is decoded."""

    status: int
    headers: dict[str, str]
    body: Any


class Contract:
    """Calls operations by ID, and records each mismatch with the specification."""

    def __init__(self, node: str) -> None:
        self.node = node
        # An optional token for all requests.
        self.token: str | None = None
        self.document: dict[str, Any] = exchange(node, "GET", "/v1/openapi.json").body
        self.operations = {
            described["operationId"]: Operation(method.upper(), path, described)
            for path, methods in self.document["paths"].items()
            for method, described in methods.items()
        }
        self.faults: list[str] = []
        self.statuses: dict[str, set[int]] = {name: set() for name in self.operations}
        self._response_components = closed(self.document["components"])

    def invoke(
        self,
        name: str,
        /,
        *path: object,
        body: Any = None,
        headers: dict[str, str] | None = None,
        expect: int = 200,
        node: str | None = None,
        **query: Any,
    ) -> Any:
        """Calls an operation and returns the response body. A request that expects status 400 is not validated."""
        headers = headers or {}
        if expect != 400:
            self._check_request(name, body, headers, query)
        response = self.send(name, path, body, headers, query, node)
        assert response.status == expect, (name, response)
        self.statuses[name].add(expect)
        self._check_response(name, response)
        return response.body

    def send(
        self,
        name: str,
        path: tuple[object, ...] = (),
        body: Any = None,
        headers: dict[str, str] | None = None,
        query: dict[str, Any] | None = None,
        node: str | None = None,
    ) -> Response:
        """Calls an operation without validating the response."""
        operation = self.operations[name]
        target = fill(operation.path, path) + (f"?{urlencode(query)}" if query else "")
        sent = body if isinstance(body, bytes) else None if body is None else json.dumps(body).encode()
        media = {} if body is None else {"content-type": "application/octet-stream" if isinstance(body, bytes) else JSON}
        shown = {"authorization": f"Bearer {self.token}"} if self.token else {}
        return exchange(node or self.node, operation.method, target, sent, {**media, **shown, **(headers or {})})

    def _check_request(self, name: str, body: Any, headers: dict[str, str], query: dict[str, Any]) -> None:
        operation = self.operations[name].described
        parameters = [self.resolved(parameter) for parameter in operation.get("parameters", [])]
        for location, values in (("header", headers), ("query", query)):
            schemas = {parameter["name"]: parameter["schema"] for parameter in parameters if parameter["in"] == location}
            for parameter, value in values.items():
                if parameter not in schemas:
                    self.faults.append(f"{name}: there is no parameter {parameter}")
                else:
                    self._check(
                        f"{name}, {parameter}", schemas[parameter], read(value, schemas[parameter]), self.document["components"]
                    )

        if body is not None and not isinstance(body, bytes):
            schema = operation["requestBody"]["content"][JSON]["schema"]
            self._check(f"{name}, request", schema, body, self.document["components"])

    def _check_response(self, name: str, response: Response) -> None:
        responses = self.operations[name].described["responses"]
        described = self.resolved(responses.get(str(response.status), responses.get("default", {})))
        media = response.headers.get("content-type", "").split(";")[0]
        if media not in described.get("content", {}) and (response.body or media):
            self.faults.append(f"{name}, {response.status}: {media} is not described")
            return

        for header, definition in described.get("headers", {}).items():
            if self.resolved(definition).get("required") and header not in response.headers:
                self.faults.append(f"{name}, {response.status}: has no header {header}")
        for header in response.headers:
            if header.startswith("raftq-") and header not in described.get("headers", {}):
                self.faults.append(f"{name}, {response.status}: the header {header} is not described")

        if media == JSON:
            self._check(
                f"{name}, {response.status}", described["content"][JSON]["schema"], response.body, self._response_components
            )

    def check(self, schema: str, value: Any) -> None:
        """Validates a value that is not a response body against a named schema."""
        self._check(schema, {"$ref": f"#/components/schemas/{schema}"}, value, self._response_components)

    def _check(self, place: str, schema: dict[str, Any], value: Any, components: dict[str, Any]) -> None:
        validator = Draft202012Validator({"allOf": [schema], "components": components})
        for error in validator.iter_errors(value):
            inner = min(error.context or [error], key=lambda inner: -len(inner.absolute_path))
            where = "/".join(map(str, inner.absolute_path))
            self.faults.append(f"{place}: {where}: {inner.message[:300]}")

    def resolved(self, value: dict[str, Any]) -> dict[str, Any]:
        """Resolves a `$ref`, or returns any other value unchanged."""
        if "$ref" not in value:
            return value
        target: Any = self.document
        for part in value["$ref"].removeprefix("#/").split("/"):
            target = target[part]
        return self.resolved(target)


def exchange(node: str, method: str, target: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> Response:
    """Sends a request. An event stream never terminates, so it is read only up to a known late event."""
    connection = http.client.HTTPConnection(node, timeout=30)
    if node in CA_FILES:
        connection = http.client.HTTPSConnection(node, timeout=30, context=ssl.create_default_context(cafile=CA_FILES[node]))
    try:
        connection.request(method, target, body, headers or {})
        response = connection.getresponse()
        response_headers = {header.lower(): value for header, value in response.getheaders()}
        media = response_headers.get("content-type", "")
        content = b"".join(events(response)) if media == "text/event-stream" else response.read()
        return Response(response.status, response_headers, json.loads(content) if media == JSON else content)
    finally:
        connection.close()


def closed(schema: Any) -> Any:
    """Returns the schemas with unknown fields prohibited. The published schemas allow them, for the sake of older clients."""
    if isinstance(schema, list):
        return [closed(part) for part in schema]
    if not isinstance(schema, dict):
        return schema
    schema = {name: closed(part) for name, part in schema.items()}
    if schema.get("type") in ("object", ["object", "null"]):
        schema.setdefault("additionalProperties", False)
    return schema


def fill(path: str, values: tuple[object, ...]) -> str:
    """Substitutes values for the path parameters."""
    parts = path.split("{")
    assert len(parts) == len(values) + 1, path
    return parts[0] + "".join(quote(str(value), "") + part.split("}")[1] for value, part in zip(values, parts[1:]))


def read(value: object, schema: dict[str, Any]) -> object:
    """Converts a parameter from its string form to the type in its schema."""
    return json.loads(str(value)) if schema.get("type") in {"integer", "boolean"} else value


def events(response: http.client.HTTPResponse) -> list[bytes]:
    """Reads an event stream up to the first scheduled run."""
    lines = [response.readline()]
    while b"schedule_slot" not in lines[-1]:
        lines.append(response.readline())
    return [*lines, response.readline()]

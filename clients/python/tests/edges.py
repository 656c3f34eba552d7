"""Tests requests at each limit in the OpenAPI specification, and just beyond that limit."""

from __future__ import annotations

import json
import uuid
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from contract import Contract

from raftq._wire.request import Fields


class Part(NamedTuple):
    """A schema, and how to build a request from a subset of its fields."""

    schema: str
    operation: str
    request: Callable[[Fields], Any]
    usual: Fields
    """The additional fields that make the request complete."""
    path: tuple[object, ...] = ()


SHELL: Fields = {"shell": "true"}
FAILURE = {"do": "finish", "outcome": "failure", "fail_reason": "r"}
# Replaces `Part.usual` for fields that need different companions.
COMPANION_FIELDS: dict[tuple[str, str], Fields] = {
    **{(schema, name): {} for schema in ("Spec", "Op") for name in ("argv", "shell", "sleep", "seconds", "kind", "ops")},
    **{
        (schema, name): SHELL
        for schema in ("Spec", "Op")
        for name in (
            "cwd",
            "stdin_file",
            "stdout_file",
            "stderr_file",
            "timeout_s",
            "max_ram_mb",
            "env_file",
            "run_as",
            "credential",
        )
    },
    ("Spec", "unique_until"): {"body": "", "unique": "u"},
    ("Spec", "on_conflict"): {"body": "", "unique": "u"},
    ("Spec", "max_fails"): {"body": "", "groups": ["edges"]},
    ("Claim", "ids"): {},
    ("Archive", "age_s"): {},
    ("LeaseItem", "host"): {"do": "start"},
    ("LeaseItem", "pid"): {"do": "start"},
    ("LeaseItem", "log_seq"): {"do": "touch"},
    ("LeaseItem", "jobs"): {"do": "finish", "outcome": "success"},
    ("LeaseItem", "outcome"): {"do": "finish", "exit_code": 1},
    ("LeaseItem", "reason"): {"do": "bury"},
    ("LeaseItem", "priority"): {"do": "release"},
    ("LeaseItem", "cause"): {"do": "release"},
    ("LeaseItem", "steps"): {"do": "record"},
    ("LeaseItem", "reached"): {"do": "record"},
    ("LeaseItem", "running"): {"do": "record"},
    ("Signal", "op"): {"name": "s", "step": "s"},
    ("WorkerEntry", "kinds"): {"queues": ["edges"]},
    ("SetQueue", "for_ms"): {"paused": True},
}
# These fields have constraints other than ranges, or require a real job and lease.
OTHERS = {
    ("Verb", "verb"),
    ("Bulk", "do"),
    ("ScheduleEntry", "cron"),
    ("ScheduleEntry", "time_zone"),
    ("listJobs", "filter"),
    ("listFailures", "filter"),
    ("LeaseItem", "do"),
    ("LeaseItem", "job"),
    ("LeaseItem", "lease"),
}


def faults(contract: Contract) -> Iterator[str]:
    """Yields the mismatches between the node's behavior and the specification."""
    # A job can name only limit groups that exist.
    for number in range(contract.document["components"]["schemas"]["Spec"]["properties"]["limits"]["maxItems"]):
        contract.invoke("setLimit", f"l{number}", body={"max": 1000})

    for part in parts(contract):
        fields = contract.document["components"]["schemas"][part.schema]["properties"]
        for name, schema in fields.items():
            if (part.schema, name) not in OTHERS:
                other_fields = COMPANION_FIELDS.get((part.schema, name), part.usual)
                for value, fits in edges(contract, schema):
                    yield from fault(contract, part, {**other_fields, name: value}, fits=fits)
        yield from fault(contract, part, {**part.usual, "colour": 1}, fits=False)

    for name, operation in contract.operations.items():
        # The response to `followEvents` never terminates.
        if operation.method == "GET" and name != "followEvents":
            yield from faults_of_parameters(contract, name)


def faults_of_parameters(contract: Contract, name: str) -> Iterator[str]:
    parameters = [contract.resolved(parameter) for parameter in contract.operations[name].described.get("parameters", [])]
    # Use the first job, and the schedule that another part created.
    path = tuple(1 if parameter["name"] == "id" else "s" for parameter in parameters if parameter["in"] == "path")
    if name == "readStream":
        # A finished job makes the long poll return immediately.
        path = (submitted(contract, {"queue": "edges", "body": ""}),)
        contract.invoke("cancelJob", *path, body={})
    if name == "showOutboxRow":
        # So does a row that has arrived.
        path = (str(uuid.uuid4()),)
        version = contract.invoke("relayRows", "edges", body={})["version"]
        contract.invoke("relayRows", "edges", body={"version": version, "rows": [{"id": path[0], "age_ms": 0, "spec": "7"}]})

    for parameter in parameters:
        is_range = parameter["in"] != "path" and (name, parameter["name"]) not in OTHERS
        for value, fits in edges(contract, parameter["schema"]) if is_range else ():
            argument = {parameter["name"]: str(value)}
            headers, query = (argument, {}) if parameter["in"] == "header" else ({}, argument)
            outdated = {"since": "1"} if name == "watchStops" else {}  # Makes the long poll return immediately.
            group = {"group": "edges"} if parameter["name"] == "members" else {}
            capacity = {"slots": "1"} if name == "showDemand" and parameter["name"] in ("cores", "ram_mb", "disk_mb") else {}

            response = contract.send(name, path, headers=headers, query={**outdated, **group, **capacity, **query})
            if (response.status == 400) == fits:
                yield f"{name}: {argument} is answered {response.status} {response.body!r}"


def parts(contract: Contract) -> list[Part]:
    queue = {"queue": "edges"}
    job = {**queue, "body": ""}
    aside = submitted(contract, job)
    worker = {"id": "w"}
    claimed = {"queues": ["edges"]}
    chosen = {"select": {"ids": [aside]}}

    def claim(fields: Fields) -> Fields:
        submitted(contract, job)  # Makes a claim that waits return immediately.
        return {"worker": worker, **fields}

    def item(fields: Fields) -> Fields:
        submitted(contract, {"queue": "held", "body": ""})
        grant = contract.invoke("claim", body={"worker": worker, "queues": ["held"]})["jobs"][0]
        return {"items": [{"job": grant["job"]["id"], "lease": grant["lease"], **fields}]}

    return [
        Part("Spec", "submitJobs", lambda spec: {**queue, **spec}, {"body": ""}),
        Part("Op", "submitJobs", lambda op: {**queue, "ops": [op]}, {"body": ""}),
        Part("Needs", "submitJobs", lambda needs: {**job, "needs": needs}, {}),
        Part("Backoff", "submitJobs", lambda backoff: {**job, "backoff": backoff}, {}),
        Part("Claim", "claim", claim, claimed),
        Part("Claimer", "claim", lambda claimer: {"worker": {**worker, **claimer}, **claimed}, {}),
        Part("Free", "claim", lambda free: {"worker": worker, "free": free, **claimed}, {}),
        Part("LeaseItem", "updateLeases", item, FAILURE),
        Part("LogEntry", "updateLeases", lambda line: item({"do": "touch", "log": [{"text": "t", **line}]}), {}),
        Part("WorkerEntry", "enterWorker", dict, {}, ("w",)),
        Part("Cancel", "cancelJob", dict, {}, (aside,)),
        Part("SetPriority", "setPriority", dict, {"priority": 0}, (submitted(contract, job),)),
        Part("Signal", "sendSignal", dict, {"name": "s"}, (submitted(contract, job),)),
        Part("Bury", "holdJob", dict, {}, (submitted(contract, job),)),
        Part("Verb", "changeJobs", lambda verb: {"do": {"verb": verb_with(verb), **verb}, **chosen}, {}),
        Part("Bulk", "changeJobs", lambda bulk: {"do": verb_with(bulk), **chosen, **bulk}, {}),
        Part("Archive", "autoarchive", dict, {"all": True}),
        Part("SetQueue", "setQueue", dict, {"paused": False}, ("edges",)),
        Part("SetDrain", "setDrain", dict, {"drained": False}),
        Part("SetPool", "setPool", dict, {}),
        Part("SetLimit", "setLimit", dict, {"max": 1}, ("l",)),
        Part("Policy", "setPolicy", dict, {}),
        Part("ScheduleEntry", "addSchedule", lambda entry: {"paused": True, "spec": job, **entry}, {"every_ms": 10**9}, ("s",)),
    ]


def submitted(contract: Contract, job: Fields) -> int:
    number: int = contract.invoke("submitJobs", body=job)["results"][0]["id"]
    return number


def verb_with(fields: Fields) -> str:
    """Returns an action that accepts these fields."""
    return "priority" if "priority" in fields else "cancel" if fields.keys() & {"kill", "after_op"} else "hold"


def fault(contract: Contract, part: Part, fields: Fields, *, fits: bool) -> Iterator[str]:
    response = contract.send(part.operation, part.path, part.request(fields))
    error = response.body.get("error") or (response.body.get("results") or [{}])[0].get("error") or {}
    is_refused = error.get("code") in {"invalid", "too_large"}
    if is_refused == fits:
        verb = "refuses" if is_refused else "takes"
        yield f"{part.schema}: the node {verb} {json.dumps(fields)[:200]}: {error}"


def edges(contract: Contract, schema: Fields) -> Iterator[tuple[Any, bool]]:
    """Yields values at and just beyond each limit of a schema, and whether each value is valid."""
    schema = contract.resolved(schema)
    for choice in schema.get("oneOf", []) + schema.get("anyOf", []):
        yield from edges(contract, choice)
    if "enum" in schema:
        yield from ((value, True) for value in schema["enum"])
        yield "nothing", False

    makers: dict[str, Callable[[int], Any]] = {
        "imum": lambda number: number,
        "Length": lambda length: ("/" if schema.get("pattern") == "^/" else "a") * length,
        "Items": lambda count: different(contract.resolved(schema["items"]), count),
    }
    for kind, make in makers.items():
        for limit, step in (("min" + kind, -1), ("max" + kind, 1)):
            if limit in schema:
                yield make(schema[limit]), True
                yield make(schema[limit] + step), limit == "maxLength" and schema.get("x-truncated", False)


def different(item: Fields, count: int) -> list[Any]:
    """Returns `count` valid values, which are distinct where the schema requires that."""
    examples: dict[str, Callable[[int], Any]] = {
        "integer": lambda number: number + 1,
        "array": lambda _: [1, []],
        "object": lambda number: example_object(item["properties"], number),
        "string": lambda number: f"l{number}",
    }
    return [examples[item["type"]](number) for number in range(count)]


def example_object(properties: Fields, number: int) -> Fields:
    """Returns a job, a step to record or a running step."""
    if "body" in properties:
        return {"body": ""}
    return {"name": f"s{number}", **({"type": "run"} if "type" in properties else {})}

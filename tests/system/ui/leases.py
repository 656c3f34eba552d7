"""Acts as an application's worker through the HTTP API."""

from typing import Any

from cluster import Node


def claim(node: Node, queue: str, **options: Any) -> dict[str, int]:
    """Claims a job, and returns the fields that identify its lease."""
    request = {"worker": {"id": "tester"}, "queues": [queue], "start": True, "step_outcomes": True, "undo": True, **options}
    grant = node.request("POST", "claim", request)["jobs"][0]
    return {"job": grant["job"]["id"], "lease": grant["lease"]}


def call(node: Node, lease: dict[str, int], verb: str, **fields: Any) -> Any:
    results = node.request("POST", "leases", {"items": [{**lease, "do": verb, **fields}]})["results"]
    assert results[0]["ok"], results
    return results[0]

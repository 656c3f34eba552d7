"""The fallbacks for released nodes and for clusters below feature level 11."""

from __future__ import annotations

from typing import Any

import pytest
from conftest import eventually
from fake_node import Mock, Request, refusal

import raftq

LEVEL_TOO_LOW = {"code": "busy", "message": "this can be used once all members of the cluster run this version", "details": {}}
FAILED = "buried; kick it to run it again"
ON_HOLD = "put aside until it is kicked by its id"
UNSCHEDULABLE = "buried until a worker has what it needs"


@pytest.mark.parametrize(("sentence", "expected"), [(FAILED, "failed"), (ON_HOLD, "on_hold"), (UNSCHEDULABLE, "unschedulable")])
def test_suspended_without_typed_field_uses_sentence(mock: Mock, sentence: str, expected: str) -> None:
    mock.answers = [(200, {"status": "buried", "held_by": [sentence]})]
    assert raftq.Client(mock.address).job(1).suspended == expected


@pytest.mark.parametrize(
    "rejection",
    [refusal("invalid", 400, field="on_conflict"), (429, {"results": [], "error": LEVEL_TOO_LOW})],
    ids=["released", "level"],
)
@pytest.mark.parametrize(("sentence", "kicks"), [(FAILED, 2), (ON_HOLD, 0)])
def test_unique_call_without_policies_kicks_only_failed_job(mock: Mock, rejection: Any, sentence: str, kicks: int) -> None:
    def respond(request: Request) -> tuple[int, Any]:
        if request.path == "/v1/jobs":
            return rejection if "on_conflict" in request.body else (200, {"results": [{"ok": True, "id": 7, "existed": True}]})
        return 200, {"workers": [], "refusals": [], "status": "buried", "held_by": [sentence], "rerun_on_loss": True}

    mock.otherwise = respond
    function = raftq.Client(mock.address).task("unique", unique_call=True)(lambda: None)
    assert [function.delay().id for _ in range(2)] == [7, 7]
    assert ["on_conflict" in request.body for request in mock.requests if request.path == "/v1/jobs"] == [True, False, False]
    assert sum(request.path == "/v1/jobs/bulk" for request in mock.requests) == kicks


@pytest.mark.parametrize(
    "rejection",
    [refusal("invalid", 400, field="items[0].delay_limit"), (429, {"error": LEVEL_TOO_LOW})],
    ids=["released", "level"],
)
def test_worker_on_older_cluster_drops_instance_and_delay_limit(
    mock: Mock, rejection: tuple[int, Any], caplog: pytest.LogCaptureFixture
) -> None:
    jobs = [{"job": {"id": 1}, "op": {"kind": "body", "attempts": 0}, "lease": 5, "lease_ms": 600_000}]
    accepted: list[Any] = []

    def respond(request: Request) -> tuple[int, Any]:
        body = request.body or {}
        items = body.get("items", [])
        if "instance" in body:
            return refusal("invalid", 400, field="instance")
        if any("delay_limit" in item for item in items):
            return rejection
        accepted.extend(["registration"] if request.method == "PUT" else items)
        granted = [jobs.pop()] if request.path == "/v1/claim" and jobs else []
        return 200, {"jobs": granted, "next": None, "results": [{"ok": True}] * len(items)}

    mock.otherwise = respond
    with raftq.Client(mock.address).worker() as worker:
        task = next(worker)
        eventually(lambda: "registration" in accepted)
        with task:
            assert task.failures is None
            assert task.retries is None
            assert task.scheduled_at is None
            raise raftq.Snooze(30, delay_limit="smtp")

    assert {"job": 1, "lease": 5, "do": "release", "delay_ms": 30_000} in accepted
    assert "cannot delay the limit group of job 1" in caplog.text
    assert not any("named_resources" in (request.body or {}) for request in mock.requests)

"""The fallbacks for released nodes and for clusters below feature level 11."""

from __future__ import annotations

from typing import Any

import pytest
from conftest import eventually
from fake_node import Mock, Request, refusal

import raftq

LEVEL_TOO_LOW = {"code": "busy", "message": "this can be used once all members of the cluster run this version", "details": {}}
UNKNOWN_DELAY_LIMIT = refusal("invalid", 400, field="items[0].delay_limit")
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
def test_unique_call_without_policies_kicks_only_failed_job(
    mock: Mock, rejection: tuple[int, Any], sentence: str, kicks: int
) -> None:
    def respond(request: Request) -> tuple[int, Any]:
        if request.path != "/v1/jobs":
            return 200, {"workers": [], "refusals": [], "status": "buried", "held_by": [sentence], "rerun_on_loss": True}
        if "on_conflict" in request.body:
            return rejection
        return 200, {"results": [{"ok": True, "id": 7, "existed": True}]}

    mock.otherwise = respond
    function = raftq.Client(mock.address).task("unique", unique_call=True)(lambda: None)

    job_ids = [function.delay().id for _ in range(2)]

    assert job_ids == [7, 7]
    # After one rejection, the client stops sending the policy.
    submissions = [request.body for request in mock.requests if request.path == "/v1/jobs"]
    assert ["on_conflict" in body for body in submissions] == [True, False, False]
    assert sum(request.path == "/v1/jobs/bulk" for request in mock.requests) == kicks


class OlderCluster:
    """Grants one job, and rejects the fields `instance` and `delay_limit`."""

    def __init__(self, mock: Mock, delay_limit_rejection: tuple[int, Any] = UNKNOWN_DELAY_LIMIT) -> None:
        self.is_worker_registered = False
        self.lease_calls: list[Any] = []
        self._jobs = [{"job": {"id": 1}, "op": {"kind": "body", "attempts": 0}, "lease": 5, "lease_ms": 600_000}]
        self._delay_limit_rejection = delay_limit_rejection
        mock.otherwise = self._respond

    def _respond(self, request: Request) -> tuple[int, Any]:
        body = request.body or {}
        items = body.get("items", [])
        if "instance" in body:
            return refusal("invalid", 400, field="instance")
        if any("delay_limit" in item for item in items):
            return self._delay_limit_rejection

        if request.method == "PUT":
            self.is_worker_registered = True
        self.lease_calls.extend(items)

        granted = [self._jobs.pop()] if request.path == "/v1/claim" and self._jobs else []
        return 200, {"jobs": granted, "next": None, "results": [{"ok": True}] * len(items)}


def test_worker_on_older_cluster_registers_without_newer_fields(mock: Mock) -> None:
    cluster = OlderCluster(mock)

    with raftq.Client(mock.address).worker() as worker, next(worker):
        eventually(lambda: cluster.is_worker_registered)

    assert not any("named_resources" in (request.body or {}) for request in mock.requests)


def test_task_from_older_cluster_lacks_newer_fields(mock: Mock) -> None:
    OlderCluster(mock)

    with raftq.Client(mock.address).worker() as worker:
        task = next(worker)
        task.succeed()

    assert task.failures is None
    assert task.retries is None
    assert task.scheduled_at is None


@pytest.mark.parametrize("rejection", [UNKNOWN_DELAY_LIMIT, (429, {"error": LEVEL_TOO_LOW})], ids=["released", "level"])
def test_snooze_on_older_cluster_delays_only_the_job(
    mock: Mock, rejection: tuple[int, Any], caplog: pytest.LogCaptureFixture
) -> None:
    cluster = OlderCluster(mock, rejection)

    with raftq.Client(mock.address).worker() as worker, next(worker):
        raise raftq.Snooze(30, delay_limit="smtp")

    assert {"job": 1, "lease": 5, "do": "release", "delay_ms": 30_000} in cluster.lease_calls
    assert "cannot delay the limit group of job 1" in caplog.text

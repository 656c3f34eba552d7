"""Calls that were queued with their time limit or start deadline inside their arguments."""

from __future__ import annotations

import time
from typing import Any

import pytest

import raftq
from raftq.testing import Node


def submit(client: raftq.Client, stored: dict[str, Any], **options: Any) -> raftq.Job:
    return client.submit(kind="python:f", args={"function": "f", **stored}, **options)


@pytest.mark.parametrize(("options", "expected"), [({}, 100), ({"timeout_s": 600}, 600)])
def test_time_limit_of_job_replaces_limit_in_arguments(node: Node, options: dict[str, int], expected: int) -> None:
    client = node.client()
    client.task("f")(lambda: raftq.current_task().stop.limit_s)

    with node.worker(client):
        assert submit(client, {"timeout_s": 100}, **options).wait(60).result == expected


@pytest.mark.parametrize("deadline", [{"expires_at": 1}, {"expires_after_ms": -1000}])
def test_call_after_stored_deadline_fails(node: Node, deadline: dict[str, int]) -> None:
    client = node.client()
    client.task("f")(lambda: "ran")

    with node.worker(client), pytest.raises(raftq.JobFailed, match="expired"):
        submit(client, deadline, retries=2).wait(60)


def test_stored_deadline_does_not_apply_after_first_step(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    client = node.client()
    client.task("f")(lambda: raftq.current_task().wait_for("go"))

    with node.worker(client):
        job = submit(client, {"expires_at": int(time.time() + 3600) * 1000})
        node.wait_until_idle()
        monkeypatch.setattr("raftq.functions.options.time", type("Clock", (), {"time": lambda: 1e12}))

        assert job.send_signal("go", 1).wait(60).result == 1

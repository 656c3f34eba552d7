"""Calls with a time limit or a start deadline, on clusters that lack those job fields."""

from __future__ import annotations

import asyncio
import math
from typing import Any

import pytest
from fake_node import Mock, refusal
from test_kinds import Told

import raftq
import raftq.aio
from raftq.testing import Node


def check_fallback(servers: str) -> None:
    client = raftq.Client(servers)
    function: Any = client.task("f", timeout_s=5, expire_ms=60_000)(abs)

    async def submit_async() -> int:
        async with raftq.aio.Client(servers) as other:
            return (await other.submit(**function.spec(1))).id

    specs: Any = [{"kind": "x"}, function.spec(1), {"kind": "x"}, {**function.spec(2), "depends": [[-2, []], [-1, []]]}]
    mixed: Any = client.submit_each(specs)
    assert sorted(target for target, _ in mixed[3].refresh().fields["ops"][0]["depends"]) == sorted(job.id for job in mixed[1:3])

    calls = [function.delay(1), client.chain(function.spec(1), function), *client.submit_all([function.spec(1)]), mixed[1]]
    for job in [*(call.id for call in calls), asyncio.run(submit_async())]:
        assert all({"timeout_s", "expires_at"} <= op["args"].keys() for op in client.job(job).fields["ops"])

    keyed = function.using(idempotency_key="once")
    assert keyed.delay(1).id == keyed.delay(1).id
    assert len(list(client.jobs())) == 9

    schedule = client.request("PUT", "/v1/schedules/f", {"every_ms": 3_600_000, "spec": function.spec(1)})
    assert schedule["spec"]["ops"][0]["args"] == {"function": "f", "args": [1], "kwargs": {}, "timeout_s": 5}


def test_calls_below_feature_level_carry_options_in_arguments() -> None:
    with Node(options=["--feature-level-max", "11"]) as node:
        check_fallback(node.address)
        with pytest.raises(raftq.Busy, match="expire_ms"):
            node.client().submit_all([{"kind": "mail", "expire_ms": 1}])


def test_call_to_released_node_is_repeated_without_unknown_field(mock: Mock) -> None:
    mock.answers = [refusal("invalid", 400, field="expire_ms"), (200, {"results": [{"ok": True, "id": 7, "existed": False}]})]
    function: Any = raftq.Client(mock.address).task("f", expire_ms=60_000)(abs)
    assert function.delay(1).id == 7
    assert "expire_ms" not in mock.requests[1].body
    assert "expires_at" in mock.requests[1].body["args"]


@pytest.mark.parametrize(("timeout_ms", "expected"), [(None, 1), (600_000, 600)])
def test_edited_time_limit_replaces_limit_in_arguments(timeout_ms: int | None, expected: int) -> None:
    client = raftq.Client("127.0.0.1:1")
    client.task("f")(lambda: raftq.current_task().stop.limit_s)
    op = {"kind": "python:f", "attempts": 1, "timeout_ms": timeout_ms, "args": {"function": "f", "timeout_s": 1}}
    task = raftq.Task({"job": {"id": 1}, "op": op, "lease": 1, "lease_ms": 1000}, math.inf, Told())
    assert client.functions.run(task) == expected

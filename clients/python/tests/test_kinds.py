"""The job kind of a function call, and validation before submission. These tests don't need a cluster."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable
from typing import Any

import pytest
from fake_node import Mock, Request
from local_cluster import ROOT

import raftq
import raftq.aio
from raftq.functions.routing import WorkerDirectory, kind_of
from raftq.spec import Backoff, Needs, Op, Spec

NEW = {"kind": "python", "metadata": {"queues": ["mail"], "kinds": ["python", "python:tasks:send"]}}
OLD = {"kind": "python", "host": "h"}
LOOP = {"kind": "python", "metadata": {"queues": ["mail"], "kinds": ["body"]}}
POOL = {"kind": "pool"}


@pytest.mark.parametrize(
    ("workers", "others_may_know"), [([NEW, LOOP, POOL], False), ([NEW, OLD], True), ([LOOP, POOL], False), ([], False)]
)
def test_worker_without_declared_kinds_may_serve_any_function(workers: list[dict[str, Any]], others_may_know: bool) -> None:
    directory = WorkerDirectory(lambda: workers)
    assert directory.may_serve("tasks:other") == others_may_know
    assert directory.may_serve("tasks:send") == (NEW in workers)


def test_long_function_name_gives_valid_kind() -> None:
    assert kind_of("tasks:send") == "python:tasks:send"
    assert len(kind_of("tasks:" + "ä" * 200)) < 200


def submitted(mock: Mock) -> list[dict[str, Any]]:
    return [request.body for request in mock.requests if request.path == "/v1/jobs"]


def answer(request: Request) -> tuple[int, Any]:
    return 200, {"workers": [NEW]} if request.path == "/v1/workers" else {"results": [{"id": 1, "existed": False}]}


def test_each_decorator_form_registers_function(mock: Mock) -> None:
    mock.otherwise = answer
    client = raftq.Client(mock.address)
    limits = ["smtp:5"]

    @client.task
    def bare(number: int) -> int:
        return number

    @client.task("mail.send", queue="mail", limits=limits, timeout_s=5)
    def send(to: str) -> str:
        return to

    limits.append("another:1")
    bare.delay(1)
    send.using(retries=1).delay("ann")
    first, second = submitted(mock)
    assert len(mock.requests) == 2
    assert first["args"] == {"function": bare.name, "args": [1], "kwargs": {}}
    assert second == {
        "name": "mail.send",
        "queue": "mail",
        "limits": ["smtp:5"],
        "retries": 1,
        "kind": "python:mail.send",
        "args": {"function": "mail.send", "args": ["ann"], "kwargs": {}},
        "timeout_s": 5,
    }


class Told:
    """A lease holder that records the task's outcome."""

    item = b""

    def end(self, _: raftq.Task, item: bytes) -> None:
        self.item = item

    def news(self, task: raftq.Task) -> None: ...

    def record(self, task: raftq.Task, item: bytes) -> dict[str, Any]:
        raise NotImplementedError

    def look(self, task: raftq.Task) -> None: ...


@pytest.mark.parametrize(("job_name", "attempt", "is_kept"), [("blog:f", 100, True), ("blog:f", 1000, False), (None, 100, False)])
def test_submitted_call_waits_for_worker_with_its_function(mock: Mock, job_name: str | None, attempt: int, is_kept: bool) -> None:
    mock.otherwise = answer
    op = {"kind": "python", "attempts": attempt, "args": {"function": "blog:f", "args": [], "kwargs": {}}}
    told = Told()
    with raftq.Task({"job": {"id": 1, "name": job_name}, "op": op, "lease": 1, "lease_ms": 1000}, time.time(), told) as task:
        raftq.Client(mock.address).functions.run(task)
    assert (b'"do":"release"' in told.item) == is_kept
    assert (b'"not_found"' in told.item) != is_kept


def test_name_can_be_reused_only_by_same_function() -> None:
    client = raftq.Client()
    for _ in range(2):

        @client.task("name")
        def one() -> None: ...

    with pytest.raises(ValueError, match="already has this name"):

        @client.task("name")
        def other() -> None: ...


def test_wrappers_with_same_name_are_distinguished() -> None:
    def timed(body: Callable[[], int]) -> Callable[[], int]:
        return lambda: 2 * body()

    def one() -> int:
        return 1

    def two() -> int:
        return 2

    client = raftq.Client()
    for _ in range(2):
        client.task(timed(one))
    with pytest.raises(ValueError, match=r"functools\.wraps"):
        client.task(timed(two))


@pytest.mark.parametrize("limit", [0, -1, "soon"])
def test_invalid_time_limit_is_rejected(limit: Any) -> None:
    with pytest.raises(ValueError, match="expected a number of seconds"):
        raftq.Client().task(timeout_s=limit)(print)


def test_json_body_is_rejected_with_hint() -> None:
    with pytest.raises(TypeError, match="pass JSON as `args`"):
        raftq.Client().submit(body={"to": "ann"})  # type: ignore[arg-type]


def test_asynchronous_client_works_in_one_event_loop_after_another(mock: Mock) -> None:
    mock.otherwise = answer
    client = raftq.aio.Client(mock.address)

    async def submit() -> int:
        return (await client.submit(sleep=0)).id

    assert [asyncio.run(submit()) for _ in range(4)] == [1] * 4


def test_specs_of_the_manual_pass_type_check(mock: Mock) -> None:
    mock.otherwise = answer
    raftq.Client(mock.address).submit(shell="make", depends=[[1, ["success"]]], stdout_file="out-%j", run_as="ann")
    assert submitted(mock) == [{"shell": "make", "depends": [[1, ["success"]]], "stdout_file": "out-%j", "run_as": "ann"}]


@pytest.mark.parametrize(("type_", "name"), [(Spec, "Spec"), (Op, "Op"), (Needs, "Needs"), (Backoff, "Backoff")])
def test_types_have_the_fields_of_the_contract(type_: Any, name: str) -> None:
    schemas = json.loads((ROOT / "src/api/openapi.json").read_text())["components"]["schemas"]
    # `seconds` is an alias of `sleep`.
    assert set(type_.__annotations__) == set(schemas[name]["properties"]) - {"seconds"}

"""Calls of functions: retries, middleware, keys, chains and decorators."""

from __future__ import annotations

import asyncio
import datetime
import functools
import hashlib
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import suppress
from typing import Any
from unittest.mock import patch

import pytest
from conftest import until

import raftq
from raftq.testing import Node

DAY = datetime.date(2026, 1, 2)


@pytest.fixture
def client() -> raftq.Client:
    """A client whose address has no server."""
    return raftq.Client("127.0.0.1:1", encode=str)


def test_retried_function_keeps_checkpoint_and_log(client: raftq.Client, node: Node) -> None:
    @client.task(retries=2, backoff={"base_ms": 1})
    def third(value: Any) -> Any:
        task = raftq.current_task()
        task.log(f"attempt {task.attempt}")
        task.checkpoint(task.attempt)
        if task.attempt < 3:
            raise ConnectionError
        return [value, task.job["checkpoint"]]

    @client.task
    async def outer(value: Any) -> Any:
        pending = await third.adelay(value)
        return await pending.aget()

    with node.worker(client):
        assert outer.delay((1, DAY)).get(60) == [[1, "2026-01-02"], 2], "arguments pass through JSON"
        assert [line["text"] for line in client.job(2).log()] == ["attempt 1", "attempt 2", "attempt 3"]
        failed = third.using(retries=0).delay(1)
        with pytest.raises(raftq.JobFailed, match="ConnectionError"):
            failed.get(60)
        assert failed.ready()


def test_middleware_wraps_each_function(client: raftq.Client, node: Node) -> None:
    events: list[Any] = []

    @client.around
    def watch(task: raftq.Task) -> Iterator[None]:
        events.append(task.title)
        try:
            yield
            events.append(task.result)
        except ConnectionError as error:
            events.append(error.args)  # The exception is deliberately not re-raised.
        except KeyError as error:
            raise raftq.Fail("key", error, retryable=False) from error

    @client.task("f", retries=1, backoff={"base_ms": 1})
    def function(error: str) -> str:
        if error:
            raise {"key": KeyError, "connection": ConnectionError}[error](error)
        return "well"

    with node.worker(client):
        assert function.delay("").get(60) == "well"
        with pytest.raises(raftq.JobFailed) as raised:
            function.delay("key").get(60)
        assert raised.value.reason == "key"
        with pytest.raises(raftq.JobFailed, match="ConnectionError"):
            function.delay("connection").get(60)
        jobs = [job.refresh() for job in client.jobs()]
    assert events == ["f", "well", "f", "f", ("connection",), "f", ("connection",)]
    assert [job.fields["ops"][0]["attempts"] for job in jobs] == [1, 1, 2]


def test_invalid_json_raises_in_the_caller() -> None:
    client = raftq.Client("127.0.0.1:1")

    @client.task
    def function(value: Any) -> None: ...

    with client.testing() as jobs:
        for value in (1j, float("nan"), {1: 2}):
            with pytest.raises((TypeError, ValueError)):
                function.delay(value)
        with suppress(TypeError):
            client.submit_all([function.spec(1j)])
    assert not jobs


def test_waiting_for_a_result_blocks_no_event_loop(client: raftq.Client) -> None:
    @client.task
    def function() -> int:
        return 1

    async def main() -> list[int]:
        pending = [await function.adelay() for _ in range(3)]
        return await asyncio.gather(*(handle.aget() for handle in pending))

    with client.testing():
        assert asyncio.run(main()) == [1, 1, 1]


def test_retry_on_retries_only_listed_errors(client: raftq.Client, node: Node) -> None:
    @client.task(retries=2, backoff={"base_ms": 1}, retry_on=(ConnectionError, TimeoutError))
    def function(number: int) -> None:
        raise [ConnectionResetError, KeyError, SystemExit, type("Panic", (BaseException,), {})][number]

    with node.worker(client):
        jobs = [function.delay(number).job for number in range(4)]
        for job in jobs:
            until(job, state="failed")
    assert [(job.fields["ops"][0]["attempts"], job.fields["fail_reason"]) for job in jobs] == [
        (3, "ConnectionResetError"),
        (1, "KeyError"),
        (1, "SystemExit"),
        (1, "Panic"),
    ]
    listed = client.task(retry_on=[ConnectionError, TimeoutError])(print)
    assert listed.options["retry_on"] == function.options["retry_on"]
    with pytest.raises(TypeError, match="expected exceptions"):
        client.task(retry_on="ConnectionError")(print)  # type: ignore[call-overload]
    with pytest.raises(TypeError, match="in the decorator"):
        function.using(retry_on=ConnectionError)


def test_expired_call_does_not_run(client: raftq.Client, node: Node) -> None:
    @client.task(retries=2, expire_ms=datetime.timedelta(hours=1))
    def function() -> str:
        return "ran"

    with node.worker(client):
        assert function.delay().get(60) == "ran"
        late = function.using(queue="idle").delay()
        node.advance(datetime.timedelta(hours=2))
        with pytest.raises(raftq.JobFailed) as raised:
            late.get(60)
    assert raised.value.reason == "expired"
    assert late.job.fields["ops"][0]["attempts"] == 0


def test_calls_with_the_same_arguments_have_the_same_key(client: raftq.Client, node: Node) -> None:
    @client.task(unique_call=True)
    def function(to: Any, text: str = "") -> None: ...

    @client.task(unique_call=True)
    def other(to: str, text: str = "") -> None: ...

    with node.connect(client):
        assert function.delay("ann", text="x").id == function.delay(text="x", to="ann").id
        function.delay("ann")
        other.delay("ann", "x")
        assert function.delay({"name": "ann", "age": 3}).id == function.delay({"age": 3, "name": "ann"}).id
        client.chain(function.spec("ann"), other)
        client.chain(function.using(unique="own").spec("ann"), other)
        jobs = [job.refresh() for job in client.jobs()]
    assert len(jobs) == 6
    assert jobs[-1].fields["unique"] == "own"


@pytest.mark.parametrize("options", [{}, {"kind": "reindex"}], ids=["function", "kind"])
def test_unique_call_for_another_queue_gets_its_own_job(node: Node, options: dict[str, Any]) -> None:
    client = node.client()
    reindex: Any = client.task("reindex", queue="production", unique_call=True, **options)(lambda page: None)
    released_key = hashlib.sha256(b'["reindex", [7], {}]').hexdigest()
    stored = client.submit(**{**reindex.spec(7), "unique": released_key})

    staging = reindex.using(queue="staging").delay(7)

    assert staging.id != stored.id
    assert reindex.delay(7).id == stored.id
    stored.cancel()
    assert reindex.using(queue="staging").delay(7).id == staging.id
    assert reindex.delay(7).id not in (stored.id, staging.id)


def test_patch_of_delay_covers_calls_with_options() -> None:
    client = raftq.Client("127.0.0.1:1")
    send = client.task("send")(lambda to: None)

    with client.testing(run=False) as jobs:
        with patch.object(send, "delay") as stub:
            send.using(priority=1).using(queue="urgent").delay("ann")
        with patch.object(send, "delay", wraps=send.delay):
            send.using(queue="urgent").delay("bob")

    stub.assert_called_once_with("ann")
    assert [job.fields["queue"] for job in jobs] == ["urgent"]


def test_chain_passes_each_result_to_next_function(client: raftq.Client, node: Node) -> None:
    @client.task("fetch", queue="web", retries=1, backoff={"base_ms": 1})
    def fetch(number: int) -> list[int]:
        if raftq.current_task().attempt == 1:
            raise ConnectionError
        return [number, 2 * number]

    @client.task("total", remove=True)
    def total(numbers: list[int]) -> int:
        return sum(numbers)

    @client.task("text")
    def text(number: int) -> str:
        return f"{number} in all"

    @client.task("nothing")
    def nothing() -> None: ...

    with node.worker(client):
        assert client.chain(fetch.spec(2), total, text).get(60) == "6 in all"
        with pytest.raises(TypeError, match="too many positional arguments"):
            client.chain(fetch.spec(2), nothing)
        jobs = list(client.jobs())
    assert jobs[0].fields["name"] == "fetch | total | text"
    assert jobs[0].fields["queue"] == "web"


def test_chain_with_unencodable_result_fails(node: Node) -> None:
    client = raftq.Client("127.0.0.1:1")

    @client.task
    def day() -> Any:
        return 1j

    @client.task
    def text(value: Any) -> str:
        return f"got {value}"

    with node.worker(client):
        with pytest.raises(raftq.JobFailed, match="cannot store the result"):
            client.chain(day.spec(), text).get(60)
        assert client.job(1).fields["ops"][1]["attempts"] == 0


def test_chain_waits_for_workers_that_know_chains(client: raftq.Client) -> None:
    with client.testing(run=False) as jobs:
        one = client.task("one")(lambda: 1)
        two = client.task("two")(lambda number: number)
        client.chain(one, two)
    assert [op["kind"] for op in jobs[0].fields["ops"]] == ["python:one", "python:two"]


def test_decorator_may_supply_arguments(client: raftq.Client) -> None:
    def connected(body: Callable[[str, str], str]) -> Callable[[str], str]:
        @functools.wraps(body)
        def call(to: str) -> str:
            return body("smtp", to)

        return call

    @client.task
    @connected
    def send(connection: str, to: str) -> str:
        return f"{to} by {connection}"

    with client.testing():
        assert send.delay("ann").get() == "ann by smtp"
        with pytest.raises(TypeError, match="missing a required argument: 'to'"):
            send.delay()  # type: ignore[call-arg]


def test_current_task_works_in_asyncio_threads(client: raftq.Client) -> None:
    @client.task
    async def function() -> int:
        task = await asyncio.to_thread(raftq.current_task)
        return task.id

    with client.testing():
        assert function.delay().get() == 1


def test_timestamps_and_durations_are_not_interchangeable(client: raftq.Client) -> None:
    with pytest.raises(TypeError, match="invalid expire_ms: expected a duration"):
        client.task(expire_ms=datetime.datetime.now(datetime.timezone.utc))(print)  # type: ignore[call-overload]


def rows(*_: object) -> Iterator[int]:
    yield 1


async def rows_later(*_: object) -> AsyncIterator[int]:
    yield 1


@pytest.mark.parametrize("body", [rows, rows_later])
def test_generator_does_not_succeed_without_running(client: raftq.Client, body: Callable[..., Any]) -> None:
    with pytest.raises(TypeError, match="has a `yield`"):
        client.task(body)
    hidden = client.task(functools.wraps(body)(lambda *args: body(*args)))  # noqa: PLW0108
    with client.testing(), pytest.raises(raftq.JobFailed, match="has a `yield`"):
        hidden.delay().get()


def test_generator_that_a_decorator_runs_is_a_function(client: raftq.Client) -> None:
    listed = client.task(functools.wraps(rows)(lambda: list(rows())))
    with client.testing():
        assert listed.delay().get() == [1]


@pytest.mark.parametrize("handle", [rows, rows_later, asyncio.sleep])
def test_run_with_generator_or_async_handler_raises(client: raftq.Client, handle: Callable[..., Any]) -> None:
    worker = client.worker()
    worker.stop()
    with pytest.raises(TypeError, match="its code would never run"):
        worker.run(handle)


def test_run_outside_with_block_warns(client: raftq.Client, caplog: pytest.LogCaptureFixture) -> None:
    worker = client.worker()
    worker.stop()

    worker.run(print)

    assert "claims no jobs until it is started" in caplog.text

"""Concurrent calls share requests, and each caller still gets its own outcome."""

from __future__ import annotations

import asyncio
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import pytest
from conftest import eventually
from fake_node import Mock, Request, refusal
from local_cluster import Cluster
from test_reports import Queue

import raftq
import raftq.aio
from raftq._batching import queue as batching
from raftq._transport.retry import RetryState


def jobs_of(request: Request) -> list[dict[str, Any]]:
    jobs: list[dict[str, Any]] = request.body.get("jobs", [request.body])
    return jobs


def accept(request: Request) -> tuple[int, Any]:
    """Uses each job's `args` as its ID, and rejects jobs with negative `args`."""
    invalid = {"ok": False, **refusal("invalid")[1]}
    results = [{"ok": True, "id": job["args"], "existed": False} if job["args"] >= 0 else invalid for job in jobs_of(request)]
    return 200, {"results": results}


class Node:
    """Holds the request for job 0 until `gate` is set, so that later calls must queue."""

    def __init__(self, mock: Mock) -> None:
        self.mock = mock
        self.gate = threading.Event()
        self.respond: Callable[[Request], tuple[int, Any] | None] = accept
        mock.otherwise = self._route

    def _route(self, request: Request) -> tuple[int, Any] | None:
        if request.body.get("args") == 0:
            self.gate.wait(120)
            return accept(request)
        return self.respond(request)

    @property
    def requests(self) -> list[Request]:
        """The requests after job 0."""
        return [request for request in self.mock.requests if request.body.get("args") != 0]

    @property
    def batches(self) -> list[list[int]]:
        return [[job["args"] for job in jobs_of(request)] for request in {one.key: one for one in self.requests}.values()]


@pytest.fixture
def node(mock: Mock, monkeypatch: pytest.MonkeyPatch) -> Iterator[Node]:
    # A stall must not cause a retry, which would make the outcome of a batch uncertain.
    monkeypatch.setattr("raftq._transport.retry.ATTEMPT_S", 120)
    node = Node(mock)
    yield node
    node.gate.set()


def submit_from_threads(node: Node, numbers: list[int]) -> list[Any]:
    client = raftq.Client(node.mock.address, timeout=120)
    futures: list[Future[raftq.Job]] = []
    with ThreadPoolExecutor(len(numbers) + 1) as pool:
        pool.submit(client.submit, args=0)
        eventually(lambda: node.mock.requests)
        for number in numbers:
            futures.append(pool.submit(client.submit, args=number))
            eventually(lambda: len(client._batchers.current()._queue._waiting) == len(futures))
        node.gate.set()
    return [future.exception() or future.result().id for future in futures]


def submit_from_tasks(node: Node, numbers: list[int]) -> list[Any]:
    async def main() -> list[Any]:
        async with raftq.aio.Client(node.mock.address, timeout=120) as client:
            return await asyncio.gather(*(client.submit(args=number) for number in [0, *numbers]), return_exceptions=True)

    node.gate.set()
    return [outcome if isinstance(outcome, Exception) else outcome.id for outcome in asyncio.run(main())[1:]]


Submit = Callable[[Node, list[int]], list[Any]]
BOTH = pytest.mark.parametrize("submit", [submit_from_threads, submit_from_tasks])


@BOTH
def test_concurrent_submits_share_request_and_get_own_outcomes(node: Node, submit: Submit) -> None:
    first, rejected, last = submit(node, [1, -1, 3])

    assert first == 1
    assert type(rejected) is raftq.Invalid
    assert last == 3
    assert node.batches == [[1, -1, 3]]
    assert list(node.requests[0].body) == ["jobs"]


def test_task_in_loop_joins_the_batch_that_waited_for_it(node: Node) -> None:
    has_queued_call = threading.Event()
    node.respond = lambda request: accept(request) if has_queued_call.wait(120) else None

    async def submit_each(client: raftq.aio.Client, *numbers: int) -> None:
        for number in numbers:
            await client.submit(args=number)

    async def main() -> None:
        async with raftq.aio.Client(node.mock.address, timeout=120) as client:
            loops = asyncio.gather(submit_each(client, 0), submit_each(client, 1, 3))
            await asyncio.to_thread(eventually, lambda: node.requests)
            asyncio.get_running_loop().call_soon(has_queued_call.set)
            await client.submit(args=2)
            await loops

    node.gate.set()
    asyncio.run(main())
    assert node.batches == [[1], [2, 3]]


def test_threads_in_loops_join_one_batch(node: Node, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> None:
    # A stall must neither end the sender's wait nor take the interpreter lock from a caller.
    monkeypatch.setattr("raftq._batching.threads.WAKEUP_MAX_S", 120)
    switch_interval = sys.getswitchinterval()
    request.addfinalizer(lambda: sys.setswitchinterval(switch_interval))
    sys.setswitchinterval(120)
    client = raftq.Client(node.mock.address, timeout=120)

    def submit_each(*numbers: int) -> None:
        for number in numbers:
            client.submit(args=number)

    with ThreadPoolExecutor(3) as pool:
        pool.submit(submit_each, 0)
        eventually(lambda: node.mock.requests)
        pool.submit(submit_each, 1, 3)
        pool.submit(submit_each, 2, 4)
        eventually(lambda: len(client._batchers.current()._queue._waiting) == 2)
        node.gate.set()
    assert [sorted(batch) for batch in node.batches] == [[1, 2], [3, 4]]


@BOTH
def test_batch_after_lost_response_is_retried_unchanged(node: Node, submit: Submit) -> None:
    responses = [None, refusal("no_leader"), refusal("outcome_unknown", 504)]
    node.respond = lambda request: responses.pop(0) if responses else accept(request)
    assert submit(node, [1, 2]) == [1, 2]
    assert len(node.requests) >= 4
    assert all((one.key, one.body) == (node.requests[0].key, {"jobs": [{"args": 1}, {"args": 2}]}) for one in node.requests)


@BOTH
@pytest.mark.parametrize("code", ["invalid", "too_large", "forbidden"])
def test_batch_rejected_because_of_one_job_is_split(node: Node, submit: Submit, code: str) -> None:
    node.respond = lambda request: refusal(code, 400) if {"args": 2} in jobs_of(request) else accept(request)
    first, rejected, last = submit(node, [1, 2, 3])

    assert first == 1
    assert rejected.code == code
    assert last == 3
    assert node.batches == [[1, 2, 3], [1], [2], [3]]


@BOTH
def test_uncertain_batch_is_never_split(node: Node, submit: Submit) -> None:
    responses = [None]
    node.respond = lambda _: responses.pop() if responses else refusal("forbidden", 403)
    assert [type(outcome) for outcome in submit(node, [1, 2])] == [raftq.OutcomeUnknown] * 2
    assert node.batches == [[1, 2]]


@BOTH
def test_error_for_entire_batch_reaches_each_caller_separately(node: Node, submit: Submit) -> None:
    node.respond = lambda _: refusal("drained", since=17)
    first, second = submit(node, [1, 2])

    assert type(first) is raftq.Drained
    assert type(second) is raftq.Drained
    assert second.details == {"since": 17}
    assert first is not second


@BOTH
@pytest.mark.parametrize(("limit", "value"), [("JOBS_MAX", 2), ("BYTES_MAX", 25)])
def test_batch_at_limit_is_closed(node: Node, submit: Submit, limit: str, value: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batching, limit, value)
    assert submit(node, [1, 2, 3]) == [1, 2, 3]
    assert node.batches == [[1, 2], [3]]


@pytest.mark.parametrize(
    "fields",
    [
        {"idempotency_key": "order-17"},
        {"depends": [[-1, ["success"]]]},
        {"depends": [["@first", ["success"]]]},
        {"ops": [{"kind": "k", "depends": [["group:g", []]]}]},
        {"as": "first"},
    ],
)
def test_unmergeable_submit_bypasses_queue(node: Node, fields: dict[str, Any]) -> None:
    async def submit_from_task() -> int:
        async with raftq.aio.Client(node.mock.address, timeout=120) as client:
            first_submission = asyncio.ensure_future(client.submit(args=0))
            await asyncio.sleep(0)
            job = await client.submit(args=2, **fields)
            first_submission.cancel()
            return job.id

    client = raftq.Client(node.mock.address, timeout=120)
    with ThreadPoolExecutor(1) as pool:
        first_submission = pool.submit(client.submit, args=0)
        eventually(lambda: node.mock.requests)
        assert client.submit(args=1, **fields).id == 1
        assert asyncio.run(submit_from_task()) == 2
        assert not first_submission.done()
        node.gate.set()

    assert all("jobs" not in request.body for request in node.requests)
    assert all(request.key == fields.get("idempotency_key", request.key) for request in node.requests)


def test_unmergeable_submit_with_ops_from_iterator_sends_all_ops(node: Node) -> None:
    def spec() -> dict[str, Any]:
        return {"args": 1, "ops": iter([{"body": b"x"}]), "depends": [["group:g", []]]}

    async def submit_from_task() -> None:
        async with raftq.aio.Client(node.mock.address, timeout=120) as client:
            await client.submit(**spec())

    raftq.Client(node.mock.address, timeout=120).submit(**spec())
    asyncio.run(submit_from_task())
    assert [request.body["ops"] for request in node.requests] == [[{"body": {"base64": "eA=="}}]] * 2


def test_cancel_and_encoding_error_affect_only_their_callers(node: Node) -> None:
    async def main() -> list[Any]:
        async with raftq.aio.Client(node.mock.address, timeout=120) as client:
            calls = [asyncio.ensure_future(client.submit(args=args)) for args in (0, 1, 2, object(), 4)]
            await asyncio.sleep(0)
            calls[0].cancel()
            calls[2].cancel()
            return await asyncio.gather(*calls, return_exceptions=True)

    canceled = asyncio.CancelledError
    assert list(map(type, asyncio.run(main()))) == [canceled, raftq.aio.Job, canceled, TypeError, raftq.aio.Job]
    assert node.batches == [[1, 4]]


@pytest.mark.parametrize(("error", "is_resent"), [(raftq.OutcomeUnknown("lost"), True), (raftq.NoLeader("none"), False)])
def test_deadline_of_one_caller_leaves_others_their_time(error: raftq.ApiError, is_resent: bool) -> None:
    queue = batching.SubmitQueue()
    early: Future[Any] = Future()
    late: Future[Any] = Future()
    queue.add(batching.Submission({"args": 1}, 0, early))
    queue.add(batching.Submission({"args": 2}, 600, late))
    batch = queue.next_batch()
    assert batch is not None
    sent = batch.request

    assert queue.recover(batch, error) == is_resent
    assert early.exception() == error
    assert not late.done()

    following = queue.next_batch()
    if following is None:
        assert is_resent
        assert batch.request.body == sent.body
        assert batch.request.key == sent.key
        assert RetryState(batch.request, raftq.Client("a:1")._nodes, queue._keys, None, 1)._maybe_applied
    else:
        assert not is_resent
        assert following.request.body == b'{"args":2}'
        assert following.request.key != sent.key


def test_submit_from_signal_handler_does_not_wait_for_interrupted_submit(node: Node) -> None:
    client = raftq.Client(node.mock.address, timeout=120)

    def handle(*_: object) -> None:
        client.submit(args=1)
        node.gate.set()

    def interrupt() -> None:
        eventually(lambda: node.mock.requests)
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGUSR1)

    previous = signal.signal(signal.SIGUSR1, handle)
    try:
        threading.Thread(target=interrupt).start()
        assert client.submit(args=0).id == 0
    finally:
        signal.signal(signal.SIGUSR1, previous)
    assert node.batches == [[1]]


def test_concurrent_submits_on_real_cluster_create_matching_jobs(cluster: Cluster, queue: str) -> None:
    client = raftq.Client(cluster.servers, timeout=60)
    function = client.task("batched", queue=queue)(lambda number: number)

    async def submit_from_tasks() -> list[raftq.Job]:
        return [one.job for one in await asyncio.gather(*(function.adelay(number) for number in range(100)))]

    with ThreadPoolExecutor(16) as pool:
        jobs = [one.job for one in pool.map(function.delay, range(100))] + asyncio.run(submit_from_tasks())
    stored = {job.id: job.fields["ops"][0]["args"]["args"][0] for job in client.jobs(queue=queue, fields="id,ops")}
    assert len(stored) == 200
    assert [stored[job.id] for job in jobs] == [*range(100)] * 2


def test_renewals_during_long_poll_are_sent_together(mock: Mock) -> None:
    queue = Queue(mock, jobs=3, lease_ms=15_000)
    queue.is_first_claim_empty = True
    gate = threading.Event()

    def respond(request: Request) -> tuple[int, Any]:
        if request.path == "/v1/claim" and not queue.left:
            gate.wait(120)
        return queue.answer(request)

    mock.otherwise = respond
    with raftq.Client(mock.address).worker("q", slots=4) as worker:
        tasks = [next(worker) for _ in range(3)]
        eventually(lambda: queue.calls)
        gate.set()
        for task in tasks:
            task.succeed()
    assert next(request.body["max"] for request in mock.requests if request.path == "/v1/claim") == 4
    batches = [[item["do"] for item in request.body["items"]] for request in mock.requests if request.path == "/v1/leases"]
    assert ["start"] * 3 in batches
    assert ["touch"] * 3 in batches

"""All waits of a client share a few connections."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
from conftest import eventually
from fake_node import Mock, Request, refusal

import raftq
import raftq.aio
from raftq import _waiting


def test_many_waits_share_four_connections_and_rotate(mock: Mock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftq._transport.retry.ATTEMPT_S", 60)  # A slow response would cause a new connection.
    count = 6000
    polled_ids = set[int]()
    all_polled = threading.Event()

    def respond(request: Request) -> tuple[int, Any]:
        url = urlsplit(request.path)
        is_list = url.path == "/v1/jobs"
        ids = list(map(int, parse_qs(url.query)["ids"][0].split(",") if is_list else url.path.split("/")[3:4]))
        assert len(ids) <= 1000
        polled_ids.update(ids)
        if len(polled_ids) == count:
            all_polled.set()
        status = "success" if all_polled.wait(0.01) else "queued"
        jobs = [{"id": number, "version": 1, "status": status, "ops": [{"result": -number}]} for number in ids]
        return 200, {"jobs": [job for job in jobs if status == "success"], "next": None} if is_list else {"job": jobs[0]}

    async def wait_for_all() -> list[Any]:
        async with raftq.aio.Client(mock.address, timeout=60) as client:
            jobs = await asyncio.gather(*(raftq.aio.Job(client, number + 1).wait(120) for number in range(count)))
            return [job.result for job in jobs]

    mock.otherwise = respond
    assert asyncio.run(wait_for_all()) == [-number - 1 for number in range(count)]
    assert mock.connections <= _waiting.POLLERS_MAX


def test_listed_outcomes_match_those_of_single_jobs(client: raftq.Client, queue: str) -> None:
    specs: list[Any] = [{"shell": "true"}, {"shell": "exit 3"}, *[{"queue": queue, "body": "x"}] * 4]
    succeeded, failed, held, canceled, deleted, waiting = jobs = client.submit_all(specs)
    succeeded.wait(60).archive()

    with client._waiter.watch(job.id for job in jobs) as futures:
        held.hold()
        canceled.cancel()
        deleted.delete()

        for job, future in zip((succeeded, failed, held, canceled), futures):
            assert future.result(60) == job.refresh().fields
        assert isinstance(futures[4].exception(60), raftq.NotFound)
        assert not futures[5].done()

    eventually(lambda: not client._waiter._pollers, 10)
    with pytest.raises(TimeoutError, match="is waiting"):
        waiting.wait(0.01)


def test_listed_outcome_has_a_step_count_only_for_a_workflow(client: raftq.Client, queue: str) -> None:
    with client.worker(queue) as worker:
        for steps in ([], ["a"], []):
            job = client.submit(queue=queue, body="x")
            with next(worker) as task:
                for name in steps:
                    task.step(name, int)
            assert job.wait(60).fields.get("step_count") == (len(steps) or None)


def test_new_wait_is_served_while_all_connections_are_waiting(client: raftq.Client, queue: str) -> None:
    stuck = client.submit_all([{"queue": queue, "body": "x"}] * 8)

    with ThreadPoolExecutor(len(stuck)) as pool:
        waits = [pool.submit(job.wait, 120) for job in stuck]
        with client._waiter.watch([client.submit(sleep=0).id]) as (future,):
            assert future.result(60)["status"] == "success"

        for job in stuck:
            client.job(job.id).cancel()
        assert all(isinstance(wait.exception(), raftq.JobFailed) for wait in waits)


def test_wait_outlasts_the_time_limit_of_its_requests(mock: Mock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_waiting, "REQUEST_S", 0.001)
    monkeypatch.setattr(_waiting, "PAUSE_S", 0)
    client = raftq.Client(mock.address)
    client.request("GET", "/v1/stats")
    mock.answers = [refusal("no_leader"), None, refusal("no_leader")]
    mock.otherwise = lambda _: (200, {"jobs": [{"id": 7, "status": "success", "ops": [{"result": 42}]}]})
    assert raftq.Job(client, 7).wait(60).result == 42


@pytest.mark.parametrize("has_started", [False, True])
def test_wait_after_interrupted_start_of_poller_returns(mock: Mock, monkeypatch: pytest.MonkeyPatch, has_started: bool) -> None:
    fields = {"id": 7, "version": 1, "status": "success"}
    mock.otherwise = lambda _: (200, {"job": fields, "jobs": [fields], "next": None})
    client = raftq.Client(mock.address, timeout=60)
    start = threading.Thread.start

    def interrupt_once(thread: threading.Thread) -> None:
        monkeypatch.undo()
        if has_started:
            start(thread)
        raise KeyboardInterrupt

    monkeypatch.setattr(threading.Thread, "start", interrupt_once)
    with pytest.raises(KeyboardInterrupt):
        raftq.Job(client, 7).wait(60)

    with client._waiter.watch([7]) as [future]:
        assert future.result(10)["status"] == "success"


@pytest.mark.parametrize(("status", "selections"), [("success", 1), ("error", 2)])
def test_get_reads_whole_job_only_after_failure(mock: Mock, status: str, selections: int) -> None:
    selected: list[str] = []

    def respond(request: Request) -> tuple[int, Any]:
        selected.extend(parse_qs(urlsplit(request.path).query)["fields"])
        details: dict[str, Any] = {"ops": []} if selected[-1] == "*" else {"kind": "x", "outcome": {"result": 5}}
        return 200, {"jobs": [{"id": 7, "status": status, **details}], "next": None}

    mock.otherwise = respond
    pending: raftq.Pending[int] = raftq.Pending(raftq.Job(raftq.Client(mock.address), 7))
    if status == "success":
        assert pending.get(10) == 5
    else:
        with pytest.raises(raftq.JobFailed):
            pending.get(10)
    assert selected == ["id,status,kind,outcome", "*"][:selections]


def serve_continued_job(mock: Mock, status: str) -> list[int]:
    """Serves job 7, which has continued as job 8. Returns the IDs of the jobs that were read whole."""
    whole_reads: list[int] = []

    def respond(request: Request) -> tuple[int, Any]:
        url = urlsplit(request.path)
        job_id = int(url.path.split("/")[3])
        job: dict[str, Any] = {"id": 7, "status": "success", "continued_as": 8} if job_id == 7 else {"id": 8, "status": status}
        if "fields" not in parse_qs(url.query):
            whole_reads.append(job_id)
            job["ops"] = [{"result": job_id}]
        return 200, {"job": job} if url.path.endswith("/wait") else job

    mock.otherwise = respond
    return whole_reads


def test_poll_reads_whole_job_only_on_demand(mock: Mock) -> None:
    whole_reads = serve_continued_job(mock, "success")
    pending: raftq.Pending[int] = raftq.Pending(raftq.Job(raftq.Client(mock.address), 7))

    assert pending.ready()
    assert pending.state == "succeeded"
    assert whole_reads == []

    assert pending.job.fields["ops"] == [{"result": 8}]
    assert pending.job.result == 8
    assert whole_reads == [8]


def test_get_that_times_out_does_not_read_whole_job(mock: Mock) -> None:
    whole_reads = serve_continued_job(mock, "running")
    pending: raftq.Pending[int] = raftq.Pending(raftq.Job(raftq.Client(mock.address), 7))

    with pytest.raises(TimeoutError, match="job 8 is running"):
        pending.get(0)
    with pytest.raises(TimeoutError, match="job 8 is running"):
        asyncio.run(pending.aget(0))
    assert whole_reads == []

    serve_continued_job(mock, "success")
    assert pending.get(0) == 8

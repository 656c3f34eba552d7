"""Custom workers on a real cluster."""

from __future__ import annotations

import json
import logging
import threading
import time
from collections.abc import Iterator

import pytest
from conftest import LEASE_S, OUTLIVED_S, eventually, until

import raftq
from raftq._transport.clock import now


def take(client: raftq.Client, queue: str, count: int, **options: object) -> list[raftq.Task]:
    """Processes `count` jobs from `queue`."""
    done: list[raftq.Task] = []
    with client.worker(queue, **options) as worker:  # type: ignore[arg-type]
        for task in worker:
            with task:
                done.append(task)
            if len(done) == count:
                return done
    return done


@pytest.mark.parametrize("slots", [1, 8])
def test_tasks_run_in_order(client: raftq.Client, queue: str, slots: int) -> None:
    jobs = client.submit_all([{"queue": queue, "body": str(number)} for number in range(50)])
    done = take(client, queue, 50, slots=slots)
    assert [task.body for task in done] == [str(number) for number in range(50)]
    assert {task.attempt for task in done} == {1}, "whether a job came by a long poll or along with a report"
    assert {job.wait(10).status for job in jobs} == {"success"}


def test_result_and_exception_are_reported(client: raftq.Client, queue: str) -> None:
    jobs = client.submit_all([{"queue": queue, "kind": "sum", "args": args} for args in ([1, 2], None, "fail", "nan")])

    with client.worker(queue, "sum") as worker:
        for task, _ in zip(worker, jobs):
            with task:
                if task.args == "fail":
                    raise raftq.Fail("smtp", "no such host", retryable=False)
                task.result = float("nan") if task.args == "nan" else sum(task.args)
            if task.id == jobs[-1].id:
                break

    assert jobs[0].wait(10).result == 3

    with pytest.raises(raftq.JobFailed, match="Out of range float"):
        jobs.pop().wait(10)

    reasons = []
    for job in jobs[1:]:
        with pytest.raises(raftq.JobFailed) as raised:
            job.wait(10)
        reasons.append((raised.value.reason, raised.value.error.splitlines()[-1]))
    assert reasons[0] == ("TypeError", "TypeError: 'NoneType' object is not iterable")
    assert reasons[1] == ("smtp", "no such host")


def test_running_task_keeps_lease_and_sees_cancellation(client: raftq.Client, queue: str) -> None:
    job = client.submit(queue=queue, body="x")
    with client.worker(queue, lease=LEASE_S) as worker:
        task = next(worker)
        task.log("it goes on")
        task.progress({"done": 0.5})
        time.sleep(OUTLIVED_S)
        assert not task.lost
        assert job.refresh().fields["progress"] == {"done": 0.5}

        job.cancel(kill=True)
        eventually(lambda: task.canceled)
        task.release()

    assert job.refresh().status == "canceled"
    assert [line["text"] for line in job.log() if line["text"] == "it goes on"]


def test_revoked_task_is_lost(client: raftq.Client, queue: str) -> None:
    job = client.submit(queue=queue, body="x")
    with client.worker(queue, name=f"{queue}-1") as worker:
        task = next(worker)

        client.request("POST", "/v1/leases", {"items": [{"job": task.id, "lease": task.lease, "do": "bury"}]})
        task.progress("brings the next touch forward")
        eventually(lambda: task.lost)
        task.succeed()

    assert job.refresh().status == "buried"


def test_unstarted_jobs_are_released(client: raftq.Client, queue: str) -> None:
    jobs = client.submit_all([{"queue": queue, "body": "x"}] * 5)
    with client.worker(queue, slots=5) as worker, next(worker):
        pass
    assert sorted(job.refresh().status or "" for job in jobs) == ["queued"] * 4 + ["success"]


def test_checkpoint_comes_with_the_next_attempt(client: raftq.Client, queue: str) -> None:
    client.submit(queue=queue, body="x")
    with client.worker(queue) as worker:
        task = next(worker)
        task.checkpoint({"row": 17})
        time.sleep(1.2)
        task.release()

        task = next(worker)
        assert task.job["checkpoint"] == {"row": 17}
        task.succeed(jobs=[{"queue": queue, "body": "child"}])

        child = next(worker)
        assert child.body == "child"
        child.succeed()


@pytest.mark.parametrize(("name", "size"), [("progress", 4096), ("checkpoint", 349_544)])
@pytest.mark.parametrize("how", ["large", "deep"])
def test_invalid_update_is_dropped_alone(
    client: raftq.Client, queue: str, name: str, size: int, how: str, caplog: pytest.LogCaptureFixture
) -> None:
    at_limit = "ä" * (size // 2 - 1) if how == "large" else json.loads("[" * 100 + "]" * 100)
    over_limit = at_limit + "x" if how == "large" else [at_limit]

    job = client.submit(queue=queue, body="x")
    with client.worker(queue) as worker:
        task = next(worker)
        task.checkpoint({"row": 17})
        task.log("x")
        for value in (at_limit, over_limit, over_limit):
            getattr(task, name)(value)
        task.release()
        task = next(worker)
        task.succeed()

    assert task.job["checkpoint"] == (at_limit if name == "checkpoint" else {"row": 17})
    lines = [line["text"].split(":")[0] for line in job.log()]
    assert lines.count("x") == 1
    assert lines.count(f"cannot store the {name}") == 1
    assert caplog.text.count("cannot store the") == 1


def test_long_bury_reason_is_truncated(client: raftq.Client, queue: str, caplog: pytest.LogCaptureFixture) -> None:
    job = client.submit(queue=queue, body="x", on_failure="error")
    with client.worker(queue) as worker:
        next(worker).bury("x" * 5000)
    until(job, status="buried")
    assert "refuses" not in caplog.text


def test_jobs_of_a_success_are_kept_while_submissions_are_closed(client: raftq.Client, queue: str) -> None:
    parent = client.submit(queue=queue, body="x")
    with client.worker(queue) as worker:
        task = next(worker)

        client.request("PUT", "/v1/drain", {"drained": True})
        try:
            task.succeed(jobs=[{"queue": queue, "body": "child"}])
            parent.wait(10)
        finally:
            client.request("PUT", "/v1/drain", {"drained": False})

        child = next(worker)
        assert child.body == "child"
        child.succeed()


def test_threads_share_a_worker(client: raftq.Client, queue: str) -> None:
    jobs = client.submit_all([{"queue": queue, "body": "x"}] * 8)
    together = threading.Barrier(4)
    with client.worker(queue, slots=4) as worker:

        def handle(task: raftq.Task) -> int:
            together.wait(10)
            if task.id == jobs[-1].id:
                worker.stop()
            return task.id

        worker.run(handle)
    assert [job.wait(10).result for job in jobs] == [job.id for job in jobs]


def test_run_with_middleware_wraps_handler_and_snoozes(client: raftq.Client, queue: str) -> None:
    job = client.submit(queue=queue, body="x")
    observations: list[int] = []
    with client.worker(queue) as worker:

        @worker.around
        def snooze_once(task: raftq.Task) -> Iterator[None]:
            observations.append(task.id)
            if len(observations) == 1:
                raise raftq.Snooze(0.01)
            yield
            worker.stop()

        worker.run(lambda task: task.body)
    assert job.wait(60).result == "x"
    assert observations == [job.id] * 2


def test_worker_is_in_the_registry(client: raftq.Client, queue: str) -> None:
    def names() -> list[str]:
        return [entry["id"] for entry in client.request("GET", "/v1/workers")["workers"]]

    with client.worker(queue, name=queue):
        deadline = time.monotonic() + 10
        while queue not in names():
            assert time.monotonic() < deadline
            time.sleep(0.02)
    assert queue not in names()


def test_rejected_claim_raises(client: raftq.Client) -> None:
    with pytest.raises(raftq.Invalid), client.worker("no queue") as worker:
        next(worker)


def test_log_after_slow_claim_counts_only_the_run(
    client: raftq.Client, queue: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    claim_s = 5
    accept = raftq.Worker._accept
    monkeypatch.setattr(
        raftq.Worker, "_accept", lambda worker, grants, sent, **options: accept(worker, grants, sent - claim_s, **options)
    )
    caplog.set_level(logging.INFO, "raftq")
    client.submit(queue=queue, body="x")

    started = now()
    (task,) = take(client, queue, 1)

    (line,) = (message for message in caplog.messages if message.startswith(f"job {task.id} ") and " after " in message)
    assert float(line.split()[-2]) <= now() - started
    assert task.began <= now() - claim_s, "the lease still counts from the claim"

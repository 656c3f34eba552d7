"""Offers, stop causes, time limits and grace periods, where the conformance suite can't observe them."""

from __future__ import annotations

import json
import math
import pathlib
import signal
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest.mock import Mock

import pytest
from conftest import Run, eventually, until

import raftq
from raftq.worker.stop_state import StopCause

FUNCTIONS = """
import ctypes, pathlib, signal, threading, time
import raftq

client = raftq.Client()

@client.task(kind="save", timeout_s=600)
def save():
    task = raftq.current_task()
    while not task.stop_cause:
        task.progress("watching")
        time.sleep(0.05)
    task.checkpoint(task.stop_cause)

@client.task(kind="swallow")
def swallow():
    try:
        raftq.current_task().progress("began")
        time.sleep(600)
    except SystemExit:
        return "partial"

@client.task(kind="swallow-in-step")
def swallow_in_step():
    return raftq.current_task().step("send", swallow)

@client.task(kind="swallow-and-continue")
def swallow_and_continue():
    swallow()
    raftq.current_task().continue_as({"kind": "next"})

@client.task(kind="misses-sigterm")
def misses_sigterm():
    # Like a signal that arrives just before the sleep, this one is noted but interrupts no system call.
    threading.Timer(0.2, lambda: signal.pthread_kill(threading.get_ident(), signal.SIGTERM)).start()
    swallow()

@client.task(kind="misses-interrupt")
def misses_interrupt(is_first_signal):
    def drop_next():
        signal.signal(signal.SIGTERM, lambda *_: signal.signal(signal.SIGTERM, handle))

    handle = signal.signal(signal.SIGTERM, lambda *args: (drop_next(), handle(*args)))
    if is_first_signal:
        drop_next()
    swallow()

@client.task(kind="finalizes")
def finalizes():
    class Connection:
        def __del__(self):
            task = raftq.current_task()
            task.progress("began")
            while task.stop.cause is None:
                time.sleep(0.01)
            time.sleep(0.2)

    Connection()
    swallow()

@client.task(kind="broken")
def broken():
    raise ValueError

@client.functions.on_failed
def slow_hook(failure):
    if failure.task.kind == "broken":
        failure.task.progress("in hook")
        while failure.task.stop.cause != "shutdown":
            time.sleep(0.01)
        time.sleep(1)
        pathlib.Path("notified").touch()

@client.task(kind="hang")
def hang():
    time.sleep(600)

@client.task(kind="native")
def native():
    try:
        raftq.current_task().progress("began")
        ctypes.PyDLL(None).system(b"sleep 2")  # Holds the GIL for longer than a function has to acknowledge an interrupt.
        time.sleep(600)
    finally:
        pathlib.Path("cleaned").touch()
"""

MODES = pytest.mark.parametrize("mode", [(), ("--threads",), ("--threads", "--slots", "2")], ids=["process", "main", "thread"])


@pytest.fixture
def start_worker(run: Run, tmp_path: pathlib.Path, queue: str) -> Run:
    (tmp_path / "stoppable.py").write_text(FUNCTIONS)
    return lambda *options: run("-m", "raftq", "worker", "stoppable", "-q", queue, "--slots", "1", "--grace", "0", *options)


def reported(cause: StopCause | None, handle: Callable[[raftq.Task], object]) -> str:
    """Runs a handler in a task that must stop, and summarizes the lease call."""
    holder = Mock()
    grant = {
        "job": {"id": 1},
        "op": {"kind": "body", "attempts": 1},
        "lease": 1,
        "lease_ms": 1000,
    }
    with raftq.Task(grant, math.inf, holder) as task:
        if cause == "lost":
            task.gone = True
        elif cause is not None:
            task.stop.request(cause)
        handle(task)
    call = json.loads(holder.end.call_args.args[1])
    return str(call.get("cause") or call.get("fail_reason") or call["outcome"])


@pytest.mark.parametrize(
    ("cause", "expected"),
    [
        (None, ["success", "success", "success", "ZeroDivisionError", "ZeroDivisionError", "snoozed", "interrupted"]),
        ("timeout", ["time", "time", "success", "time", "time", "time", "time"]),
        ("shutdown", ["interrupted", "interrupted", "success", "ZeroDivisionError", "interrupted", "snoozed", "interrupted"]),
        ("lost", ["success", "interrupted", "interrupted", "ZeroDivisionError", "interrupted", "snoozed", "interrupted"]),
    ],
)
def test_outcome_depends_on_whether_handler_saw_stop_cause(cause: StopCause | None, expected: list[str]) -> None:
    handlers: list[Callable[[Any], object]] = [
        lambda _: None,
        lambda task: task.stop_cause,
        lambda task: (task.stop_cause, task.succeed()),
        lambda _: 1 / 0,
        lambda task: (task.stop_cause, 1 / 0),
        lambda task: task.release(0),
        lambda task: task.release(),
    ]

    assert [reported(cause, handle) for handle in handlers] == expected


def test_spec_has_time_limit_only_if_call_of_plain_kind_sets_it() -> None:
    mail = raftq.Client("127.0.0.1:1").task("mail", kind="mail", timeout_s=5)(lambda: None)
    assert mail.spec() == {"kind": "mail", "args": None}
    assert mail.using(timeout_s=9).using(grace_s=2).spec() == {"kind": "mail", "args": None, "timeout_s": 9, "grace_s": 2}


@MODES
def test_function_that_checks_stop_cause_saves_state_on_shutdown(
    start_worker: Run, client: raftq.Client, queue: str, mode: tuple[str, ...]
) -> None:
    job = client.submit(queue=queue, kind="save")
    worker = start_worker(*mode)
    until(job, progress="watching")

    worker.send_signal(signal.SIGTERM)

    assert worker.wait(30) == 0
    assert job.refresh().status == "queued"
    assert job.fields["checkpoint"] == "shutdown"
    assert job.fields["lost"] == 0


@MODES
def test_time_limit_of_job_stops_function(start_worker: Run, client: raftq.Client, queue: str, mode: tuple[str, ...]) -> None:
    job = client.submit(queue=queue, kind="save", timeout_s=0.5)
    start_worker(*mode)
    with pytest.raises(raftq.JobFailed) as raised:
        job.wait(60)
    assert raised.value.reason == "time"
    assert job.fields["lost"] == 0


def test_error_line_of_interrupted_function_names_time_limit(start_worker: Run, client: raftq.Client, queue: str) -> None:
    job = client.submit(queue=queue, kind="hang", timeout_s=0.5)
    start_worker()
    with pytest.raises(raftq.JobFailed):
        job.wait(60)
    assert job.refresh().fields["error_line"] == "the job took longer than its timeout_s of 0.5 s"


def test_own_grace_period_protects_native_code(
    start_worker: Run, client: raftq.Client, queue: str, tmp_path: pathlib.Path
) -> None:
    job = client.submit(queue=queue, kind="native", grace_s=600)
    start_worker()
    until(job, progress="began")
    until(job.cancel(kill=True), status="canceled")
    assert (tmp_path / "cleaned").exists()


def test_prefetched_task_that_is_canceled_never_reaches_loop(client: raftq.Client, queue: str) -> None:
    first, canceled, last = client.submit_all([{"queue": queue, "body": "x"}] * 3)

    with client.worker(queue, slots=3) as worker:
        with next(worker) as task:
            assert task.id == first.id
            canceled.cancel(kill=True)
            eventually(lambda: any(held.is_canceled for held in worker.held))
        with next(worker) as task:
            assert task.id == last.id

    assert canceled.refresh().status == "canceled"


def test_stop_returns_prefetched_at_most_once_jobs_unused(client: raftq.Client, queue: str) -> None:
    jobs = client.submit_all([{"queue": queue, "body": "x", "rerun_on_loss": False}] * 3)
    with client.worker(queue, slots=3) as worker, next(worker):
        pass
    assert [(job.refresh().status, job.fields["attempts"]) for job in jobs] == [("success", 1), ("queued", 0), ("queued", 0)]


@pytest.fixture
def _long_offers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes an offer outlast the waits of a test, so that only a withdrawal can end it."""
    monkeypatch.setattr("raftq.worker.WAIT_MS", 60_000)


@pytest.mark.usefixtures("_long_offers")
def test_resources_of_revoked_task_are_offered_again(client: raftq.Client, queue: str) -> None:
    _, second = client.submit_all([{"queue": queue, "body": "x", "resources": {"license": 1}}] * 2)

    with client.worker(queue, slots=2, resources={"license": 1}) as worker:
        # The worker sends no outcome for a revoked task, so the leader doesn't end the offer by itself.
        with next(worker) as task:
            client.request("POST", "/v1/leases", {"items": [{"job": task.id, "lease": task.lease, "do": "bury"}]})
            task.progress("brings the next touch forward")
            eventually(lambda: task.lost)

        until(second, 30, status="running")
        next(worker).succeed()


@pytest.mark.usefixtures("_long_offers")
def test_claim_for_lent_slot_withdraws_offer_of_same_resources(client: raftq.Client, queue: str) -> None:
    job = client.submit(queue=f"{queue}-other", body="x")
    with client.worker(queue, resources={"license": 1}) as worker:
        eventually(lambda: getattr(worker._offers._open, "waits", False))
        with ThreadPoolExecutor() as pool:
            assert pool.submit(worker.claim_by_id, client.session(), job.id).result(30)
        next(worker).succeed()
    assert job.refresh().status == "success"


@pytest.mark.parametrize(("lease_s", "interval_s"), [(30, 10), (3600, 20)])
def test_renewal_is_due_after_a_third_of_the_lease_or_20_seconds(lease_s: int, interval_s: int) -> None:
    grant = {"job": {"id": 1}, "op": {}, "lease": 1, "lease_ms": lease_s * 1000}

    task = raftq.Task(grant, sent=0, holder=Mock())

    assert task.touch_at == interval_s
    assert task.ends == lease_s


@pytest.mark.parametrize("mode", [(), ("--threads",)], ids=["process", "main"])
@pytest.mark.parametrize("kind", ["swallow", "swallow-in-step", "swallow-and-continue"])
def test_return_after_interrupt_of_shutdown_requeues_job(
    client: raftq.Client, queue: str, start_worker: Run, mode: tuple[str, ...], kind: str
) -> None:
    job = client.submit(queue=queue, kind=kind, grace_s=30)
    worker = start_worker(*mode)
    until(job, progress="began")

    worker.terminate()

    worker.wait(60)
    assert job.refresh().status == "queued"
    assert "partial" not in str(client.request("GET", f"/v1/jobs/{job.id}/steps"))


@pytest.mark.parametrize(
    ("kind", "mode"),
    [("misses-sigterm", "main"), ("misses-interrupt", "main"), ("misses-interrupt", "process"), ("finalizes", "main")],
)
def test_signal_that_fails_to_interrupt_function_is_repeated(
    client: raftq.Client, queue: str, start_worker: Run, kind: str, mode: str
) -> None:
    job = client.submit(queue=queue, kind=kind, args=mode == "process", grace_s=600)
    worker = start_worker(*(["--threads"] if mode == "main" else []))

    if kind != "misses-sigterm":
        until(job, progress="began")
        worker.terminate()

    assert worker.wait(60) == 0
    assert job.refresh().status == "queued"


@MODES
def test_shutdown_waits_for_running_failure_hook(
    client: raftq.Client, queue: str, start_worker: Run, tmp_path: pathlib.Path, mode: tuple[str, ...]
) -> None:
    job = client.submit(queue=queue, kind="broken")
    worker = start_worker(*mode)
    until(job, progress="in hook")

    worker.terminate()
    worker.wait(60)

    assert (tmp_path / "notified").exists()
    assert job.refresh().fields["fail_reason"] == "ValueError"

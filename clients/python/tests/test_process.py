"""Worker processes: running functions, SIGTERM and reloading."""

from __future__ import annotations

import os
import pathlib
import signal
import sys
import time
from typing import Any
from unittest.mock import Mock

import pytest
from conftest import Run, eventually, until
from local_cluster import Cluster

import raftq
from raftq.functions.prefork.execution import Execution

TASKS = """
import os, time
import raftq

client = raftq.Client()

@client.task(queue="{queue}", retries=1)
def add(a, b=1):
    return a + b

@client.task("crash", queue="{queue}")
def divide(a, b):
    return a / b

@client.task(queue="{queue}", lease_ms=60_000)
def slow():
    raftq.current_task().progress("began")
    while not os.path.exists("gate"): time.sleep(0.01)
    time.sleep(0.5)  # Without a grace period, the worker would kill the function during this sleep.
    return "slept"

def undecorated():
    raise SystemExit("this must not run")
"""

LOOP = """
import os, time
import raftq

with raftq.Client().worker("{queue}", grace={grace}, slots=2) as worker:
    for task in worker:
        with task:
            try:
                print("began", flush=True)
                while not os.path.exists("gate"): time.sleep(0.01)
                time.sleep(0.5)
                task.result = "slept"
            finally:
                print("ended", flush=True)
print("left in order")
"""


@pytest.fixture
def grace() -> float:
    return 1


@pytest.fixture(params=[(), ("--threads",)], ids=["processes", "threads"])
def tasks(
    run: Run,
    tmp_path: pathlib.Path,
    queue: str,
    grace: float,
    cluster: Cluster,
    monkeypatch: pytest.MonkeyPatch,
    request: pytest.FixtureRequest,
) -> Any:
    """A module of functions, with a running worker."""
    (tmp_path / "tasks.py").write_text(TASKS.format(queue=queue))
    monkeypatch.setenv("RAFTQ_SERVER", cluster.servers)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delitem(sys.modules, "tasks", raising=False)
    worker = run("-m", "raftq", "worker", "tasks", "--slots", "4", "--grace", str(grace), *request.param)
    import tasks  # type: ignore[import-not-found]  # noqa: PLC0415

    tasks.worker = worker
    return tasks


def test_functions_run_by_name(tasks: Any, client: raftq.Client, queue: str) -> None:
    assert tasks.add.delay(1, b=2).get(60) == 3
    assert tasks.add.using(priority="high").delay(1).get(60) == 2
    assert tasks.add(1, 2) == 3

    with pytest.raises(raftq.JobFailed, match="ZeroDivisionError: division by zero"):
        tasks.divide.delay(1, 0).get(60)

    calls = [{"function": name, "args": ["true"]} for name in ("tasks:undecorated", "os:system", "tasks:client.close")]
    for job in client.submit_all([{"queue": queue, "kind": "python", "args": call} for call in calls]):
        with pytest.raises(raftq.JobFailed, match="has no function") as raised:
            job.wait(60)
        assert raised.value.reason == "not_found"

    with pytest.raises(TypeError, match="JSON"):
        tasks.add.delay(object())


@pytest.mark.parametrize("grace", [600])
def test_sigterm_lets_functions_finish(tasks: Any, tmp_path: pathlib.Path) -> None:
    short = tasks.slow.delay()
    until(short.job, progress="began")
    tasks.worker.send_signal(signal.SIGTERM)
    (tmp_path / "gate").touch()
    assert tasks.worker.wait(10) == 0
    assert short.get(5) == "slept"


def terminate_through_another_thread(pid: int) -> None:
    """Linux delivers a signal for a thread's ID to that thread. The oldest thread after the main one lasts until the stop."""
    threads = pathlib.Path(f"/proc/{pid}/task")
    eventually(lambda: "sleeping" in (threads / f"{pid}/status").read_text())
    os.kill(next(int(thread.name) for thread in threads.iterdir() if int(thread.name) != pid), signal.SIGTERM)


def test_sigterm_in_another_thread_stops_an_idle_worker(tasks: Any) -> None:
    assert tasks.add.delay(1).get(60) == 2
    terminate_through_another_thread(tasks.worker.pid)
    assert tasks.worker.wait(30) == 0


def test_sigterm_in_another_thread_ends_an_idle_loop(run: Run, client: raftq.Client, tmp_path: pathlib.Path, queue: str) -> None:
    (tmp_path / "gate").touch()
    # The timer of the stall warning would wake the main thread once.
    worker = run("-c", "import raftq.worker; raftq.worker.STALL_WARNING_S = 0" + LOOP.format(queue=queue, grace=60))
    client.submit(queue=queue, body="x").wait(60)
    terminate_through_another_thread(worker.pid)
    assert worker.wait(30) == 0


def test_sigterm_requeues_unfinished_functions(tasks: Any) -> None:
    long = tasks.slow.delay()
    until(long.job, progress="began")
    tasks.worker.send_signal(signal.SIGTERM)
    assert tasks.worker.wait(10) == 0
    until(long.job, status="queued")
    assert long.job.fields["lost"] == 0


@pytest.mark.parametrize(("grace", "status"), [(600, "success"), (0.3, "queued")])
def test_sigterm_ends_a_loop(
    run: Run, tmp_path: pathlib.Path, client: raftq.Client, queue: str, grace: float, status: str
) -> None:
    first, waiting = client.submit_all([{"queue": queue, "body": "x"}] * 2)
    process = run("-c", LOOP.format(queue=queue, grace=grace))
    assert process.stdout is not None
    assert process.stdout.readline() == "began\n"

    process.send_signal(signal.SIGTERM)
    until(waiting, seconds=30, status="queued")  # This proves that the worker received the signal.
    if status == "success":
        (tmp_path / "gate").touch()
    output, errors = process.communicate(timeout=10)

    assert process.returncode == 0
    assert errors == ""
    assert output == ("ended\nleft in order\n" if status == "success" else "ended\n")
    assert first.refresh().status == status
    assert waiting.refresh().status == "queued"
    assert first.fields["lost"] == waiting.fields["lost"] == 0


def test_reload_after_code_change_restarts_worker(
    run: Run, tmp_path: pathlib.Path, queue: str, cluster: Cluster, client: raftq.Client
) -> None:
    module = "import raftq\nclient = raftq.Client()\n@client.task(queue={!r})\ndef version(): return {}\n"
    call = {"function": "changing:version"}

    def result() -> object:
        return client.submit(queue=queue, kind="python", args=call).wait(60).result

    file = tmp_path / "changing.py"
    file.write_text(module.format(queue, 1))
    worker = run("-m", "raftq", "worker", "changing", "--reload", "--slots", "1")
    assert result() == 1

    file.write_text("this is no Python")
    time.sleep(1)
    file.write_text(module.format(queue, "'the second'"))
    deadline = time.monotonic() + 60
    while result() != "the second":
        assert time.monotonic() < deadline

    worker.terminate()
    assert worker.wait(20) == 0


SLOW = """
import pathlib, signal, sys, time

def end(*_):
    time.sleep(1)
    pathlib.Path("ended").touch()
    sys.exit()

signal.signal(signal.SIGTERM, end)
print("began", flush=True)
# Python handles a signal that arrives just before a sleep only after that sleep.
for _ in range(600):
    time.sleep(0.1)
"""
SIGNAL_DURING_START = """
import signal, subprocess, sys
from raftq.functions.prefork import autoreload

def start(command, popen=subprocess.Popen):
    worker = popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    worker.stdout.readline()
    signal.raise_signal(signal.SIGTERM)
    return worker

subprocess.Popen = start
sys.exit(autoreload.run([sys.executable, "slow.py"]))
"""


def test_reloader_stops_a_worker_that_it_is_still_starting(run: Run, tmp_path: pathlib.Path) -> None:
    (tmp_path / "slow.py").write_text(SLOW)
    assert run("-c", SIGNAL_DURING_START).wait(20) == 0
    assert (tmp_path / "ended").exists()


@pytest.mark.parametrize(("number", "code"), [(signal.SIGTERM, 0), (signal.SIGINT, 130)])
def test_reloader_ends_after_its_worker(run: Run, tmp_path: pathlib.Path, number: int, code: int) -> None:
    (tmp_path / "slow.py").write_text(SLOW)
    process = run(
        "-c", "import sys; from raftq.functions.prefork import autoreload as r; sys.exit(r.run([sys.executable, 'slow.py']))"
    )
    assert process.stdout is not None
    assert process.stdout.readline() == "began\n"

    process.send_signal(number)

    assert process.wait(20) == code
    assert (tmp_path / "ended").exists()


@pytest.mark.parametrize("options", [(), ("--threads",)])
def test_missing_module_is_named(run: Run, options: tuple[str, ...]) -> None:
    _, errors = run("-m", "raftq", "worker", "shop.tasks", *options).communicate(timeout=60)
    assert "cannot find the module shop in" in errors
    assert "Traceback" not in errors


@pytest.mark.parametrize("words", [[7], [[]], [["done"]], [["news"]], [["news", 1, {}, {}, {}]]])
def test_corrupt_channel_fails_only_its_function(words: list[Any]) -> None:
    task = raftq.Task({"job": {"id": 1}, "op": {"kind": "body", "attempts": 1}, "lease": 1, "lease_ms": 1000}, 0, Mock())
    run = Execution(task, 1.0, Mock(arrived=lambda: words), Mock(), Mock(), Mock())
    run.read_messages()
    assert run.is_over is True
    assert run.has_exited is True
    assert run.is_reusable is False

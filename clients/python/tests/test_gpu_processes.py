"""When a worker reuses or replaces the process of a GPU function. tests/system/gpu has the equivalents for a real card."""

from __future__ import annotations

import pathlib
from typing import Any

import pytest
from conftest import Run, eventually

import raftq

# A file with a process ID stands for memory that the process holds until it exits.
MODULE = """
import ctypes, os, pathlib, threading, time
import raftq

client = raftq.Client()

class Driver:
    error = 0
    is_busy = False

    def __getattr__(self, name):
        return lambda *arguments: 0

    def cuDeviceGetCount(self, count):
        count[0] = 1
        return 0

    def cuDevicePrimaryCtxGetState(self, device, flags, is_active):
        is_active[0] = 1
        return 0

    def cuCtxSynchronize(self):
        if self.is_busy:
            threading.Event().wait()
        return self.error

driver, load_library = Driver(), ctypes.CDLL
ctypes.CDLL = lambda name, **options: driver if name == "libcuda.so.1" else load_library(name, **options)

def is_alive(pid):
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True

def wait_for(name):
    while not os.path.exists(name):
        time.sleep(0.01)

@client.lifespan
def hold_exit():
    yield
    if os.path.exists(f"slow_exit.{os.getpid()}"):
        threading.Event().wait()

@client.task("use", queue=QUEUE)
def use(action="", until="."):
    holders = [int(path.suffix[1:]) for path in pathlib.Path().glob("memory.*")]
    others = sorted(pid for pid in holders if pid != os.getpid() and is_alive(pid))
    pathlib.Path(f"memory.{os.getpid()}").touch()
    wait_for(until)

    if action == "fail":
        raise RuntimeError(os.getpid())
    if action == "break":
        driver.error = 700
    if action == "leave_kernel":
        driver.is_busy = True
    if action == "exit_slowly":
        pathlib.Path(f"slow_exit.{os.getpid()}").touch()
    return {"pid": os.getpid(), "others": others}
"""


class GpuWorker:
    def __init__(self, client: raftq.Client, run: Run, directory: pathlib.Path, queue: str) -> None:
        self._run = run
        self._directory = directory
        self._use: Any = client.task("use", queue=queue)(lambda action="", until=".": None)
        (directory / "gpu_tasks.py").write_text(f"QUEUE = {queue!r}\n{MODULE}")

    def start(self, *options: str) -> None:
        self._run("-m", "raftq", "worker", "gpu_tasks", *options)

    def call(self, gpus: float, action: str = "") -> Any:
        return self._use.using(gpus=gpus).delay(action).get(60)

    def call_concurrently(self, *amounts: float) -> list[int]:
        """Returns the ID of each job's process."""
        calls = [self._use.using(gpus=gpus).delay(until="release") for gpus in amounts]
        eventually(lambda: len(list(self._directory.glob("memory.*"))) == len(amounts), 60)
        (self._directory / "release").touch()
        return [call.get(60)["pid"] for call in calls]


@pytest.fixture
def worker(client: raftq.Client, run: Run, tmp_path: pathlib.Path, queue: str, monkeypatch: pytest.MonkeyPatch) -> GpuWorker:
    # A machine's real driver would reject the device IDs.
    (tmp_path / "nvidia-smi").write_text("#!/bin/sh\n")
    (tmp_path / "nvidia-smi").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    return GpuWorker(client, run, tmp_path, queue)


def test_whole_gpu_after_fractions_has_no_other_process(worker: GpuWorker) -> None:
    worker.start("--gpus", "0", "--slots", "3")
    fractions = worker.call_concurrently(0.5, 0.5)

    whole = worker.call(1)

    assert whole["others"] == []
    assert whole["pid"] not in fractions


def test_fraction_after_whole_gpu_gets_a_new_process(worker: GpuWorker) -> None:
    worker.start("--gpus", "0", "--slots", "2")
    whole = worker.call(1)

    fraction = worker.call(0.25)

    assert fraction["others"] == []
    assert fraction["pid"] != whole["pid"]


def test_shares_that_fit_together_keep_their_processes(worker: GpuWorker) -> None:
    worker.start("--gpus", "0", "--slots", "3")
    amounts = (0.5, 0.25, 0)
    pids = worker.call_concurrently(*amounts)

    assert [worker.call(gpus)["pid"] for gpus in amounts] == pids


def test_larger_share_displaces_only_what_does_not_fit(worker: GpuWorker) -> None:
    worker.start("--gpus", "0", "--slots", "4")
    worker.call_concurrently(0.3, 0.3, 0.3)

    assert len(worker.call(0.6)["others"]) == 1


def test_new_share_keeps_the_process_of_another_device(worker: GpuWorker) -> None:
    worker.start("--gpus", "0,1", "--slots", "2")
    worker.call_concurrently(1, 1)

    assert len(worker.call(0.5)["others"]) == 1


def test_job_after_recycling_waits_for_the_old_process_to_exit(worker: GpuWorker) -> None:
    worker.start("--gpus", "0", "--slots", "2", "--jobs-per-process", "1")
    worker.call(1, "exit_slowly")

    assert worker.call(1)["others"] == []


@pytest.mark.parametrize(("gpus", "is_reused"), [(1, False), (0, True)], ids=["gpu", "cpu"])
def test_failure_replaces_only_a_process_with_gpus(worker: GpuWorker, gpus: int, is_reused: bool) -> None:
    worker.start("--gpus", "0", "--slots", "1")
    with pytest.raises(raftq.JobFailed) as raised:
        worker.call(gpus, "fail")

    pid = worker.call(gpus)["pid"]

    assert raised.value.reason == "RuntimeError"
    assert (f"RuntimeError: {pid}" in raised.value.error) == is_reused


@pytest.mark.parametrize(("action", "is_reused"), [("break", False), ("leave_kernel", False), ("nothing", True)])
def test_success_keeps_only_a_process_whose_context_works(worker: GpuWorker, action: str, is_reused: bool) -> None:
    worker.start("--gpus", "0", "--slots", "1")
    first = worker.call(1, action)

    assert (worker.call(1)["pid"] == first["pid"]) == is_reused

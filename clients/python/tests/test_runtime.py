"""The environment of a running function: its event loop, context, logging, subprocesses and lent slot."""

from __future__ import annotations

import importlib
import os
import pathlib
import re
import subprocess
from typing import Any

import pytest
from conftest import Run, eventually, until
from local_cluster import Cluster

import raftq

MODES = pytest.mark.parametrize("mode", [(), ("--threads",)], ids=["processes", "threads"])

TASKS = """
import asyncio, concurrent.futures, contextvars, logging, multiprocessing, os, pathlib, signal, subprocess, time
import raftq

client = raftq.Client()
task = client.task(queue=QUEUE)
tenant = contextvars.ContextVar("tenant", default=None)
state = {}

@task
async def shared_connection():
    if "stream" not in state:
        import socket
        ours, state["peer"] = socket.socketpair()
        state["stream"] = await asyncio.open_connection(sock=ours)
    asyncio.get_running_loop().call_soon(state["peer"].send, b"!")
    return (await state["stream"][0].read(1)).decode()

@task
def own_loop():
    return asyncio.run(asyncio.sleep(0, "own"))

@task
async def leave_task():
    before = state.get("task")
    state["task"] = asyncio.ensure_future(asyncio.sleep(600))
    return before is None or not before.done()

@task
async def slow_async():
    raftq.current_task().progress("began")
    try:
        while not os.path.exists("gate"): await asyncio.sleep(0.01)
    finally:
        await asyncio.sleep(0)
        pathlib.Path("cleaned").touch()
    return "done"

@task
async def blocking_parent(depth):
    return blocking_parent.delay(depth - 1).get() + 1 if depth else 0

@task
def pollute():
    seen = [tenant.get(), os.getcwd()]
    tenant.set("ann")
    os.chdir("/")
    return seen

@task
def part(n):
    return n

@task
def order(n, how):
    if how == "direct":
        return part.delay(n).get()
    first = part.using(groups=[f"{QUEUE}-{n}"]).delay(n)
    return part.using(depends=[[first.id, ["success"]] if how == "id" else [f"group:{QUEUE}-{n}", []]]).delay(n).get()

@task
def wait_for(job):
    return client.job(job).wait().result

@task
def use_pool(fail=False):
    pool = state.setdefault("pool", concurrent.futures.ProcessPoolExecutor(1))
    pids = [os.getpid(), pool.submit(os.getpid).result()]
    if fail: raise ValueError
    return pids

@task
def use_helper():
    if "helper" not in state:
        state["helper"] = subprocess.Popen(["sleep", "600"])
    return [os.getpid(), state["helper"].pid, state["helper"].poll()]

@task
def abandon_process():
    process = multiprocessing.Process(target=time.sleep, args=(600,))
    process.start()
    return [os.getpid(), process.pid]

@task
def abandon_stubborn_process():
    process = subprocess.Popen("trap '' TERM; echo; exec sleep 600", shell=True, stdout=subprocess.PIPE)
    process.stdout.readline()
    return process.pid

@task
def crash():
    os._exit(3)

@task
def nap(seconds):
    time.sleep(seconds)
    return os.getpid()

@task
def write_log():
    logging.getLogger("app").info("from the function")
"""

MIDDLEWARE = """
@client.around
async def outer(task):
    token = tenant.set("from async middleware")
    owner = asyncio.current_task()
    yield
    assert asyncio.current_task() is owner
    tenant.reset(token)
    task.result = [task.result, "outer"]

@client.around
def inner(task):
    assert asyncio._get_running_loop() is None
    yield
    task.result = [task.result, "inner"]

@task
def sync_tenant():
    return asyncio.run(asyncio.sleep(0, tenant.get()))

@task
async def async_tenant():
    return tenant.get()
"""

NIGHTLY = """
import sys

@task
def bad_part():
    raise ValueError

@task
def nightly(how):
    if how == "subprocess":
        subprocess.run([sys.executable, "-c", f"import {__name__} as tasks; tasks.bad_part.delay()"], check=True)
    else:
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            pool.submit(bad_part.delay).result()

@task
def exported():
    return subprocess.check_output("echo $RAFTQ_JOB_ID $RAFTQ_SCHEDULED_AT", shell=True, text=True).split()
"""

LOGGER_CONFIG = """
import logging.config
logging.config.dictConfig({
    "version": 1, "disable_existing_loggers": False,
    "handlers": {"console": {"class": "logging.StreamHandler"}},
    "loggers": {"app": {"handlers": ["console"], "level": "INFO"}},
})
"""

# Mimics macOS before Python 3.13, on a machine that has been suspended for an hour. Every Python process imports this module.
MACOS = """
import os, time
del os.waitid, time.CLOCK_BOOTTIME
monotonic = time.monotonic
exists = os.path.exists
time.monotonic = lambda: monotonic() - 3600
os.path.exists = lambda path: not str(path).startswith("/proc/") and exists(path)
"""

WINDOWS = """
import os, select, signal, time
import asyncio, random, subprocess, threading, uuid, concurrent.futures.thread, logging  # These need the real platform.
del os.register_at_fork, os.fork, os.waitid, select.poll, signal.pthread_sigmask, signal.pthread_kill, signal.SIGKILL
del time.clock_gettime, time.CLOCK_BOOTTIME, time.CLOCK_MONOTONIC
import raftq, raftq.aio
print(raftq.Client().submit(sleep=0).wait(60).status, asyncio.run(raftq.aio.Client().submit(sleep=0)).existed)
"""


class App:
    """Writes a module of functions, and starts a worker for the module."""

    def __init__(self, run: Run, directory: pathlib.Path, queue: str) -> None:
        self._run = run
        self._directory = directory
        self._queue = queue
        self._name = f"runtime_{abs(hash(queue))}"
        self.worker: subprocess.Popen[str]

    def load(self, extra: str = "") -> Any:
        (self._directory / f"{self._name}.py").write_text(f"QUEUE = {self._queue!r}\n{TASKS}{extra}")
        return importlib.import_module(self._name)

    def start(self, *options: str, setup: str = "", path: str = "") -> None:
        """`setup` runs during the import in the worker, but not in the test process."""
        (self._directory / "setup_app.py").write_text(setup)
        self.worker = self._run("-m", "raftq", "worker", "setup_app", self._name, "--slots", "1", *options, path=path)

    def stop(self) -> str:
        """Stops the worker and returns its log."""
        self.worker.terminate()
        return self.worker.communicate(timeout=60)[1]


@pytest.fixture
def app(run: Run, tmp_path: pathlib.Path, queue: str, cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> App:
    monkeypatch.setenv("RAFTQ_SERVER", cluster.servers)
    monkeypatch.syspath_prepend(tmp_path)
    return App(run, tmp_path, queue)


def is_alive(process: int) -> bool:
    state = subprocess.run(["ps", "-o", "stat=", "-p", str(process)], capture_output=True, text=True, check=False).stdout
    return state.strip()[:1] not in ("", "Z")


@pytest.mark.parametrize("mode", [(), ("--threads", "--slots", "3")], ids=["processes", "threads"])
def test_async_jobs_share_connections_and_tasks(app: App, mode: tuple[str, ...]) -> None:
    tasks = app.load()
    app.start(*mode)
    for _ in range(3):
        assert tasks.shared_connection.delay().get(60) == "!"
        assert tasks.own_loop.delay().get(60) == "own"
        assert tasks.leave_task.delay().get(60)


def test_finished_async_job_leaves_concurrent_job_running(app: App, tmp_path: pathlib.Path) -> None:
    tasks = app.load()
    app.start("--threads", "--slots", "2")
    slow = tasks.slow_async.delay()
    until(slow.job, progress="began")
    tasks.leave_task.delay().get(60)
    (tmp_path / "gate").touch()
    assert slow.get(60) == "done"


def test_cancel_of_async_job_runs_its_cleanup(app: App, tmp_path: pathlib.Path) -> None:
    tasks = app.load()
    app.start()
    job = tasks.slow_async.delay().job
    until(job, progress="began")
    until(job.cancel(kill=True), status="canceled")
    assert (tmp_path / "cleaned").exists()


@MODES
def test_blocking_wait_in_async_job_does_not_deadlock(app: App, mode: tuple[str, ...]) -> None:
    tasks = app.load()
    app.start(*mode)
    assert tasks.blocking_parent.delay(2).get(60) == 2


@MODES
def test_async_middleware_wraps_both_kinds_of_function(app: App, mode: tuple[str, ...]) -> None:
    tasks = app.load(MIDDLEWARE)
    app.start(*mode)
    for function in (tasks.sync_tenant, tasks.async_tenant):
        assert function.delay().get(60) == [["from async middleware", "inner"], "outer"]


@MODES
def test_context_and_directory_changes_do_not_reach_next_job(app: App, tmp_path: pathlib.Path, mode: tuple[str, ...]) -> None:
    tasks = app.load()
    app.start(*mode)
    tasks.pollute.delay().get(60)
    tenant, directory = tasks.pollute.delay().get(60)
    assert tenant is None
    assert mode or os.path.samefile(directory, tmp_path), "only threads share a working directory"


def run_nightly(tasks: Any, name: str, how: str) -> None:
    tasks.client.set_schedule(name, tasks.nightly.spec(how), cron="@yearly")
    assert tasks.client.run_schedule(name).wait(60).status == "success"


@pytest.mark.parametrize("how", ["pool", "subprocess"])
def test_failed_job_from_a_thread_or_subprocess_fails_the_run(app: App, queue: str, how: str) -> None:
    tasks = app.load(NIGHTLY)
    app.start()

    run_nightly(tasks, queue, how)

    def run_states() -> list[str]:
        return [run["state"] for schedule in tasks.client.schedules() if schedule["name"] == queue for run in schedule["runs"]]

    eventually(lambda: run_states() == ["failed"])
    tasks.client.remove_schedule(queue)


def test_subprocess_of_a_scheduled_job_has_its_id_and_time_but_the_next_has_only_its_id(app: App, queue: str) -> None:
    tasks = app.load(NIGHTLY)
    app.start()
    tasks.client.set_schedule(queue, tasks.exported.spec(), cron="@yearly")

    job = tasks.client.run_schedule(queue).wait(60)

    job_id, time = job.result
    assert job_id == str(job.id)
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ", time)
    unscheduled = tasks.exported.delay()
    assert unscheduled.get(60) == [str(unscheduled.id)]
    tasks.client.remove_schedule(queue)


def test_submit_with_time_of_a_run_but_no_job_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAFTQ_SCHEDULED_AT", "2020-01-01T00:00:00Z")
    monkeypatch.delenv("RAFTQ_JOB_ID", raising=False)

    with pytest.raises(ValueError, match="would belong to no run"):
        raftq.Client("127.0.0.1:1").submit(sleep=0)


def test_scheduled_job_that_submits_from_a_pool_warns_once_with_threads(app: App, queue: str) -> None:
    tasks = app.load(NIGHTLY)
    app.start("--threads")

    for _ in range(2):
        run_nightly(tasks, queue, "pool")

    assert app.stop().count("that run's outcome omits them") == 1
    tasks.client.remove_schedule(queue)


@pytest.mark.parametrize(("mode", "how"), [((), "direct"), (("--threads",), "id"), (("--threads",), "group")])
def test_burst_of_waiting_functions_all_succeed(app: App, mode: tuple[str, ...], how: str) -> None:
    tasks = app.load()
    jobs = tasks.client.submit_all(tasks.order.spec(number, how) for number in range(90))
    app.start(*mode, "--slots", "2")
    assert [job.wait(300).result for job in jobs] == list(range(90))


def test_wait_for_job_in_other_queue_opens_slot_without_claiming_that_job(app: App, queue: str) -> None:
    tasks = app.load()
    foreign = tasks.part.using(queue=f"{queue}.other").delay(1).job
    parent = tasks.wait_for.delay(foreign.id)
    app.start("--threads")
    assert tasks.part.delay(2).get(60) == 2
    assert foreign.refresh().status == "queued"
    assert parent.status == "running"


def test_crash_in_lent_slot_keeps_worker_usable(app: App) -> None:
    tasks = app.load()
    child = tasks.crash.using(priority="low").delay()
    parent = tasks.wait_for.delay(child.id)
    app.start()
    with pytest.raises(raftq.JobFailed, match="exit code 3"):
        parent.get(60)
    assert tasks.order.delay(1, "direct").get(60) == 1


@MODES
def test_basic_config_in_application_takes_effect(app: App, tmp_path: pathlib.Path, mode: tuple[str, ...]) -> None:
    tasks = app.load()
    app.start(*mode, setup="import logging; logging.basicConfig(filename='app.log', level=logging.DEBUG)")
    tasks.write_log.delay().get(60)
    assert "from the function" not in app.stop()
    assert "INFO:app:from the function" in (tmp_path / "app.log").read_text()


@MODES
@pytest.mark.parametrize("setup", ["", LOGGER_CONFIG], ids=["default", "configured"])
def test_log_record_is_printed_once(app: App, mode: tuple[str, ...], setup: str) -> None:
    tasks = app.load()
    app.start(*mode, setup=setup)
    tasks.write_log.delay().get(60)
    log = app.stop()
    assert log.count("from the function") == 1
    assert log.count("succeeded after") == 1


@pytest.mark.parametrize("name", ["use_pool", "use_helper"])
def test_success_retains_processes_that_application_references(app: App, name: str) -> None:
    tasks = app.load()
    app.start()
    first, second = (getattr(tasks, name).delay().get(60) for _ in range(2))
    assert first == second
    assert "replacing process" not in app.stop()
    assert not is_alive(first[1])


def test_failure_terminates_retained_processes_and_logs_why(app: App) -> None:
    tasks = app.load()
    app.start()
    _, pool_process = tasks.use_pool.delay().get(60)
    with pytest.raises(raftq.JobFailed):
        tasks.use_pool.delay(fail=True).get(60)
    assert not is_alive(pool_process)
    assert "left processes or steps running" in app.stop()


def test_success_terminates_abandoned_processes(app: App) -> None:
    tasks = app.load()
    app.start()
    _, abandoned = tasks.abandon_process.delay().get(60)
    eventually(lambda: not is_alive(abandoned))
    stubborn = tasks.abandon_stubborn_process.delay().get(60)
    eventually(lambda: not is_alive(stubborn))
    assert tasks.part.delay(1).get(60) == 1


def test_worker_with_macos_apis_runs_functions_and_survives_crash(app: App, tmp_path: pathlib.Path) -> None:
    (tmp_path / "site").mkdir()
    (tmp_path / "site/sitecustomize.py").write_text(MACOS)
    tasks = app.load()
    app.start("--ram-per-process", "10G", path=str(tmp_path / "site"))

    assert tasks.nap.delay(0.5).get(60) == tasks.nap.delay(0).get(60)
    with pytest.raises(raftq.JobFailed, match="exit code 3"):
        tasks.crash.delay().get(60)
    assert tasks.part.delay(1).get(60) == 1


def test_submit_with_windows_apis_succeeds(run: Run) -> None:
    output, errors = run("-c", WINDOWS).communicate(timeout=90)
    assert output == "success False\n", errors

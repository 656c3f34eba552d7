"""Resources that outlive a job: lifespan hooks, background tasks, and what happens to them when a job is stopped."""

from __future__ import annotations

import pathlib
import signal
from collections.abc import AsyncIterator, Iterator

import pytest
from conftest import eventually, until
from test_runtime import MODES, App
from test_runtime import app as app  # noqa: PLC0414  Makes the fixture available.

import raftq

HOOKS = """
def note(text):
    with open("notes", "a") as file:
        print(text, file=file)

@client.lifespan
def outer():
    note("outer up")
    state["helper"] = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
    yield
    state["helper"].communicate()
    note("outer down")

@client.lifespan
async def inner():
    note("inner up")
    state["loop"], owner = asyncio.get_running_loop(), asyncio.current_task()
    token = tenant.set("from the hook")
    yield
    tenant.reset(token)
    assert asyncio.current_task() is owner
    await asyncio.sleep(0)
    note("inner down")

@task
async def inspect_process():
    return [os.getpid(), state["loop"] is asyncio.get_running_loop(), tenant.get(), state["helper"].poll()]

@task
def gated():
    raftq.current_task().progress("began")
    while not os.path.exists("gate"): time.sleep(0.01)
    note("job done")
"""

BACKGROUND = """
async def echo():
    while True:
        if os.path.exists("ping"): os.rename("ping", "pong")
        await asyncio.sleep(0.01)

@task
async def start_echo(fail=False):
    state["echo"] = asyncio.ensure_future(echo())
    if fail: raise ValueError

@task
async def polite():
    raftq.current_task().progress("began")
    while not raftq.current_task().canceled: await asyncio.sleep(0.01)
    await asyncio.sleep(0.5)
    pathlib.Path("returned").touch()
"""

# Like a task group, this hook cancels its own task when a background task fails.
ABORTING = """
@client.lifespan
async def watched():
    state["owner"] = asyncio.current_task()
    yield

@task
async def abort():
    state["owner"].cancel()
    return os.getpid()
"""

LIFE = ["outer up", "inner up", "inner down", "outer down"]


def notes(directory: pathlib.Path) -> list[str]:
    return (directory / "notes").read_text().splitlines()


def expect_echo(directory: pathlib.Path) -> None:
    (directory / "ping").touch()
    eventually((directory / "pong").exists)


@MODES
def test_hooks_run_once_around_all_jobs(app: App, tmp_path: pathlib.Path, mode: tuple[str, ...]) -> None:
    tasks = app.load(HOOKS)
    app.start(*mode, "--slots", "2" if mode else "1", "--grace", "600")

    first = tasks.inspect_process.delay().get(60)
    assert first[1:] == [True, "from the hook", None]

    with pytest.raises(raftq.JobFailed):
        tasks.nap.delay("not a number").get(60)
    assert tasks.inspect_process.delay().get(60) == first, "a failure affects neither the process nor the hook's subprocess"

    until(tasks.gated.delay().job, progress="began")
    app.worker.send_signal(signal.SIGTERM)
    (tmp_path / "gate").touch()
    assert app.worker.wait(60) == 0
    assert notes(tmp_path) == [*LIFE[:2], "job done", *LIFE[2:]]


@MODES
def test_hooks_shut_down_after_grace_period_expires(app: App, tmp_path: pathlib.Path, mode: tuple[str, ...]) -> None:
    tasks = app.load(HOOKS)
    app.start(*mode, "--grace", "0.1")
    job = tasks.slow_async.delay().job
    until(job, progress="began")

    app.stop()

    assert app.worker.returncode == 0
    assert notes(tmp_path) == LIFE
    until(job, status="queued")


def test_timeout_replaces_process_and_restarts_hooks(app: App, tmp_path: pathlib.Path) -> None:
    tasks = app.load(HOOKS)
    app.start()
    first = tasks.inspect_process.delay().get(60)
    with pytest.raises(raftq.JobFailed, match="longer than its timeout_s"):
        tasks.slow_async.using(timeout_s=0.2).delay().get(60)
    assert tasks.inspect_process.delay().get(60)[0] != first[0]
    assert notes(tmp_path) == LIFE + LIFE[:2]


@MODES
def test_failed_startup_unwinds_earlier_hooks_and_exits(app: App, tmp_path: pathlib.Path, mode: tuple[str, ...]) -> None:
    app.load(f"{HOOKS}\n@client.lifespan\nasync def broken():\n    raise OSError('no database')\n    yield\n")
    app.start(*mode)
    _, errors = app.worker.communicate(timeout=60)
    assert app.worker.returncode == 2
    assert notes(tmp_path) == LIFE
    assert "cannot start a lifespan hook: OSError('no database')" in errors


def test_aborted_hook_replaces_process(app: App) -> None:
    tasks = app.load(ABORTING)
    app.start()
    first = tasks.abort.delay()
    second = tasks.nap.delay(0)
    assert first.get(60) != second.get(60)
    assert second.job.fields["attempts"] == 1


def test_aborted_hook_stops_threaded_worker(app: App) -> None:
    tasks = app.load(ABORTING)
    app.start("--threads")
    tasks.abort.delay().get(60)
    assert app.worker.wait(60) == 1


@MODES
def test_background_task_of_failed_job_runs_while_worker_is_idle(app: App, tmp_path: pathlib.Path, mode: tuple[str, ...]) -> None:
    tasks = app.load(BACKGROUND)
    app.start(*mode)
    with pytest.raises(raftq.JobFailed):
        tasks.start_echo.delay(fail=True).get(60)
    assert tasks.own_loop.delay().get(60) == "own"
    expect_echo(tmp_path)


def test_threads_cancel_only_the_coroutine_of_a_stopped_job(app: App, tmp_path: pathlib.Path) -> None:
    tasks = app.load(BACKGROUND)
    app.start("--threads", "--slots", "3")
    tasks.start_echo.delay().get(60)
    canceled = tasks.slow_async.delay()
    cooperative = tasks.polite.delay()
    neighbor = tasks.slow_async.delay()

    for pending in (canceled, cooperative):
        until(pending.job, progress="began")
        pending.job.cancel(kill=True)
    for pending in (canceled, cooperative):
        until(pending.job, status="canceled")
    assert (tmp_path / "cleaned").exists()
    assert (tmp_path / "returned").exists(), "a function that checks for cancellation can return by itself"

    with pytest.raises(raftq.JobFailed) as raised:
        tasks.slow_async.using(timeout_s=0.1).delay().get(60)
    assert raised.value.reason == "time"

    expect_echo(tmp_path)
    (tmp_path / "gate").touch()
    assert neighbor.get(60) == "done"


def test_threads_cancel_coroutine_after_lost_lease(app: App, tmp_path: pathlib.Path, client: raftq.Client, queue: str) -> None:
    tasks = app.load()
    app.start("--threads", "--name", queue)
    until(tasks.slow_async.using(lease_ms=3000).delay().job, progress="began")
    client.evict_worker(queue, force=True)
    eventually((tmp_path / "cleaned").exists)


def test_test_mode_runs_hooks_on_request() -> None:
    client = raftq.Client("127.0.0.1:1")
    events = []

    @client.lifespan
    async def first() -> AsyncIterator[None]:
        events.append("up")
        yield
        events.append("down")

    @client.lifespan
    def second() -> Iterator[None]:
        yield
        raise OSError("this must not keep the first hook from shutting down")

    with client.testing():
        assert events == []
    with client.testing(lifespan=True):
        assert events == ["up"]
    assert events == ["up", "down"]


def test_hook_without_yield_is_rejected() -> None:
    async def startup() -> None: ...

    with pytest.raises(TypeError, match="has no `yield`"):
        raftq.Client("127.0.0.1:1").lifespan(startup)  # type: ignore[type-var]

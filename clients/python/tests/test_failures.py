"""The application hears of each failed attempt once, and a child process that is replaced runs its exit handlers."""

from __future__ import annotations

import contextvars
import json
import pathlib
from contextlib import suppress
from typing import Any

import pytest
from conftest import eventually, until
from test_runtime import App
from test_runtime import app as app  # noqa: PLC0414  Makes the fixture available.

import raftq

FUNCTIONS = """
import decimal, sys

@task
def misbehave(how):
    tenant.set("ann")
    current = raftq.current_task()
    if how == "raise": raise ValueError("no such order")
    if how == "Fail": raise raftq.Fail("smtp", "down")
    if how == "fail": current.fail("smtp", "down")
    if how == "bury": current.bury("later")
    if how == "exit": sys.exit(3)
    if how == "kill": os.kill(os.getpid(), signal.SIGKILL)
    if how == "fail and crash": current.fail("smtp", "down"); os._exit(3)
    if how == "snooze" and current.attempt == 1: raise raftq.Snooze(0)
    if how == "suspend": current.sleep("nap", 0)
    if how == "huge": return "x" * 3_000_000
    if how == "stuck": signal.signal(signal.SIGTERM, signal.SIG_IGN); time.sleep(600)
    if how == "swallow":
        try: time.sleep(600)
        except BaseException: pass

@task
def price(amount: decimal.Decimal): ...

@task
async def hang():
    await asyncio.sleep(600)

def write(name, *fields):
    import json
    with open(name, "a") as file:
        print(json.dumps(fields), file=file)

@client.functions.on_failed
def broken(failure):
    failure.task.succeed()

@client.functions.on_failed
async def record(failure):
    await asyncio.sleep(0)
    write("hooks", failure.task.id, failure.reason, failure.is_final, type(failure.error).__name__, tenant.get())
"""
# The default of `dictConfig` disables the loggers that already exist, including the package's.
LOGGING = """
import json, logging, logging.config, raftq
class Fields(logging.Handler):
    def emit(self, record):
        if hasattr(record, "raftq_job_id"):
            with open("log", "a") as file:
                print(json.dumps([record.raftq_job_id, record.raftq_reason, record.levelname, record.raftq_function]), file=file)
logging.config.dictConfig({"version": 1, "handlers": {"fields": {"()": Fields}}, "root": {"handlers": ["fields"]}})
"""
EXIT_HANDLER = """
import atexit, os
@atexit.register
def flush():
    with open("exits", "a") as file:
        print(os.getpid(), file=file)
"""

#: What a hook hears of: the reason, whether the failure is final, the class of the error, and a context variable.
Heard = tuple[str, bool, str, Any]


def lines(file: pathlib.Path) -> list[Any]:
    return [json.loads(line) for line in file.read_text().splitlines()] if file.exists() else []


def settle(pending: raftq.Pending[Any]) -> raftq.Job:
    with suppress(raftq.JobFailed):
        pending.get(120)
    return pending.job.refresh()


def call_with_expired_deadline_in_arguments(function: Any) -> Any:
    spec = function.spec("expire")
    spec["args"]["expires_at"] = 1
    return raftq.Pending(function.client.submit(**spec))


@pytest.mark.parametrize("mode", [(), ("--preload",), ("--threads",)], ids=["processes", "preload", "threads"])
def test_each_failed_attempt_reaches_log_and_hook_once(app: App, tmp_path: pathlib.Path, mode: tuple[str, ...]) -> None:
    tasks = app.load(FUNCTIONS)
    misbehave = tasks.misbehave
    undecodable = tasks.price.spec(tasks.decimal.Decimal(1))
    undecodable["args"]["args"] = [[]]
    retried = misbehave.using(retries=1, backoff={"base_ms": 0, "cap_ms": 0})
    cases: list[tuple[raftq.Pending[Any], list[Heard]]] = [
        (retried.delay("raise"), [("ValueError", False, "ValueError", "ann"), ("ValueError", True, "ValueError", "ann")]),
        (misbehave.delay("Fail"), [("smtp", True, "Fail", "ann")]),
        (misbehave.delay("fail"), [("smtp", True, "Fail", "ann")]),
        (misbehave.delay("bury"), [("buried", True, "Fail", "ann")]),
        (misbehave.delay("exit"), [("SystemExit", True, "Fail", "ann")]),
        (misbehave.delay("snooze"), []),
        (misbehave.delay("suspend"), []),
        (call_with_expired_deadline_in_arguments(misbehave), [("expired", True, "Fail", None)]),
        (raftq.Pending(tasks.client.submit(**undecodable)), [("invalid_args", True, "Fail", None)]),
        (tasks.hang.using(timeout_s=0.2).delay(), [("time", True, "TimeoutError", None)]),
    ]
    if "--threads" not in mode:
        cases += [
            (retried.delay("kill"), [("signal", False, "Fail", None), ("signal", True, "Fail", None)]),
            (misbehave.delay("fail and crash"), [("smtp", True, "Fail", "ann")]),
            (misbehave.using(timeout_s=0.2).delay("stuck"), [("time", True, "TimeoutError", None)]),
            (misbehave.using(timeout_s=0.2).delay("swallow"), [("time", True, "TimeoutError", "ann")]),
        ]
    cases.append((misbehave.delay("huge"), [("refused", True, "Fail", None)]))

    app.start(*mode, setup=LOGGING)
    for pending, _ in cases:
        settle(pending)
    app.stop()

    hooks = lines(tmp_path / "hooks")
    log = lines(tmp_path / "log")
    for pending, expected in cases:
        assert [tuple(line[1:]) for line in hooks if line[0] == pending.id] == expected, pending.job.fields["ops"][0]["args"]
        function = pending.job.fields["name"]
        logged = [[reason, "ERROR" if is_final else "WARNING", function] for reason, is_final, *_ in expected]
        assert [line[1:] for line in log if line[0] == pending.id] == logged


def test_thread_that_ignores_its_time_limit_is_announced_once(app: App, tmp_path: pathlib.Path, queue: str) -> None:
    wait = (
        "@client.task(kind='wait', queue=QUEUE)\ndef wait():\n    while not os.path.exists('gate'): time.sleep(0.01)\n    1 / 0\n"
    )
    tasks = app.load(FUNCTIONS + wait)
    job = tasks.client.submit(kind="wait", queue=queue, timeout_s=0.1, grace_s=0, lease_ms=3000)
    app.start("--threads")

    eventually(lambda: lines(tmp_path / "hooks"))
    until(job, fail_reason="time")

    (tmp_path / "gate").touch()
    app.stop()

    assert [line[:3] for line in lines(tmp_path / "hooks")] == [[job.id, "time", True]]


def test_crash_while_the_modules_are_broken_is_logged_by_the_worker(app: App, tmp_path: pathlib.Path) -> None:
    tasks = app.load()
    app.start()
    tasks.nap.delay(0).get(60)
    (tmp_path / "setup_app.py").write_text("import a_module_of_the_next_release")
    job = settle(tasks.crash.delay())
    assert app.stop().count(f"job {job.id} ({tasks.crash.name}) failed on attempt 1: exited") == 1


def test_hook_that_kills_its_process_does_not_stop_the_worker(app: App) -> None:
    tasks = app.load("client.functions.on_failed(lambda failure: os._exit(1))")
    app.start()
    assert settle(tasks.crash.delay()).fields["fail_reason"] == "exited"
    assert tasks.part.delay(1).get(60) == 1


def test_failure_in_custom_worker_reaches_hook(client: raftq.Client, queue: str) -> None:
    failures: list[raftq.Failure] = []
    client.functions.on_failed(failures.append)
    job = client.submit(queue=queue, body="")
    error = OSError("disk")

    with client.worker(queue) as worker, next(worker):
        raise error

    (failure,) = failures
    assert failure.task.id == job.id
    assert failure.error == error
    assert failure.details == job.refresh().fields["ops"][0]["history"][0]["error"]


@pytest.mark.parametrize("mode", [(), ("--preload",)], ids=["processes", "preload"])
def test_replaced_process_runs_its_exit_handlers_once(app: App, tmp_path: pathlib.Path, mode: tuple[str, ...]) -> None:
    tasks = app.load()
    app.start(*mode, setup=EXIT_HANDLER)

    timed_out = tasks.nap.delay(0).get(60)
    settle(tasks.nap.using(timeout_s=0.2, grace_s=60).delay(600))

    canceled = tasks.nap.delay(0).get(60)
    job = tasks.slow_async.using(grace_s=60).delay().job
    until(job, progress="began")
    until(job.cancel(kill=True), status="canceled")

    retired = tasks.nap.delay(0).get(60)
    app.stop()
    # The preloading process exits last.
    assert lines(tmp_path / "exits")[: -1 if mode else None] == [timed_out, canceled, retired]


def test_current_task_in_the_context_of_a_finished_job_raises() -> None:
    client = raftq.Client("127.0.0.1:1")
    contexts = []
    keep_context = client.task("keep_context")(lambda: contexts.append(contextvars.copy_context()))
    with client.testing():
        keep_context.delay()
    with pytest.raises(RuntimeError, match="no job is running"):
        contexts[0].run(raftq.current_task)

"""Runs `django.tasks` tasks as functions of a raftq worker, and sends Django's signals."""

from __future__ import annotations

import inspect
import json
import os
import socket
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from typing import Any

from django.utils import timezone

from .._limits import check_result, is_valid_queue
from ..client import Client
from ..errors import Error
from ..functions import failure_job
from ..functions.application import TRIGGERS
from ..functions.routing import is_function_kind
from ..worker.failures import Failure
from ..worker.signals import Stopped
from ..worker.task import Fail, Task, as_fail
from ._discovery import as_declared, defined_tasks
from ._results import task_error, to_datetime, update, update_from_job
from ._task import call_signature
from ._tasks_api import TaskContext, TaskResultStatus, normalize_json, signals, task_backends

#: The running job and its `TaskResult`.
_running: ContextVar[tuple[Task, Any]] = ContextVar("running")
#: The clients that send Django's signals.
_signaling_clients: set[Client] = set()


def register_tasks(client: Client, backend: Any, tasks: Iterable[Any]) -> None:
    """Registers each task as a function, whatever its default backend is, because `using(backend=...)` can change that."""
    for task in tasks:
        if not client.functions.knows({"function": task.module_path}):
            client.task(task.module_path, **_function_options(client, backend, as_declared(task)))(_body_of(task))
    _send_signals(client, backend.alias)


def _function_options(client: Client, backend: Any, task: Any) -> dict[str, Any]:
    # The worker must not serve the queues of another backend.
    is_served = task.queue_name in backend.queues if backend.queues else is_valid_queue(task.queue_name)
    queue = task.queue_name if is_served else min(backend.queues, default="default")
    if task.backend != backend.alias:  # The task's schedule and limits belong to its own backend.
        return {"queue": queue}

    declared = backend._options_of(task)  # noqa: SLF001  The method is private to this package.
    # Only `enqueue` can turn a unique key into the ID of a result.
    options = {name: value for name, value in declared.items() if name not in ("unique", "on_conflict")}
    # Only a schedule submits this function, and it passes no arguments.
    handler = options.pop("on_failure_job", None)
    if not TRIGGERS.isdisjoint(options):
        options.update(failure_job.field(handler, (), {}))
    # A function accepts `None` only to remove one of the client's defaults, which don't include `JOB`.
    defaults = client.functions.application.defaults
    options = {name: value for name, value in options.items() if value is not None or name in defaults}
    return {**options, "queue": queue, "priority": -int(task.priority)}


def _body_of(task: Any) -> Callable[..., Any]:
    def run(*args: Any, **kwargs: Any) -> Any:
        context = [TaskContext(task_result=_running.get()[1])] if task.takes_context else []
        return task.func(*context, *args, **kwargs)

    async def run_async(*args: Any, **kwargs: Any) -> Any:
        return await run(*args, **kwargs)

    body: Callable[..., Any] = run_async if inspect.iscoroutinefunction(task.func) else run
    vars(body)["__signature__"] = call_signature(task)
    return body


def _send_signals(client: Client, alias: str) -> None:
    if client in _signaling_clients:
        return
    _signaling_clients.add(client)

    @client.around
    def report(job: Task) -> Iterator[None]:
        if _is_django_task(job):
            yield from _report_start_and_success(client, task_backends[alias], job)
        else:
            yield

    client.functions.failure_hooks.add(partial(_report_failure, client, alias))
    client.functions.failure_hooks.alias_of = _result_name


def _is_django_task(job: Task) -> bool:
    return job.title in defined_tasks and is_function_kind(job.kind)


def _call_of(job: Task) -> dict[str, Any]:
    """Completes a call that `enqueue` did not submit, such as a periodic one. `get_result` rejects its guessable ID."""
    return {"args": [], "kwargs": {}, "django": {"id": f"job-{job.id}", "run_after": None}, **job.args}


def _result_name(job: Task) -> str | None:
    return f"result {_call_of(job)['django']['id']}" if _is_django_task(job) else None


def _report_start_and_success(client: Client, backend: Any, job: Task) -> Iterator[None]:
    job.reporting.qualifies_reasons = True  # Django imports the class of a failed task's exception.
    result = _running_result(client, backend, job)
    _running.set((job, result))
    signals.task_started.send(type(backend), task_result=result)

    try:
        yield
    except Stopped:
        raise
    except SystemExit as error:
        raise as_fail(job, error) from error

    if job.reporting.is_announced or (job.stop.voids_return and not job.ended):
        return  # The task reported a failure or stopped partway, so it has no result.

    job.result = _return_value(client, job)
    update(result, _return_value=job.result)
    _finish(backend, result, TaskResultStatus.SUCCESSFUL)


def _report_failure(client: Client, alias: str, failure: Failure) -> None:
    job = failure.task
    if not (failure.is_final and _is_django_task(job)):
        return
    backend = task_backends[alias]
    running = _running.get(None)
    # The task may have run in another process, which was killed.
    result = running[1] if running is not None and running[0] is job else _running_result(client, backend, job)
    result.errors.append(task_error(failure.reason, failure.details))
    _finish(backend, result, TaskResultStatus.FAILED)


def _running_result(client: Client, backend: Any, job: Task) -> Any:
    result = backend._restore_result(_call_of(job), job.job)  # noqa: SLF001  The method is private to this package.
    # A claim omits the earlier attempts. The task can run without them, and a token with only the role `work` can't read them.
    if job.attempt > 1:
        with suppress(Error):
            update_from_job(result, client.job(job.id))
        if result.status == TaskResultStatus.FAILED:
            result.errors.pop()  # The cluster has already recorded this attempt's failure.

    now = timezone.now()
    workers = (result.worker_ids + [""] * job.attempt)[: job.attempt - 1]
    update(
        result,
        status=TaskResultStatus.RUNNING,
        enqueued_at=result.enqueued_at or to_datetime(job.job.get("scheduled_at")),
        started_at=result.started_at or now,
        last_attempted_at=now,
        finished_at=None,
        worker_ids=[*workers, f"{socket.gethostname()}:{os.getpid()}"],
    )
    return result


def _return_value(client: Client, job: Task) -> Any:
    """Django's backends fail a task whose return value can't be stored. A retry would only repeat the work."""
    try:
        value = client.functions.plain(_with_text_keys(normalize_json(job.result)))
        check_result(value, job.args)
    except (TypeError, ValueError) as error:
        raise Fail("builtins.TypeError", f"cannot store the return value: {error}", retryable=False) from error
    return value


def _with_text_keys(value: Any) -> Any:
    """Django accepts a result such as `{2026: 3}`, and its backends store the keys as JSON does."""

    def to_dict(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        if len(members := dict(pairs)) < len(pairs):
            raise TypeError("two keys of a dictionary have the same text")
        return members

    return json.loads(json.dumps(value), object_pairs_hook=to_dict)


def _finish(backend: Any, result: Any, status: Any) -> None:
    update(result, status=status, finished_at=timezone.now())
    # The work is done, so a broken receiver must not change the outcome. Django logs the receiver's error.
    signals.task_finished.send_robust(type(backend), task_result=result)

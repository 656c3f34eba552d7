"""Runs `django.tasks` tasks as functions of a raftq worker, and sends Django's signals."""

from __future__ import annotations

import logging
import os
import socket
from collections.abc import Iterator
from contextlib import suppress
from contextvars import ContextVar
from typing import Any

from django.tasks import TaskContext, TaskResultStatus, task_backends
from django.tasks.base import TaskError
from django.tasks.signals import task_finished, task_started
from django.utils import timezone
from django.utils.json import normalize_json

from ..client import Client
from ..errors import Error
from ..worker.error_text import format_traceback
from ..worker.task import Fail, Snooze, Task
from ._discovery import defined_tasks
from ._results import to_datetime, update, update_from_job

log = logging.getLogger("raftq")

_result: ContextVar[Any] = ContextVar("result")


def register_tasks(client: Client, alias: str) -> None:
    """Registers every task, whatever its default backend is, because `using(backend=...)` can send any task to `alias`."""
    queues = task_backends[alias].queues
    for task in list(defined_tasks.values()):
        # The worker must not serve the queues of another backend.
        _register(client, task, task.queue_name if not queues or task.queue_name in queues else min(queues))

    @client.around
    def report(job: Task) -> Iterator[None]:
        if job.title in defined_tasks and "django" in job.args:
            yield from _report(client, task_backends[alias], job)
        else:
            yield


def _register(client: Client, task: Any, queue: str) -> None:
    # The worker awaits a returned coroutine, so this function serves both kinds of task.
    @client.task(task.module_path, queue=queue)
    def run(*args: Any, **kwargs: Any) -> Any:
        context = [TaskContext(task_result=_result.get())] if task.takes_context else []
        return task.func(*context, *args, **kwargs)


def _report(client: Client, backend: Any, job: Task) -> Iterator[None]:
    result = _running_result(client, backend, job)
    _result.set(result)
    task_started.send(type(backend), task_result=result)
    try:
        yield
        if job.stop.noticed not in (None, "canceled") and not job.ended:
            return  # The task stopped partway, so it has no result.
        job.result = _return_value(client, job.result)
    except Snooze:
        raise
    except Exception as error:
        path = f"{type(error).__module__}.{type(error).__qualname__}"
        failure = error if isinstance(error, Fail) else Fail(path, format_traceback(error), retryable=job.is_retryable(error))
        if not failure.retryable or job.failures == job.retries:
            result.errors.append(TaskError(exception_class_path=path, traceback=failure.error))
            _finish(backend, result, TaskResultStatus.FAILED)
        if failure is error:
            raise
        # The worker does not log a `Fail`, and Django's own logger is silent unless `DEBUG` is set.
        log.warning("job %s (result %s) failed: %r", job.id, result.id, error, exc_info=error)
        raise failure from error
    update(result, _return_value=job.result)
    _finish(backend, result, TaskResultStatus.SUCCESSFUL)


def _running_result(client: Client, backend: Any, job: Task) -> Any:
    result = backend._restore_result(job.args, job.job)  # noqa: SLF001  The method is private to this package.
    now = timezone.now()
    workers = [""] * (job.attempt - 1) + [f"{socket.gethostname()}:{os.getpid()}"]
    update(result, status=TaskResultStatus.RUNNING, enqueued_at=to_datetime(job.job.get("scheduled_at")))
    update(result, started_at=now, last_attempted_at=now, worker_ids=workers)
    # A claim lacks the earlier attempts and the submission time of a delayed job. The task can run without these details, and a
    # token that has only the role `work` can't read them.
    if job.attempt > 1 or result.task.run_after is not None:
        with suppress(Error):
            update_from_job(result, client.job(job.id))
    return result


def _return_value(client: Client, value: object) -> Any:
    """Django's backends fail a task whose return value is not JSON. A retry would only repeat the work."""
    try:
        return client.functions.plain(normalize_json(value))
    except (TypeError, ValueError) as error:
        raise Fail("builtins.TypeError", f"cannot store the return value: {error}", retryable=False) from error


def _finish(backend: Any, result: Any, status: Any) -> None:
    update(result, status=status, finished_at=timezone.now())
    # The work is done, so a broken receiver must not change the outcome. Django logs the receiver's error.
    task_finished.send_robust(type(backend), task_result=result)

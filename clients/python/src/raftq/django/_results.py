"""Converts between raftq's jobs and Django's `TaskResult`."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime, timezone
from typing import Any

from django.conf import settings
from django.utils import timezone as django_timezone

from ..client import Job
from ._tasks_api import TaskError, TaskResult, TaskResultStatus

#: Represents a failure without an exception, such as a time limit, a lost worker or a cancellation.
GENERIC_ERROR = "raftq.JobFailed"
#: The reasons of attempts that did not fail. A worker releases its job when it stops, or when the job is canceled.
NOT_FAILURES = (None, "", "released")
RUNNING = ("reserved", "running", "canceling")


def new_result(task: Any, call: Mapping[str, Any]) -> Any:
    """Returns the result of a call that has not started."""
    return TaskResult(
        task=task,
        id=call["django"]["id"],
        status=TaskResultStatus.READY,
        enqueued_at=to_datetime(call["django"].get("enqueued_at")),
        started_at=None,
        finished_at=None,
        last_attempted_at=None,
        args=call["args"],
        kwargs=call["kwargs"],
        backend=task.backend,
        errors=[],
        worker_ids=[],
    )


def update(result: Any, **fields: object) -> None:
    """Changes a `TaskResult`, which is frozen for everyone but its backend."""
    for name, value in fields.items():
        object.__setattr__(result, name, value)


def update_from_job(result: Any, job: Job) -> None:
    """Copies the state of a job that was fetched with all its fields."""
    fields = job.fields
    op = job.fields["ops"][0]
    status = _status(job)

    failed = [attempt for attempt in op["history"] if attempt.get("fail_reason") not in NOT_FAILURES]
    errors = [task_error(attempt["fail_reason"], attempt.get("error")) for attempt in failed]
    if job.status == "canceled" or (status == TaskResultStatus.FAILED and not errors):
        errors.append(TaskError(exception_class_path=GENERIC_ERROR, traceback=f"job {job.id} is {job.state}"))

    workers = [attempt["worker"] for attempt in op["history"] if attempt.get("worker")]
    if status == TaskResultStatus.RUNNING:
        workers.append(fields.get("worker", ""))

    is_finished = status in (TaskResultStatus.SUCCESSFUL, TaskResultStatus.FAILED)
    update(
        result,
        status=status,
        enqueued_at=result.enqueued_at or to_datetime(fields.get("received_at")),
        started_at=to_datetime(fields.get("started_at")),
        last_attempted_at=to_datetime(fields.get("run_started_at")),
        finished_at=to_datetime(fields.get("ended_at") or fields.get("failed_at")) if is_finished else None,
        errors=errors,
        # The history has only the latest attempts, but Django counts the attempts by the length of this list.
        worker_ids=[""] * (op["attempts"] - len(workers)) + workers,
        _return_value=op["result"],
    )


def update_from_row(result: Any, rejection: str | None) -> None:
    """Copies the state of a call that is still in the outbox."""
    if rejection is not None:
        error = TaskError(exception_class_path=GENERIC_ERROR, traceback=rejection)
        update(result, status=TaskResultStatus.FAILED, finished_at=result.enqueued_at, errors=[error])


def to_datetime(ms: int | None) -> datetime | None:
    """Converts a timestamp to the form that `django.utils.timezone.now` has."""
    if ms is None:
        return None
    time = datetime.fromtimestamp(ms / 1000, timezone.utc)
    return time if settings.USE_TZ else django_timezone.make_naive(time)


def _status(job: Job) -> Any:
    if job.status == "success":
        return TaskResultStatus.SUCCESSFUL
    if job.status in ("error", "canceled") or job.suspended == "failed":
        return TaskResultStatus.FAILED
    return TaskResultStatus.RUNNING if job.status in RUNNING else TaskResultStatus.READY


def task_error(reason: str, details: str | None) -> Any:
    """The worker reports an exception under the dotted path of its class. raftq's own reasons are single words."""
    class_path = reason if "." in reason else GENERIC_ERROR
    return TaskError(exception_class_path=class_path, traceback=details or reason)

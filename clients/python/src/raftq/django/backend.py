"""The backend for `django.tasks`, and for `django-tasks` in Django 5.2."""

from __future__ import annotations

import time
import uuid
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any

from .._limits import QUEUE_RULE, is_valid_queue
from .._outbox import new_id
from ..client import Job
from ..errors import NotFound
from ..functions import failure_job
from ..functions import options as function_options
from ..functions.naming import job_name
from ..functions.routing import kind_of
from ..functions.schedules import FIELDS as SCHEDULE_OPTIONS
from . import _commit, _outbox
from ._batch import CommittedJob
from ._commit import after_commit
from ._discovery import defined_tasks, import_project
from ._execution import register_tasks
from ._results import new_result, to_datetime, update, update_from_job, update_from_row
from ._settings import parse_options
from ._task import call_signature, new_task, with_options
from ._tasks_api import BaseTaskBackend, InvalidTask, TaskResultDoesNotExist, normalize_json, signals

__all__ = ["RaftqBackend", "with_options"]

#: Precedes a result's ID in the job's unique key. The job ID can't serve as that ID, because it is unknown before the commit.
KEY_PREFIX = "django:"


class RaftqBackend(BaseTaskBackend):
    """Stores each enqueued task as a job. `manage.py raftq_worker` runs the jobs."""

    task_class = staticmethod(new_task)
    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: Mapping[str, Any]) -> None:
        super().__init__(alias, params)
        self._options = parse_options(alias, self.options)

    def validate_task(self, task: Any) -> None:
        """Also records the task, because this is the only hook that Django calls when a task is defined."""
        super().validate_task(task)
        if not is_valid_queue(task.queue_name):
            raise InvalidTask(f"invalid queue name {task.queue_name!r}: {QUEUE_RULE}")
        defined_tasks.setdefault(task.module_path, task)

    def enqueue(self, task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        """Submits the task. In a transaction, the submission happens on commit, unless `ENQUEUE_ON_COMMIT` is false."""
        client = self._options.client
        options = self._call_options(task)
        call = self._call(task, args, kwargs)
        # A row of the outbox needs an ID of its own, even if the calls of a unique task share their result's ID.
        row_id = new_id() if self._options.outbox else str(uuid.uuid4())
        run_after = task.run_after and task.run_after.isoformat()
        call["django"] = {"id": _result_id(task, options.get("unique"), row_id), "run_after": run_after}

        result = new_result(task, call)
        # The job carries this time, so that every copy of the result has the same value.
        call["django"]["enqueued_at"] = time.time_ns() // 1_000_000
        spec = _spec(task, call, options) | failure_job.field(options.get("on_failure_job"), args, kwargs)
        spec["unique"] = KEY_PREFIX + call["django"]["id"]
        if policy := _implied_policy(options):
            spec["on_conflict"] = policy

        def on_submitted() -> None:
            update(result, enqueued_at=to_datetime(call["django"]["enqueued_at"]))
            signals.task_enqueued.send(type(self), task_result=result)

        job = CommittedJob.of(client, spec, on_submitted)

        def submit() -> None:
            if client.inline_mode is not None:
                # Inline mode runs jobs in this process, where no worker has registered the task.
                handler = job.spec.get("on_failure_job", {}).get("name")
                register_tasks(
                    client, self, [defined_tasks[name] for name in (task.module_path, handler) if name in defined_tasks]
                )
            _commit.submit(job)

        if self._options.outbox and _outbox.can_carry(job):
            _outbox.insert(self._options.outbox, job, row_id)
        elif self._options.enqueue_on_commit:
            after_commit(submit)
        else:
            submit()
        return result

    def spec_without_result(self, task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> dict[str, Any]:
        """Returns the job of a call that the cluster submits, and that `get_result` therefore cannot find."""
        options = self._call_options(task)
        handler = failure_job.field(options.get("on_failure_job"), args, kwargs)
        return _spec(task, self._call(task, args, kwargs), options) | handler

    def get_result(self, result_id: str) -> Any:
        """Raises `TaskResultDoesNotExist` before the transaction has committed, and after raftq has deleted the job."""
        try:
            parsed_id = uuid.UUID(str(result_id))
        except ValueError:
            raise TaskResultDoesNotExist(result_id) from None
        key = KEY_PREFIX + parsed_id.hex

        # A row is deleted only after its job exists, so a lookup in this order cannot miss both.
        database = self._options.outbox if self._options.client.inline_mode is None else None
        row = _outbox.newest_row(database, parsed_id, key) if database else None
        results = []
        if row is not None:
            results.append(self._restore_result(row.spec["args"], row.spec))
            update_from_row(results[0], row.error)
        # A rejected row stays, and must not hide a later call of a unique task.
        if row is None or row.error is not None:
            with suppress(StopIteration, NotFound):
                job = self._newest_job(key)
                result = self._restore_result(job.fields["ops"][0]["args"], job.fields)
                update_from_job(result, job)
                results.append(result)

        if not results:
            raise TaskResultDoesNotExist(result_id)
        return max(results, key=lambda result: result.enqueued_at)

    def _call(self, task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> dict[str, Any]:
        """Invalid arguments must raise now, while the transaction can still roll back."""
        self.validate_task(task)
        # A worker would take an unknown argument for the sign of a deploy, and leave the job to other workers.
        call_signature(task).bind_partial(*args, **kwargs)
        arguments = self._options.client.functions.plain(normalize_json({"args": args, "kwargs": kwargs}))
        return {"function": task.module_path, **arguments}

    def _call_options(self, task: Any) -> dict[str, Any]:
        return {name: value for name, value in self._options_of(task).items() if name not in SCHEDULE_OPTIONS}

    def _options_of(self, task: Any) -> dict[str, Any]:
        return {**self._options.job, **getattr(task, "job_options", {})}

    def _newest_job(self, key: str) -> Job:
        client = self._options.client
        if client.inline_mode is not None:  # Inline mode has no listings.
            return next(job for job in reversed(client.inline_mode.jobs) if job.fields.get("unique") == key).refresh()
        return next(client.jobs(unique=key, archived=True, order="newest", fields="id")).refresh()

    def _restore_result(self, call: Mapping[str, Any], job: Mapping[str, Any]) -> Any:
        """Returns the result as it was when `call` was enqueued."""
        if call["function"] not in defined_tasks:
            import_project()
        if call["function"] not in defined_tasks:
            raise TaskResultDoesNotExist(f"cannot find the task {call['function']}: import its module first")

        run_after = call["django"]["run_after"]
        # An operator can move a job to a priority or a queue that Django would reject.
        task = defined_tasks[call["function"]].using(
            backend=self.alias,
            priority=max(-100, min(-job["priority"], 100)),
            queue_name=job["queue"] if not self.queues or job["queue"] in self.queues else None,
            run_after=run_after and datetime.fromisoformat(run_after),
        )
        return new_result(task, call)


def _implied_policy(options: Mapping[str, Any]) -> str | None:
    """Returns the conflict policy of a unique task that declares none."""
    if options.get("unique") is None or options.get("on_conflict") is not None:
        return None
    # Django regards a failed task as finished, so its job must not keep the next call from running.
    return "add_if_failed"


def _result_id(task: Any, unique: str | None, fresh_id: str) -> str:
    """The result's ID is also the job's unique key, so calls with the same `unique` option share an ID."""
    if unique is None:
        return uuid.UUID(fresh_id).hex
    return uuid.uuid5(uuid.NAMESPACE_URL, f"{task.module_path}:{unique}").hex


def _spec(task: Any, call: dict[str, Any], options: Mapping[str, Any]) -> dict[str, Any]:
    function_options.write(options, call)
    spec = {name: value for name, value in options.items() if name not in function_options.CLIENT_OPTIONS and value is not None}
    spec.update(
        kind=kind_of(task.module_path),
        args=call,
        name=job_name(task.module_path),
        queue=task.queue_name,
        priority=-int(task.priority),  # Django runs higher values first, and raftq runs lower values first.
    )
    if task.run_after is not None:
        spec["run_at_ms"] = task.run_after
    return spec

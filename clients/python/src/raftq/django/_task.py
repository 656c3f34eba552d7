"""Job options for `django.tasks`, which itself can set only the queue, the priority and the start time."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from functools import partial
from typing import Any

from django.tasks import Task

from ..functions import options as function_options
from ._settings import TASK_OPTIONS, reject_unknown


@dataclasses.dataclass(frozen=True, kw_only=True)
class RaftqTask(Task):
    """A task with job options. They are a field so that `using` retains them. Other backends ignore them."""

    # The task of a fetched result lacks the options of the call, but must equal the task that was enqueued.
    job_options: Mapping[str, Any] = dataclasses.field(default_factory=dict, compare=False)


def with_options(task: Any = None, /, **options: Any) -> Any:
    """Returns a copy of a task with these job options, or a decorator that makes such a copy.

        @with_options(retries=3, timeout_s=60)
        @task
        def export(user): ...

        with_options(export, unique=f"user-{user}").enqueue(user)

    Raises `ValueError` or `TypeError` if an option is unknown or invalid.
    """
    reject_unknown(options, TASK_OPTIONS)
    validated = function_options.validate(options)
    if task is None:
        return partial(with_options, **options)
    if not isinstance(task, Task):
        raise TypeError(f"cannot set job options on {task!r}: expected a task; put @with_options above @task")
    fields = {field.name: getattr(task, field.name) for field in dataclasses.fields(Task)}
    return RaftqTask(**fields, job_options={**getattr(task, "job_options", {}), **validated})

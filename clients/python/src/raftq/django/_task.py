"""Job options for `django.tasks`, which itself can set only the queue, the priority and the start time."""

from __future__ import annotations

import dataclasses
import inspect
from collections.abc import Mapping
from functools import partial
from typing import Any

from .._introspection import signature
from ..functions import failure_job
from ..functions import options as function_options
from ..functions.schedules import FIELDS as SCHEDULE_OPTIONS
from ..spec import Spec
from ._settings import TASK_OPTIONS, reject_unknown
from ._tasks_api import Task


@dataclasses.dataclass(frozen=True, kw_only=True)
class RaftqTask(Task):
    """A task with job options. They are a field so that `using` retains them. Other backends ignore them."""

    # The task of a fetched result lacks the options of the call, but must equal the task that was enqueued.
    job_options: Mapping[str, Any] = dataclasses.field(default_factory=dict, compare=False)

    def spec(self, *args: Any, **kwargs: Any) -> Spec:
        """Returns the job of a call, for the option `on_failure_job`."""
        spec: Spec = self.get_backend().spec_without_result(self, args, kwargs)
        return spec

    @property
    def _signature(self) -> inspect.Signature:
        return call_signature(self)


def new_task(**fields: Any) -> RaftqTask:
    """Takes the job options from the keywords that Django 6.1 passes on, as in `@task(retries=3)`."""
    names = {field.name for field in dataclasses.fields(RaftqTask)}
    task = RaftqTask(**{name: value for name, value in fields.items() if name in names})
    options = {name: value for name, value in fields.items() if name not in names}
    return with_options(**options)(task) if options else task


def call_signature(task: Any) -> inspect.Signature:
    """Returns the parameters that `enqueue` fills. They have no annotations, because Django passes only JSON."""
    parameters = list(signature(task.func, follow_wrapped=False).parameters.values())
    if task.takes_context and parameters[0].kind is not inspect.Parameter.VAR_POSITIONAL:
        del parameters[0]
    return inspect.Signature([parameter.replace(annotation=inspect.Parameter.empty) for parameter in parameters])


def with_options(task: Any = None, /, **options: Any) -> Any:
    """Returns a copy of a task with these job options, or a decorator that makes such a copy.

        @with_options(retries=3, timeout_s=60)
        @task
        def export(user): ...

        with_options(export, unique=f"user-{user}").enqueue(user)

    Raises `ValueError` or `TypeError` if an option is unknown or invalid.
    """
    reject_unknown(options, (*TASK_OPTIONS, *SCHEDULE_OPTIONS))

    # `None` must stay to override the backend's value. A call can't remove a time limit, because its worker has the task's.
    removable = {"expire_ms", "timeout_s"} if task is None else {"expire_ms"}
    removed = {name: None for name in removable & options.keys() if options[name] is None}
    validated = function_options.validate({name: value for name, value in options.items() if name not in removed}) | removed

    if task is None:
        return partial(_copy_with, validated)
    for name in sorted(validated.keys() & SCHEDULE_OPTIONS):
        raise TypeError(f"cannot set {name} for one call: put @with_options({name}=...) above @task")
    return _copy_with(validated, task)


def _copy_with(options: Mapping[str, Any], task: Any) -> Any:
    if not isinstance(task, Task):
        raise TypeError(f"cannot set job options on {task!r}: expected a task; put @with_options above @task")
    if options.keys() & SCHEDULE_OPTIONS:
        try:
            inspect.signature(task.func).bind(*([None] if task.takes_context else []))
        except TypeError as error:
            raise TypeError(f"cannot run {task.module_path} periodically: {error}") from None

    failure_job.check(options.get("on_failure_job"), task.module_path, call_signature(task))

    fields = {field.name: getattr(task, field.name) for field in dataclasses.fields(Task)}
    return RaftqTask(**fields, job_options=function_options.merge(getattr(task, "job_options", {}), options))

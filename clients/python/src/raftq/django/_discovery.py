"""Finds a project's tasks. A job names its task, but raftq never imports a name that comes from the queue."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from importlib import import_module
from types import ModuleType
from typing import Any

from django.conf import settings
from django.utils.module_loading import autodiscover_modules

#: The `django.tasks` tasks that this process has defined, by module path.
defined_tasks: dict[str, Any] = {}


def import_project(modules: Iterable[str] = ()) -> None:
    """Imports the `tasks` module of each application, and the URLconf, because views import the tasks that they enqueue."""
    autodiscover_modules("tasks")
    if getattr(settings, "ROOT_URLCONF", None):
        import_module(settings.ROOT_URLCONF)
    for name in modules:
        import_module(name)
    _record_tasks_of_other_backends()


def raftq_backends() -> dict[str, Any]:
    """Returns the backends of the `TASKS` setting that are raftq's, by alias."""
    try:
        from ._tasks_api import task_backends  # noqa: PLC0415  In Django 5.2, a project can use only raftq's own functions.
    except ImportError:
        return {}
    from .backend import RaftqBackend  # noqa: PLC0415

    backends = {alias: task_backends[alias] for alias in getattr(settings, "TASKS", {})}
    return {alias: backend for alias, backend in backends.items() if isinstance(backend, RaftqBackend)}


def as_declared(task: Any) -> Any:
    """Returns the task as its module exports it. The backend sees a new task before `@with_options` has added its options."""
    exported = getattr(sys.modules.get(task.func.__module__), task.name, None)
    is_same_task = hasattr(exported, "job_options") and getattr(exported, "func", None) is task.func
    return exported if is_same_task else task


def _record_tasks_of_other_backends() -> None:
    """Django notifies only a task's default backend of its definition, but `using(backend=...)` can send any task to raftq."""
    task_classes = tuple(sys.modules[name].Task for name in ("django.tasks.base", "django_tasks.base") if name in sys.modules)
    # `isinstance` would evaluate lazy objects.
    for module in [module for module in list(sys.modules.values()) if type(module) is ModuleType]:
        for value in list(vars(module).values()):
            if issubclass(type(value), task_classes):
                defined_tasks.setdefault(value.module_path, value)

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


def _record_tasks_of_other_backends() -> None:
    """Django notifies only a task's default backend of its definition, but `using(backend=...)` can send any task to raftq."""
    if "django.tasks" not in sys.modules:
        return
    task_class = sys.modules["django.tasks"].Task
    # `isinstance` would evaluate lazy objects.
    for module in [module for module in list(sys.modules.values()) if type(module) is ModuleType]:
        for value in list(vars(module).values()):
            if issubclass(type(value), task_class):
                defined_tasks.setdefault(value.module_path, value)

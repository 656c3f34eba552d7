"""Passes a project from `manage.py raftq_worker` to the worker's processes, and loads the project there."""

from __future__ import annotations

import json
import os
import sys
from typing import NamedTuple

import django
from django.conf import settings
from django.core.cache import close_caches

from ..client import Client
from ..functions import clients_with_functions
from ..functions.loader import LoadError
from ._connections import clean_up_around_hooks, clean_up_job_thread, clean_up_orm_thread, close_all
from ._discovery import defined_tasks, import_project
from ._settings import get_client

VARIABLE = "RAFTQ_DJANGO_PROJECT"


class Project(NamedTuple):
    """What a process needs, in addition to `DJANGO_SETTINGS_MODULE`, to load the same tasks as the command."""

    backend: str
    modules: list[str]
    #: The module search path, which `manage.py` may have changed. `PYTHONPATH` would also affect the tasks' subprocesses.
    path: list[str]

    def environment(self) -> dict[str, str]:
        return {**os.environ, VARIABLE: json.dumps(self)}

    @classmethod
    def from_environment(cls) -> Project:
        return cls(*json.loads(os.environ[VARIABLE]))

    def load(self) -> Client:
        """Imports the tasks, and returns the client that runs them. Raises `LoadError` unless there is exactly one."""
        import_project(self.modules)
        if defined_tasks and self.queues() is not None:
            from ._execution import register_tasks  # noqa: PLC0415  This module requires Django 6.

            register_tasks(get_client(self.backend), self.backend)
        clients = clients_with_functions()
        if get_client(self.backend) not in clients and self.backend != "default":
            raise LoadError(f"cannot find any task for the backend {self.backend!r}: check its BACKEND in the TASKS setting")
        if not clients:
            raise LoadError("cannot find any task: check the TASKS setting, and define tasks in a `tasks` module or use --import")
        if len(clients) > 1:
            raise LoadError("cannot run the functions of several clients: register them with raftq.django.get_client()")
        return clients.pop()

    def queues(self) -> list[str] | None:
        """Returns the backend's `QUEUES`, or `None` if the backend is not raftq's."""
        if django.VERSION < (6,) or self.backend not in settings.TASKS:
            return None
        from django.tasks import task_backends  # noqa: PLC0415

        from .backend import RaftqBackend  # noqa: PLC0415

        backend = task_backends[self.backend]
        return list(backend.queues) if isinstance(backend, RaftqBackend) else None


def start_worker_process() -> None:
    """Sets up Django, and adds the connection cleanup outside all other middleware, which can also use the database.

    Only a worker gets the cleanup. In `client.testing()`, the cleanup would close the connection of the test's transaction.
    """
    project = Project.from_environment()
    sys.path[:] = dict.fromkeys([*project.path, *sys.path])
    django.setup()
    functions = project.load().functions
    functions.pipeline.add_outermost(clean_up_orm_thread)
    functions.pipeline.add_outermost(clean_up_job_thread)
    hooks = functions.failure_hooks.hooks
    hooks[:] = [clean_up_around_hooks, *hooks, clean_up_around_hooks]
    # With `--preload`, the children would share the connections that the imports have opened.
    close_all()
    close_caches()

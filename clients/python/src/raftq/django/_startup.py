"""Loads a Django project for the worker, `dev`, `deploy` and the test fixture."""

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
from ..functions.loader import LoadError, NoFunctions
from ._connections import close_all, manage_connections
from ._discovery import defined_tasks, import_project, raftq_backends
from ._settings import get_client

VARIABLE = "RAFTQ_DJANGO_PROJECT"


class Project(NamedTuple):
    """What a process needs, in addition to `DJANGO_SETTINGS_MODULE`, to load the same tasks as `manage.py raftq_worker`."""

    backend: str
    modules: list[str]
    #: The module search path, which `manage.py` may have changed. `PYTHONPATH` would also affect the tasks' subprocesses.
    path: list[str]

    def environment(self) -> dict[str, str]:
        return {**os.environ, VARIABLE: json.dumps(self)}

    @classmethod
    def set_up(cls) -> Project:
        """Sets up Django, and returns the project that the environment describes."""
        project = cls(*json.loads(os.environ[VARIABLE])) if VARIABLE in os.environ else cls("default", [], [])
        sys.path[:] = dict.fromkeys([*project.path, *sys.path])
        try:
            settings.INSTALLED_APPS  # noqa: B018  The first access imports the settings.
        except Exception as error:
            raise LoadError(f"cannot load the settings in DJANGO_SETTINGS_MODULE: {error!r}") from error
        django.setup()
        return project

    def load(self) -> Client:
        """Imports the tasks, and returns the client that runs them. Raises `LoadError` unless there is exactly one."""
        self.register_all()
        _close_connections()

        clients = clients_with_functions()
        if get_client(self.backend) not in clients and self.backend != "default":
            raise LoadError(f"cannot find any task for the backend {self.backend!r}: check its BACKEND in the TASKS setting")
        if not clients:
            hint = "check the TASKS setting, and define tasks in a `tasks` module or use --import"
            raise NoFunctions(f"cannot find any task: {hint}", [get_client()])
        if len(clients) > 1:
            raise LoadError("cannot run the functions of several clients: register them with raftq.django.get_client()")

        client = clients.pop()
        manage_connections(client)
        return client

    def register_all(self) -> None:
        """Imports and registers the tasks of the whole project."""
        import_project(self.modules)
        self._register_tasks()
        manage_connections(get_client(self.backend))

    def register_imported(self) -> None:
        """Registers only the tasks that this process has imported."""
        self._register_tasks()
        _close_connections()
        for client in clients_with_functions():
            manage_connections(client)

    def _register_tasks(self) -> None:
        backend = raftq_backends().get(self.backend)
        if backend is None:
            return
        from ._execution import register_tasks  # noqa: PLC0415  This module requires Django's API for tasks.

        client = get_client(self.backend)
        register_tasks(client, backend, list(defined_tasks.values()))
        # `using(queue_name=...)` can select any of the backend's queues.
        client.functions.application.extra_queues.update(backend.queues)


def _close_connections() -> None:
    """With `--preload`, the children would share the connections that the imports have opened."""
    close_all()
    close_caches()

"""Imports an application and discovers its functions, for `worker`, `dev` and `deploy`."""

from __future__ import annotations

import importlib
import logging
import os
import pkgutil
import re
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING

from . import Function, clients_with_functions
from .naming import module_name

if TYPE_CHECKING:
    from ..client import Client
    from ..django._startup import Project

log = logging.getLogger("raftq")

# A package can contain scripts that run on import, so discovery imports only the files that match this pattern.
DECORATES = re.compile(rb"^[ \t]*@.*task|\.task\(", re.MULTILINE)
EXCLUDED = re.compile(r"__main__|conftest|tests?|test_.*")


class LoadError(Exception):
    """The worker can't load the modules. The message explains why."""


class NoFunctions(LoadError):
    """The application has no functions. `candidates` contains the objects that could be its client."""

    def __init__(self, message: str, candidates: Iterable[object]) -> None:
        super().__init__(message)
        self.candidates = list(candidates)


def load(names: Iterable[str]) -> Client:
    """Imports the modules, or without any, the whole Django project. Returns the client of their functions."""
    names = [module_name(name) for name in names]
    sys.path.insert(0, os.getcwd())
    if not names:
        return _set_up_django().load()

    project = None
    if os.environ.get("DJANGO_SETTINGS_MODULE"):
        try:
            project = _set_up_django()
        except LoadError as error:
            # The modules might not use Django, or might prepare the environment and set it up themselves.
            log.warning("%s", error)
    return _load_modules(names, project)


def _set_up_django() -> Project:
    try:
        from ..django._startup import Project  # noqa: PLC0415  Django is optional.
    except ImportError as error:
        raise LoadError(f"cannot load the project in DJANGO_SETTINGS_MODULE: {error}") from None
    return Project.set_up()


def _load_modules(names: list[str], project: Project | None) -> Client:
    modules = [_import_required(name) for name in names]
    # A function inside a class or behind another decorator is not a module attribute, but is still registered.
    candidates = {client for module in modules for client in _clients(module)} or clients_with_functions()
    if not candidates:
        _import_submodules(modules)
        candidates = clients_with_functions()

    registered_clients = clients_with_functions()
    packages = [module for module in modules if not _clients(module)]
    failed = [name for package in packages for name in _with_functions(package) if not _import_optional(name)]
    if project is not None:
        project.register_imported()

    candidates = candidates or clients_with_functions()
    if clients_with_functions() - registered_clients - candidates:
        log.warning("skipping functions in %s that use another client: start one worker per client", ", ".join(names))
    if not candidates:
        attributes = [value for module in modules for value in vars(module).values()]
        raise NoFunctions(f"{', '.join(names)} decorate no function with @client.task", attributes)
    if len(candidates) > 1:
        raise LoadError(f"{', '.join(names)} use several clients; start a worker for each")

    client = candidates.pop()
    client.functions.application.failed_imports = failed
    # The named modules are the whole application, even in a project that has more.
    client.functions.application.discover = lambda: None
    return client


def _import_required(name: str) -> ModuleType:
    try:
        return importlib.import_module(name)
    except ModuleNotFoundError as error:
        if error.name is None or not f"{name}.".startswith(f"{error.name}."):
            raise  # The module exists, but one of its imports is missing.
        where = f"{os.getcwd()} or on the Python path"
        advice = "start the worker in the directory of your program, or set PYTHONPATH"
        raise LoadError(f"cannot find the module {error.name} in {where}; {advice}") from None


def _clients(module: ModuleType) -> set[Client]:
    """Returns the clients of the functions that are attributes of `module`."""
    return {value.client for value in vars(module).values() if isinstance(value, Function)}


def _import_submodules(modules: Iterable[ModuleType]) -> None:
    """Imports the direct submodules of packages that define no functions themselves."""
    for module in modules:
        for submodule in pkgutil.iter_modules(getattr(module, "__path__", ())):
            if submodule.name != "__main__":
                importlib.import_module(f"{module.__name__}.{submodule.name}")


def _with_functions(package: ModuleType) -> Iterator[str]:
    """Yields the modules at any depth of a package that appear to register functions."""
    for directory in getattr(package, "__path__", ()):
        for file in sorted(Path(directory).rglob("*.py")):
            parts = [part for part in file.relative_to(directory).with_suffix("").parts if part != "__init__"]
            if all(part.isidentifier() and not EXCLUDED.fullmatch(part) for part in parts):
                with suppress(OSError):
                    if DECORATES.search(file.read_bytes()):
                        yield ".".join([package.__name__, *parts])


def _import_optional(name: str) -> bool:
    """Imports a discovered module. A failure is only logged, because the user didn't request this module."""
    try:
        importlib.import_module(name)
    except (Exception, SystemExit):
        log.exception("cannot import %s, so this worker skips its functions", name)
        return False
    return True

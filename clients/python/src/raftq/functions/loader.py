"""Imports a worker's modules and discovers their functions."""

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

log = logging.getLogger("raftq")

# A package can contain scripts that run on import, so discovery imports only the files that match this pattern.
DECORATES = re.compile(rb"^[ \t]*@.*task|\.task\(", re.MULTILINE)
EXCLUDED = re.compile(r"__main__|conftest|tests?|test_.*")


class LoadError(Exception):
    """The worker can't load the modules. The message explains why."""


def load(names: Iterable[str]) -> Client:
    """Imports the modules, and returns the client with which their functions are registered."""
    names = [module_name(name) for name in names]
    sys.path.insert(0, os.getcwd())
    modules = [_import_required(name) for name in names]
    # A function inside a class or behind another decorator is not a module attribute, but is still registered.
    found = {client for module in modules for client in _clients(module)} or clients_with_functions()
    if not found:
        _import_submodules(modules)
        found = clients_with_functions()
    known = clients_with_functions()
    for package in [module for module in modules if not _clients(module)]:
        for name in _with_functions(package):
            _import_optional(name)
    found = found or clients_with_functions()
    if clients_with_functions() - known - found:
        log.warning("skipping functions in %s that use another client: start one worker per client", ", ".join(names))
    if len(found) == 1:
        return found.pop()
    why = "use several clients; start a worker for each" if found else "decorate no function with @client.task"
    raise LoadError(f"{', '.join(names)} {why}")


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
        for found in pkgutil.iter_modules(getattr(module, "__path__", ())):
            if found.name != "__main__":
                importlib.import_module(f"{module.__name__}.{found.name}")


def _with_functions(package: ModuleType) -> Iterator[str]:
    """Yields the modules at any depth of a package that appear to register functions."""
    for directory in getattr(package, "__path__", ()):
        for file in sorted(Path(directory).rglob("*.py")):
            parts = [part for part in file.relative_to(directory).with_suffix("").parts if part != "__init__"]
            if all(part.isidentifier() and not EXCLUDED.fullmatch(part) for part in parts):
                with suppress(OSError):
                    if DECORATES.search(file.read_bytes()):
                        yield ".".join([package.__name__, *parts])


def _import_optional(name: str) -> None:
    """Imports a discovered module. A failure is only logged, because the user didn't request this module."""
    try:
        importlib.import_module(name)
    except (Exception, SystemExit):
        log.exception("cannot import %s, so this worker skips its functions", name)

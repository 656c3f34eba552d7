"""Derives function names on which the submitting program and the worker agree."""

from __future__ import annotations

import inspect
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any

# The names of the main module, in a regular process and in a process that `multiprocessing` spawns.
MAIN_MODULES = ("__main__", "__mp_main__")
NAME_BYTES_MAX = 200


def job_name(function: str) -> str:
    """Returns the job name for calls to this function."""
    return function.encode()[:NAME_BYTES_MAX].decode("utf-8", "ignore")


def qualified_name(body: Callable[..., Any]) -> str:
    """Returns `module:function`. The module is `__main__` if a worker can't import it."""
    module: str | None = body.__module__
    if module in MAIN_MODULES:
        module = _module_of(sys.modules.get(module), _file_of(body))
    elif _is_interactive(module, _file_of(body)):
        module = None
    return f"{module or MAIN_MODULES[0]}:{body.__qualname__}"


def origin_of(body: Callable[..., Any]) -> list[str]:
    """Returns a value that identifies a function across redefinitions.

    A decorator without `functools.wraps` gives all its wrappers the same name, so the value includes the wrapped functions.
    """
    parts = [qualified_name(body)]
    for cell in getattr(body, "__closure__", None) or ():
        with suppress(ValueError):  # The cell of a recursive function is still empty.
            if inspect.isfunction(cell.cell_contents):
                parts.append(cell.cell_contents.__qualname__)
    return parts


def unimportable_reason(name: str) -> str | None:
    """Explains why no worker can import the function and how to fix that, or returns `None` if a worker can import it."""
    module, _, function = name.partition(":")
    if module != MAIN_MODULES[0]:
        return None

    file = getattr(sys.modules.get(module), "__file__", None)
    reason = f"no worker can import {function}, because it is not in a module"
    if file is None:
        return f"{reason}: write it into a file such as tasks.py, and import that here and in the worker"
    program = os.path.basename(file)
    named = f'@client.task("{function}")'
    return f"{reason}: start {program} in its own directory, or name the task, {named}, and let a worker import it"


def module_name(given: str) -> str:
    """Converts a relative path such as `shop/tasks.py` to a module name. Returns other names unchanged."""
    if given.endswith(".py") and os.path.isfile(given):
        return given.removeprefix("./")[: -len(".py")].replace("/", ".")
    return given


def _module_of(program: Any, file: str | None) -> str | None:
    """Returns the main module's importable name, or `None` for a notebook or a file outside the working directory."""
    file = os.path.abspath(file or getattr(program, "__file__", None) or "")
    spec = getattr(program, "__spec__", None)
    # If the origin differs, the main module is a profiler or debugger that runs the file.
    if spec is not None and os.path.abspath(spec.origin or "") == file and spec.name != MAIN_MODULES[0]:
        return str(spec.name)  # The program was started with `python -m`.
    directory, file = os.path.split(file)
    name, ending = os.path.splitext(file)
    return name if ending == ".py" and name.isidentifier() and directory == os.getcwd() else None


def _file_of(body: Callable[..., Any]) -> str | None:
    """Returns the function's source file, ignoring wrappers from other files."""
    code = getattr(inspect.unwrap(body), "__code__", None)
    return None if code is None else str(code.co_filename)


def _is_interactive(module: str | None, file: str | None) -> bool:
    """Returns whether the function was defined in a shell such as Django's, rather than generated during an import."""
    spec = getattr(sys.modules.get(module or ""), "__spec__", None)
    return module is None or (file is not None and file.startswith("<") and not getattr(spec, "_initializing", True))

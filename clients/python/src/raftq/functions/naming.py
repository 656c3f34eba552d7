"""What modules and functions are called in the queue, so that the program that submits a call and the worker say the same."""

from __future__ import annotations

import inspect
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any

# The program itself, and what `multiprocessing` makes of it in a process that is spawned.
MAIN_MODULES = ("__main__", "__mp_main__")


def qualified_name(body: Callable[..., Any]) -> str:
    """`module:function`. The module is `__main__` if no worker can import it."""
    module: str | None = body.__module__
    if module in MAIN_MODULES:
        module = _module_of(sys.modules.get(module), _file_of(body))
    elif _is_interactive(module, _file_of(body)):
        module = None
    return f"{module or MAIN_MODULES[0]}:{body.__qualname__}"


def origin_of(body: Callable[..., Any]) -> list[str]:
    """The same for a function that is defined again, and for no other one.

    A decorator without `functools.wraps` gives all its functions one name. They differ in what it has wrapped.
    """
    found = [qualified_name(body)]
    for cell in getattr(body, "__closure__", None) or ():
        with suppress(ValueError):  # A function that calls itself is not there yet.
            if inspect.isfunction(cell.cell_contents):
                found.append(cell.cell_contents.__qualname__)
    return found


def unimportable_reason(name: str) -> str | None:
    """Why no worker can know the function with this name, and what to do. `None` if one may."""
    module, _, function = name.partition(":")
    if module != MAIN_MODULES[0]:
        return None
    file = getattr(sys.modules.get(module), "__file__", None)
    why = f"no worker can import {function}, because it is not in a module"
    if file is None:
        return f"{why}: write it into a file such as tasks.py, and import that here and in the worker"
    program = os.path.basename(file)
    named = f'@client.task("{function}")'
    return f"{why}: start {program} in its own directory, or name the task, {named}, and let a worker import it"


def module_name(given: str) -> str:
    """The module that `shop/tasks.py` is, as seen from here. Another name stays as it is."""
    return given.removeprefix("./")[: -len(".py")].replace("/", ".") if given.endswith(".py") and os.path.isfile(given) else given


def _module_of(program: Any, file: str | None) -> str | None:
    """The name by which a worker imports what runs as a program. `None` in a notebook, and for a file from elsewhere."""
    file = os.path.abspath(file or getattr(program, "__file__", None) or "")
    spec = getattr(program, "__spec__", None)
    # Otherwise the program is a profiler or debugger, and runs the file.
    if spec is not None and os.path.abspath(spec.origin or "") == file and spec.name != MAIN_MODULES[0]:
        return str(spec.name)  # It was started with `python -m`.
    directory, file = os.path.split(file)
    name, ending = os.path.splitext(file)
    return name if ending == ".py" and name.isidentifier() and directory == os.getcwd() else None


def _file_of(body: Callable[..., Any]) -> str | None:
    """Where the function was written. It may be wrapped by the function of another file."""
    code = getattr(inspect.unwrap(body), "__code__", None)
    return None if code is None else str(code.co_filename)


def _is_interactive(module: str | None, file: str | None) -> bool:
    """Whether somebody has typed the function into a shell, such as Django's. A module may make some while it is imported."""
    spec = getattr(sys.modules.get(module or ""), "__spec__", None)
    return module is None or (file is not None and file.startswith("<") and not getattr(spec, "_initializing", True))

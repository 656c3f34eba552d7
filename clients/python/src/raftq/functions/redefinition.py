"""Decides whether a function can take over a name that is already registered.

A job identifies its function only by name. Replacing a function is correct after a module reload, but in other cases the jobs of
the first function would silently run the second function.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from types import CodeType, FunctionType, MethodType
from typing import Any

from .naming import MAIN_MODULES, origin_of

# Bounds the comparison of closures, which can contain cycles.
DEPTH_MAX = 8


class Definition:
    """A function, and the module execution that registered it."""

    def __init__(self, body: Callable[..., Any]) -> None:
        self.body = body
        self._origin = origin_of(body)
        unwrapped = inspect.unwrap(body)
        self._code: CodeType | None = getattr(unwrapped, "__code__", None)
        #: `importlib.reload` gives the function's module a new spec.
        self._module_spec: object = getattr(unwrapped, "__globals__", {}).get("__spec__")
        self._site_name, self._site_code = _executing_module()

    def replaces(self, previous: Definition) -> bool:
        """Returns whether this is a reloaded or identical version of `previous`."""
        return self._origin == previous._origin and (self._is_reload(previous) or _is_equivalent(self.body, previous.body))

    def shadows(self, previous: Definition) -> bool:
        """Returns whether this is a second `def` with the same top-level name, which hides `previous` in its module."""
        return self._origin == previous._origin and self._code is not previous._code and "<" not in self.body.__qualname__

    def _is_reload(self, previous: Definition) -> bool:
        if self._module_spec is not previous._module_spec:
            return True
        old, new = previous._site_code, self._site_code
        if old is None or new is None or old is new:
            return False
        if self._site_name == previous._site_name and self._site_name in MAIN_MODULES:
            # Every cell of a notebook is a new execution, so only new code indicates a redefinition.
            return self._code is not previous._code
        # A script that imports itself has the same file under two module names.
        return self._site_name == previous._site_name or old.co_filename == new.co_filename


def _executing_module() -> tuple[str | None, CodeType | None]:
    """Returns the name and code of the innermost module that is executing. Each reload compiles a new code object."""
    frame = inspect.currentframe()
    while frame is not None and frame.f_code.co_name != "<module>":
        frame = frame.f_back
    return (None, None) if frame is None else (frame.f_globals.get("__name__"), frame.f_code)


def _is_equivalent(first: Any, second: Any, depth: int = 0) -> bool:
    """Returns whether two values are equal. Callables are equal if they have the same code and capture equal values."""
    if first is second:
        return True
    if type(first) is not type(second) or depth > DEPTH_MAX:
        return False
    if isinstance(first, FunctionType) and first.__code__ is not second.__code__:
        return False

    if isinstance(first, (FunctionType, MethodType, functools.partial, tuple)):
        left, right = _captured(first), _captured(second)
        return len(left) == len(right) and all(_is_equivalent(a, b, depth + 1) for a, b in zip(left, right))
    try:
        return bool(first == second)
    except Exception:  # noqa: BLE001  Comparison is user code. For example, an array has no truth value.
        return False


def _captured(value: Any) -> tuple[Any, ...]:
    if isinstance(value, MethodType):
        return value.__func__, value.__self__
    if isinstance(value, functools.partial):
        return value.func, value.args, value.keywords
    if isinstance(value, FunctionType):
        # A recursive function captures its own name, which is unbound until the decorator returns.
        cells = [cell for name, cell in zip(value.__code__.co_freevars, value.__closure__ or ()) if name != value.__name__]
        return value.__defaults__, value.__kwdefaults__, *map(_contents, cells)
    return tuple(value)


def _contents(cell: Any) -> Any:
    try:
        return cell.cell_contents
    except ValueError:  # The variable is not assigned yet.
        return None

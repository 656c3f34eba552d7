"""Gives an undo the values that its step saw, although it runs only after the handler has moved on."""

from __future__ import annotations

import dis
import inspect
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache, partial
from types import CellType, CodeType, FunctionType
from typing import Any

UNBOUND = object()
#: How far to follow functions that capture other functions, which can form a cycle.
FUNCTION_DEPTH = 3


class Captures:
    """What the undos of one run have captured."""

    def __init__(self) -> None:
        self._unbound: dict[tuple[CodeType, int], CellType] = {}
        #: The latest copy of each object, which the steps of a loop share until the object changes.
        self._copies: dict[int, Any] = {}

    def find_stale(self, undo: object) -> str | None:
        """Names a variable of the undo that is assigned after its step, but still has an earlier value."""
        if not isinstance(undo, FunctionType):
            return None
        code = undo.__code__
        frame = inspect.currentframe()
        while frame is not None and code not in frame.f_code.co_consts:
            frame = frame.f_back

        for name, cell in zip(code.co_freevars, undo.__closure__ or ()):
            if _contents(cell) is UNBOUND:
                self._unbound[code, id(cell)] = cell
            elif (code, id(cell)) in self._unbound or (frame is not None and name == _target(frame.f_code, frame.f_lasti)):
                return name
        return None

    def remember(self, value: Any, depth: int = FUNCTION_DEPTH) -> Callable[[], Any]:
        """Returns a function that returns `value` as it is now. That is the same object, unless it has changed since."""
        if type(value) is partial:
            function, args = self.remember(value.func, depth), [self.remember(arg, 0) for arg in value.args]
            keywords = {name: self.remember(arg, 0) for name, arg in value.keywords.items()}
            return lambda: partial(function(), *(arg() for arg in args), **{name: arg() for name, arg in keywords.items()})
        if type(value) is FunctionType and depth:
            return partial(_rebind, value, [self.remember(_contents(cell), depth - 1) for cell in value.__closure__ or ()])

        copy = self._copies.get(id(value), UNBOUND)
        if type(value) not in (dict, list, tuple, set):
            copy = value
        elif not _is_equal(copy, value):
            try:
                copy = self._copies[id(value)] = _copy(value)
            except RuntimeError:  # The data has a cycle, or belongs to another thread.
                copy = value
        return lambda: value if _is_equal(copy, value) else copy


@lru_cache(maxsize=1024)
def _target(code: CodeType, offset: int) -> str | None:
    """Returns the captured variable that the statement at this offset assigns, if any."""
    for instruction in dis.get_instructions(code):
        if instruction.offset > offset and instruction.opname.startswith(("STORE_", "POP_", "RETURN_")):
            return instruction.argval if instruction.opname == "STORE_DEREF" else None
    return None


def _rebind(function: FunctionType, values: list[Callable[[], Any]]) -> FunctionType:
    earlier = [(cell, value()) for cell, value in zip(function.__closure__ or (), values)]
    cells = tuple(cell if value is UNBOUND or value is _contents(cell) else CellType(value) for cell, value in earlier)
    if all(new is old for new, (old, _) in zip(cells, earlier)):
        return function
    rebound = FunctionType(function.__code__, function.__globals__, function.__name__, function.__defaults__, cells)
    rebound.__kwdefaults__ = function.__kwdefaults__
    vars(rebound).update(vars(function))
    return rebound


def _contents(cell: CellType) -> Any:
    with suppress(ValueError):
        return cell.cell_contents
    return UNBOUND


def _copy(value: Any) -> Any:
    if type(value) is dict:
        return {key: _copy(item) for key, item in value.items()}
    return type(value)(map(_copy, value)) if type(value) in (list, tuple, set) else value


def _is_equal(copy: object, value: object) -> bool:
    with suppress(Exception):  # Comparing a user's objects can raise anything.
        return copy is value or bool(copy == value)
    return False

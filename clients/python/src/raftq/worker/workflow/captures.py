"""Gives an undo the values that its step saw, although it runs only after the handler has moved on."""

from __future__ import annotations

import dis
import inspect
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache, partial
from types import CellType, CodeType, FunctionType
from typing import Any

from ..outcomes import Fail
from .rejection import INVALID_STEP

UNBOUND = object()
#: How far to follow functions that capture other functions, which can form a cycle.
FUNCTION_DEPTH = 3
USE_RESULT = "give the undo a parameter `result` for the step's result, and pass other values as arguments"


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

    def remember(self, value: Any, depth: int = FUNCTION_DEPTH, variable: str | None = None) -> Callable[[], Any]:
        """Returns a function that returns `value` as it is now. That is the same object, unless it has changed since."""
        if type(value) is partial:
            function, args = self.remember(value.func, depth), [self.remember(arg, 0) for arg in value.args]
            keywords = {name: self.remember(arg, 0) for name, arg in value.keywords.items()}
            return lambda: partial(function(), *(arg() for arg in args), **{name: arg() for name, arg in keywords.items()})
        if type(value) is FunctionType and depth:
            cells = zip(value.__code__.co_freevars, value.__closure__ or ())
            return partial(_rebind, value, [self.remember(_contents(cell), depth - 1, name) for name, cell in cells])

        copy = self._copies.get(id(value), UNBOUND)
        if type(value) not in (dict, list, tuple, set):
            copy = value
        elif not _is_equal(copy, value):
            try:
                copy = self._copies[id(value)] = _copy(value)
            except RuntimeError:  # The data has a cycle, or belongs to another thread.
                copy = value
        return lambda: value if _is_equal(copy, value) else copy if variable is None else _guard(copy, value, variable)


class _Guard:
    """The earlier contents of a captured list or dict. An item that has changed, such as `ids[-1]`, could mean either value."""

    latest: Any
    variable: str

    def __getitem__(self, key: Any) -> Any:
        earlier = super().__getitem__(key)  # type: ignore[misc]
        with suppress(LookupError):
            if _is_equal(earlier, self.latest[key]):
                return earlier
            if isinstance(self, dict) and type(earlier) is list:
                return _guard(earlier, self.latest[key], self.variable)
        cause = f"it reads the item {key!r} in the variable {self.variable!r}, which has changed since its step was called"
        raise Fail(INVALID_STEP, f"cannot run the undo: {cause}; {USE_RESULT}", retryable=False)


class _GuardedList(_Guard, list[Any]):
    def pop(self, index: Any = -1) -> Any:
        item = self[index]
        del self[index]
        return item


class _GuardedDict(_Guard, dict[Any, Any]):
    def get(self, key: Any, default: Any = None) -> Any:
        return self[key] if key in self else default  # noqa: SIM401  This is that method.


def _guard(earlier: Any, latest: Any, variable: str) -> Any:
    if type(earlier) not in (list, dict):
        return earlier
    guard: _Guard = _GuardedList(earlier) if type(earlier) is list else _GuardedDict(earlier)
    guard.latest, guard.variable = latest, variable
    return guard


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

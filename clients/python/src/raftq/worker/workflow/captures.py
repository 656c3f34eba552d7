"""Gives an undo the values that its step saw, although it runs only after the handler has moved on.

If the handler has since changed what the undo has captured, the undo could mean either value, and fails. A variable that only the
next turn of a loop changes is not ambiguous.
"""

from __future__ import annotations

import dis
import inspect
import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from types import CellType, CodeType, FrameType, FunctionType
from typing import TYPE_CHECKING, Any, NoReturn

from ..outcomes import Fail
from .rejection import INVALID_STEP

if TYPE_CHECKING:
    from ..task import Task

UNBOUND = object()
#: How far to follow functions that capture other functions, which can form a cycle.
FUNCTION_DEPTH = 3
USE_RESULT = "give the undo a parameter `result` for the step's result, and pass other values as arguments"


def pin_variables(undo: Any) -> Any:
    """Detaches an undo from the caller's loop, which can move on before a coroutine or a branch of a race enters its step."""
    if type(undo) is not FunctionType:
        return undo

    def pin(name: str, cell: CellType) -> CellType:
        value = _contents(cell)
        return CellType(value) if value is not UNBOUND and _is_final(undo.__code__, name, _callers()) else cell

    return _rebind(undo, [partial(pin, name, cell) for name, cell in zip(undo.__code__.co_freevars, undo.__closure__ or ())])


class Captures:
    """What the undos of one run have captured."""

    def __init__(self, task: Task) -> None:
        self._task = task
        self._unbound: dict[tuple[CodeType, int], CellType] = {}
        #: The captured variables that have no value yet, and the first values of those that have received one since.
        self._awaited: dict[int, CellType] = {}
        self._first_values: dict[int, Any] = {}
        #: The latest copy of each object, which the steps of a loop share until the object changes.
        self._copies: dict[int, Any] = {}

    def find_stale(self, undo: object) -> str | None:
        """Names a variable of the undo that is assigned after its step, but still has an earlier value."""
        if not isinstance(undo, FunctionType):
            return None
        code = undo.__code__
        frame = next((frame for frame in self._frames() if code in frame.f_code.co_consts), None)

        for name, cell in zip(code.co_freevars, undo.__closure__ or ()):
            if _contents(cell) is UNBOUND:
                self._unbound[code, id(cell)] = cell
            elif (code, id(cell)) in self._unbound or (frame is not None and name == _target(frame.f_code, frame.f_lasti)):
                return name
        return None

    def note_first_values(self) -> None:
        """Must run before each step, whose result could replace that of an earlier step in the same variable."""
        for key in [key for key, cell in self._awaited.items() if _contents(cell) is not UNBOUND]:
            self._first_values[key] = self._awaited.pop(key).cell_contents

    def remember_call(
        self, function: Any, args: Sequence[Any], kwargs: Mapping[str, Any], depth: int = FUNCTION_DEPTH, label: str | None = None
    ) -> Callable[[], Callable[..., Any]]:
        """Like `_remember`, for a function with its arguments."""
        earlier = self._remember(function, depth, "an argument of `partial`")
        values = [self._remember(arg, 0, label) for arg in args]
        keywords = {name: self._remember(arg, 0, label) for name, arg in kwargs.items()}
        return lambda: partial(earlier(), *(arg() for arg in values), **{name: arg() for name, arg in keywords.items()})

    def _remember(self, value: Any, depth: int, label: str | None) -> Callable[[], Any]:
        """Returns a function that returns `value` as it is now. Only the step's own arguments have no `label`, and no guard."""
        if type(value) is partial:
            return self.remember_call(value.func, value.args, value.keywords, depth, label)
        if type(value) is FunctionType and depth:
            cells = zip(value.__code__.co_freevars, value.__closure__ or ())
            return partial(_rebind, value, [self._remember_cell(value.__code__, name, cell, depth - 1) for name, cell in cells])

        copy = self._copies.get(id(value), UNBOUND)
        if type(value) not in (dict, list, tuple, set):
            copy = value
        elif not _is_equal(copy, value):
            try:
                copy = self._copies[id(value)] = _copy(value)
            except RuntimeError:  # The data has a cycle, or belongs to another thread.
                copy = value
        return lambda: value if _is_equal(copy, value) else copy if label is None else _Guard(copy, value, label)

    def _remember_cell(self, code: CodeType, name: str, cell: CellType, depth: int) -> Callable[[], CellType | None]:
        """The returned function returns `None` if the variable is ambiguous."""
        value = _contents(cell)
        if value is UNBOUND:
            self._awaited[id(cell)] = cell
            return lambda: cell if _is_equal(self._first_values.get(id(cell), _contents(cell)), _contents(cell)) else None

        is_final = _is_final(code, name, self._frames())
        earlier = self._remember(value, depth, f"the variable {name!r}")

        def restore() -> CellType | None:
            if not (is_final or _is_equal(value, _contents(cell))):
                return None
            restored = earlier()
            return cell if restored is _contents(cell) else CellType(restored)

        return restore

    def _frames(self) -> Iterator[FrameType]:
        """Yields the callers of the step, and then the handler's coroutines, which can await it from another asyncio task."""
        yield from _callers()

        coroutine: Any = self._task.asyncio_task and self._task.asyncio_task.get_coro()
        while getattr(coroutine, "cr_frame", None) is not None:
            yield coroutine.cr_frame
            coroutine = coroutine.cr_await


class _Guard:
    """Replaces a captured container that has changed. The undo can add to it, and read the items that have not changed."""

    def __init__(self, earlier: Any, latest: Any, label: str) -> None:
        self._earlier = earlier
        self._latest = latest
        self._label = label

    def __getitem__(self, key: Any) -> Any:
        with suppress(LookupError):
            earlier, latest = self._earlier[key], self._latest[key]
            if _is_equal(earlier, latest):
                return latest
            if type(self._earlier) is type(earlier) is type(latest) is dict:
                return _Guard(earlier, latest, self._label)
        _stop(f"the item {key!r} in {self._label}")

    def __setitem__(self, key: Any, value: Any) -> None:
        self._latest[key] = value

    def get(self, key: Any, default: Any = None) -> Any:
        return self[key] if key in self._earlier or key in self._latest else default

    def __getattr__(self, name: str) -> Any:
        return getattr(self._latest, name) if name in ("add", "append", "extend", "update") else _stop(self._label)

    def _read(self, *_: object) -> NoReturn:
        _stop(self._label)

    __contains__ = __eq__ = __hash__ = __iter__ = __len__ = __repr__ = _read
    # `isinstance` and `json` ask for the class. Code that takes the guard for an unknown type would go wrong.
    __class__ = property(_read)


# Operators and C extensions bypass `__class__`, and put this name into their own errors.
_Guard.__name__ = "container that has changed since its step was called; pass it to the step as an argument"


def _stop(what: str, /, *_args: object, **_kwargs: object) -> NoReturn:
    cause = f"it reads {what}, which has changed since its step was called"
    raise Fail(INVALID_STEP, f"cannot run the undo: {cause}; {USE_RESULT}", retryable=False)


def _callers() -> Iterator[FrameType]:
    frame = inspect.currentframe()
    while frame is not None:
        yield frame
        frame = frame.f_back


def _is_final(code: CodeType, name: str, frames: Iterable[FrameType]) -> bool:
    """Returns whether only the next turn of a loop can assign a variable that `code` has captured."""
    owners = (frame for frame in frames if name in frame.f_code.co_cellvars and code in _nested(frame.f_code))
    return next((_last_assignment(frame.f_code, name) < frame.f_lasti for frame in owners), False)


def _nested(code: CodeType) -> Iterator[CodeType]:
    for inner in code.co_consts:
        if isinstance(inner, CodeType):
            yield inner
            yield from _nested(inner)


@lru_cache(maxsize=1024)
def _last_assignment(code: CodeType, name: str) -> float:
    """Returns the offset of the last assignment other than by `for`, or infinity if an inner function assigns the variable."""
    if any(name in inner.co_freevars and _last_assignment(inner, name) >= 0 for inner in _nested(code)):
        return math.inf
    offset = -1
    source = ""
    for instruction in dis.get_instructions(code):
        if not instruction.opname.startswith(("STORE_", "UNPACK_", "EXTENDED_")):
            source = instruction.opname
        elif instruction.opname == "STORE_DEREF" and instruction.argval == name and source != "FOR_ITER":
            offset = instruction.offset
    return offset


@lru_cache(maxsize=1024)
def _target(code: CodeType, offset: int) -> str | None:
    """Returns the captured variable that the statement at this offset assigns, if any."""
    for instruction in dis.get_instructions(code):
        if instruction.offset > offset and instruction.opname.startswith(("STORE_", "POP_", "RETURN_")):
            return instruction.argval if instruction.opname == "STORE_DEREF" else None
    return None


def _rebind(function: FunctionType, restorers: list[Callable[[], CellType | None]]) -> Callable[..., Any]:
    cells: list[CellType] = []
    for name, restore in zip(function.__code__.co_freevars, restorers):
        if (cell := restore()) is None:
            return partial(_stop, f"the variable {name!r}")
        cells.append(cell)

    if all(new is old for new, old in zip(cells, function.__closure__ or ())):
        return function
    rebound = FunctionType(function.__code__, function.__globals__, function.__name__, function.__defaults__, tuple(cells))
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

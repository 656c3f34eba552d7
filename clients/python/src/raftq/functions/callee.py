"""Finds the function that a lambda calls, whose return annotation stands in for the one that a lambda cannot have.

The code names the result's class, so stored data never selects one, and the class can be moved or renamed. A wrong answer does
no harm, because a converter rejects every value that it would not rebuild equal.
"""

from __future__ import annotations

import dis
import functools
import inspect
from collections.abc import Callable
from itertools import takewhile
from types import CodeType, FunctionType
from typing import Any

#: The instructions that can precede the first name of an expression.
PREAMBLE = ("COPY_FREE_VARS", "EXTENDED_ARG", "MAKE_CELL", "NOP", "PUSH_NULL", "RESUME")


def callee_of(function: Callable[..., Any]) -> Callable[..., Any] | None:
    """Returns `orders.load` for `lambda: orders.load(id)`. Evaluates no property, because a replay must have no side effects."""
    if not isinstance(function, FunctionType) or function.__name__ != "<lambda>":
        return None
    code = function.__code__
    if not (names := _leading_names(code)):
        return None

    cells = dict(zip(code.co_freevars, function.__closure__ or ()))
    try:
        callee: Any = cells[names[0]].cell_contents if names[0] in cells else function.__globals__.get(names[0])
    except ValueError:  # The variable has no value yet.
        return None
    for name in names[1:]:
        callee = inspect.getattr_static(callee, name, None)

    # `isinstance` would evaluate a lazy object, by reading its `__class__`.
    if type(callee) in (staticmethod, classmethod):
        callee = callee.__func__
    if issubclass(type(callee), type):
        return _constructor_of(callee)
    return callee if callable(callee) else None


@functools.lru_cache(1024)
def _leading_names(code: CodeType) -> list[str]:
    """Returns the parts of the dotted name with which the code starts."""
    first, *others = (instruction for instruction in dis.get_instructions(code) if instruction.opname not in PREAMBLE)
    if first.opname not in ("LOAD_GLOBAL", "LOAD_DEREF"):
        return []
    attributes = takewhile(lambda instruction: instruction.opname in ("LOAD_ATTR", "LOAD_METHOD"), others)
    return [instruction.argval for instruction in (first, *attributes)]


def _constructor_of(kind: Any) -> Callable[..., Any]:
    def construct() -> None:
        """Only carries the annotation."""

    construct.__annotations__ = {"return": kind}
    return construct

"""The converter for unions."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from decimal import Decimal
from typing import Any

from .._results import MARK, is_marked
from .base import SCALARS, Converter, Encoding, Float, Mismatch
from .parts import difference, types_in
from .plain import NotExactJson, exact_copy
from .records import Record

NUMBERS = frozenset({int, float, Decimal})
#: Marks a JSON value that no member may convert.
PLAIN = "plain"


class OneOf(Converter):
    """A union. JSON has no type tags, so decoding selects the first member that accepts the data.

    With `can_mark`, a JSON value that the wrong member would accept is marked, such as "2" in `Decimal | str`. Marking the
    `Decimal` instead would change the meaning of stored calls.
    """

    def __init__(self, members: Sequence[Converter], *, can_mark: bool) -> None:
        self._members = members
        self._can_mark = can_mark
        # The numeric members accept each other's numbers, so a member that would change a number's type comes last.
        decimal, integer = SCALARS[Decimal], SCALARS[int]
        self._for_int = sorted(members, key=lambda member: (member is decimal, isinstance(member, Float)))
        self._for_float = sorted(members, key=lambda member: (member is integer, member is decimal))
        self.unchanged_types = self._for_int[0].unchanged_types & {int}

    def encode(self, value: Any, encoding: Encoding) -> Any:
        members = self._for_int if isinstance(value, int) else self._members
        member, data = _first(members, lambda member: member.encode(value, encoding))
        if self._is_marked(data):
            rebuilt = data["value"]
        elif member is self._by_fit(data)[0]:
            return data
        else:
            chosen, rebuilt = self._decode(data)
            if chosen is member:
                return data

        is_equal = difference(value, rebuilt) is None
        if self._can_mark and (not is_equal or _gains_number_type(value, rebuilt)):
            with suppress(NotExactJson):
                marked = {MARK: PLAIN, "value": exact_copy(value)}
                encoding.needs_annotation = True
                return marked
        if not is_equal:
            raise Mismatch(
                f"this {type(value).__name__} would be rebuilt as {type(rebuilt).__name__}, because the members of the union "
                "look alike in JSON; declare one type, or give each class a `Literal` field"
            )
        return data

    def decode(self, data: Any) -> Any:
        return data["value"] if self._is_marked(data) else self._decode(data)[1]

    def _is_marked(self, data: Any) -> bool:
        return self._can_mark and is_marked(data) and data[MARK] == PLAIN

    def _decode(self, data: Any) -> tuple[Converter, Any]:
        return _first(self._by_fit(data), lambda member: member.decode(data))

    def _by_fit(self, data: Any) -> Sequence[Converter]:
        """Prefers the members that keep a number's type, and the classes that have all of an object's fields."""
        if type(data) is int:
            return self._for_int
        if type(data) is float:
            return self._for_float
        if not isinstance(data, dict):
            return self._members
        return sorted(self._members, key=lambda member: isinstance(member, Record) and not data.keys() <= member.fields.keys())


def _gains_number_type(value: Any, rebuilt: Any) -> bool:
    """Notices what `==` hides, such as [2.0] that arrives as [2] in `list[int] | list[float]`."""
    return not types_in([rebuilt]) & NUMBERS <= types_in([value])


def _first(members: Sequence[Converter], convert: Callable[[Converter], Any]) -> tuple[Converter, Any]:
    problems = []
    for member in members:
        try:
            return member, convert(member)
        except Mismatch as error:
            problems.append(str(error))
    raise Mismatch("; or ".join(problems))

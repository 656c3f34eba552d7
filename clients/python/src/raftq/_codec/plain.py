"""Copies values that need no annotation. Every program imports this module, so it avoids the converters' slow imports."""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial
from itertools import chain
from math import isfinite
from typing import Any

from .._wire.request import Fragment, encoder

#: The types whose values are always valid JSON, and immutable.
LEAVES: frozenset[type] = frozenset({str, int, bool, type(None)})
# From this length, checking a list as a whole is faster than checking each row.
TABLE_ROWS_MIN = 8
# A longer table is checked and encoded in parts of this length, whose temporary objects fit in the processor's cache.
CHUNK_ROWS = 256

# A table contains no containers, and therefore no cycle.
_encode_table = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, check_circular=False).encode


class NotExactJson(Exception):
    """A value contains something that `json.loads` never returns."""


def exact_copy(value: Any, *, allows_fragments: bool = False) -> Any:
    """Copies a value that consists only of JSON's own types, and therefore arrives unchanged whatever its annotation is.

    If only `to_json` will read the copy, `allows_fragments` encodes long tables immediately instead of copying their rows.
    """
    try:
        return _exact_copy(value, allows_fragments)
    except RecursionError:
        raise TypeError("the value contains itself, or is nested too deeply") from None


def json_copy(value: Any, default: Callable[[Any], Any] | None = None) -> Any:
    """Returns a value as JSON returns it, or raises `TypeError` if that is not equal to the original.

    The exceptions are tuples, which become lists, and whatever `default` converts.
    """
    try:
        return exact_copy(value)
    except NotExactJson:
        pass

    try:
        text = encoder(default and partial(_convert, default))(value)
    except (ValueError, RecursionError) as error:
        raise TypeError(str(error)) from None
    _check_keys(value)
    return json.loads(text)


def _convert(default: Callable[[Any], Any], value: Any) -> Any:
    """`str` accepts any object, and returns a description for those that have no text form, such as a set or a dataclass."""
    data = default(value)
    if isinstance(data, str) and data == repr(value):
        raise TypeError(f"the client's `encode` would replace this {type(value).__name__} with its `repr`")
    return data


def _exact_copy(value: Any, allows_fragments: bool) -> Any:
    kind = type(value)
    if kind is dict:
        copy = value.copy()
        for key, item in value.items():
            if type(key) is not str:
                raise NotExactJson
            if type(item) not in LEAVES:
                copy[key] = _exact_copy(item, allows_fragments)
        return copy
    if kind is list:
        if allows_fragments and len(value) > CHUNK_ROWS:
            if fragment := _table_fragment(value):
                return fragment
        elif len(value) >= TABLE_ROWS_MIN and _is_table(value):
            return list(map(dict.copy, value))
        return [item if type(item) in LEAVES else _exact_copy(item, allows_fragments) for item in value]
    if kind in LEAVES or (kind is float and isfinite(value)):
        return value
    raise NotExactJson


def _table_fragment(rows: list[Any]) -> Fragment | None:
    texts = []
    for start in range(0, len(rows), CHUNK_ROWS):
        chunk = rows[start : start + CHUNK_ROWS]
        if not _is_table(chunk):
            return None
        texts.append(_encode_table(chunk)[1:-1])
    return Fragment(f"[{','.join(texts)}]")


def _is_table(rows: list[Any]) -> bool:
    """Returns whether all rows are dictionaries of valid JSON without containers. No Python code runs per row."""
    if type(rows[0]) is not dict or set(map(type, rows)) != {dict}:
        return False
    cells = list(chain.from_iterable(map(dict.values, rows)))
    # The slices cover all cells, and are the columns if the rows are alike.
    width = len(rows[0]) or 1
    columns = (cells[start::width] for start in range(width))
    return all(map(_are_leaves, columns)) and set(map(type, chain.from_iterable(rows))) <= {str}


def _are_leaves(cells: list[Any]) -> bool:
    kinds = set(map(type, cells))
    if kinds - LEAVES != {float}:
        return kinds <= LEAVES
    # A sum that overflows only causes the slower check.
    return isfinite(sum(cells if len(kinds) == 1 else filter(float.__instancecheck__, cells)))


def _check_keys(value: Any) -> None:
    if isinstance(value, dict):
        for key in value:
            if not isinstance(key, str):
                raise TypeError(f"the key {key!r} is not a string, so it would arrive changed")
        value = list(value.values())
    if isinstance(value, (list, tuple)):
        for item in value:
            if type(item) not in LEAVES:
                _check_keys(item)

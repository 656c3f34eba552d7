"""Copies values that need no annotation. Every program imports this module, so it avoids the converters' slow imports."""

from __future__ import annotations

import json
from collections.abc import Callable
from itertools import chain
from math import isfinite
from typing import Any

from .._wire.request import encoder

#: The types whose values are always valid JSON, and immutable.
LEAVES: frozenset[type] = frozenset({str, int, bool, type(None)})
# From this length, checking a list as a whole is faster than checking each row.
TABLE_ROWS_MIN = 8


class NotExactJson(Exception):
    """A value contains something that `json.loads` never returns."""


def exact_copy(value: Any) -> Any:
    """Copies a value that consists only of JSON's own types, and therefore arrives unchanged whatever its annotation is."""
    try:
        return _exact_copy(value)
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
        text = encoder(default)(value)
    except (ValueError, RecursionError) as error:
        raise TypeError(str(error)) from None
    _check_keys(value)
    return json.loads(text)


def _exact_copy(value: Any) -> Any:
    kind = type(value)
    if kind is dict:
        copy = value.copy()
        for key, item in value.items():
            if type(key) is not str:
                raise NotExactJson
            if type(item) not in LEAVES:
                copy[key] = _exact_copy(item)
        return copy
    if kind is list:
        if len(value) >= TABLE_ROWS_MIN and _is_table(value):
            return list(map(dict.copy, value))
        return [item if type(item) in LEAVES else _exact_copy(item) for item in value]
    if kind in LEAVES or (kind is float and isfinite(value)):
        return value
    raise NotExactJson


def _is_table(rows: list[Any]) -> bool:
    """Returns whether all rows are dictionaries of valid JSON without containers. No Python code runs per row."""
    if type(rows[0]) is not dict or set(map(type, rows)) != {dict}:
        return False
    cells = list(chain.from_iterable(map(dict.values, rows)))
    kinds = set(map(type, cells)) - LEAVES
    if kinds and (kinds != {float} or not all(map(isfinite, filter(float.__instancecheck__, cells)))):
        return False
    return set(map(type, chain.from_iterable(rows))) <= {str}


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

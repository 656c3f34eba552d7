"""Stores values of the standard library's types and job handles without an annotation, by naming each value's type.

The names select from a fixed table, so stored data never imports anything. Only the result of a step can contain handles.
"""

from __future__ import annotations

import datetime
import decimal
import pathlib
import uuid
from collections.abc import Callable
from typing import Any

from .._results import MARK, TAGGED, is_marked
from .base import SCALARS, Converter, Encoding, file_path
from .parts import difference
from .plain import json_copy
from .times import DateTime, Time

TYPES = (bytes, datetime.date, datetime.datetime, datetime.time, datetime.timedelta, decimal.Decimal, uuid.UUID)
CONVERTERS: dict[str, Converter] = {
    **{kind.__name__: SCALARS[kind] for kind in TYPES if kind in SCALARS},
    "datetime": DateTime(names_zones=True),
    "time": Time(),
    "Path": file_path(pathlib.Path),
}
NAMES: dict[type, str] = {**{kind: kind.__name__ for kind in TYPES}, type(pathlib.Path()): "Path"}
SETS = {"set": set, "frozenset": frozenset}
HANDLES = ("Pending", "Job", "aio.Job")


def encode(value: Any, encode_handle: Callable[[Any], Any] = lambda _: None) -> Any:
    """Returns the marked JSON form. Raises `TypeError` unless `decode` builds an equal value from it.

    `encode_handle` returns the marked form of a job's handle, and `None` for any other value.
    """
    handles: list[Any] = []

    def tag(part: Any) -> Any:
        if (data := encode_handle(part)) is None:
            return _tag(part)
        handles.append(part)
        return data

    stored = {MARK: TAGGED, "value": json_copy(value, tag)}
    # A `Pending` equals only itself, so the comparison receives the original handles.
    originals = iter(handles)
    if difference(value, decode(stored, lambda _name, _data: next(originals, None))) is not None:
        raise TypeError("the value would arrive changed")
    return stored


def decode(data: Any, decode_handle: Callable[[str, Any], Any] = lambda _name, _data: None) -> Any:
    if isinstance(data, list):
        return [decode(item, decode_handle) for item in data]
    if not isinstance(data, dict):
        return data

    name = data[MARK] if is_marked(data) else None
    if name == TAGGED or name in SETS:
        value = decode(data["value"], decode_handle)
        return SETS[name](value) if name in SETS else value
    if name in CONVERTERS:
        return CONVERTERS[name].decode(data["value"])
    if name in HANDLES:
        return decode_handle(name, data["value"])
    return {key: decode(item, decode_handle) for key, item in data.items()}


def _tag(value: Any) -> Any:
    kind = type(value)
    if kind in SETS.values():
        # The order of a set differs between processes, but unique and idempotency keys require the same bytes.
        return {MARK: kind.__name__, "value": sorted(value, key=repr)}
    if kind not in NAMES:
        raise TypeError(f"{kind.__name__} is not a JSON type")
    return {MARK: NAMES[kind], "value": CONVERTERS[NAMES[kind]].encode(value, Encoding())}

"""Leaves out the fields that have their default values, so that a JSON form stays the same when a class gains such a field."""

from __future__ import annotations

import dataclasses
import functools
from collections import deque
from collections.abc import Mapping
from typing import Any, NamedTuple

from .parts import is_model
from .plain import LEAVES


class _Field(NamedTuple):
    name: str
    #: The key that the JSON form prefers to the name.
    alias: str | None
    default: Any
    has_factory: bool


def without_defaults(value: Any, data: Any) -> Any:
    """Returns `data`, the JSON form of `value`, without the default fields of its dataclasses and models."""
    if isinstance(data, list) and isinstance(value, (list, tuple, deque)) and len(value) == len(data):
        return list(map(without_defaults, value, data))
    if not isinstance(data, dict):
        return data
    if isinstance(value, Mapping) and len(value) == len(data):
        return dict(zip(data, map(without_defaults, value.values(), data.values())))

    reduced = dict(data)
    for field in _fields_of(value.__class__):
        key = field.alias if field.alias in reduced else field.name
        if key in reduced:
            item = getattr(value, field.name)
            if type(item) not in LEAVES:
                reduced[key] = without_defaults(item, reduced[key])
            if _is_default(field, item, reduced[key]):
                del reduced[key]
    return reduced


def _is_default(field: _Field, item: Any, data: Any) -> bool:
    # A factory can have side effects or vary, so an empty value stands in for its result.
    if field.has_factory:
        return data in ([], {})
    return type(item) is type(field.default) and bool(item == field.default)


@functools.lru_cache(1024)
def _fields_of(kind: Any) -> list[_Field]:
    if is_model(kind):
        return [
            _Field(name, field.serialization_alias, field.default, field.default_factory is not None)
            for name, field in kind.model_fields.items()
        ]
    fields = dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else ()
    return [_Field(field.name, None, field.default, field.default_factory is not dataclasses.MISSING) for field in fields]

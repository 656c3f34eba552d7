"""Walks through the values that a typed value contains."""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

_JSON_SCALARS = (str, int, float, type(None))


def is_model(kind: type) -> bool:
    """Recognizes a model of pydantic 2 by its methods, so that pydantic remains optional."""
    return hasattr(kind, "model_validate_json") and hasattr(kind, "model_dump")


def walk(value: Any, path: str = "", ancestors: tuple[int, ...] = ()) -> Iterator[tuple[str, Any]]:
    """Yields `value` and its parts, except for JSON's scalars. A part has the same path in a rebuilt copy."""
    # A field that is excluded from the JSON form can refer back to its owner.
    if isinstance(value, _JSON_SCALARS) or id(value) in ancestors:
        return

    yield path, value
    for key, part in _parts(value):
        yield from walk(part, f"{path}/{key}", (*ancestors, id(value)))


def _parts(value: Any) -> Iterable[tuple[object, Any]]:
    if is_model(type(value)):
        return ((name, vars(value).get(name)) for name in type(value).model_fields)
    if dataclasses.is_dataclass(value):
        return ((field.name, getattr(value, field.name, None)) for field in dataclasses.fields(value))
    if isinstance(value, Mapping):
        return ((repr(key), item) for key, item in value.items())
    if isinstance(value, (set, frozenset)):
        return ((repr(item), item) for item in value)
    return enumerate(value) if isinstance(value, (list, tuple, deque)) else ()

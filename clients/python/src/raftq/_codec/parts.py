"""Looks at the values that a typed value contains."""

from __future__ import annotations

import dataclasses
import datetime
import functools
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from typing import Any

Parts = Callable[[Any], Iterable[tuple[object, Any]]]

_ABSENT = object()


def is_model(kind: type) -> bool:
    """Recognizes a model of pydantic 2 by its methods, so that pydantic remains optional."""
    return hasattr(kind, "model_validate_json") and hasattr(kind, "model_dump")


def _parts_of(kind: Any) -> Parts | None:
    """Returns the function that lists the parts of a container, by keys that are the same in a rebuilt copy."""
    if is_model(kind):
        names = list(kind.model_fields)
        return lambda model: zip(names, map(vars(model).get, names))
    if dataclasses.is_dataclass(kind):
        names = [field.name for field in dataclasses.fields(kind)]
        return lambda record: ((name, getattr(record, name, None)) for name in names)
    if issubclass(kind, Mapping):
        return lambda mapping: zip(map(repr, mapping), mapping.values())
    if issubclass(kind, (set, frozenset)):
        return lambda items: zip(map(repr, items), items)
    return enumerate if issubclass(kind, (list, tuple, deque)) else None


parts_of: Callable[[Any], Parts | None] = functools.lru_cache(1024)(_parts_of)


def types_in(values: list[Any]) -> set[type]:
    """Returns the types of the values and of all their parts, which must not form a cycle."""
    kinds = set(map(type, values))
    containers = {kind: parts for kind in kinds if (parts := parts_of(kind))}
    if not containers:
        return kinds
    return kinds | types_in([part for value in values if (parts := containers.get(type(value))) for _, part in parts(value)])


def difference(original: Any, rebuilt: Any) -> str | None:
    """Returns the path of a part that has changed, such as `.lines[2].price`. A tuple counts as equal to its list."""
    if _is_equal(original, rebuilt):
        return None
    old_parts, new_parts = _comparable_parts(original), _comparable_parts(rebuilt)
    if old_parts is None or new_parts is None or _comparable_type(original) is not _comparable_type(rebuilt):
        return ""

    for step in {**old_parts, **new_parts}:
        path = difference(old_parts.get(step, _ABSENT), new_parts.get(step, _ABSENT))
        if path is not None:
            return step + path
    return None


def _is_equal(first: Any, second: Any) -> bool:
    if isinstance(first, datetime.datetime) and isinstance(second, datetime.datetime) and first.tzinfo and second.tzinfo:
        return not first - second  # With `==`, a time in the hour that a zone repeats equals no time of another zone.
    try:
        return bool(first == second)
    except Exception:  # noqa: BLE001  An excluded field can hold anything, such as an array that has no truth value.
        return False


def _comparable_type(value: Any) -> Any:
    if isinstance(value, (list, tuple)):
        return list
    if isinstance(value, Mapping):
        return dict
    # `Page(...)` is a valid value for the annotation `Page[Item]`.
    return getattr(value, "__pydantic_generic_metadata__", {}).get("origin") or type(value)


def _comparable_parts(value: Any) -> dict[str, Any] | None:
    parts = parts_of(type(value))
    if parts is None:
        return None
    if is_model(type(value)):
        hidden = {**(value.__pydantic_extra__ or {}), **(value.__pydantic_private__ or {})}
        return {f".{name}": part for name, part in (*parts(value), *hidden.items())}
    step = ".{}" if dataclasses.is_dataclass(value) else "[{}]"
    return {step.format(key): part for key, part in parts(value)}

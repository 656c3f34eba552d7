"""Lets a worker notice that its classes lack a field to which the caller has given a value.

Only the caller knows the default of a field that a deploy has added, so a call lists the fields that are not at their defaults.
Both sides walk their values one column at a time, which keeps the cost of a long table low.
"""

from __future__ import annotations

import dataclasses
import functools
from collections import deque
from collections.abc import Container, Iterator, Mapping
from itertools import chain, repeat
from operator import eq, methodcaller
from typing import Any, NamedTuple

from .parts import is_model

#: The fields of some records by name, each with the fields inside its values. The items of a collection share their names.
FieldTree = dict[str, "FieldTree"]
#: Stands for all keys of a mapping.
EVERY_KEY = "*"
COLLECTIONS = (list, tuple, set, frozenset, deque)
#: Any other factory can have side effects or vary.
EMPTY_FACTORIES = (dict, *COLLECTIONS)


class _Field(NamedTuple):
    attribute: str
    #: The names under which the field is read, starting with the one under which it is written.
    keys: list[str]
    default: Any


def collect(values: list[Any], typed_dicts: Container[int]) -> FieldTree:
    """Returns the fields that are not at their defaults. `typed_dicts` has the `id` of each `TypedDict`."""
    columns: dict[str, list[Any]] = {}
    for kind, group in _by_class(values):
        if not issubclass(kind, Mapping):
            for field in _fields_of(kind):
                if not _are_default(column := _column(group, field), field.default):
                    columns.setdefault(field.keys[0], []).extend(column)
            continue

        for mapping in group:
            if id(mapping) not in typed_dicts:
                columns.setdefault(EVERY_KEY, []).extend(mapping.values())
                continue
            for key, item in mapping.items():
                columns.setdefault(key, []).append(item)

    tree = {key: collect(columns[key], typed_dicts) for key in sorted(columns)}
    return {key: inner for key, inner in tree.items() if inner or key != EVERY_KEY}


def find_dropped(values: list[Any], given: FieldTree) -> str | None:
    """Returns the path of a field in `given` that the rebuilt values lack, such as `lines.discount`."""
    groups = list(_by_class(values)) if given else []
    for key, inner in given.items():
        column = [item for kind, group in groups for item in _items_at(key, kind, group)]
        if not column:
            return key
        if path := find_dropped(column, inner):
            return f"{key}.{path}"
    return None


def _items_at(key: str, kind: Any, group: list[Any]) -> list[Any]:
    if issubclass(kind, Mapping):
        if key == EVERY_KEY:
            return list(chain.from_iterable(map(methodcaller("values"), group)))
        return [mapping[key] for mapping in group if key in mapping]

    for field in _fields_of(kind):
        if key in field.keys:
            return _column(group, field)
    # A model can keep the fields that it does not declare.
    return _items_at(key, dict, [model.model_extra or {} for model in group]) if is_model(kind) else []


def _by_class(values: list[Any]) -> Iterator[tuple[Any, list[Any]]]:
    """Yields the records and mappings among the values, and among the items of those that are collections."""
    kinds = set(map(type, values))
    for kind in kinds:
        if issubclass(kind, (Mapping, *COLLECTIONS)) or is_model(kind) or dataclasses.is_dataclass(kind):
            group: list[Any] = values if len(kinds) == 1 else [value for value in values if type(value) is kind]
            if issubclass(kind, COLLECTIONS):
                yield from _by_class(list(chain.from_iterable(group)))
            else:
                yield kind, group


def _column(records: list[Any], field: _Field) -> list[Any]:
    return list(map(getattr, records, repeat(field.attribute), repeat(field.default)))


def _are_default(column: list[Any], default: Any) -> bool:
    return type(column[0]) is type(default) and len(set(map(type, column))) == 1 and all(map(eq, column, repeat(default)))


@functools.lru_cache(1024)
def _fields_of(kind: Any) -> list[_Field]:
    if not is_model(kind):
        return [_Field(field.name, [field.name], _default_of(field)) for field in dataclasses.fields(kind)]

    fields = []
    for name, field in kind.model_fields.items():
        aliases = [field.serialization_alias, name, *getattr(field.validation_alias, "choices", [field.validation_alias])]
        if not field.exclude:
            fields.append(_Field(name, [alias for alias in aliases if isinstance(alias, str)], _default_of(field)))
    return fields


def _default_of(field: Any) -> Any:
    return field.default_factory() if field.default_factory in EMPTY_FACTORIES else field.default

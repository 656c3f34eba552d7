"""The converters for collections, unions, dataclasses and pydantic models."""

from __future__ import annotations

import functools
import inspect
import json
import math
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from . import unset_fields
from .base import Converter, Mismatch, Plain, at


class Items:
    """A collection whose items have one type. `build` creates the collection from a list."""

    def __init__(self, item: Converter, build: Callable[[list[Any]], Any]) -> None:
        self._item = item
        self._build = build

    def encode(self, value: Any, plain: Plain) -> Any:
        if not isinstance(value, Collection) or isinstance(value, (str, bytes, Mapping)):
            raise Mismatch.expected("a collection", value)
        items = [at(f"[{index}]", self._item.encode, item, plain) for index, item in enumerate(value)]
        # The order of a set differs between processes, but unique and idempotency keys require the same bytes.
        return sorted(items, key=json.dumps) if isinstance(value, (set, frozenset)) else items

    def decode(self, data: Any) -> Any:
        if not isinstance(data, list):
            raise Mismatch.expected("an array", data)
        return self._build([at(f"[{index}]", self._item.decode, item) for index, item in enumerate(data)])


class FixedTuple:
    """A tuple with a separate type for each position."""

    def __init__(self, items: Sequence[Converter], build: Callable[[list[Any]], Any]) -> None:
        self._items = items
        self._build = build

    def encode(self, value: Any, plain: Plain) -> Any:
        return [at(step, converter.encode, item, plain) for step, converter, item in self._pairs(value)]

    def decode(self, data: Any) -> Any:
        return self._build([at(step, converter.decode, item) for step, converter, item in self._pairs(data)])

    def _pairs(self, items: Any) -> Iterator[tuple[str, Converter, Any]]:
        if not isinstance(items, (list, tuple)) or len(items) != len(self._items):
            raise Mismatch.expected(f"{len(self._items)} items", items)
        return ((f"[{index}]", *pair) for index, pair in enumerate(zip(self._items, items)))


class Dictionary:
    """A mapping. A key whose JSON form is not a string, such as a number, is stored as the text of that form."""

    def __init__(self, key: Converter, item: Converter) -> None:
        self._key = key
        self._item = item

    def encode(self, value: Any, plain: Plain) -> Any:
        if not isinstance(value, Mapping):
            raise Mismatch.expected("a mapping", value)
        return {self._encode_key(key, plain): at(f"[{key!r}]", self._item.encode, item, plain) for key, item in value.items()}

    def decode(self, data: Any) -> Any:
        if not isinstance(data, dict):
            raise Mismatch.expected("an object", data)
        return {self._decode_key(key): at(f"[{key!r}]", self._item.decode, item) for key, item in data.items()}

    def _encode_key(self, key: Any, plain: Plain) -> str:
        data = self._key.encode(key, plain)
        return data if isinstance(data, str) else json.dumps(data)

    def _decode_key(self, text: str) -> Any:
        try:
            return self._key.decode(text)
        except Mismatch:
            with suppress(ValueError):
                return self._key.decode(json.loads(text))
            raise


class Field(NamedTuple):
    converter: Converter
    is_required: bool


class Record:
    """A dataclass or `TypedDict`. Decoding ignores unknown fields, so that a newer submitter can add fields.

    `fields` is called on first use, because a class can refer to itself.
    """

    def __init__(self, kind: type, fields: Callable[[], dict[str, Field]]) -> None:
        self._kind = kind
        self._is_dict = issubclass(kind, dict)
        self._load_fields = fields

    @functools.cached_property
    def fields(self) -> dict[str, Field]:
        return self._load_fields()

    def encode(self, value: Any, plain: Plain) -> Any:
        # A subclass would be rebuilt as its base class, without its own fields and methods.
        if not (isinstance(value, dict) if self._is_dict else type(value) is self._kind):
            raise Mismatch.expected(self._kind.__name__, value)
        if not self._is_dict:
            value = {name: getattr(value, name) for name in self.fields if hasattr(value, name)}
        self._check_required(value)
        for name in value.keys() - self.fields.keys():
            raise Mismatch(f"{self._kind.__name__} has no field {name!r}")
        return {name: at(f".{name}", self.fields[name].converter.encode, item, plain) for name, item in value.items()}

    def decode(self, data: Any) -> Any:
        if not isinstance(data, dict):
            raise Mismatch.expected(f"an object for {self._kind.__name__}", data)
        self._check_required(data)

        values = {name: at(f".{name}", field.converter.decode, data[name]) for name, field in self.fields.items() if name in data}
        if self._is_dict:
            return values

        declared = self._kind.__dataclass_fields__  # type: ignore[attr-defined]
        non_init_values = {name: values.pop(name) for name in list(values) if not declared[name].init}
        try:
            instance = self._kind(**values)
        except (TypeError, ValueError) as error:
            raise Mismatch(f"cannot create {self._kind.__name__}: {error}") from None

        for name, item in non_init_values.items():
            object.__setattr__(instance, name, item)  # The class may be frozen.
        return instance

    def _check_required(self, present: Mapping[str, Any]) -> None:
        for name, field in self.fields.items():
            if field.is_required and name not in present:
                raise Mismatch(f"the field {name!r} of {self._kind.__name__} is missing")


class Model:
    """A model of pydantic 2, which is recognized by its methods so that pydantic remains optional."""

    def __init__(self, kind: Any) -> None:
        self._kind = kind
        # Since version 2.11, pydantic can read field names too, which a model needs if it writes aliases that it doesn't read.
        reads_names = "by_name" in inspect.signature(kind.model_validate_json).parameters
        self._options = {"by_name": True} if reads_names else {}

    def encode(self, value: Any, plain: Plain) -> Any:
        """Verifies the JSON form, because pydantic silently masks secrets, and can write names that it doesn't read."""
        # `Page(...)` is a valid value for the annotation `Page[Item]`.
        generic = getattr(self._kind, "__pydantic_generic_metadata__", {}).get("origin")
        if type(value) not in (self._kind, generic):
            raise Mismatch.expected(self._kind.__name__, value)

        original = value.model_dump(round_trip=True)
        problem = "its JSON form doesn't preserve all values, such as secrets"
        for by_alias in (True, False):
            data = _stable_dump(value, by_alias=by_alias)
            try:
                rebuilt = self.decode(plain(data))
            except Mismatch as error:
                problem = error.problem
                continue

            # A field without a specific type keeps only its JSON form, which is acceptable unless that form loses data.
            if rebuilt.model_dump(round_trip=True) == original or (
                _stable_dump(rebuilt, by_alias=by_alias) == data and not _is_lossy(original)
            ):
                _warn_if_changed(value, rebuilt)
                return data
        raise Mismatch(f"cannot rebuild {self._kind.__name__}: {problem}")

    def decode(self, data: Any) -> Any:
        try:
            return self._kind.model_validate_json(json.dumps(data), **self._options)
        except ValueError as error:
            raise Mismatch(str(error)) from None


def _warn_if_changed(original: Any, rebuilt: Any) -> None:
    """Compares the objects, because their dumps both lack excluded fields, private attributes and the fields of subclasses."""
    unset = unset_fields.collect(original)
    unset_fields.restore(rebuilt, unset)
    if _is_equal(rebuilt, original) and unset_fields.collect(rebuilt) == unset:
        return

    model = type(original)
    changed = [name for name in model.model_fields if not _is_equal(vars(rebuilt).get(name), vars(original).get(name))]
    lost = ", ".join(changed) or "all of its attributes"
    unset_fields.warn_once(model.__qualname__, f"its JSON form doesn't preserve {lost}")


def _is_equal(first: Any, second: Any) -> bool:
    try:
        return bool(first == second)
    except Exception:  # noqa: BLE001  An excluded field can hold anything, such as an array that has no truth value.
        return False


def _stable_dump(model: Any, *, by_alias: bool) -> Any:
    """Returns a model's JSON form, which is the same in every process."""
    options = {"by_alias": by_alias, "round_trip": True}
    return _sort_sets(model.model_dump(**options), model.model_dump(mode="json", **options))


def _sort_sets(value: Any, data: Any) -> Any:
    """Sorts the arrays in `data`, the JSON form of `value`, that represent sets."""
    if isinstance(value, (set, frozenset)) and isinstance(data, list):
        return sorted(data, key=json.dumps)
    if isinstance(value, dict) and isinstance(data, dict) and len(value) == len(data):
        return {key: _sort_sets(item, data[key]) for item, key in zip(value.values(), data)}
    if isinstance(value, (list, tuple)) and isinstance(data, list) and len(value) == len(data):
        return list(map(_sort_sets, value, data))
    return data


def _is_lossy(value: Any) -> bool:
    if isinstance(value, (dict, list, tuple, set, frozenset)):
        return any(map(_is_lossy, value.values() if isinstance(value, dict) else value))
    return hasattr(value, "get_secret_value") or (isinstance(value, float) and not math.isfinite(value))


class OneOf:
    """A union. JSON has no type tags, so decoding selects the first member that accepts the data."""

    def __init__(self, members: Sequence[Converter]) -> None:
        self._members = members

    def encode(self, value: Any, plain: Plain) -> Any:
        member, data = _first(self._members, lambda member: member.encode(value, plain))
        if member is not self._by_fit(data)[0]:
            chosen, rebuilt = self._decode(data)
            if chosen is not member and rebuilt != value:
                raise Mismatch(
                    f"this {type(value).__name__} would be rebuilt as {type(rebuilt).__name__}, because the members of the union "
                    "look alike in JSON; give each class a `Literal` field"
                )
        return data

    def decode(self, data: Any) -> Any:
        return self._decode(data)[1]

    def _decode(self, data: Any) -> tuple[Converter, Any]:
        return _first(self._by_fit(data), lambda member: member.decode(data))

    def _by_fit(self, data: Any) -> Sequence[Converter]:
        """Prefers the classes that have all of an object's fields."""
        if not isinstance(data, dict):
            return self._members
        return sorted(self._members, key=lambda member: isinstance(member, Record) and not data.keys() <= member.fields.keys())


def _first(members: Sequence[Converter], convert: Callable[[Converter], Any]) -> tuple[Converter, Any]:
    problems = []
    for member in members:
        try:
            return member, convert(member)
        except Mismatch as error:
            problems.append(str(error))
    raise Mismatch("; or ".join(problems))


class Nullable:
    """An optional value."""

    def __init__(self, inner: Converter) -> None:
        self._inner = inner

    def encode(self, value: Any, plain: Plain) -> Any:
        return None if value is None else self._inner.encode(value, plain)

    def decode(self, data: Any) -> Any:
        return None if data is None else self._inner.decode(data)


class Deferred:
    """A type alias, which is evaluated on first use because it can refer to itself."""

    def __init__(self, load: Callable[[], Converter]) -> None:
        self._load = functools.cache(load)

    def encode(self, value: Any, plain: Plain) -> Any:
        return self._load().encode(value, plain)

    def decode(self, data: Any) -> Any:
        return self._load().decode(data)

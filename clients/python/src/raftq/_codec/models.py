"""The converter for the models of pydantic 2."""

from __future__ import annotations

import functools
import inspect
import json
from contextlib import suppress
from itertools import chain
from operator import attrgetter, eq, methodcaller
from typing import Any

from .base import Converter, Encoding, Mismatch
from .parts import difference, is_model, types_in

#: The copies of this many models are freed before they would trigger the garbage collector.
CHUNK = 100
_STATE = attrgetter("__dict__", "__pydantic_extra__", "__pydantic_private__")


class Model(Converter):
    """Verifies each JSON form, because pydantic drops excluded fields, masks secrets, and runs its validators again."""

    def __init__(self, kind: Any) -> None:
        self._kind = kind
        # `Page(...)` is a valid value for the annotation `Page[Item]`.
        self._accepted = {kind, getattr(kind, "__pydantic_generic_metadata__", {}).get("origin")}
        # Since version 2.11, pydantic can read field names too, which a model needs if it writes aliases that it doesn't read.
        reads_names = "by_name" in inspect.signature(kind.model_validate_json).parameters
        self._options = {"by_name": True} if reads_names else {}

    def encode(self, value: Any, encoding: Encoding) -> Any:
        if type(value) not in self._accepted:
            raise Mismatch.expected(self._kind.__name__, value)
        return self._encode_verified([value], encoding)[0]

    def encode_all(self, values: list[Any], encoding: Encoding) -> list[Any]:
        """Lets pydantic convert many models at once, which is many times faster than a call for each model."""
        try:
            if self._accepted.issuperset(map(type, values)):
                chunks = (values[start : start + CHUNK] for start in range(0, len(values), CHUNK))
                return [data for chunk in chunks for data in self._encode_verified(chunk, encoding)]
        except Mismatch:
            pass  # The slow way finds the position.
        return super().encode_all(values, encoding)

    def decode(self, data: Any) -> Any:
        try:
            return self._kind.model_validate_json(json.dumps(data), **self._options)
        except ValueError as error:
            raise Mismatch(str(error)) from None

    def decode_all(self, values: list[Any]) -> list[Any]:
        # The adapter would bypass a model's own `model_validate_json`.
        if self._kind.model_validate_json.__module__ == "pydantic.main":
            with suppress(Exception):  # The slow way finds the position.
                chunks = (json.dumps(values[start : start + CHUNK]) for start in range(0, len(values), CHUNK))
                return [model for chunk in chunks for model in self._list_adapter.validate_json(chunk, **self._options)]
        return super().decode_all(values)

    @functools.cached_property
    def _list_adapter(self) -> Any:
        import pydantic  # noqa: PLC0415  The package is optional.

        return pydantic.TypeAdapter(list[self._kind])  # type: ignore[name-defined]

    def _encode_verified(self, models: list[Any], encoding: Encoding) -> list[Any]:
        options = {"by_alias": True, "round_trip": True, "warnings": False}
        try:
            self._verify(models, options)
        except Mismatch:
            options["by_alias"] = False
            self._verify(models, options)

        inner_types = types_in(list(chain.from_iterable(map(methodcaller("values"), map(vars, models)))))
        set_counts = map(len, map(attrgetter("__pydantic_fields_set__"), models))
        has_extras = self._kind.model_config.get("extra") == "allow"
        is_partly_set = has_extras or min(set_counts) < len(self._kind.model_fields)
        encoding.may_have_unset_fields |= is_partly_set or any(map(is_model, inner_types))
        encoding.needs_annotation = True

        data: list[Any] = self._list_adapter.dump_python(models, mode="json", **options)
        if any(issubclass(kind, (set, frozenset)) for kind in inner_types):
            data = _sort_sets(self._list_adapter.dump_python(models, **options), data)
        return data

    def _verify(self, models: list[Any], options: dict[str, bool]) -> None:
        try:
            text = self._list_adapter.dump_json(models, **options)
            rebuilt = self._list_adapter.validate_json(text, **self._options)
        except (ValueError, RuntimeError) as error:
            raise Mismatch(f"cannot rebuild {self._kind.__name__}: {error}") from None

        # Comparing the state spares a call of `__eq__` for each model, which is written in Python.
        with suppress(Exception):  # An excluded field can hold anything, such as an array that has no truth value.
            if all(map(eq, map(_STATE, models), map(_STATE, rebuilt))):
                return
        if (path := difference(models, rebuilt)) is not None:
            raise Mismatch(
                f"{self._kind.__name__} would not arrive equal; its JSON form loses secrets, excluded fields, private attributes "
                "and subclasses, and its validators run again",
                path.partition("]")[2],
            )


def _sort_sets(value: Any, data: Any) -> Any:
    """Sorts the arrays in `data`, the JSON form of `value`, that represent sets, whose order differs between processes."""
    if isinstance(value, (set, frozenset)) and isinstance(data, list):
        return sorted(data, key=json.dumps)
    if isinstance(value, dict) and isinstance(data, dict) and len(value) == len(data):
        return {key: _sort_sets(item, data[key]) for item, key in zip(value.values(), data)}
    if isinstance(value, (list, tuple)) and isinstance(data, list) and len(value) == len(data):
        return list(map(_sort_sets, value, data))
    return data

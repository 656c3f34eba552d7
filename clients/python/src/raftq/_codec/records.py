"""The converters for dataclasses and `TypedDict`."""

from __future__ import annotations

import dataclasses
import functools
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from .base import Converter, Encoding, Mismatch
from .parts import difference


class Field(NamedTuple):
    converter: Converter
    is_required: bool


class Record(Converter):
    """A `TypedDict`. Decoding ignores unknown fields, and `given_fields` decides whether the value can do without them.

    `fields` is called on first use, because a class can refer to itself.
    """

    def __init__(self, kind: Any, fields: Callable[[], dict[str, Field]]) -> None:
        self._kind = kind
        self._load_fields = fields

    @functools.cached_property
    def fields(self) -> dict[str, Field]:
        return self._load_fields()

    def encode(self, value: Any, encoding: Encoding) -> Any:
        if not isinstance(value, dict):
            raise Mismatch.expected(self._kind.__name__, value)
        if value.keys() != self.fields.keys():
            self._check_required(value)
            for name in value.keys() - self.fields.keys():
                raise Mismatch(f"{self._kind.__name__} has no field {name!r}")
        encoding.typed_dicts.add(id(value))
        return self._encode_fields(dict(value), encoding)

    def decode(self, data: Any) -> Any:
        if not isinstance(data, dict):
            raise Mismatch.expected(f"an object for {self._kind.__name__}", data)
        if data.keys() != self.fields.keys():
            self._check_required(data)

        values = {}
        try:
            for name, unchanged_types in self._unchanged_types.items():
                if name in data:
                    item = data[name]
                    values[name] = item if type(item) in unchanged_types else self.fields[name].converter.decode(item)
        except Mismatch as error:
            raise error.inside(f".{name}") from None
        return values

    @functools.cached_property
    def _unchanged_types(self) -> dict[str, frozenset[type]]:
        return {name: field.converter.unchanged_types for name, field in self.fields.items()}

    def _encode_fields(self, values: dict[str, Any], encoding: Encoding) -> dict[str, Any]:
        """Replaces the values with their JSON forms."""
        unchanged_types = self._unchanged_types
        try:
            for name, item in values.items():
                if type(item) not in unchanged_types[name]:
                    values[name] = self.fields[name].converter.encode(item, encoding)
        except Mismatch as error:
            raise error.inside(f".{name}") from None
        return values

    def _check_required(self, present: Mapping[str, Any]) -> None:
        for name, field in self.fields.items():
            if field.is_required and name not in present:
                raise Mismatch(f"the field {name!r} of {self._kind.__name__} is missing")


class Dataclass(Record):
    """Restores the fields as `copy` does, because the sender has already run the constructor.

    With `constructs`, the data can come from another language, so the constructor runs, and must not change Python's own values.
    """

    def __init__(self, kind: Any, fields: Callable[[], dict[str, Field]], *, constructs: bool) -> None:
        super().__init__(kind, fields)
        self._declared = dataclasses.fields(kind)
        self._names = tuple(field.name for field in self._declared)
        self._has_own_code = _has_own_constructor(kind)
        self._constructs = constructs

    def encode(self, value: Any, encoding: Encoding) -> Any:
        # A subclass would be rebuilt as its base class, without its own fields and methods.
        if type(value) is not self._kind:
            raise Mismatch.expected(self._kind.__name__, value)
        encoding.needs_annotation = True

        attributes = getattr(value, "__dict__", {})
        is_ordinary = tuple(attributes) == self._names
        if is_ordinary:
            values = attributes.copy()
        else:
            values = {name: getattr(value, name) for name in self._names if hasattr(value, name)}
            self._check_required(values)
        data = self._encode_fields(values, encoding)

        if self._has_own_code and self._runs_constructor(data):
            self._check_equal(value, self.decode(data))
        elif not is_ordinary:
            self._check_attributes(attributes, data)
        return data

    def decode(self, data: Any) -> Any:
        values = super().decode(data)
        if self._runs_constructor(values):
            arguments = {field.name: values.pop(field.name) for field in self._declared if field.init and field.name in values}
            try:
                instance = self._kind(**arguments)
            except (TypeError, ValueError) as error:
                raise Mismatch(f"cannot create {self._kind.__name__}: {error}") from None
        else:
            instance = self._kind.__new__(self._kind)
            if tuple(values) != self._names:
                values = self._with_defaults(values)

        for name, item in values.items():
            object.__setattr__(instance, name, item)  # The class may be frozen.
        return instance

    def _with_defaults(self, values: dict[str, Any]) -> dict[str, Any]:
        defaults = {field.name: self._default(field) for field in self._declared if field.name not in values}
        return {name: item for name in self._names if (item := values.get(name, defaults.get(name))) is not dataclasses.MISSING}

    def _runs_constructor(self, present: Mapping[str, Any]) -> bool:
        """Only the constructor can compute a field that a stored value lacks, because a deploy has added the field."""
        if self._constructs or len(present) == len(self._names):
            return self._constructs
        return self._has_own_code and any(not field.init and field.name not in present for field in self._declared)

    def _default(self, field: dataclasses.Field[Any]) -> Any:
        default: Any = field.default
        if hasattr(default, "is_required"):  # The result of `pydantic.Field`.
            if default.is_required():
                raise Mismatch(f"the field {field.name!r} of {self._kind.__name__} is missing")
            return default.get_default(call_default_factory=True)
        return default if field.default_factory is dataclasses.MISSING else field.default_factory()

    def _check_equal(self, value: Any, rebuilt: Any) -> None:
        if (path := difference(value, rebuilt)) is not None:
            raise Mismatch(f"the constructor of {self._kind.__name__} would change this value when it runs again", path)
        self._check_attributes(getattr(value, "__dict__", {}), {*self._names, *getattr(rebuilt, "__dict__", ())})

    def _check_attributes(self, attributes: Mapping[str, Any], restored: Any) -> None:
        for name in attributes:
            # The class recomputes a cached property, and libraries keep their own records under special names.
            is_recomputed = hasattr(getattr(self._kind, name, None), "__get__") or name.endswith("__")
            if name not in restored and not is_recomputed:
                raise Mismatch(
                    f"{self._kind.__name__} would lose this attribute; declare it with `field(init=False)`", f".{name}"
                )


def _has_own_constructor(kind: Any) -> bool:
    """Returns whether the constructor might do more than store its arguments."""
    code = getattr(kind.__init__, "__code__", None)
    return hasattr(kind, "__post_init__") or code is None or code.co_filename != "<string>"

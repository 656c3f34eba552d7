"""The interface of a converter, and the converters for single values."""

from __future__ import annotations

import base64
import datetime
import decimal
import enum
import math
import pathlib
import reprlib
import uuid
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any

from .plain import LEAVES, json_copy


class Mismatch(TypeError):
    """A value doesn't match its annotation."""

    def __init__(self, problem: str, path: str = "") -> None:
        super().__init__(problem, path)
        self.problem = problem
        #: The location inside the value, such as `.lines[2].price`.
        self.path = path

    def __str__(self) -> str:
        return f"{self.path.removeprefix('.')}: {self.problem}" if self.path else self.problem

    @staticmethod
    def expected(what: str, value: object) -> Mismatch:
        return Mismatch(f"expected {what}, not {type(value).__name__} {reprlib.repr(value)}")

    @staticmethod
    def changed(value: object, rebuilt: object) -> Mismatch:
        return Mismatch(f"{type(value).__name__} {reprlib.repr(value)} would arrive as {reprlib.repr(rebuilt)}")

    def inside(self, step: str) -> Mismatch:
        """Returns this mismatch as one of the enclosing value."""
        return Mismatch(self.problem, step + self.path)


class Encoding:
    """What the converters learn about one argument or result while they encode it, so that nothing walks it again."""

    def __init__(self, default: Callable[[Any], Any] | None = None, *, allows_tags: bool = False) -> None:
        #: The client's `encode`, for the parts that have no annotation.
        self.default = default
        #: Whether those parts can name their own types.
        self.allows_tags = allows_tags
        #: Whether the JSON form is not the value itself, so that the receiver must rebuild it.
        self.needs_annotation = False
        self.may_have_unset_fields = False
        #: Whether no converter understands the annotation of some part.
        self.has_unsupported_annotation = False
        #: The `id` of each dictionary that is annotated as a `TypedDict`.
        self.typed_dicts: set[int] = set()


class Converter(ABC):
    """Converts the values of one annotation. All methods raise `Mismatch`."""

    #: The types whose values are their own JSON form. A container skips the call for those.
    unchanged_types: frozenset[type] = frozenset()

    @abstractmethod
    def encode(self, value: Any, encoding: Encoding) -> Any:
        """Returns a JSON form that shares nothing mutable with `value`, and from which `decode` builds an equal value."""

    @abstractmethod
    def decode(self, data: Any) -> Any: ...

    def encode_all(self, values: list[Any], encoding: Encoding) -> list[Any]:
        unchanged_types = self.unchanged_types
        items = []
        try:
            for value in values:
                items.append(value if type(value) in unchanged_types else self.encode(value, encoding))
        except Mismatch as error:
            raise error.inside(f"[{len(items)}]") from None
        return items

    def decode_all(self, values: list[Any]) -> list[Any]:
        unchanged_types = self.unchanged_types
        items = []
        try:
            for data in values:
                items.append(data if type(data) in unchanged_types else self.decode(data))
        except Mismatch as error:
            raise error.inside(f"[{len(items)}]") from None
        return items


def at(step: str, convert: Callable[..., Any], *args: Any) -> Any:
    """Converts a part of a value, and adds `step` to the path of a mismatch."""
    try:
        return convert(*args)
    except Mismatch as error:
        raise error.inside(step) from None


class Scalar(Converter):
    """A type whose JSON form is a single value. `write` and `read` raise `TypeError` or `ValueError` for other values.

    The values of the class `lossless` always come back equal. Any other value is read back and compared.
    """

    def __init__(self, name: str, write: Callable[[Any], Any], read: Callable[[Any], Any], lossless: type | None = None) -> None:
        self._name = name
        self._write = write
        self._read = read
        self._lossless = lossless
        self.unchanged_types = frozenset(kind for kind in LEAVES if kind is lossless)

    def encode(self, value: Any, encoding: Encoding) -> Any:
        data = self._convert(self._write, value)
        if type(value) is not self._lossless:
            data = self._convert(json_copy, data)
            rebuilt = self.decode(data)
            if rebuilt != value:
                raise Mismatch.changed(value, rebuilt)
            encoding.needs_annotation |= type(rebuilt) is not type(data)
        elif data is not value:
            encoding.needs_annotation = True
        return data

    def decode(self, data: Any) -> Any:
        return self._convert(self._read, data)

    def _convert(self, convert: Callable[[Any], Any], value: Any) -> Any:
        try:
            return convert(value)
        except (TypeError, ValueError, ArithmeticError):
            raise Mismatch.expected(self._name, value) from None


class Float(Scalar):
    """Has a shortcut, because numbers are too common to read each one back.

    An `int` is a valid `float`, and stays an `int`. The exception is a plain kind, because other languages write 2.0 as 2.
    """

    def __init__(self, *, is_plain_kind: bool) -> None:
        super().__init__("float", _number, (lambda data: float(_number(data))) if is_plain_kind else _number)

    def encode(self, value: Any, encoding: Encoding) -> Any:
        if type(value) is float and math.isfinite(value):
            return value
        if isinstance(value, float) and not math.isfinite(value):
            raise Mismatch(f"{value} is not valid JSON")
        return super().encode(value, Encoding())

    def decode(self, data: Any) -> Any:
        return data if type(data) is float else super().decode(data)


def enumeration(kind: type[enum.Enum]) -> Scalar:
    """Represents a member by its value."""

    def read(data: Any) -> enum.Enum:
        return kind(tuple(data) if isinstance(data, list) else data)

    is_simple = all(type(member.value) in LEAVES for member in kind.__members__.values())
    return Scalar(kind.__name__, lambda value: kind(value).value, read, kind if is_simple else None)


def file_path(kind: type[pathlib.PurePath]) -> Scalar:
    return Scalar(kind.__name__, lambda value: str(_only(value, pathlib.PurePath, str)), lambda data: kind(_only(data, str)))


def literal(choices: tuple[Any, ...]) -> Scalar:
    def data_of(choice: Any) -> Any:
        return choice.value if isinstance(choice, enum.Enum) else choice

    def read(data: Any) -> Any:
        for choice in choices:
            if data_of(choice) == data and isinstance(data_of(choice), bool) == isinstance(data, bool):
                return choice
        raise ValueError

    return Scalar(f"one of {', '.join(map(repr, choices))}", lambda value: data_of(read(data_of(value))), read)


def _only(value: Any, *kinds: type, but: type | tuple[type, ...] = ()) -> Any:
    if not isinstance(value, kinds) or isinstance(value, but):
        raise TypeError
    return value


def _number(value: Any) -> Any:
    return _only(value, int, float, but=bool)


def _read_int(data: Any) -> int:
    if int(_number(data)) != data:
        raise ValueError
    return int(data)


def _write_bytes(value: Any) -> Any:
    """Uses the form of a binary `body`. A job's body can also be text, which is never converted."""
    if isinstance(value, str):
        return value
    return {"base64": base64.b64encode(_only(value, bytes, bytearray)).decode()}


def _read_bytes(data: Any) -> Any:
    if isinstance(data, (bytes, str)):
        return data
    return base64.b64decode(_only(data, dict).get("base64"), validate=True)


def _plain(name: str, kind: type) -> Scalar:
    return Scalar(name, lambda value: _only(value, kind), lambda data: _only(data, kind), kind)


SCALARS: dict[Any, Scalar] = {
    type(None): _plain("None", type(None)),
    bool: _plain("bool", bool),
    str: _plain("str", str),
    bytes: Scalar("bytes", _write_bytes, _read_bytes, bytes),
    int: Scalar("int", lambda value: _only(value, int, but=bool), _read_int, int),
    decimal.Decimal: Scalar(
        "Decimal",
        lambda value: str(_only(value, decimal.Decimal, int, but=bool)),
        lambda data: decimal.Decimal(str(_only(data, str, int, float, but=bool))),
        decimal.Decimal,
    ),
    uuid.UUID: Scalar("UUID", lambda value: str(_only(value, uuid.UUID)), lambda data: uuid.UUID(_only(data, str)), uuid.UUID),
    datetime.date: Scalar(
        "date",
        lambda value: _only(value, datetime.date, but=datetime.datetime).isoformat(),
        datetime.date.fromisoformat,
        datetime.date,
    ),
    datetime.timedelta: Scalar(
        "timedelta",
        lambda value: _only(value, datetime.timedelta).total_seconds(),
        lambda data: datetime.timedelta(seconds=_number(data)),
    ),
}

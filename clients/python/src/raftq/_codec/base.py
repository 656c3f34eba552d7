"""The interface of a converter, and the converters for single values."""

from __future__ import annotations

import base64
import datetime
import decimal
import enum
import pathlib
import re
import reprlib
import uuid
from collections.abc import Callable
from typing import Any, Protocol

#: Converts a value of an undeclared type to JSON, or raises an exception.
Plain = Callable[[Any], Any]

# Before Python 3.11, `fromisoformat` accepts only three or six fractional digits.
FRACTION = re.compile(r"\.(\d+)")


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


class Converter(Protocol):
    """Converts the values of one annotation. Both methods raise `Mismatch`."""

    def encode(self, value: Any, plain: Plain) -> Any: ...

    def decode(self, data: Any) -> Any: ...


def at(step: str, convert: Callable[..., Any], *args: Any) -> Any:
    """Converts a part of a value, and adds `step` to the path of a mismatch."""
    try:
        return convert(*args)
    except Mismatch as error:
        raise Mismatch(error.problem, step + error.path) from None


class Untyped:
    """Passes JSON through, for a missing or unsupported annotation. `hint` explains how to send other values."""

    def __init__(self, hint: str = "declare its type in an annotation") -> None:
        self._hint = hint

    def encode(self, value: Any, plain: Plain) -> Any:
        try:
            return plain(value)
        except TypeError as error:
            raise Mismatch(f"{error}; {self._hint}") from None

    def decode(self, data: Any) -> Any:
        return data


class Unresolved:
    """Rejects all values, because the annotation can't be evaluated."""

    def __init__(self, annotation: object, cause: Exception) -> None:
        self._problem = f"cannot evaluate the annotation {annotation!r}: {cause}; define or import its types at module level"

    def encode(self, value: Any, plain: Plain) -> Any:
        raise Mismatch(self._problem)

    def decode(self, data: Any) -> Any:
        raise Mismatch(self._problem)


class Scalar:
    """A type whose JSON form is a single value. `write` and `read` raise `TypeError` or `ValueError` for other values."""

    def __init__(self, name: str, write: Callable[[Any], Any], read: Callable[[Any], Any]) -> None:
        self._name = name
        self._write = write
        self._read = read

    def encode(self, value: Any, plain: Plain) -> Any:
        return self._convert(self._write, value)

    def decode(self, data: Any) -> Any:
        return self._convert(self._read, data)

    def _convert(self, convert: Callable[[Any], Any], value: Any) -> Any:
        try:
            return convert(value)
        except (TypeError, ValueError, ArithmeticError):
            raise Mismatch.expected(self._name, value) from None


def enumeration(kind: type[enum.Enum]) -> Scalar:
    """Represents a member by its value."""

    def read(data: Any) -> enum.Enum:
        return kind(tuple(data) if isinstance(data, list) else data)

    return Scalar(kind.__name__, lambda value: kind(value).value, read)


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


def _iso(data: Any) -> str:
    """Rewrites the RFC 3339 times of other languages for all supported Python versions."""
    text = FRACTION.sub(lambda digits: "." + digits[1][:6].ljust(6, "0"), _only(data, str))
    return text[:-1] + "+00:00" if text.endswith(("Z", "z")) else text


def _read_datetime(data: Any) -> datetime.datetime:
    if ":" not in _only(data, str):
        raise ValueError  # A date is not a time.
    return datetime.datetime.fromisoformat(_iso(data))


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
    return Scalar(name, lambda value: _only(value, kind), lambda data: _only(data, kind))


SCALARS: dict[Any, Scalar] = {
    type(None): _plain("None", type(None)),
    bool: _plain("bool", bool),
    str: _plain("str", str),
    bytes: Scalar("bytes", _write_bytes, _read_bytes),
    int: Scalar("int", lambda value: _only(value, int, but=bool), _read_int),
    float: Scalar("float", _number, lambda data: float(_number(data))),
    decimal.Decimal: Scalar(
        "Decimal",
        lambda value: str(_only(value, decimal.Decimal, int, but=bool)),
        lambda data: decimal.Decimal(str(_only(data, str, int, float, but=bool))),
    ),
    uuid.UUID: Scalar("UUID", lambda value: str(_only(value, uuid.UUID)), lambda data: uuid.UUID(_only(data, str))),
    datetime.datetime: Scalar("datetime", lambda value: _only(value, datetime.datetime).isoformat(), _read_datetime),
    datetime.date: Scalar(
        "date", lambda value: _only(value, datetime.date, but=datetime.datetime).isoformat(), datetime.date.fromisoformat
    ),
    datetime.time: Scalar(
        "time", lambda value: _only(value, datetime.time).isoformat(), lambda data: datetime.time.fromisoformat(_iso(data))
    ),
    datetime.timedelta: Scalar(
        "timedelta",
        lambda value: _only(value, datetime.timedelta).total_seconds(),
        lambda data: datetime.timedelta(seconds=_number(data)),
    ),
}

"""One request as its caller means it, before a node and a key are chosen. Calls are made here once, and sent by the
blocking and the asynchronous client alike."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import Any, Generic, NamedTuple, TypeVar
from urllib.parse import quote, urlencode

from .http11 import Response

T = TypeVar("T")


def encoder(default: Callable[[Any], Any] | None = None) -> Callable[[object], str]:
    """What makes JSON. `default` gives something else for a value that is none. NaN and infinity are none."""
    return json.JSONEncoder(separators=(",", ":"), allow_nan=False, ensure_ascii=False, default=default).encode


_encode = encoder()


def to_json(value: object) -> bytes:
    """`value` as JSON. Raises `TypeError` or `ValueError` if it is none."""
    return _encode(value).encode()


class _Request(NamedTuple):
    method: str
    path: str
    body: bytes | None
    #: Makes what the caller gets from the JSON of the answer.
    read: Callable[[Any], Any]
    #: How long the node may wait for something to happen, in seconds. That time comes on top of the time for the answer.
    wait: float
    #: Whether the asked node's own state is enough.
    local: bool
    #: More lines for the head of the request. Each ends with CRLF.
    headers: str = ""
    #: Whether `read` takes the answer as it came, and not its JSON.
    is_raw: bool = False


class Request(_Request, Generic[T]):
    """A request whose answer gives a `T`."""

    __slots__ = ()

    @property
    def is_write(self) -> bool:
        return self.method != "GET"


def identity(response: Any) -> Any:
    """The answer as it came."""
    return response


def get(path: str, read: Callable[[Any], T], query: Mapping[str, Any] | None = None, wait: float = 0) -> Request[T]:
    """A read."""
    return Request("GET", path + _query(query), None, read, wait, False)


def get_raw(path: str, read: Callable[[Response], T], query: Mapping[str, Any], headers: str) -> Request[T]:
    """A read of something that is no JSON."""
    return Request("GET", path + _query(query), None, read, 0, False, headers, True)


def write(method: str, path: str, body: object, read: Callable[[Any], T], wait: float = 0) -> Request[T]:
    """A write. It gets an idempotency key when it is sent."""
    return Request(method, path, to_json(body), read, wait, False)


def segment(name: str) -> str:
    """A name as one part of a path."""
    return quote(name, safe="")


def _query(query: Mapping[str, Any] | None) -> str:
    pairs = [(name, _text(value)) for name, value in (query or {}).items() if value is not None]
    return f"?{urlencode(pairs)}" if pairs else ""


def _text(value: object) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, (list, tuple, set, frozenset)):
        return ",".join(map(str, value))
    return str(value)

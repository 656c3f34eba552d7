"""Describes an API request independently of the node and idempotency key, so that both clients can send it."""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Callable, Mapping
from itertools import chain
from typing import Any, Generic, NamedTuple, TypeVar
from urllib.parse import quote, urlencode

from .http11 import Response

T = TypeVar("T")
#: A JSON object of the API, such as a job or a spec, as it is before encoding or after decoding.
Fields = dict[str, Any]
#: Decodes a response body.
Decode = Callable[[bytes], Any]

#: Other keys are sent as digests. The cluster would take `order/17` for a counter, and a header cannot carry every text.
PLAIN_KEY = re.compile(r"[!-.0-~]{1,200}")


def encoder(default: Callable[[Any], Any] | None = None) -> Callable[[object], str]:
    """Returns a JSON encoder that rejects NaN and infinity. `default` converts values that are not serializable."""
    return json.JSONEncoder(separators=(",", ":"), allow_nan=False, ensure_ascii=False, default=default).encode


class Fragment:
    """A value that is already encoded, which `to_json` accepts anywhere inside another value."""

    __slots__ = ("text",)

    def __init__(self, text: str) -> None:
        self.text = text


_encode = encoder()
# Stands for a fragment. No valid value contains a lone surrogate, because UTF-8 cannot represent it.
_GAP = "\udc00"


def to_json(value: object) -> bytes:
    """Encodes `value` as JSON. Raises `TypeError` or `ValueError` if the value is not serializable."""
    try:
        return _encode(value).encode()
    except TypeError:
        pass
    return _encode_with_fragments(value).encode()


def _encode_with_fragments(value: object) -> str:
    texts: list[str] = []

    def leave_gap(part: object) -> Any:
        if not isinstance(part, Fragment):
            return json.JSONEncoder().default(part)  # Raises the usual error.
        texts.append(part.text)
        return _GAP

    first, *others = encoder(leave_gap)(value).split(f'"{_GAP}"')
    if len(others) != len(texts):
        raise ValueError(f"cannot encode the text {_GAP!r}: it is not valid Unicode")
    return "".join([first, *chain.from_iterable(zip(texts, others))])


class _Request(NamedTuple):
    method: str
    path: str
    body: bytes | None
    #: Converts the decoded response body into the caller's result.
    read: Callable[[Any], Any]
    #: The duration of a long poll in seconds, which is added to the response timeout.
    wait: float = 0
    #: Whether the node can serve the request from its local, possibly stale state.
    local: bool = False
    #: Additional header lines, each terminated by CRLF.
    headers: str = ""
    #: Whether `read` receives the `Response` instead of the decoded body.
    is_raw: bool = False
    #: The idempotency key. By default, the session generates a key.
    key: str | None = None
    #: Whether an earlier call with the same key may have been applied.
    is_uncertain: bool = False
    #: Decodes the response body for `read`.
    decode: Decode = json.loads


class Request(_Request, Generic[T]):
    """A request with a result of type `T`."""

    __slots__ = ()

    @property
    def is_write(self) -> bool:
        return self.method != "GET"

    def with_key(self, key: str | None) -> Request[T]:
        """Returns this request with the application's own idempotency key, which can be any text."""
        if key == "":
            raise ValueError("invalid idempotency key: expected a text that is not empty")
        if key is not None and not PLAIN_KEY.fullmatch(key):
            key = hashlib.sha256(key.encode(errors="surrogatepass")).hexdigest()
        return self._replace(key=key)

    def resumed(self) -> Request[T]:
        """Returns this request for another call, after a call whose outcome is unknown."""
        return self._replace(is_uncertain=True)


def identity(response: Any) -> Any:
    """Returns the decoded response unchanged."""
    return response


def get(path: str, read: Callable[[Any], T], query: Mapping[str, Any] | None = None, wait: float = 0) -> Request[T]:
    """Builds a read request."""
    return Request("GET", path + _query(query), None, read, wait=wait)


def get_raw(path: str, read: Callable[[Response], T], query: Mapping[str, Any], headers: str) -> Request[T]:
    """Builds a read request whose response is not JSON."""
    return Request("GET", path + _query(query), None, read, headers=headers, is_raw=True)


def write(method: str, path: str, body: object, read: Callable[[Any], T], wait: float = 0) -> Request[T]:
    """Builds a write request. The session adds an idempotency key when sending the request."""
    return Request(method, path, to_json(body), read, wait=wait)


def segment(name: str) -> str:
    """Escapes a name for use as a path segment."""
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

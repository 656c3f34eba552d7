"""Encodes requests and parses responses for the subset of HTTP/1.1 that raftq uses. This module performs no I/O."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import NamedTuple

from ..errors import ApiError, BadAnswer

# Real responses have only a few hundred bytes of headers.
HEAD_MAX = 64 << 10


class Response(NamedTuple):
    """A complete HTTP response."""

    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def closes(self) -> bool:
        """Whether the connection is unusable after this response. After a 413, part of the request may still be unread."""
        options = self.headers.get("connection", "").lower().split(",")
        return self.status == 413 or "close" in map(str.strip, options)

    @property
    def error(self) -> ApiError | None:
        """The node's error, or `None` if the body has another shape. Proxies also send JSON with an `error` field."""
        try:
            error = json.loads(self.body)["error"]
            is_from_node = isinstance(error["code"], str) and isinstance(error.get("details") or {}, dict)
        except (ValueError, LookupError, TypeError):
            return None
        return ApiError.of(error) if is_from_node else None


def encode(method: str, path: str, node: str, headers: str, body: bytes | None) -> bytes:
    """Encodes a request. Each line in `headers` must be terminated by CRLF."""
    head = f"{method} {path} HTTP/1.1\r\nhost: {node}\r\n{headers}"
    if body is None:
        return f"{head}\r\n".encode("latin-1")
    return f"{head}content-type: application/json\r\ncontent-length: {len(body)}\r\n\r\n".encode("latin-1") + body


def header_value(text: str) -> str:
    """Validates a header value, to prevent header injection."""
    if not (text.isascii() and text.isprintable()):
        raise ValueError(f"invalid header value {text!r}: expected printable ASCII")
    return text


class ResponseHead(NamedTuple):
    """The status and headers of a response."""

    status: int
    headers: dict[str, str]

    @property
    def is_chunked(self) -> bool:
        return "chunked" in self.headers.get("transfer-encoding", "")

    @property
    def length(self) -> int:
        length = self.headers.get("content-length", "0")
        if not length.isdecimal():
            raise BadAnswer(f"cannot parse the response: invalid content-length {length!r}")
        return int(length)


def read_head(data: bytearray) -> ResponseHead | None:
    """Removes the response head from `data` and returns it, or returns `None` if the head is incomplete."""
    end = data.find(b"\r\n\r\n")
    if end < 0:
        if len(data) > HEAD_MAX:
            raise BadAnswer("cannot parse the response: the headers are too long")
        return None
    first, *lines = data[:end].decode("latin-1").split("\r\n")
    del data[: end + 4]
    version, _, rest = first.partition(" ")
    if not version.startswith("HTTP/1.") or not rest[:3].isdecimal():
        raise BadAnswer(f"cannot parse the response: invalid status line {first[:80]!r}")
    pairs = (line.partition(":") for line in lines)
    return ResponseHead(int(rest[:3]), {name.strip().lower(): value.strip() for name, _, value in pairs})


class ResponseParser:
    """Parses one response incrementally."""

    def __init__(self) -> None:
        self.began = False
        self._data = bytearray()
        self._head: ResponseHead | None = None
        self._body = bytearray()

    def feed(self, data: bytes) -> Response | None:
        """Consumes received bytes, and returns the response once it is complete."""
        self.began = True
        self._data += data
        if self._head is None:
            self._head = read_head(self._data)
            if self._head is None:
                return None
        status, headers = self._head
        if self._head.is_chunked:
            whole = self._read_chunks()
        else:
            whole = len(self._data) >= self._head.length
            self._body = self._data
        return Response(status, headers, bytes(self._body)) if whole else None

    def _read_chunks(self) -> bool:
        for chunk in chunks(self._data):
            if not chunk:
                return True
            self._body += chunk
        return False


def chunks(data: bytearray) -> Iterator[bytes]:
    """Removes complete chunks from `data` and yields them. An empty chunk terminates the body."""
    while True:
        end = data.find(b"\r\n")
        if end < 0:
            return
        try:
            size = int(bytes(data[:end]).split(b";")[0], 16)
        except ValueError:
            raise BadAnswer("cannot parse the response: invalid chunk size") from None
        if len(data) < end + 4 + size:
            return
        chunk = bytes(data[end + 2 : end + 2 + size])
        del data[: end + 4 + size]
        yield chunk

"""Encodes requests, and parses responses according to RFC 9112. This module performs no I/O.

A proxy can frame a response differently than a node does, so the parser accepts every framing. `h11` would do the same, but it
would be the only dependency, and adds 7 to 12% to a worker's CPU time per empty job. The tests compare the two parsers.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import NamedTuple

from ..errors import ApiError, BadAnswer

# Real responses have only a few hundred bytes of headers.
HEAD_MAX = 64 << 10

BLANK_LINE = re.compile(rb"\n\r?\n")
STATUS_LINE = re.compile(r"HTTP/1\.([0-9]) ([1-9][0-9]{2})(?:\s|$)")
CHUNK_LINE = re.compile(rb"([0-9A-Fa-f]+)[ \t]*(?:;.*)?")
LENGTH_DIGITS_MAX = 20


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
        coding = self.headers.get("transfer-encoding")
        if coding is not None and coding.strip(", \t").lower() != "chunked":
            raise BadAnswer(f"cannot parse the response: unsupported transfer-encoding {coding!r}")
        return coding is not None

    @property
    def length(self) -> int:
        value = self.headers.get("content-length", "0")
        # The header can be repeated, but only with the same number.
        length, *others = set(map(str.strip, value.split(",")))
        if others or not length.isdecimal() or len(length) > LENGTH_DIGITS_MAX:
            raise BadAnswer(f"cannot parse the response: invalid content-length {value!r}")
        return int(length)


class ResponseParser:
    """Parses one response incrementally, for a call or a stream."""

    def __init__(self, request: bytes = b"") -> None:
        self.began = False
        #: The head of the final response, once it has arrived.
        self.head: ResponseHead | None = None
        self._is_head_request = request.startswith(b"HEAD ")
        self._data = bytearray()
        self._body = bytearray()
        self._body_bytes_read = 0
        self._ends_at_close = False

    def feed(self, data: bytes) -> Response | None:
        """Consumes received bytes, and returns the response once it is complete."""
        self.began = True
        self._data += data

        while self.head is None:
            head = read_head(self._data)
            if head is None:
                return None
            if head.status >= 200:  # Any number of interim responses can come first.
                self.head = head

        if not self._read_body(self.head):
            return None
        if self._data:  # The next call would mistake the rest of this surplus for its response.
            self.head.headers["connection"] = "close"
        return Response(self.head.status, self.head.headers, self.take_body())

    def feed_eof(self) -> Response | None:
        """Returns the response if the end of the connection completes it, or `None` if it was cut off."""
        if self.head is None or not self._ends_at_close:
            return None
        return Response(self.head.status, {**self.head.headers, "connection": "close"}, self.take_body())

    def take_body(self) -> bytes:
        """Removes and returns the part of the body that has arrived."""
        body = bytes(self._body)
        self._body.clear()
        return body

    def _read_body(self, head: ResponseHead) -> bool:
        """Returns whether the body is complete. The cases have the order of RFC 9112, section 6.3."""
        if self._is_head_request or head.status in (204, 304):
            return True
        if head.is_chunked:
            return self._read_chunks()
        if "content-length" in head.headers:
            length = head.length
            self._read_bytes(length - self._body_bytes_read)
            return self._body_bytes_read == length

        self._ends_at_close = True
        self._read_bytes(len(self._data))
        return False

    def _read_bytes(self, limit: int) -> None:
        part = self._data[:limit]
        del self._data[:limit]
        self._body += part
        self._body_bytes_read += len(part)

    def _read_chunks(self) -> bool:
        for chunk in chunks(self._data):
            if not chunk:
                return True
            self._body += chunk
        return False


def read_head(data: bytearray) -> ResponseHead | None:
    """Removes the response head from `data` and returns it, or returns `None` if the head is incomplete."""
    lines = _read_section(data)
    if lines is None:
        return None
    status_line = STATUS_LINE.match(lines[0])
    if status_line is None:
        raise BadAnswer(f"cannot parse the response: invalid status line {lines[0][:80]!r}")

    headers = _parse_headers(lines[1:])
    if status_line[1] == "0":  # HTTP/1.0 closes the connection without saying so.
        headers["connection"] = "close"
    return ResponseHead(int(status_line[2]), headers)


def chunks(data: bytearray) -> Iterator[bytes]:
    """Removes complete chunks from `data` and yields them. An empty chunk terminates the body."""
    while (line_end := data.find(b"\r\n")) >= 0:
        line = CHUNK_LINE.fullmatch(data[:line_end])
        if line is None:
            raise BadAnswer("cannot parse the response: invalid chunk size")
        size = int(line[1], 16)
        if size == 0:
            if _read_section(data) is not None:  # Trailers must not remain on the connection.
                yield b""
            return

        start = line_end + 2
        end = start + size
        if len(data) < end + 2:
            return
        if data[end : end + 2] != b"\r\n":
            raise BadAnswer("cannot parse the response: a chunk does not match its size")
        chunk = bytes(data[start:end])
        del data[: end + 2]
        yield chunk

    if len(data) > HEAD_MAX:
        raise BadAnswer("cannot parse the response: invalid chunk size")


def _read_section(data: bytearray) -> list[str] | None:
    """Removes and returns the lines up to the first blank line, or returns `None` if that has not arrived."""
    blank = BLANK_LINE.search(data)
    if blank is None:
        if len(data) > HEAD_MAX:
            raise BadAnswer("cannot parse the response: the headers are too long")
        return None
    lines = data[: blank.start()].decode("latin-1").split("\n")
    del data[: blank.end()]
    return lines


def _parse_headers(lines: list[str]) -> dict[str, str]:
    """Joins the values of a repeated header with commas, and the lines of a folded value with spaces."""
    headers: dict[str, str] = {}
    name = ""
    for line in lines:
        if name and line.startswith((" ", "\t")):
            headers[name] = f"{headers[name]} {line.strip()}".strip()
            continue

        name, _, value = line.partition(":")
        name = name.strip().lower()
        headers[name] = f"{headers[name]}, {value.strip()}" if name in headers else value.strip()
    return headers

"""HTTP/1.1 as far as raftq's nodes speak it, without any input or output: requests to bytes, bytes to answers."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from ..errors import BadAnswer

# Nodes send a few hundred bytes of headers.
HEAD_MAX = 64 << 10


class Response(NamedTuple):
    """A whole answer."""

    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def closes(self) -> bool:
        """Whether the connection ends with this answer."""
        return self.headers.get("connection", "").lower() == "close"


def encode(method: str, path: str, node: str, headers: str, body: bytes | None) -> bytes:
    """A request. `headers` are whole lines that end with CRLF."""
    head = f"{method} {path} HTTP/1.1\r\nhost: {node}\r\n{headers}"
    if body is None:
        return f"{head}\r\n".encode("latin-1")
    return f"{head}content-type: application/json\r\ncontent-length: {len(body)}\r\n\r\n".encode("latin-1") + body


def header_value(text: str) -> str:
    """`text` for a header. One that would begin another header is refused."""
    if not (text.isascii() and text.isprintable()):
        raise ValueError(f"{text!r} can't stand in a header; use printable ASCII")
    return text


class ResponseHead(NamedTuple):
    """Status and headers of an answer."""

    status: int
    headers: dict[str, str]

    @property
    def is_chunked(self) -> bool:
        return "chunked" in self.headers.get("transfer-encoding", "")

    @property
    def length(self) -> int:
        length = self.headers.get("content-length", "0")
        if not length.isdecimal():
            raise BadAnswer(f"content-length is {length!r}")
        return int(length)


def read_head(data: bytearray) -> ResponseHead | None:
    """Takes the head of an answer out of `data`, if all of it is there."""
    end = data.find(b"\r\n\r\n")
    if end < 0:
        if len(data) > HEAD_MAX:
            raise BadAnswer("an answer whose headers do not end")
        return None
    first, *lines = data[:end].decode("latin-1").split("\r\n")
    del data[: end + 4]
    version, _, rest = first.partition(" ")
    if not version.startswith("HTTP/1.") or not rest[:3].isdecimal():
        raise BadAnswer(f"this is no HTTP: {first[:80]!r}")
    pairs = (line.partition(":") for line in lines)
    return ResponseHead(int(rest[:3]), {name.strip().lower(): value.strip() for name, _, value in pairs})


class ResponseParser:
    """Collects one answer from the pieces in which it arrives."""

    def __init__(self) -> None:
        self.began = False
        self._data = bytearray()
        self._head: ResponseHead | None = None
        self._body = bytearray()

    def feed(self, data: bytes) -> Response | None:
        """Takes what has arrived. Returns the answer once it is whole."""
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
    """Takes the whole chunks out of `data`. An empty one is the last of a body."""
    while True:
        end = data.find(b"\r\n")
        if end < 0:
            return
        try:
            size = int(bytes(data[:end]).split(b";")[0], 16)
        except ValueError:
            raise BadAnswer("a chunk without a size") from None
        if len(data) < end + 4 + size:
            return
        chunk = bytes(data[end + 2 : end + 2 + size])
        del data[: end + 4 + size]
        yield chunk

"""What commands have written, piece by piece, for both clients."""

from __future__ import annotations

import codecs
from collections.abc import Iterator
from typing import Any, NamedTuple

from ._transport.http11 import Response
from ._transport.request import Request, get_raw
from .errors import ApiError, Invalid, NotFound
from .job import SETTLED

CHUNK_SIZE = 1 << 20
#: How long to wait before the next look at a command that has written nothing more.
POLL_INTERVAL_S = 0.2


class Chunk(NamedTuple):
    """Some bytes of a stream."""

    begins: int
    data: bytes
    #: How long the stream is, once its attempt has ended.
    total: int | None
    #: The op and the attempt.
    of: tuple[int, int] | None


def chunk_request(job_id: int, name: str, start: int, of: tuple[int, int] | None, size: int = CHUNK_SIZE) -> Request[Chunk]:
    """The bytes from `start` on, of the newest attempt or of this one. Raises `Invalid` if there are none; see `nothing`."""
    query = {} if of is None else {"op": of[0], "attempt": of[1]}
    headers = f"range: bytes={start}-{start + size - 1}\r\n"
    return get_raw(f"/v1/jobs/{job_id}/output/{name}", _parse_chunk, query, headers)


def _parse_chunk(response: Response) -> Chunk:
    op, _, attempt = response.headers.get("raftq-attempt", "").partition(".")
    of = (int(op), int(attempt)) if attempt else None
    place, _, total = response.headers.get("content-range", "").partition("/")
    if not total:
        return Chunk(0, response.body, len(response.body), of)
    begins = int(place.split()[1].split("-")[0])
    return Chunk(begins, response.body, int(total) if total.isdecimal() else None, of)


def empty_chunk(error: ApiError, start: int) -> Chunk:
    """What the refusal of an empty range says. Raises any other."""
    details = error.details
    if not isinstance(error, Invalid) or details.get("field") != "range":
        raise error
    return Chunk(details.get("next") or start, b"", details.get("total"), (details["op"], details["attempt"]))


def is_complete(fields: dict[str, Any], name: str) -> bool:
    """Whether the text that came with an answer is all that was written so far."""
    text: str | None = fields[name]
    return text is None or ("\ufffd" not in text and fields.get(f"{name}_bytes") == len(text.encode()))


class OutputReader:
    """Puts one stream together. A client asks for `call`, and hands in what it gets."""

    def __init__(self, job_id: int, name: str, of: tuple[int, int] | None = None, first: int = CHUNK_SIZE) -> None:
        if name not in ("stdout", "stderr"):
            raise ValueError(f"{name!r} is no stream; there are stdout and stderr")
        self._job_id = job_id
        self._name = name
        self._of = of
        self._start = 0
        # How much to ask for.
        self._size = first

    def call(self) -> Request[Chunk]:
        return chunk_request(self._job_id, self._name, self._start, self._of, self._size)

    def on_error(self, error: ApiError) -> Chunk:
        return empty_chunk(error, self._start)

    def consume(self, chunk: Chunk) -> bytes:
        """The next bytes, with a line in place of those that nobody has any more."""
        missing = chunk.begins - self._start
        mark = b"%s... omitting %d bytes ...\n" % (b"\n" if self._start else b"", missing) if missing > 0 else b""
        self._start = chunk.begins + len(chunk.data)
        self._of, self._size = self._of or chunk.of, CHUNK_SIZE
        return mark + chunk.data

    @property
    def is_started(self) -> bool:
        """Whether it is known which attempt is read."""
        return self._of is not None

    def is_over(self, chunk: Chunk) -> bool:
        """Whether nothing follows."""
        return chunk.total is not None and self._start >= chunk.total


class OutputFollower:
    """The lines of a job as they come, over all attempts from the newest on.

    A client asks for `call`, and hands in what it gets. An attempt that is interrupted gives its number to the next one, and
    only the lease differs. So the job is looked at before and after each piece: if the lease is the same, the piece is of it.
    """

    def __init__(self, job_id: int, name: str, fields: dict[str, Any]) -> None:
        """`fields` are those of the job now."""
        self._job_id = job_id
        self._name = name
        self._reader = OutputReader(job_id, name)
        #: Whether to wait a moment before the next call.
        self.pauses = False
        self._fields = fields
        #: The lease of the attempt that was read to its end.
        self._last: int | None = None
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._partial_line = ""

    def call(self) -> Request[Chunk]:
        return self._reader.call()

    def on_error(self, error: ApiError) -> Chunk:
        if isinstance(error, NotFound) and self._reader.is_started:
            return Chunk(0, b"", None, None)  # The attempt was interrupted, and the next one has not begun.
        return self._reader.on_error(error)

    @staticmethod
    def needs_fields(chunk: Chunk) -> bool:
        """Whether to look at the job before `piece` is handed in."""
        return bool(chunk.data) or chunk.total is not None or chunk.of is None

    def lines(self, chunk: Chunk, fields: dict[str, Any] | None) -> list[str]:
        """The lines that are complete now. `fields` are those of the job after `piece` came, if they are needed."""
        self.pauses = not chunk.data
        if fields is None:
            return []
        before, lease = (_lease(known, chunk.of) for known in (self._fields, fields))
        self._fields = fields
        if lease is None or lease == self._last:
            self.pauses = True
            return self._restart()
        if lease != before:
            return self._restart()
        *lines, self._partial_line = (self._partial_line + self._decoder.decode(self._reader.consume(chunk))).split("\n")
        whole = [f"{line}\n" for line in lines]
        if not self._reader.is_over(chunk):
            return whole
        self._last, self.pauses = lease, False
        return whole + self._restart()

    @property
    def is_over(self) -> bool:
        """Whether the job is at rest, and its newest attempt was read."""
        leases = [lease for op in self._fields["ops"] for number, lease in _attempts(op) if number]
        return self._fields["status"] in SETTLED and max(leases, default=None) in (None, self._last)

    def _restart(self) -> list[str]:
        """Goes on with the newest attempt. Gives the last line of the one before, if it has no end."""
        rest = self._partial_line + self._decoder.decode(b"", final=True)
        self._decoder.reset()
        self._partial_line = ""
        self._reader = OutputReader(self._job_id, self._name, first=1)
        return [rest] if rest else []


def _lease(fields: dict[str, Any], of: tuple[int, int] | None) -> int | None:
    """The lease of the attempt that has this number now."""
    ops = [op for op in fields["ops"] if of is not None and op["index"] == of[0]]
    return next((lease for op in ops for number, lease in _attempts(op) if of and number == of[1]), None)


def _attempts(op: dict[str, Any]) -> Iterator[tuple[int, int]]:
    """The attempts at `op` with their leases, the one that runs first."""
    if op["status"] in ("running", "canceling"):
        yield op["attempts"], op["lease"]
    yield from ((one["attempt"], one["lease"]) for one in op["history"])

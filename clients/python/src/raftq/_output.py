"""Reads and follows command output in chunks. This module performs no I/O, so both clients can use it."""

from __future__ import annotations

import codecs
from collections.abc import Iterator
from typing import Any, NamedTuple

from ._wire.http11 import Response
from ._wire.request import Request, get_raw
from .errors import ApiError, Invalid, NotFound, OutputIncomplete
from .job import SETTLED

CHUNK_SIZE = 1 << 20
#: How long to wait before polling again when a command has produced no new output.
POLL_INTERVAL_S = 0.2
#: How many polls a worker has to fill a gap in a running command's output.
GAP_POLLS = 50


class Chunk(NamedTuple):
    """A byte range of an output stream."""

    begins: int
    data: bytes
    #: The total length of the stream, which is known once the attempt has finished.
    total: int | None
    #: The op index and the attempt number.
    of: tuple[int, int] | None


def chunk_request(job_id: int, name: str, start: int, of: tuple[int, int] | None, size: int = CHUNK_SIZE) -> Request[Chunk]:
    """Requests the bytes from offset `start`, for the attempt `of` or for the latest attempt.

    The request raises `Invalid` if the range is empty. Pass that error to `empty_chunk`.
    """
    query = {} if of is None else {"op": of[0], "attempt": of[1]}
    headers = f"range: bytes={start}-{start + size - 1}\r\n"
    return get_raw(f"/v1/jobs/{job_id}/output/{name}", _parse_chunk, query, headers)


def _parse_chunk(response: Response) -> Chunk:
    op, _, attempt = response.headers.get("raftq-attempt", "").partition(".")
    attempt_key = (int(op), int(attempt)) if attempt else None
    place, _, total = response.headers.get("content-range", "").partition("/")
    if not total:
        return Chunk(0, response.body, len(response.body), attempt_key)
    first_byte = int(place.split()[1].split("-")[0])
    return Chunk(first_byte, response.body, int(total) if total.isdecimal() else None, attempt_key)


def empty_chunk(error: ApiError, start: int) -> Chunk:
    """Converts the error for an empty range into a chunk. Raises any other error."""
    details = error.details
    if not isinstance(error, Invalid) or details.get("field") != "range":
        raise error
    return Chunk(details.get("next") or start, b"", details.get("total"), (details["op"], details["attempt"]))


def is_complete(fields: dict[str, Any], name: str) -> bool:
    """Returns whether the text in a response is the complete output so far."""
    text: str | None = fields[name]
    return text is None or ("\ufffd" not in text and fields.get(f"{name}_bytes") == len(text.encode()))


class OutputReader:
    """Reassembles one output stream. The client sends `call()` and passes the result to `consume`."""

    def __init__(
        self, job_id: int, name: str, of: tuple[int, int] | None = None, first: int = CHUNK_SIZE, *, partial: bool
    ) -> None:
        if name not in ("stdout", "stderr"):
            raise ValueError(f"invalid stream {name!r}: expected stdout or stderr")
        self._job_id = job_id
        self._name = name
        self._of = of
        self._partial = partial
        self._start = 0
        # The size of the next range to request.
        self._size = first

    def call(self) -> Request[Chunk]:
        return chunk_request(self._job_id, self._name, self._start, self._of, self._size)

    def on_error(self, error: ApiError) -> Chunk:
        return empty_chunk(error, self._start)

    def gap_before(self, chunk: Chunk) -> int:
        return chunk.begins - self._start

    def consume(self, chunk: Chunk) -> bytes:
        """Returns the next bytes. Only a partial reader accepts a gap, and returns a marker line in its place."""
        missing = self.gap_before(chunk)
        mark = b""
        if missing > 0:
            if not self._partial:
                raise OutputIncomplete(
                    f"the {self._name} of job {self._job_id} is incomplete: it lacks {missing} bytes at offset {self._start}, "
                    "which no reachable node stores; to read the rest, pass partial=True"
                )
            line_break = b"\n" if self._start else b""
            mark = b"%s... omitting %d bytes ...\n" % (line_break, missing)

        self._start = chunk.begins + len(chunk.data)
        self._of = self._of or chunk.of
        self._size = CHUNK_SIZE
        return mark + chunk.data

    @property
    def is_started(self) -> bool:
        """Whether the reader has been bound to an attempt."""
        return self._of is not None

    def is_over(self, chunk: Chunk) -> bool:
        """Returns whether `chunk` is the end of the stream."""
        return chunk.total is not None and self._start >= chunk.total


class OutputFollower:
    """Follows a job's output line by line, from the latest attempt through all later attempts.

    The client sends `call()` and passes the result to `lines`. An interrupted attempt shares its number with the next attempt,
    and only the lease differs. The follower therefore checks the job before and after each chunk, and accepts the chunk only if
    the lease is unchanged.
    """

    def __init__(self, job_id: int, name: str, fields: dict[str, Any], *, partial: bool) -> None:
        """`fields` contains the job's current state."""
        self._job_id = job_id
        self._name = name
        self._partial = partial
        self._gap_polls = 0
        self._reader = OutputReader(job_id, name, partial=partial)
        #: Whether the client should pause before the next request.
        self.pauses = False
        self._fields = fields
        #: The lease of the last attempt that was read completely.
        self._last: int | None = None
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._partial_line = ""

    def call(self) -> Request[Chunk]:
        return self._reader.call()

    def on_error(self, error: ApiError) -> Chunk:
        if isinstance(error, NotFound) and self._reader.is_started:
            return Chunk(0, b"", None, None)  # The attempt was interrupted, and the next attempt has not started.
        return self._reader.on_error(error)

    @staticmethod
    def needs_fields(chunk: Chunk) -> bool:
        """Returns whether the client must fetch the job before passing `chunk` to `lines`."""
        return bool(chunk.data) or chunk.total is not None or chunk.of is None

    def lines(self, chunk: Chunk, fields: dict[str, Any] | None) -> list[str]:
        """Returns the newly completed lines. `fields` is the job's state after `chunk` arrived, if `needs_fields` required it."""
        self.pauses = not chunk.data
        if fields is None:
            return []

        old_lease, lease = (_lease(snapshot, chunk.of) for snapshot in (self._fields, fields))
        self._fields = fields
        if lease is None or lease == self._last:
            self.pauses = True
            return self._restart()
        if lease != old_lease:
            return self._restart()
        if chunk.total is None and self._reader.gap_before(chunk) > 0 and self._gap_polls < GAP_POLLS:
            self._gap_polls += 1
            self.pauses = True
            return []

        *lines, self._partial_line = (self._partial_line + self._decoder.decode(self._reader.consume(chunk))).split("\n")
        complete_lines = [f"{line}\n" for line in lines]
        if not self._reader.is_over(chunk):
            return complete_lines

        self._last = lease
        self.pauses = False
        return complete_lines + self._restart()

    @property
    def is_over(self) -> bool:
        """Whether the job has finished, has failed or is on hold, and its latest attempt has been read."""
        leases = [lease for op in self._fields["ops"] for number, lease in _attempts(op) if number]
        return self._fields["status"] in SETTLED and max(leases, default=None) in (None, self._last)

    def _restart(self) -> list[str]:
        """Switches to the latest attempt. Returns the previous attempt's unterminated last line, if any."""
        rest = self._partial_line + self._decoder.decode(b"", final=True)
        self._decoder.reset()
        self._partial_line = ""
        self._reader = OutputReader(self._job_id, self._name, first=1, partial=self._partial)
        self._gap_polls = 0
        return [rest] if rest else []


def _lease(fields: dict[str, Any], of: tuple[int, int] | None) -> int | None:
    """Returns the lease of the attempt that currently has this number."""
    ops = [op for op in fields["ops"] if of is not None and op["index"] == of[0]]
    return next((lease for op in ops for number, lease in _attempts(op) if of and number == of[1]), None)


def _attempts(op: dict[str, Any]) -> Iterator[tuple[int, int]]:
    """Yields the number and lease of each attempt of `op`, starting with the running attempt."""
    if op["status"] in ("running", "canceling"):
        yield op["attempts"], op["lease"]
    yield from ((entry["attempt"], entry["lease"]) for entry in op["history"])

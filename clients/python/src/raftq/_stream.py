"""Reads the values that a job emits. This module performs no I/O, so both clients can use it."""

from __future__ import annotations

from typing import Any, NamedTuple

from ._transport.request import Request, get, identity
from .errors import OUTAGE_ERRORS, Error, NotFound, Unreachable

# The duration of one long poll, which also bounds the time to detect a frozen node.
WAIT_S = 10
PAUSE_S = 0.25


class StreamEvent(NamedTuple):
    """An entry of a job's stream."""

    #: `job.stream(after=event.id)` resumes after this event.
    id: int
    #: `value`, `retry` where the job began to run again, or `gap` for values that the job's log no longer has.
    type: str
    value: Any = None
    #: The step that emitted the value.
    step: str | None = None
    #: For a `retry`, the number of the new attempt.
    attempt: int | None = None


class StreamReader:
    """The position of one reader."""

    def __init__(self, job_id: int, after: int | None) -> None:
        self._job_id = job_id
        self._after = after
        self.is_done = False

    def call(self) -> Request[dict[str, Any]]:
        return get(f"/v1/jobs/{self._job_id}/stream", identity, {"after": self._after, "wait_ms": WAIT_S * 1000}, WAIT_S)

    def consume(self, page: dict[str, Any]) -> list[StreamEvent]:
        self._after = page["next"]
        self.is_done = page["done"]
        return [StreamEvent(*map(event.get, StreamEvent._fields)) for event in page["events"]]

    def delay_after(self, error: Error, *, has_reached_node: bool) -> float:
        """Returns the pause before the next read during an outage. Raises any other error."""
        if isinstance(error, NotFound) and not error.details:
            raise NotFound("cannot read the stream: the cluster lacks that route; upgrade all nodes to raftq 0.13.0") from None
        if not isinstance(error, OUTAGE_ERRORS) or (isinstance(error, Unreachable) and not has_reached_node):
            raise error
        return PAUSE_S

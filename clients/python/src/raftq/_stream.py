"""Reads the values that a job emits. This module performs no I/O, so both clients can use it."""

from __future__ import annotations

import math
from typing import Any, NamedTuple

from ._transport.clock import now
from ._wire.request import Request, get, identity
from .errors import OUTAGE_ERRORS, Error, Unreachable

# The duration of one long poll, which also bounds the time to detect a frozen node.
WAIT_S = 10
PAUSE_S = 0.25
# The time that the last read has to complete after the deadline.
LAST_READ_S = 1.0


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

    def __init__(self, job_id: int, after: int | None, *, follow: bool = True, timeout: float | None = None) -> None:
        self._job_id = job_id
        self._after = after
        self._follow = follow
        self._timeout = timeout
        self._deadline = math.inf if timeout is None else now() + timeout
        self._has_read = False
        self.is_done = False

    @property
    def request_timeout(self) -> float | None:
        """How long a read can take through an outage, or `None` for the client's own timeout."""
        return None if self._timeout is None else min(max(self._deadline - now(), LAST_READ_S), WAIT_S)

    def next_request(self) -> Request[dict[str, Any]]:
        """Returns the next read. Raises `TimeoutError` after the deadline."""
        left_s = max(self._deadline - now(), 0)
        if self._has_read and not left_s:
            raise TimeoutError(f"the stream of job {self._job_id} is still open after {self._timeout} s")
        self._has_read = True

        wait_s = min(WAIT_S, left_s) if self._follow else 0
        query = {"after": self._after, "wait_ms": math.ceil(wait_s * 1000)}
        return get(f"/v1/jobs/{self._job_id}/stream", identity, query, wait_s)

    def consume(self, page: dict[str, Any]) -> list[StreamEvent]:
        """Moves past a page, and returns its events. If the job has a successor, the stream continues there."""
        if page["done"] and page.get("successor") is not None:
            self._job_id = page["successor"]
        else:
            # A page without events can still advance, past ordinary log lines.
            self.is_done = page["done"] or (not self._follow and page["next"] == self._after)

        self._after = page["next"]
        return [StreamEvent(*map(event.get, StreamEvent._fields)) for event in page["events"]]

    def delay_after(self, error: Error, *, has_reached_node: bool) -> float:
        """Returns the pause before the next read during an outage. Raises any other error."""
        waits_for_recovery = self._follow and isinstance(error, OUTAGE_ERRORS)
        # If no node has ever responded, the address may be wrong, and waiting would hide that.
        was_never_reachable = isinstance(error, Unreachable) and not has_reached_node
        if not waits_for_recovery or was_never_reachable:
            raise error
        return PAUSE_S

"""What the handler has received in this run, and which of its steps are waiting for a retry.

The cluster decides from these facts where the next replay ends, and which signals are still unread. Callers hold the run's lock.
"""

from __future__ import annotations

from collections.abc import Iterable

from ..._wire.request import Fields
from ._emitted import EmittedValues
from .step import Step


class Receipt:
    def __init__(self, replay: Fields, granted_at: float, emitted: EmittedValues) -> None:
        """`replay` is that field of the grant."""
        self._replay = replay
        self._granted_at = granted_at
        self._emitted = emitted
        self._unread = set(replay.get("unread", ()))
        self._backoffs = {backoff["name"]: backoff for backoff in replay.get("backoffs", ())}
        #: The first order after the outcomes that the handler was given, and after those to which it has also reacted.

        self._delivered = 0
        self._received = 0
        #: The number of values that the handler had emitted by then, or 0 if more might have followed.
        self._emitted_count = 0
        #: The waits whose signals the handler has received, until a call that lists them has committed.

        self._read: set[str] = set()
        #: The called steps that are waiting for their backoff, and the steps whose errors fail this attempt.

        self._in_backoff: set[str] = set()
        self._retrying: set[str] = set()
        #: The steps that could have continued when the attempt failed, and whether other code could have.
        self._cut_short: set[str] = set()
        self._had_pending_work = False

    @property
    def is_behind(self) -> bool:
        """Whether the handler may still be reacting to an outcome."""
        return self._received < self._delivered

    def schedule(self, step: Step) -> None:
        """Gives a step that has failed before its count of failures, and the end of its backoff."""
        backoff = self._backoffs.get(step.name)
        if backoff is None or step.type != "run" or step.record is not None:
            return
        step.failures = backoff.get("failures", 0)
        if backoff.get("wait_ms"):
            step.due_at = self._granted_at + backoff["wait_ms"] / 1000
            self._in_backoff.add(step.name)

    def end_backoff(self, step: Step) -> None:
        self._in_backoff.discard(step.name)

    def on_delivered(self, step: Step) -> None:
        self._delivered = max(self._delivered, int(step.order) + 1)
        if step.order >= 0:
            self._emitted.on_delivered(int(step.order))

        may_be_unread = step.name in self._unread or step.order >= self._replay.get("received", 0)
        if step.type == "signal" and step.status == "success" and may_be_unread:
            self._read.add(step.name)

    def on_idle(self, first_undelivered: float, *, has_dropped_work: bool) -> None:
        """Notes that the handler has reacted to all that it was given. Threads can receive their outcomes out of order."""
        self._received = max(self._received, int(min(self._delivered, first_undelivered)))
        is_incomplete = has_dropped_work or self._received < self._delivered
        self._emitted_count = 0 if is_incomplete else self._emitted.count

    def on_retry(self, step: Step, called: Iterable[Step], *, has_pending_work: bool) -> None:
        self._retrying.add(step.name)
        self._cut_short.update(other.name for other in called if other.status not in ("waiting", "abandoned"))
        self._had_pending_work |= has_pending_work

    def on_committed(self, receipt: Fields) -> None:
        self._read.difference_update(receipt.get("read", ()))

    def fields(self, **more: object) -> Fields:
        """Sends the held values, and returns the receipt for a `record` call or a success."""
        self._emitted.flush()
        optional = {"read": sorted(self._read), "emitted": self._emitted_count, **more}
        return {"received": self._received, **{name: value for name, value in optional.items() if value}}

    def suspension_fields(self, **more: object) -> Fields:
        return self.fields(backoff=sorted(self._in_backoff), **more)

    def failure_fields(self) -> Fields:
        resume = self._had_pending_work or bool(self._cut_short - self._retrying - self._in_backoff)
        return self.suspension_fields(retrying=sorted(self._retrying), resume=resume)

"""Batches the `submit` calls of concurrent threads.

A signal handler can raise an exception at any point of a caller. A caller therefore owns no state that it would have to undo, and
uses only plain locks. `Future` and `Condition` are written in Python, so an interrupt can leave their locks held.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from concurrent.futures import CancelledError
from contextlib import suppress
from typing import Any

from .._endpoints import Submitted
from .._transport.clock import now
from .._wire.request import Request
from ..errors import OutcomeUnknown
from .queue import Batch, Submission, SubmitQueue

#: Limits the wait for callers that cannot run, for example because another thread holds the interpreter lock.
WAKEUP_MAX_S = 0.005
#: How long after its deadline a caller still waits for the sender's error, which says whether the job was submitted.
LAST_REPLY_S = 5.0


class _Reply:
    """The outcome of one call. The first outcome counts."""

    def __init__(self) -> None:
        self._outcomes: list[Submitted | BaseException] = []
        self._pending = threading.Lock()
        self._pending.acquire()

    def done(self) -> bool:
        return bool(self._outcomes)

    def cancel(self) -> bool:
        self.set_result(CancelledError())
        return True

    def set_result(self, outcome: Submitted | BaseException, /) -> None:
        self._outcomes.append(outcome)
        _release(self._pending)

    set_exception = set_result

    def result(self, deadline: float) -> Submitted:
        if not (self.done() or self._pending.acquire(timeout=min(max(deadline - now(), 0), threading.TIMEOUT_MAX))):
            self.set_exception(OutcomeUnknown("cannot tell whether the job was submitted: its request did not end in time"))
        outcome = self._outcomes[0]
        if isinstance(outcome, BaseException):
            raise outcome
        return outcome


class ThreadBatcher:
    """Sends a lone call in the caller's thread, and batches in a background thread.

    No caller sends another caller's job, so interrupting one caller doesn't affect the rest.
    """

    def __init__(self, send: Callable[[Request[Any], float], Any]) -> None:
        self._send = send
        self._queue = SubmitQueue()
        self._lock = threading.Lock()
        #: Held for the duration of a request.
        self._turn = threading.Lock()
        #: Whether a background thread serves the queue. Only that thread changes the flag.
        self._is_draining = False
        self._local = threading.local()
        #: The calls of the background thread's batch whose callers are still in `submit`.
        self._sleeping: set[Submission] = set()
        #: Released when the last of those callers leaves.
        self._all_awake = threading.Lock()

    @property
    def is_reentered(self) -> bool:
        """Whether this thread is already in `submit`. A signal handler that joined the queue would wait for itself."""
        return getattr(self._local, "is_active", False)

    def submit(self, spec: Mapping[str, Any], timeout: float) -> Submitted:
        reply = _Reply()
        submission = Submission(spec, timeout, reply)
        try:
            self._local.is_active = True
            if self._is_draining or self._turn.locked():
                self._enqueue(submission)
            else:
                self._send_alone(submission)
            return reply.result(submission.deadline + LAST_REPLY_S)
        finally:
            try:
                # After an interrupt, this withdraws a call that has not been sent.
                reply.cancel()
                self._record_wakeup(submission)
            finally:
                self._local.is_active = False

    def _send_alone(self, submission: Submission) -> None:
        with self._turn:
            self._send_batch(self._queue.batch_of([submission]))

    def _enqueue(self, submission: Submission) -> None:
        with self._lock:
            self._queue.add(submission)
            if self._is_draining:
                return
        try:
            threading.Thread(target=self._drain, name="raftq submit", daemon=True).start()
        except RuntimeError:  # The interpreter is shutting down, or has too many threads.
            self._drain()

    def _record_wakeup(self, submission: Submission) -> None:
        # A thread keeps the interpreter lock until it blocks, so a loop queues its next call before the sender continues.
        with self._lock:
            self._sleeping.discard(submission)
            if not self._sleeping:
                _release(self._all_awake)

    def _drain(self) -> None:
        self._local.is_active = True
        with self._lock:
            if self._is_draining:  # Several callers can each start a thread.
                return
            self._is_draining = True

        while True:
            with self._turn:
                if (batch := self._next_batch()) is None:
                    return
                self._send_batch(batch)
            self._wait_for_wakeups(batch)

    def _next_batch(self) -> Batch | None:
        with self._lock:
            batch = self._queue.next_batch()
            self._is_draining = batch is not None
            self._sleeping = set(batch.members if batch else ())
            return batch

    def _wait_for_wakeups(self, batch: Batch) -> None:
        with self._lock:
            # A call that was queued again has no reply, so its caller stays asleep.
            self._sleeping = {member for member in self._sleeping if member.reply.done()}
            if not (self._sleeping and self._queue.has_concurrent_callers(batch)):
                return
            self._all_awake.acquire(blocking=False)
        self._all_awake.acquire(timeout=WAKEUP_MAX_S)

    def _send_batch(self, batch: Batch) -> None:
        while True:
            try:
                return batch.complete(self._send(batch.request, batch.timeout))
            except Exception as error:  # noqa: BLE001  The callers receive the error.
                with self._lock:
                    if not self._queue.recover(batch, error):
                        return None


def _release(lock: threading.Lock) -> None:
    with suppress(RuntimeError):  # Another thread has released it.
        lock.release()

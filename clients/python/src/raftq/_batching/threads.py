"""Batches the `submit` calls of concurrent threads."""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from typing import Any

from .._endpoints import Submitted
from .._wire.request import Request
from .queue import Batch, Submission, SubmitQueue

#: Limits the wait for callers that cannot run, for example because another thread holds the interpreter lock.
WAKEUP_MAX_S = 0.005


class ThreadBatcher:
    """Sends a lone call in the caller's thread, and batches in a background thread.

    No caller sends another caller's job, so interrupting one caller doesn't affect the rest.
    """

    def __init__(self, send: Callable[[Request[Any], float], Any]) -> None:
        self._send = send
        self._queue = SubmitQueue()
        self._lock = threading.Lock()
        self._is_sending = False
        self._local = threading.local()
        #: The calls of the background thread's batch whose callers are still in `submit`.
        self._sleeping: set[Submission] = set()
        self._all_awake = threading.Condition(self._lock)

    @property
    def is_reentered(self) -> bool:
        """Whether this thread is already in `submit`. A signal handler that joined the queue would wait for itself."""
        return getattr(self._local, "is_active", False)

    def submit(self, spec: Mapping[str, Any], timeout: float) -> Submitted:
        reply: Future[Submitted] = Future()
        submission = Submission(spec, timeout, reply)
        batch = None
        try:
            self._local.is_active = True
            try:
                with self._lock:
                    self._queue.add(submission)
                    if not self._is_sending:
                        batch = self._queue.next_batch()
                        self._is_sending = True
                if batch is not None:
                    self._send_batch(batch)
            finally:
                if batch is not None:
                    self._continue_in_background()
            return reply.result()
        finally:
            # After an interrupt, this withdraws a call that has not been sent.
            reply.cancel()
            try:
                self._record_wakeup(submission)
            finally:
                self._local.is_active = False

    def _record_wakeup(self, submission: Submission) -> None:
        # A thread keeps the interpreter lock until it blocks, so a loop queues its next call before the sender continues.
        with self._lock:
            self._sleeping.discard(submission)
            if not self._sleeping:
                self._all_awake.notify()

    def _continue_in_background(self) -> None:
        batch = self._next_batch()
        if batch is not None:
            try:
                threading.Thread(target=self._drain, args=(batch,), name="raftq submit", daemon=True).start()
            except RuntimeError:  # The interpreter is shutting down, or has too many threads.
                self._drain(batch)

    def _drain(self, batch: Batch | None) -> None:
        self._local.is_active = True
        while batch is not None:
            with self._lock:
                self._sleeping = {member for member in batch.members if not member.reply.done()}
            self._send_batch(batch)
            self._wait_for_wakeups(batch)
            batch = self._next_batch()

    def _wait_for_wakeups(self, batch: Batch) -> None:
        with self._lock:
            # A call that was queued again has no reply, so its caller stays asleep.
            self._sleeping = {member for member in self._sleeping if member.reply.done()}
            if self._sleeping and self._queue.has_concurrent_callers(batch):
                self._all_awake.wait(WAKEUP_MAX_S)

    def _next_batch(self) -> Batch | None:
        with self._lock:
            batch = self._queue.next_batch()
            self._is_sending = batch is not None
            return batch

    def _send_batch(self, batch: Batch) -> None:
        while True:
            try:
                return batch.complete(self._send(batch.request, batch.timeout))
            except Exception as error:  # noqa: BLE001  The callers receive the error.
                with self._lock:
                    if not self._queue.recover(batch, error):
                        return None

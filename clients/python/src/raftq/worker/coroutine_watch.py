"""Decides when a threaded worker cancels a job's coroutine. Unlike a thread, a coroutine can be stopped."""

from __future__ import annotations

import math

from .._transport.clock import now
from .task import Fail, Snooze, Task

# How long a function that checks `task.canceled` has to return voluntarily.
RETURN_S = 5.0


class CoroutineWatch:
    """Watches one job for a cancellation, a lost lease and its time limit."""

    def __init__(self, task: Task, limit_s: float) -> None:
        self._task = task
        self._limit_s = limit_s
        self._deadline = now() + limit_s
        self._cancel_at = math.inf
        #: The job's outcome if its coroutine was canceled.
        self.outcome: Fail | Snooze | None = None

    def should_cancel(self) -> bool:
        task = self._task
        if task.is_canceled:
            self._cancel_at = min(self._cancel_at, now() + (RETURN_S if task.checks_canceled else 0))
        if task.is_lost or now() >= self._cancel_at:
            self.outcome = Snooze(0)  # Releasing a job completes its cancellation.
        elif now() >= self._deadline:
            self.outcome = Fail("time", f"the function took longer than its timeout_s of {self._limit_s:g} s")
        return self.outcome is not None

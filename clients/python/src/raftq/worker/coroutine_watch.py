"""Decides when a threaded worker cancels a job's coroutine. Unlike a thread, a coroutine can be stopped."""

from __future__ import annotations

from .._transport.clock import now
from .task import Interrupted, Task


class CoroutineWatch:
    """Watches one job for a reason to stop."""

    def __init__(self, task: Task) -> None:
        self._task = task
        #: The job's outcome if its coroutine was canceled.
        self.outcome: Interrupted | None = None

    def should_cancel(self) -> bool:
        task = self._task
        task.stop.is_interruptible = True
        if task.is_lost or now() >= task.stop.interrupt_at:
            task.stop.noticed = "lost" if task.is_lost else task.stop.cause
            self.outcome = Interrupted()
        return self.outcome is not None

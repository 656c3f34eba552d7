"""What a task needs to know about the worker that runs it."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Literal

from .history import HistoryCache

if TYPE_CHECKING:
    from ..task import Task

PENDING_WORK_S = 30.0
HISTORY_CACHE_MB = 64
DISPLACED_JOBS_MAX = 1000

#: With `later`, the run must ask again. With `full`, too many runs have lent their slots.
LoanAnswer = Literal["granted", "later", "full", "unsupported"]


class SlotLender:
    """Lets other jobs use the slot of a waiting run. This base class is for workers that cannot run an extra task."""

    def lend(self, task: Task) -> LoanAnswer:
        return "unsupported"

    def reclaim(self, task: Task) -> LoanAnswer:
        """Requests a slot after `lend`, without waiting for one."""
        return "granted"

    def forget(self, task: Task) -> None:
        """Ends the loan of a task that has an outcome."""


class WorkerLink:
    """The settings and the state of a worker. In a child process, the callbacks report the parent's latest messages."""

    def __init__(
        self, queues: Sequence[str] = (), pending_work_s: float = PENDING_WORK_S, history_cache_mb: float = HISTORY_CACHE_MB
    ) -> None:
        if not pending_work_s > 0:
            raise ValueError(f"invalid pending work timeout {pending_work_s!r}: expected a positive number of seconds")
        if not history_cache_mb >= 0:
            raise ValueError(f"invalid history cache size {history_cache_mb!r}: expected a number of MiB that is not negative")
        #: The constructor's arguments, for a child process.

        self.settings = [list(queues), pending_work_s, history_cache_mb]
        self.queues = queues
        self.pending_work_s = pending_work_s
        self.histories = HistoryCache(history_cache_mb * (1 << 20))

        self.slot_lender = SlotLender()
        #: The IDs of the jobs whose latest run got no slot back for its next step.
        self.displaced_jobs: deque[int] = deque(maxlen=DISPLACED_JOBS_MAX)

        self.is_stopping: Callable[[], bool] = lambda: False
        #: The threads that run failure hooks outside a handler's own thread.
        self.hook_threads: set[threading.Thread] = set()
        #: In a child process, reads what the parent has said.

        self.poll: Callable[[], object] = lambda: None
        self.has_free_slot: Callable[[], bool] = lambda: False
        #: Whether a claimed job is waiting for its turn.
        self.has_backlog: Callable[[], bool] = lambda: False
        self.on_limit_restart: Callable[[Task], None] = lambda _: None

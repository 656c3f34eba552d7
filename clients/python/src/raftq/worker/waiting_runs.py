"""Lends the slots of workflows whose calls are all waiting, but which cannot suspend because they might have other work.

    working ── lend ──► lent ── reclaim ──► reclaiming ── a slot is free ──► working

Such a run keeps its lease and its thread or process, so a wrong guess about its work costs only memory.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from typing import TYPE_CHECKING

from .._transport.clock import now
from .workflow.worker_link import LoanAnswer, SlotLender

if TYPE_CHECKING:
    from . import Worker
    from .task import Task

# At the limit, a run first waits this long for an earlier loan to end, because work outside steps is usually brief.
TURNOVER_S = 1.0


class WaitingRuns(SlotLender):
    """The runs of one worker that have no slot. Any thread can call the methods."""

    def __init__(self, worker: Worker, count_unblocked_tasks: Callable[[], int]) -> None:
        self._worker = worker
        #: Counts the unfinished tasks, except for those that `Lender` knows to be waiting for other jobs.
        self._count_unblocked_tasks = count_unblocked_tasks
        self._extra_runner: Callable[[], AbstractContextManager[None]] | None = None
        self._runs_max = 0
        #: The runs that are lent or reclaiming, each with the context that provides its extra runner.
        self._runs: dict[Task, ExitStack] = {}
        self._lent: set[Task] = set()
        self._last_loan_at: float | None = None
        #: Held while new tasks are admitted, so that they and a reclaiming run cannot take the same slot.
        self.lock = threading.Lock()

    def enable(self, extra_runner: Callable[[], AbstractContextManager[None]], runs_max: int) -> None:
        """Permits loans. Within `extra_runner`, the worker has a thread or process for one more task."""
        self._extra_runner = extra_runner
        self._runs_max = runs_max

    @property
    def lent_slots(self) -> int:
        return len(self._lent)

    def has_lent_slot(self, task: Task) -> bool:
        return task in self._runs

    def lend(self, task: Task) -> LoanAnswer:
        if self._extra_runner is None:
            return "unsupported"

        with self.lock:
            if task.ended:
                return "later"
            if task not in self._runs:
                if len(self._runs) >= self._runs_max:
                    return "later" if now() < (self._last_loan_at or 0) + TURNOVER_S else "full"
                self._runs[task] = ExitStack()
                self._runs[task].enter_context(self._extra_runner())
                self._last_loan_at = now()

            if task not in self._lent:
                self._lent.add(task)
                self._worker.open_slot()
        return "granted"

    def reclaim(self, task: Task) -> LoanAnswer:
        with self.lock:
            # The next slot that becomes free is not offered to a new job.
            self._close_extra_slot(task)
            if task in self._runs:
                # The order matters: a run that ends in between must not be mistaken for a free slot.
                working = self._count_unblocked_tasks() - sum(not run.ended for run in self._runs)
                if working >= self._worker.slots:
                    return "later"
                self._runs.pop(task).close()
        return "granted"

    def forget(self, task: Task) -> None:
        if task not in self._runs:  # Nearly every task takes this path, which needs no lock.
            return

        with self.lock:
            if task in self._runs:
                self._close_extra_slot(task)
                self._runs.pop(task).close()

    def count_excess(self, new_tasks: int) -> int:
        """Counts the new tasks that have no slot, because a run took its slot back during their claim. Requires the lock."""
        if self._last_loan_at is None:
            return 0
        return max(self._count_unblocked_tasks() - len(self._lent) + new_tasks - self._worker.slots, 0)

    def _close_extra_slot(self, task: Task) -> None:
        if task in self._lent:
            self._lent.remove(task)
            self._worker.close_slot()

"""Runs a worker's tasks in one thread per slot.

A task that waits for another job lends its slot, so that the awaited job can run here. Otherwise waiting functions could occupy
all slots and deadlock.
"""

from __future__ import annotations

import logging
import os
import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from .._slot_loan import current_loan
from ..errors import ApiError
from ._main_thread import join_interruptibly

if TYPE_CHECKING:
    from . import Worker
    from .task import Task

log = logging.getLogger("raftq")

# The base limit for waiting tasks. Each lent slot can require a process, so deep nesting must use job dependencies instead.
LENT_MAX = 64
TOO_DEEP = "cannot wait for another job: too many tasks in this worker are already waiting; use `depends` instead of waiting"
# How many more waiting workflows than slots can keep their threads. Each also has a connection, and descriptors are limited.
WAITING_THREADS_MAX = 256


class SlotThreads:
    """Passes the tasks of `worker` to `execute`."""

    def __init__(self, worker: Worker, execute: Callable[[Task], None]) -> None:
        self._worker = worker
        self._execute = execute
        self._threads: set[threading.Thread] = set()
        #: One entry for each thread whose loan has ended, and which the next loan can use.
        self._spare: deque[None] = deque()
        worker.waiting_runs.enable(self.lent, worker.slots + WAITING_THREADS_MAX)

    def run(self) -> None:
        """Runs until the worker has stopped and all tasks have finished."""
        for _ in range(self._worker.slots):
            self._start(self._work)
        self._join()

    def run_here(self) -> None:
        """Like `run`, but runs a single slot in the calling thread."""
        self._work()
        self._join()

    def _join(self) -> None:
        """Waits for all threads to exit."""
        while threads := self._threads.copy():
            for thread in threads:
                join_interruptibly(thread)
                self._threads.discard(thread)

    @contextmanager
    def lent(self) -> Iterator[None]:
        """Provides a thread for a lent slot. Once the slot is returned, an extra thread exits after its next task."""
        if not self._take_spare():
            self._threads.difference_update([thread for thread in self._threads.copy() if not thread.is_alive()])
            self._start(lambda: self._work(is_extra=True))
        try:
            yield
        finally:
            self._spare.append(None)

    def _take_spare(self) -> bool:
        try:
            self._spare.pop()
        except IndexError:
            return False
        return True

    def _start(self, work: Callable[[], None]) -> None:
        thread = threading.Thread(target=work, name="raftq task", daemon=True)
        thread.start()
        self._threads.add(thread)

    def _work(self, *, is_extra: bool = False) -> None:
        loan_token = current_loan.set(self._worker.lender.new_loan(self.lent))
        worker_pid = os.getpid()
        try:
            for task in self._worker:
                run_guarded(self._execute, task)
                if os.getpid() != worker_pid:
                    os._exit(0)  # The function forked and returned in both processes, and this is the child.
                if is_extra and self._take_spare():
                    return
        except ApiError:
            pass  # The worker raises a rejected claim once, in `check`.
        finally:
            current_loan.reset(loan_token)


def run_guarded(execute: Callable[[Task], None], task: Task) -> None:
    """Executes a task, and releases its job after an internal error so that other tasks can continue."""
    try:
        execute(task)
    except Exception:
        log.exception("cannot run job %s, so it will be requeued", task.id)
        if not task.ended:
            task.requeue("interrupted", 1)

"""Runs a worker's tasks in one thread per slot.

A task that waits for another job lends its slot, so that the awaited job can run here. Otherwise waiting functions could occupy
all slots and deadlock.
"""

from __future__ import annotations

import logging
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from contextvars import ContextVar
from typing import TYPE_CHECKING

from ..errors import ApiError

if TYPE_CHECKING:
    from . import Worker
    from .task import Task

log = logging.getLogger("raftq")

# Each lent slot can require a process, so deeper nesting must use job dependencies instead.
LENT_MAX = 64
TOO_DEEP = f"{LENT_MAX} tasks of this worker wait for other jobs already: submit jobs that `depends` on others, and don't wait"

Lend = Callable[[], AbstractContextManager[None]]


class SlotLoan:
    """Lends a task's slot while the task waits. The slot is lent only once, even if the task awaits several jobs concurrently."""

    def __init__(self, lend: Lend) -> None:
        #: Returns a context manager that opens the extra slot.
        self.lend = lend
        self._waits = 0
        #: The number of earlier tasks that used this slot.
        self._tasks = 0
        self._lent = ExitStack()
        self._lock = threading.Lock()

    def begin(self) -> None:
        """Records the start of a wait. Raises `RuntimeError` if too many tasks are waiting."""
        with self._lock:
            if not self._waits:
                self._lent.enter_context(self.lend())
            self._waits += 1

    def end(self) -> None:
        """Records the end of a wait."""
        with self._lock:
            self._waits = max(self._waits - 1, 0)
            if not self._waits:
                self._lent.close()

    def close(self) -> None:
        """Takes the slot back when the task finishes."""
        with self._lock:
            self._waits = 0
            self._tasks += 1
            self._lent.close()

    @contextmanager
    def __call__(self) -> Iterator[None]:
        task = self._tasks
        self.begin()
        try:
            yield
        finally:
            if task == self._tasks:  # Otherwise the wait belongs to a leftover thread of an earlier task.
                self.end()


#: The loan for threads without a task context. In a child process, those threads belong to the only running function.
default_loan = SlotLoan(nullcontext)
#: The loan of the current task.
current_loan: ContextVar[SlotLoan] = ContextVar("loan", default=default_loan)


class SlotThreads:
    """Passes the tasks of `worker` to `execute`."""

    def __init__(self, worker: Worker, execute: Callable[[Task], None]) -> None:
        self._worker = worker
        self._execute = execute
        self._lent = 0
        self._lock = threading.Lock()
        self._threads: list[threading.Thread] = []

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
        while self._threads:
            self._threads[-1].join()
            self._threads.pop()

    @contextmanager
    def lent(self) -> Iterator[None]:
        """Opens an extra slot for the duration of the block."""
        with self._lock:
            if self._lent == LENT_MAX:
                raise RuntimeError(TOO_DEEP)
            self._lent += 1
        back = threading.Event()
        self._start(lambda: self._work(back))
        self._worker.open_slot()
        try:
            yield
        finally:
            back.set()
            self._worker.close_slot()
            with self._lock:
                self._lent -= 1

    def _start(self, work: Callable[[], None]) -> None:
        thread = threading.Thread(target=work, name="raftq task", daemon=True)
        self._threads.insert(0, thread)
        thread.start()

    def _work(self, back: threading.Event | None = None) -> None:
        before = current_loan.set(SlotLoan(self.lent))
        process = os.getpid()
        try:
            for task in self._worker:
                run_guarded(self._execute, task)
                if os.getpid() != process:
                    os._exit(0)  # The function forked and returned in both processes, and this is the child.
                if back is not None and back.is_set():
                    return
        except ApiError:
            pass  # The worker raises a rejected claim once, in `check`.
        finally:
            current_loan.reset(before)


def run_guarded(execute: Callable[[Task], None], task: Task) -> None:
    """Executes a task, and releases its job after an internal error so that other tasks can continue."""
    try:
        execute(task)
    except Exception:
        log.exception("job %s can't be carried out here, and goes back", task.id)
        if not task.ended:
            task.release(delay=1)

"""Threads that take tasks from a worker, each one at a time.

A task that waits for another job lends its slot, so that this job can run here. Otherwise functions that wait for functions would
take all slots, and wait for ever.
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

# Each of them may have a process. Functions that call themselves this deep need another way.
LENT_MAX = 64
TOO_DEEP = f"{LENT_MAX} tasks of this worker wait for other jobs already: submit jobs that `depends` on others, and don't wait"

Lend = Callable[[], AbstractContextManager[None]]


class SlotLoan:
    """The slot of a task. It is lent once, for however many jobs the task waits at the same time."""

    def __init__(self, lend: Lend) -> None:
        #: What lends it.
        self.lend = lend
        self._waits = 0
        #: How many tasks have had it before.
        self._tasks = 0
        self._lent = ExitStack()
        self._lock = threading.Lock()

    def begin(self) -> None:
        """The task waits for one more job. Raises `RuntimeError` if too many tasks wait."""
        with self._lock:
            if not self._waits:
                self._lent.enter_context(self.lend())
            self._waits += 1

    def end(self) -> None:
        """It waits for one job less."""
        with self._lock:
            self._waits = max(self._waits - 1, 0)
            if not self._waits:
                self._lent.close()

    def close(self) -> None:
        """The task has ended."""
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
            if task == self._tasks:  # Otherwise a thread of an earlier task has waited on.
                self.end()


#: For threads without a task of their own. In a process that runs one function, they belong to that.
default_loan = SlotLoan(nullcontext)
#: The loan of the task that is under way.
current_loan: ContextVar[SlotLoan] = ContextVar("loan", default=default_loan)


class SlotThreads:
    """Gives the tasks of `worker` to `carry_out`."""

    def __init__(self, worker: Worker, execute: Callable[[Task], None]) -> None:
        self._worker = worker
        self._execute = execute
        self._lent = 0
        self._lock = threading.Lock()
        self._threads: list[threading.Thread] = []

    def run(self) -> None:
        """Returns when the worker has stopped and all tasks have ended."""
        for _ in range(self._worker.slots):
            self._start(self._work)
        self._join()

    def run_here(self) -> None:
        """The same for a single slot, in this thread."""
        self._work()
        self._join()

    def _join(self) -> None:
        """Waits until all threads have ended."""
        while self._threads:
            self._threads[-1].join()
            self._threads.pop()

    @contextmanager
    def lent(self) -> Iterator[None]:
        """There is one more slot meanwhile."""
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
                    os._exit(0)  # The function has forked, and returned in both processes. This is not the worker.
                if back is not None and back.is_set():
                    return
        except ApiError:
            pass  # A refused claim is raised once, by the worker.
        finally:
            current_loan.reset(before)


def run_guarded(execute: Callable[[Task], None], task: Task) -> None:
    """A task that can't be carried out does not keep the others from it."""
    try:
        execute(task)
    except Exception:
        log.exception("job %s can't be carried out here, and goes back", task.id)
        if not task.ended:
            task.release(delay=1)

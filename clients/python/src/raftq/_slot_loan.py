"""Tells the worker, if there is one, that the caller is waiting for another job and doesn't need its slot."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from contextvars import ContextVar

Lend = Callable[[], AbstractContextManager[None]]


class SlotLoan:
    """Lends a task's slot while the task waits. The slot is lent only once, even if the task awaits several jobs concurrently."""

    def __init__(self, lend: Lend, on_change: Callable[[], None] = lambda: None) -> None:
        #: Returns a context manager that opens the extra slot.
        self.lend = lend
        #: Called when the task starts or stops waiting for a particular job.
        self.on_change = on_change
        #: The IDs of the jobs that the task is waiting for.
        self.awaited: list[int] = []
        self._waits = 0
        #: The number of earlier tasks that used this slot.
        self._tasks = 0
        #: Returns the slot. It exists only after the current task has waited.
        self._lent: ExitStack | None = None
        self._lock = threading.Lock()

    def begin(self) -> None:
        """Records the start of a wait. Raises `RuntimeError` if too many tasks are waiting."""
        with self._lock:
            if not self._waits:
                self._lent = self._lent or ExitStack()
                self._lent.enter_context(self.lend())
            self._waits += 1

    def end(self) -> None:
        """Records the end of a wait."""
        with self._lock:
            self._waits = max(self._waits - 1, 0)
            if not self._waits and self._lent is not None:
                self._lent.close()

    def close(self) -> None:
        """Takes the slot back when the task finishes."""
        with self._lock:
            self._waits = 0
            self._tasks += 1
            self.awaited = []
            if self._lent is not None:
                self._lent.close()
                self._lent = None

    @contextmanager
    def __call__(self, job_id: int | None = None) -> Iterator[None]:
        """Lends the slot while the task waits for the job `job_id`."""
        task = self._tasks
        self.begin()
        try:
            if job_id is not None:
                self.awaited.append(job_id)
                self.on_change()
            yield
        finally:
            if task == self._tasks:  # Otherwise the wait belongs to a leftover thread of an earlier task.
                if job_id is not None:
                    self.awaited.remove(job_id)
                    self.on_change()
                self.end()


#: The loan for threads without a task context. In a child process, those threads belong to the only running function.
default_loan = SlotLoan(nullcontext)
#: The loan of the current task.
current_loan: ContextVar[SlotLoan] = ContextVar("loan", default=default_loan)
#: Further contexts for each synchronous wait. The shared event loop adds one, because such a wait can block that loop.
blocking_hooks: list[Callable[[], AbstractContextManager[None]]] = []


@contextmanager
def blocking_wait(job_id: int | None) -> Iterator[None]:
    """Lends the current task's slot during a synchronous wait."""
    with ExitStack() as stack:
        for hook in blocking_hooks:
            stack.enter_context(hook())
        stack.enter_context(current_loan.get()(job_id))
        yield

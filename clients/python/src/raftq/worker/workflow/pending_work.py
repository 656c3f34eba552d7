"""Tells whether a handler that needs a wait might still be doing something else.

No runtime publishes that fact, so a handler counts as idle only if the client's own records account for all of its threads and
asyncio tasks. A doubt delays the suspension for a bounded time. Work that is known to be the handler's delays it until its end.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from types import FrameType
from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary, WeakSet

from ..._running_job import has_own_process

if TYPE_CHECKING:
    from .async_work import AsyncWork
    from .rules import RunRules
    from .step import Step

#: The handler whose code is running, which asyncio tasks and timers inherit.
current_scope: ContextVar[HandlerScope | None] = ContextVar("scope", default=None)
#: The step whose code is running. The variable also identifies the run, because a thread can outlive its job.
current_step: ContextVar[tuple[RunRules, Step] | None] = ContextVar("step", default=None)
#: The continuation that the calling asyncio task has requested, after which that task runs no step.
current_continuation: ContextVar[BaseException | None] = ContextVar("continuation", default=None)

#: The functions for which each thread has called steps. The threads of a shared pool are older than most of their handlers.
_served_functions: WeakKeyDictionary[threading.Thread, set[str]] = WeakKeyDictionary()
#: The threads that are inside a call of any handler.
_calling_threads: set[threading.Thread] = set()
#: The functions for which a thread has called a step after the suspension. Their threads are no longer doubted.
_late_functions: set[str] = set()


class HandlerScope:
    """The threads and asyncio tasks of one call of a handler."""

    def __init__(self, function: str) -> None:
        self._function = function
        self._thread = threading.current_thread()
        #: The threads that the handler's own code cannot have started.
        self._unrelated_threads = threading.enumerate()
        self._calling_threads: set[threading.Thread] = set()
        self._own_threads = WeakSet([self._thread])
        self.async_work: AsyncWork | None = None

    @property
    def is_current(self) -> bool:
        """Whether the caller has the thread and the context of this scope."""
        return current_scope.get() is self and threading.current_thread() is self._thread

    def observe_loop(self) -> AsyncWork:
        """Starts recording what the handler schedules on the running event loop."""
        from .async_work import AsyncWork  # noqa: PLC0415  That module imports asyncio, which is slow.

        self.async_work = AsyncWork()
        return self.async_work

    @contextmanager
    def calling(self) -> Iterator[None]:
        """Surrounds a blocking call of a step."""
        thread = threading.current_thread()
        if thread is not self._thread:
            _served_functions.setdefault(thread, set()).add(self._function)
        is_alone = thread is self._thread and not self._branch_threads()

        for threads in (self._calling_threads, self._own_threads, _calling_threads):
            threads.add(thread)
        try:
            yield
        finally:
            self._calling_threads.discard(thread)
            _calling_threads.discard(thread)
            if is_alone:
                # No code outside steps has run, so new threads belong to the step, for example to a connection pool.
                self._unrelated_threads = threading.enumerate()

    @property
    def threads(self) -> list[threading.Thread]:
        """The threads that might belong to the handler."""
        return [self._thread, *self._branch_threads()]

    @property
    def has_busy_threads(self) -> bool:
        """Whether one of those threads is outside a call."""
        return not self._calling_threads.issuperset(self.threads)

    def has_pending_work(self, *, counts_timeouts: bool = True) -> bool:
        """Nothing is known about an event loop that the handler has created."""
        if not is_in_event_loop():
            return self.has_busy_threads
        return self.async_work is None or self.async_work.is_pending(counts_timeouts=counts_timeouts)

    def trust_threads(self) -> None:
        _late_functions.add(self._function)

    @property
    def active_threads(self) -> list[threading.Thread]:
        """The busy threads, without those that only wait for other threads."""
        frames = sys._current_frames()  # noqa: SLF001  This function is documented.
        return [thread for thread in self.threads if thread not in _calling_threads and _is_active(frames.get(thread.ident or 0))]

    def known_work(self, *, counts_timeouts: bool = True) -> str | None:
        """Describes pending work that certainly belongs to the handler."""
        if self.async_work is None and not is_in_event_loop():
            for thread in self.active_threads:
                if thread in self._own_threads or self._function in _late_functions or (has_own_process() and not thread.daemon):
                    return f"the thread {thread.name!r}"
        # A task can be waiting for a thread that is inside a call.
        elif self.async_work is not None and is_in_event_loop() and self._calling_threads <= {threading.current_thread()}:
            return self.async_work.known_work(counts_timeouts=counts_timeouts)
        return None

    def _branch_threads(self) -> list[threading.Thread]:
        candidates = application_threads()
        unrelated = set(self._unrelated_threads)
        return [thread for thread in candidates if thread not in unrelated or self._function in _served_functions.get(thread, ())]


def _is_active(frame: FrameType | None) -> bool:
    if frame is None:
        return False
    is_waiting = frame.f_globals.get("__name__") in ("threading", "concurrent.futures.thread")
    return not is_waiting or frame.f_locals.get("timeout") not in (None, -1)


def application_threads() -> list[threading.Thread]:
    return [thread for thread in threading.enumerate() if not thread.name.startswith("raftq ")]


def is_in_event_loop() -> bool:
    asyncio = sys.modules.get("asyncio")
    if asyncio is not None:
        # Another thread can be partway through importing the module.
        with suppress(RuntimeError, AttributeError):
            asyncio.get_running_loop()
            return True
    return False

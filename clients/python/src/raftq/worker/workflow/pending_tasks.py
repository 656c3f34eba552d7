"""Finds the asyncio tasks and timers of a handler that are not just waiting for steps or for each other.

asyncio doesn't publish what a task is waiting for, so this module reads private attributes, and tolerates their absence in other
event loops. A task belongs to the handler if its context has the handler's scope and no step.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterator
from contextlib import suppress
from contextvars import Context
from types import FrameType
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

from .pending_work import PendingWork, current_scope, current_step

if TYPE_CHECKING:
    from .rules import RunRules

#: The futures on which coroutines wait for their steps.
step_futures: WeakSet[asyncio.Future[Any]] = WeakSet()

#: The modules in which a task waits for another task.
COORDINATION_MODULES = ("asyncio.locks", "asyncio.queues", "asyncio.taskgroups")


class TaskSurvey:
    """One inspection of the running loop."""

    def __init__(self, run: RunRules, *, counts_timeouts: bool = True, counts_executors: bool = True) -> None:
        """The two options say whether a timeout around a wait, and a call in another thread, count as work."""
        self._run = run
        self._counts_timeouts = counts_timeouts
        self._counts_executors = counts_executors
        self._loop = asyncio.get_running_loop()
        #: The handler's tasks, and those that they await.
        self._unvisited: list[asyncio.Task[Any]] = []
        #: The top-level packages whose code calls steps. They are the application even if they are installed like a library.
        self._application = {"raftq"}

    def pending_work(self) -> PendingWork:
        self._unvisited = list(self._handler_tasks())
        for task in self._unvisited:
            if getattr(task, "_fut_waiter", None) in step_futures:
                self._application.update(_module_of(frame).partition(".")[0] for frame in _frames(task))
        timed_tasks, work = self._inspect_timers()
        visited = {asyncio.current_task()}
        while self._unvisited and work is not PendingWork.CERTAIN:
            task = self._unvisited.pop()
            if task in visited:
                continue
            visited.add(task)
            frames = _frames(task)
            own = PendingWork.CERTAIN if task in timed_tasks else self._work_of_task(task, frames)
            # A task that a library has started can be the permanent keeper of a connection pool.
            is_keeper = bool(frames) and self._is_library(_module_of(frames[0]))
            work = max(work, min(own, PendingWork.POSSIBLE) if is_keeper else own)
        return work

    def _handler_tasks(self) -> Iterator[asyncio.Task[Any]]:
        handles = list(getattr(self._loop, "_ready", ()))  # Other threads can append to the original.
        runnable = {_owner(handle._callback): handle._context for handle in handles}  # noqa: SLF001
        for task in asyncio.all_tasks(self._loop):
            if self._is_handlers(runnable.get(id(task)) or _context_of(task)):
                yield task

    def _is_handlers(self, context: Context | None) -> bool:
        if context is None or self._run.task.scope is None or context.get(current_scope) is not self._run.task.scope:
            return False
        run, _ = context.get(current_step) or (None, None)
        return run is not self._run

    def _inspect_timers(self) -> tuple[set[object], PendingWork]:
        """Returns the tasks that are inside `asyncio.timeout`, and the work of the callbacks that the handler has scheduled."""
        timed_tasks: set[object] = set()
        work = PendingWork.NONE
        for timer in getattr(self._loop, "_scheduled", ()):
            if timer.cancelled() or not self._is_handlers(timer._context):  # noqa: SLF001
                continue
            callback = timer._callback  # noqa: SLF001
            module = getattr(callback, "__module__", None) or "asyncio"
            if module == "asyncio.timeouts" and self._counts_timeouts:
                timed_tasks.add(getattr(callback.__self__, "_task", None))
            elif module in COORDINATION_MODULES or not (module.startswith(("asyncio", "_asyncio")) or self._is_library(module)):
                work = PendingWork.CERTAIN
        return timed_tasks, work

    def _work_of_task(self, task: asyncio.Task[Any], frames: list[FrameType]) -> PendingWork:
        waiter = getattr(task, "_fut_waiter", None)
        if waiter is None or waiter.done() or not frames:
            return PendingWork.CERTAIN
        module = _module_of(frames[-1])
        if module in COORDINATION_MODULES:
            # Libraries also wait for their sockets on events and queues.
            callers = [name for name in map(_module_of, frames) if not name.startswith("asyncio.")]
            return PendingWork.POSSIBLE if callers and self._is_library(callers[-1]) else PendingWork.NONE
        if module == "asyncio.tasks" and frames[-1].f_code.co_name != "sleep":
            return self._work_of_wait(frames[-1].f_locals, waiter)
        if module.startswith("asyncio.") and module != "asyncio.threads":
            return PendingWork.CERTAIN
        return self._work_of_future(waiter)

    def _work_of_wait(self, variables: Any, waiter: asyncio.Future[Any]) -> PendingWork:
        """Inspects a call of `asyncio.wait` or `asyncio.wait_for`."""
        if variables.get("timeout_handle") is not None and self._counts_timeouts:
            return PendingWork.CERTAIN
        awaited = variables.get("fs") or [variables.get("fut")]
        return max(self._work_of_future(future if asyncio.isfuture(future) else waiter) for future in awaited)

    def _work_of_future(self, future: asyncio.Future[Any]) -> PendingWork:
        if future.done() or future in step_futures:
            return PendingWork.NONE
        if isinstance(future, asyncio.Task):
            self._unvisited.append(future)
            return PendingWork.NONE
        if children := getattr(future, "_children", None):  # The future is the result of `gather`.
            return max(map(self._work_of_future, children))
        for callback, _ in getattr(future, "_callbacks", None) or ():
            name = getattr(callback, "__qualname__", "")
            if name.startswith("_chain_future."):
                return PendingWork.CERTAIN if self._counts_executors else PendingWork.NONE
            if name.startswith("shield."):
                shielded = (inner for inner in _captured(callback) if asyncio.isfuture(inner) and inner is not future)
                return max(map(self._work_of_future, shielded), default=PendingWork.POSSIBLE)
        return PendingWork.POSSIBLE

    def _is_library(self, module: str) -> bool:
        file = getattr(sys.modules.get(module), "__file__", None) or ""
        return ("site-packages" in file or "dist-packages" in file) and module.partition(".")[0] not in self._application


def _context_of(task: asyncio.Task[Any]) -> Context | None:
    if hasattr(task, "get_context"):
        context: Context = task.get_context()
        return context
    # Before Python 3.12, only the callback that will wake a task has its context.
    callbacks = getattr(getattr(task, "_fut_waiter", None), "_callbacks", None) or ()
    return next((context for callback, context in callbacks if _owner(callback) == id(task)), None)


def _owner(callback: object) -> int:
    """Returns the identity of the object to which a callback is bound."""
    return id(getattr(callback, "__self__", None))


def _frames(task: asyncio.Task[Any]) -> list[FrameType]:
    """Returns the frames of a suspended task, from the outermost to the innermost."""
    frames = []
    coroutine: object = task.get_coro()
    while (frame := getattr(coroutine, "cr_frame", None)) is not None:
        frames.append(frame)
        coroutine = getattr(coroutine, "cr_await", None)
    return frames


def _module_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


def _captured(function: object) -> Iterator[Any]:
    for cell in getattr(function, "__closure__", None) or ():
        with suppress(ValueError):  # The cell is empty.
            yield cell.cell_contents

"""Finds out whether a handler that needs a wait is still doing something else.

Python has no notion of the work that belongs to a call, so this module and `pending_tasks` inspect stacks. Where the evidence is
ambiguous, they report that work is possible, which delays a suspension but never fails the job.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator
from contextlib import suppress
from contextvars import ContextVar
from enum import IntEnum
from types import FrameType
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from .rules import RunRules
    from .step import Step

# How often a run on an older cluster checks whether its pending work has ended.
RECHECK_S = 0.05
#: The functions of `threading` in which a thread waits for another thread.
WAITING_FUNCTIONS = ("wait", "join", "_wait_for_tstate_lock")


class PendingWork(IntEnum):
    NONE = 0
    POSSIBLE = 1
    CERTAIN = 2


class HandlerScope(NamedTuple):
    """Identifies one call of a handler, by identity."""

    thread: threading.Thread


#: The handler whose code is running, which asyncio tasks and timers inherit.
current_scope: ContextVar[HandlerScope | None] = ContextVar("scope", default=None)
#: The step whose code is running. In test mode, that code can run other jobs, so the variable also identifies the run.
current_step: ContextVar[tuple[RunRules, Step] | None] = ContextVar("step", default=None)


def work_of_threads(run: RunRules) -> PendingWork:
    """Looks for a busy thread that could call a step. A suspension doesn't stop threads, so the others lose nothing."""
    task = run.task
    handler = None if task.scope is None else task.scope.thread
    # The thread of an asynchronous handler only waits for the event loop.
    ignored = (threading.current_thread(), None if task.asyncio_task is None else handler)
    others = [
        thread
        for thread in threading.enumerate()
        if thread not in ignored and (thread is handler or not thread.name.startswith("raftq "))
    ]
    frames = sys._current_frames() if others else {}  # noqa: SLF001  No public function returns the stacks of other threads.
    for thread in others:
        frame = frames.get(thread.ident or 0)
        if frame is not None and _is_busy(frame, task, is_handler=thread is handler):
            return PendingWork.POSSIBLE
    return PendingWork.NONE


def _is_busy(frame: FrameType, task: object, *, is_handler: bool) -> bool:
    module = frame.f_globals.get("__name__")
    function = frame.f_code.co_name
    # A thread that is starting, or is about to take a work item, doesn't show yet whose work it has.
    if module == "threading" and function != "run":
        return function not in WAITING_FUNCTIONS
    if module == "concurrent.futures.thread" and function == "_worker":
        variables = frame.f_locals
        return variables.get("work_item") is not None or not variables["work_queue"].empty()
    return is_handler or any(value is task for value in _variables(frame))


def _variables(frame: FrameType | None) -> Iterator[object]:
    """Yields the local variables of a stack, and the attributes of each `self`."""
    while frame is not None:
        variables = dict(frame.f_locals)
        yield from variables.values()
        with suppress(AttributeError, KeyError):
            yield from list(object.__getattribute__(variables["self"], "__dict__").values())
        frame = frame.f_back

"""Lets the coroutines of a handler react to one change before a scheduler makes its next decision."""

from __future__ import annotations

import asyncio
import contextvars
from abc import ABC, abstractmethod
from contextlib import suppress
from typing import Any

from .async_work import StepTurn
from .rules import RunRules

# Each level of `gather`, `wait` or `TaskGroup` between a step and the code that awaits it takes up to three iterations.
SETTLE_ITERATIONS = 32


class SettlingScheduler(ABC):
    """The steps of one run that are suspended in one event loop. Only `notify` is for other threads.

    The handler has reacted once all of its tasks wait for steps again, or else after a fixed number of the loop's iterations.
    Unlike a timer, neither condition depends on the machine's load.
    """

    def __init__(self, run: RunRules) -> None:
        self.loop = asyncio.get_running_loop()
        self._task = run.task
        self._work = run.scope.async_work
        self._parked: dict[object, asyncio.Future[Any]] = {}
        self._iterations_left = 0
        self._timer: asyncio.TimerHandle | None = None
        self._has_canceled = False

    def notify(self) -> None:
        """Signals that the run has changed."""
        with suppress(RuntimeError):  # The loop is closed.
            self.loop.call_soon_threadsafe(self._on_change, context=contextvars.Context())

    @abstractmethod
    def _decide(self) -> None: ...

    def _on_change(self) -> None:
        if self._parked and not self._iterations_left:
            self._settle()

    def _new_turn(self, key: object) -> asyncio.Future[Any]:
        turn = self._parked[key] = StepTurn()
        if self._work is not None:
            self._work.park(turn)
        return turn

    def _settle(self) -> None:
        """Postpones the next decision until the handler has reacted to the latest change."""
        if not self._iterations_left:
            self.loop.call_soon(self._iterate, context=contextvars.Context())
        self._iterations_left = SETTLE_ITERATIONS

    def _iterate(self) -> None:
        self._iterations_left -= 1
        if self._iterations_left and not (self._work is not None and self._work.is_parked):
            self.loop.call_soon(self._iterate)
            return
        self._iterations_left = 0
        if self._timer is not None:
            self._timer.cancel()
        self._decide()

    def _decide_after(self, seconds: float) -> None:
        self._timer = self.loop.call_later(seconds, self._on_change)

    def _cancel_handler(self) -> None:
        for turn in self._parked.values():
            turn.cancel()
        self._parked.clear()
        # A `TaskGroup` ignores canceled children, so the handler would continue as if they had finished.
        if not self._has_canceled and self._task.asyncio_task is not None:
            self._task.asyncio_task.cancel()
        self._has_canceled = True

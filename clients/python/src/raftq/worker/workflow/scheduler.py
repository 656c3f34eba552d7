"""Decides when the concurrent steps of an asynchronous handler continue, and when the job suspends itself.

Outcomes are delivered one at a time, in the order of their commits, and the handler reacts to each before it receives the next.
A race therefore has the same winner in every run. asyncio can't report that a group of tasks is idle, so the scheduler lets a
fixed number of loop iterations pass instead. Unlike a timer, that count doesn't depend on the machine's load.
"""

from __future__ import annotations

import asyncio
import contextvars
import heapq
import inspect
import math
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from .methods import Suspended
from .run import WorkflowRun
from .step import Step, count_for_call

# Each level of `gather`, `wait` or `TaskGroup` between a step and the code that awaits it takes up to three iterations.
SETTLE_ITERATIONS = 32


class StepScheduler:
    """The steps of one run that are suspended in one event loop. Only `notify` and `committed` are for other threads."""

    def __init__(self, run: WorkflowRun) -> None:
        self._run = run
        self._loop = asyncio.get_running_loop()
        #: The `run` steps that have committed since the last decision.
        self.committed: deque[Step] = deque()
        self._parked: dict[Step | object, asyncio.Future[None]] = {}
        #: A heap of the parked steps that have an outcome.
        self._ready: list[tuple[float, str, Step]] = []
        self._iterations_left = 0
        self._commit: asyncio.Future[None] | None = None
        self._has_canceled = False
        #: The asyncio task that received the latest outcome.
        self._receiver = run.task.asyncio_task

    @classmethod
    def of(cls, run: WorkflowRun) -> StepScheduler:
        if run.scheduler is None or run.scheduler._loop is not asyncio.get_running_loop():  # noqa: SLF001
            run.scheduler = cls(run)
        return run.scheduler

    async def run_step(self, name: str, function: Callable[..., Any], call: Callable[[], Any]) -> Any:
        async def execute() -> Step:
            step, values = self._run.enter_run_step(name, function)
            if step.record is None:
                with self._run.executing(step, values) as results:
                    result = call()
                    results.append(await result if inspect.isawaitable(result) else result)
                self._send(self._run.unsent_results)
            return step

        return await self._outcome(execute)

    async def wait(self, enter: Callable[[], Step]) -> Any:
        async def execute() -> Step:
            return enter()

        return await self._outcome(execute)

    def notify(self) -> None:
        """Signals that the run has changed."""
        with suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(self._on_change, context=contextvars.Context())

    async def _outcome(self, execute: Callable[[], Awaitable[Step]]) -> Any:
        try:
            if self._run.needs_pages:
                await asyncio.to_thread(self._run.load)
            step = await execute()
            if not self._can_skip_queue(step):
                await self._park(step)
            self._receiver = asyncio.current_task()
            return self._run.deliver(step)
        except Suspended:
            if self._run.is_inside_step:
                raise  # The enclosing step would otherwise wait for itself.
        # asyncio would log any other exception in a task that nobody awaits.
        if not self._has_canceled:
            await self._park(None)
        raise asyncio.CancelledError

    def _can_skip_queue(self, step: Step) -> bool:
        """Returns whether the step continues a sequential replay, in which no other outcome can come first."""
        if step.type == "children" and not step.children:
            return True
        return not self._parked and self._receiver is asyncio.current_task() and self._run.is_next(step)

    async def _park(self, step: Step | None) -> None:
        """Returns when it is the turn of `step`. Without a step, only the end of the run wakes the caller."""
        key = step or object()
        self._parked[key] = turn = self._loop.create_future()
        if step is not None and step.order < math.inf and not step.encoded:
            heapq.heappush(self._ready, (step.order, step.name, step))
        if step is None or step.type != "run" or not step.encoded:
            self._settle()
        try:
            await turn
        except asyncio.CancelledError:
            if step is not None and not self._run.is_over:
                self._run.withdraw(step)
            self._settle()
            raise
        finally:
            self._parked.pop(key, None)

    def _on_change(self) -> None:
        if self.committed and not self._iterations_left:
            self._decide()
        elif self._parked and not self._iterations_left:
            self._settle()

    def _settle(self) -> None:
        """Postpones the next decision until the handler has reacted to the latest change."""
        if not self._iterations_left:
            self._loop.call_soon(self._iterate, context=contextvars.Context())
        self._iterations_left = SETTLE_ITERATIONS

    def _iterate(self) -> None:
        self._iterations_left -= 1
        if self._iterations_left:
            self._loop.call_soon(self._iterate)
        else:
            self._decide()

    def _decide(self) -> None:
        run = self._run
        is_running = run.running > 0  # A step is listed in `committed` before it stops running, so read this first.
        while self.committed:
            step = self.committed.popleft()
            heapq.heappush(self._ready, (step.order, step.name, step))
        if run.is_over:
            # The running steps can still commit, so that the next attempt doesn't repeat them.
            if run.task.ended or not is_running:
                self._cancel_handler()
        elif self._deliver_next() or not self._parked or self._commit is not None:
            return
        elif is_running or len(run.unsent_waits) > count_for_call(run.unsent_waits):
            self._send(run.unsent_waits)
        else:
            run.end(Suspended())
            self._cancel_handler()

    def _deliver_next(self) -> bool:
        while self._ready:
            turn = self._parked.pop(heapq.heappop(self._ready)[-1], None)
            if turn is not None and not turn.done():
                turn.set_result(None)
                self._settle()
                return True
        return False

    def _send(self, unsent: list[Step]) -> None:
        """Starts a commit in another thread, which continues even if the step's caller is canceled."""
        if unsent and self._commit is None:
            self._commit = self._loop.run_in_executor(None, self._run.commit, unsent)
            self._commit.add_done_callback(self._on_sent)

    def _on_sent(self, _: object) -> None:
        self._commit = None
        self._send(self._run.unsent_results)
        self._on_change()

    def _cancel_handler(self) -> None:
        for turn in self._parked.values():
            turn.cancel()
        self._parked.clear()
        # A `TaskGroup` ignores canceled children, so the handler would continue as if they had finished.
        if not self._has_canceled and self._run.task.asyncio_task is not None:
            self._run.task.asyncio_task.cancel()
        self._has_canceled = True

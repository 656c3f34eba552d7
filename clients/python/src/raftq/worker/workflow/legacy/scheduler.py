"""Decides when the concurrent steps of an asynchronous handler continue, and when the job suspends itself.

Outcomes are delivered one at a time, in the order of their commits, and the handler reacts to each before it receives the next.
A race therefore has the same winner in every run.
"""

from __future__ import annotations

import asyncio
import heapq
import inspect
import math
from collections import deque
from typing import Any

from ..methods import Suspended
from ..pending_work import RECHECK_S
from ..rules import Enter
from ..settling import SettlingScheduler
from ..step import Step, count_for_call
from .run import WorkflowRun


class StepScheduler(SettlingScheduler):
    """Other threads also append to `committed`."""

    def __init__(self, run: WorkflowRun) -> None:
        super().__init__(run)
        self._run = run
        #: The `run` steps that have committed since the last decision.
        self.committed: deque[Step] = deque()
        #: A heap of the parked steps that have an outcome.
        self._ready: list[tuple[float, str, Step]] = []
        self._commit: asyncio.Future[None] | None = None
        #: The asyncio task that received the latest outcome.
        self._receiver = run.task.asyncio_task

    @classmethod
    def of(cls, run: WorkflowRun) -> StepScheduler:
        if run.scheduler is None or run.scheduler.loop is not asyncio.get_running_loop():
            run.scheduler = cls(run)
        return run.scheduler

    async def run_step(self, step: Step) -> None:
        with self._run.executing(step) as results:
            result = step.code()
            results.append(await result if inspect.isawaitable(result) else result)
        self._send(self._run.unsent_results)

    async def wait(self, step: Step) -> Any:
        """Waits for the turn of a step's outcome, and returns the result."""
        if not self._can_skip_queue(step):
            await self._park(step)
        self._receiver = asyncio.current_task()
        return self._run.deliver(step)

    async def call(self, enter: Enter) -> tuple[Step, Any]:
        try:
            if self._run.needs_pages:
                await asyncio.to_thread(self._run.load)
            step = self._run.open(enter)
            if step.type == "run" and step.record is None:
                await self.run_step(step)
            return step, await self.wait(step)
        except Suspended:
            if self._run.is_inside_step:
                raise  # The enclosing step would otherwise wait for itself.

        # asyncio would log any other exception in a task that is never awaited.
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
        turn = self._new_turn(key)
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
            # This run never learns that a wait has ended, so a timeout around a wait would always expire.
            run.suspend_unless(has_pending_work=run.scope.has_busy_tasks(counts_timeouts=False))
            if run.is_over:
                self._cancel_handler()
            else:
                self._decide_after(RECHECK_S)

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
            self._commit = self.loop.run_in_executor(None, self._run.commit, unsent)
            self._commit.add_done_callback(self._on_sent)

    def _on_sent(self, _: object) -> None:
        self._commit = None
        self._send(self._run.unsent_results)
        self._on_change()

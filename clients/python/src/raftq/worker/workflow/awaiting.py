"""Decides when the concurrent calls of an asynchronous handler start and continue.

Outcomes are delivered one at a time, in the order of their commits, and the handler reacts to each before it receives the next.
Concurrent code therefore takes the same branches in every run.
"""

from __future__ import annotations

import asyncio
import contextvars
import heapq
import inspect
from collections import deque
from concurrent.futures import Future
from functools import partial
from typing import Any

from ..._transport.clock import now
from .call import Call
from .methods import Suspended
from .pending_work import current_step
from .rules import Enter
from .settling import SettlingScheduler
from .state import RunState
from .step import Step
from .step_code import executing, executing_detached, expire, start_thread
from .suspender import POLL_INTERVAL_S

# How long a replay waits for busy code to call the step that is next in the order. A deploy may have removed that step.
MISSING_STEP_S = 5.0
MISSING_STEP_POLL_S = 0.005


class CallScheduler(SettlingScheduler):
    def __init__(self, run: RunState) -> None:
        super().__init__(run)
        self._run = run
        #: The calls that have received an outcome since the last decision. Any thread can append.
        self._arrived: deque[Call] = deque()
        #: A heap of the calls that have an outcome.
        self._ready: list[tuple[float, str, Call]] = []
        self._unstarted: dict[Call, None] = {}
        #: The loop keeps only weak references to its tasks.
        self._detached: set[asyncio.Task[None]] = set()

    @classmethod
    def of(cls, run: RunState) -> CallScheduler:
        loop = asyncio.get_running_loop()
        scheduler = next((other for other in run.schedulers if other.loop is loop), None)
        if scheduler is None:
            scheduler = cls(run)
            with run.changed:
                run.schedulers = [*(other for other in run.schedulers if not other.loop.is_closed()), scheduler]
        return scheduler

    @property
    def has_calls(self) -> bool:
        return bool(self._parked)

    async def call(self, enter: Enter) -> tuple[Step, Any]:
        run = self._run
        try:
            if run.needs_pages:
                await asyncio.to_thread(run.load)
            call = run.open_call(enter, self._arrived.append)
            try:
                self._unstarted[call] = None
                while await self._park(call):
                    await self._execute(call)
                return run.deliver(call)
            finally:
                run.give_up(call)
        except Suspended:
            if run.is_inside_step:
                raise  # The enclosing step would otherwise wait for itself.

        # asyncio would log any other exception in a task that is never awaited.
        if not self._has_canceled:
            await self._park(None)
        raise asyncio.CancelledError

    async def _park(self, call: Call | None) -> bool:
        """Returns true when the call's code must start, and false when it is the turn of its outcome."""
        key = call or object()
        while True:
            turn = self._new_turn(key)
            self._settle()
            try:
                return bool(await turn)
            except asyncio.CancelledError:
                self._settle()
                if call is None or not self._is_false_timeout(call):
                    raise
                if not turn.cancelled():
                    return False
            finally:
                self._parked.pop(key, None)

    def _is_false_timeout(self, call: Call) -> bool:
        """Returns whether a call is being canceled only because the replay has delayed it.

        While a replay waits for one timeout to expire again, the timeout around a later step can expire too. That step had
        finished in time, or the history would list it as abandoned.
        """
        run = self._run
        with run.changed:
            is_stored_run = not call.is_abandoned and call.winner.type == "run" and call.order <= run.position.last_order
            if not is_stored_run or run.is_over or run.must_stop:
                return False
            call.was_held |= any(other.is_abandoned and other.order < call.order for other in run.ready)
            return call.was_held

    async def _execute(self, call: Call) -> None:
        for step in call.starting:
            if call.runs_inline:
                with executing(self._run, step) as results:
                    results.append(await _resolved(step.code()))
            else:
                self._detach(step)

    def _detach(self, step: Step) -> None:
        # The task belongs to the step, so it must not count as the handler's pending work.
        context = contextvars.copy_context()
        context.run(current_step.set, (self._run, step))
        task = context.run(self.loop.create_task, self._execute_detached(step))
        self._detached.add(task)
        task.add_done_callback(self._detached.discard)

        step.interrupt = partial(self.loop.call_soon_threadsafe, task.cancel)
        if step.options.timeout_s is not None:
            timer = contextvars.Context().run(self.loop.call_later, step.deadline - now(), expire, self._run, step)
            task.add_done_callback(lambda _: timer.cancel())

    async def _execute_detached(self, step: Step) -> None:
        if step.is_settled:
            return
        with executing_detached(self._run, step) as results:
            result = step.code() if step.is_async else await self._in_thread(step)
            results.append(await _resolved(result))

    async def _in_thread(self, step: Step) -> Any:
        """Runs blocking code, which would otherwise keep its own time limit and the rest of its race from being noticed."""
        outcome: Future[tuple[Any, BaseException | None]] = Future()
        outcome.set_running_or_notify_cancel()

        def work() -> None:
            try:
                outcome.set_result((step.code(), None))
            except BaseException as error:  # noqa: BLE001  The coroutine raises the exception again.
                outcome.set_result((None, error))

        start_thread(self._run, work)
        result, error = await asyncio.wrap_future(outcome)
        if error is not None:
            raise error
        return result

    def _decide(self) -> None:
        run = self._run
        with run.changed:
            if not self._parked:
                return
            if run.is_over:
                # The running steps can still commit, so that the next attempt doesn't repeat them.
                if run.task.ended or not run.is_busy:
                    self._cancel_handler()
                return

            run.emitted.on_paused(partial(run.scope.has_busy_tasks, counts_timeouts=False))
            first = self._first_ready()
            if first is not None and first.order <= run.position.last_order:
                self._replay(first)
                return

            # The check takes linear time, so it waits until a burst of outcomes has been delivered.
            if (
                first is None
                and run.receipt.is_behind
                and not run.is_busy
                and not run.scope.has_busy_tasks(counts_timeouts=False)
            ):
                run.note_idle()

            self._start_calls()
            if first is not None:
                self._wake(first, starts=False)
            self._decide_after(run.suspender.consider(run.scope.has_busy_tasks))

    def _first_ready(self) -> Call | None:
        while self._arrived:
            call = self._arrived.popleft()
            heapq.heappush(self._ready, (call.order, call.steps[0].name, call))
        while self._ready and not self._run.is_open(self._ready[0][-1]):
            heapq.heappop(self._ready)
        return self._ready[0][-1] if self._ready else None

    def _replay(self, call: Call) -> None:
        """Delivers a stored outcome, unless the handler must first do what it did before that outcome in an earlier run."""
        run = self._run
        patience_s = run.task.link.pending_work_s
        if call.is_abandoned and self._might_give_up(call):
            for _, _, later in self._ready:
                later.was_held = later.order <= run.position.last_order
            self._decide_after(POLL_INTERVAL_S)
            return

        patience_s = min(patience_s, MISSING_STEP_S, (run.task.stop.limit_at - run.active_at) / 2)
        is_early = run.position.next_order < call.order and now() < run.active_at + patience_s
        if is_early and run.scope.has_busy_tasks(counts_timeouts=False):
            self._decide_after(MISSING_STEP_POLL_S)
        else:
            self._wake(call, starts=False)

    def _might_give_up(self, call: Call) -> bool:
        """Returns whether the handler can still cancel a call that an earlier run has abandoned.

        A timeout can take as long as it did in that run. But a wait's duration includes the job's suspensions, so it does not
        count for a handler that only awaits steps.
        """
        run = self._run
        earliest = call.called_at + run.task.link.pending_work_s
        if now() < earliest:
            return True
        return now() < earliest + call.recorded_duration_s and (call.winner.type == "run" or run.scope.has_busy_tasks())

    def _start_calls(self) -> None:
        run = self._run
        # Only steps wait for a slot. A delayed outcome could let an asyncio timeout expire although its wait had ended.
        if any(call.due_steps for call in run.unstarted) and not run.slot.take():
            return

        for call in list(self._unstarted):
            turn = self._parked.get(call)
            if turn is not None and not turn.done() and not run.is_over and run.advance(call):
                self._wake(call, starts=True)
            if call not in run.unstarted and call not in run.held:
                del self._unstarted[call]

    def _wake(self, call: Call, *, starts: bool) -> None:
        turn = self._parked.get(call)
        if turn is not None and not turn.done():
            turn.set_result(starts)
        self._settle()


async def _resolved(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result

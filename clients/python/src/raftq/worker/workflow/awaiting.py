"""Decides when the concurrent calls of an asynchronous handler start and continue.

Outcomes are delivered one at a time, in the order of their commits, and the handler reacts to each before it receives the next.
Concurrent code therefore takes the same branches in every run. The handler has reacted once all of its tasks wait for steps
again, or else after a fixed number of the loop's iterations. Unlike a timer, neither condition depends on the machine's load.
"""

from __future__ import annotations

import asyncio
import contextvars
import heapq
import inspect
from collections import deque
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Any

from ..._transport.clock import now
from .async_work import StepTurn
from .call import Call
from .divergence import Diverged
from .methods import Suspended
from .pending_work import current_step
from .rules import Enter
from .state import RunState
from .step import Step
from .step_code import executing, executing_detached, expire, start_thread
from .suspender import POLL_INTERVAL_S

# Each level of `gather`, `wait` or `TaskGroup` between a step and the code that awaits it takes up to three iterations.
SETTLE_ITERATIONS = 32
SHORT_POLL_S = 0.005
USE_RACE = "use `task.aio.race` with a sleep, or the step's own timeout"


async def settle() -> None:
    """Lets the tasks that the handler has just created or canceled react, usually before any scheduler decides."""
    for _ in range(SETTLE_ITERATIONS // 2):
        await asyncio.sleep(0)


async def join_steps(run: RunState) -> None:
    """Waits for the running steps of a handler that has ended."""
    if run.calls:
        await settle()
    while run.executing and not run.must_stop:  # noqa: ASYNC110  Other threads also end steps.
        await asyncio.sleep(SHORT_POLL_S)


class CallScheduler:
    """The steps of one run that are suspended in one event loop. Only `notify` is for other threads."""

    def __init__(self, run: RunState) -> None:
        self.loop = asyncio.get_running_loop()
        self._run = run
        self._work = run.scope.async_work
        self.parked: dict[object, asyncio.Future[Any]] = {}
        self._iterations_left = 0
        self._timer: asyncio.TimerHandle | None = None
        self._has_canceled = False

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

    def notify(self) -> None:
        """Signals that the run has changed."""
        with suppress(RuntimeError):  # The loop is closed.
            self.loop.call_soon_threadsafe(self._on_change, context=contextvars.Context())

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
                if self._work is not None and self._work.count_outcome():
                    self._stop_for_timer(call)
                return run.deliver(call)
            except asyncio.CancelledError:
                self._on_canceled(call)
                raise
            finally:
                run.give_up(call)
        except Suspended:
            if run.enclosing_step:
                raise  # The enclosing step would otherwise wait for itself.

        # asyncio would log any other exception in a task that is never awaited.
        if not self._has_canceled:
            await self._park(None)
        raise asyncio.CancelledError

    def _on_canceled(self, call: Call) -> None:
        was_received = not call.is_abandoned and call.order < self._run.replay.get("received", 0)
        if was_received and self._work is not None and self._work.has_expired_timer:
            self._stop_for_timer(call)
        if self._work is not None:
            self._work.note_abandonment()
        if not self._has_canceled:  # The handler has canceled the call, perhaps just before its own end.
            for step in call.steps:
                self._run.unreceived.pop(step.name, None)

    def _stop_for_timer(self, call: Call) -> None:
        """Ends a run in which a timer has won against a step that wins in other runs."""
        run = self._run
        name = call.winner.name
        if run.is_over or run.must_stop or run.is_undoing or run.continuation is not None or self in self.parked:
            return
        if call.order <= run.position.last_order:
            run.end(Diverged([name], f"a timer has expired before the replay could deliver the step {name!r}", USE_RACE))
        else:
            cause = "a timer has expired first, but a replay would find the step done in time"
            run.fail(f"cannot deliver the outcome of step {name!r}: {cause}; cancel a late step, or {USE_RACE}")

    async def finish_branches(self) -> None:
        """Keeps the run going for the other branches of a handler that has returned or continued."""
        await self._park(None, key=self)

    async def _park(self, call: Call | None, key: object = None) -> bool:
        """Returns true when the call's code must start, and false when it is the turn of its outcome."""
        key = call or key or object()
        while True:
            turn = self.parked[key] = StepTurn()
            if self._work is not None:
                self._work.park(turn)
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
                self.parked.pop(key, None)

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

        start_thread(self._run, step, work)
        result, error = await asyncio.wrap_future(outcome)
        if error is not None:
            raise error
        return result

    def _decide(self) -> None:
        run = self._run
        with run.changed:
            if not self.parked:
                return
            if run.is_over:
                # The running steps can still commit, so that the next attempt doesn't repeat them.
                if run.task.ended or not run.is_busy:
                    self._cancel_handler()
                return

            if (self in self.parked or run.continuation is not None) and not run.must_finish_branches:
                if run.scope.known_work(counts_timeouts=False) and run.can_hold_outcome:
                    self._decide_after(SHORT_POLL_S)  # A branch may be on its way to its next step.
                elif self in self.parked:
                    self._wake(self, starts=False)
                else:
                    run.close(None)
                return

            run.emitted.on_paused(partial(run.scope.has_pending_work, counts_timeouts=False))
            first = self._first_ready()
            if first is not None and first.order <= run.position.last_order:
                self._replay(first)
                return

            # The check takes linear time, so it waits until a burst of outcomes has been delivered.
            if (
                first is None
                and run.receipt.is_behind
                and not run.is_busy
                and not run.scope.has_pending_work(counts_timeouts=False)
            ):
                run.note_idle()

            self._start_calls()
            if first is not None:
                self._wake(first, starts=False)
            self._decide_after(run.suspender.consider())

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
        if (call.is_abandoned and self._might_give_up(call)) or self._might_time_out_first(call):
            for _, _, later in self._ready:
                later.was_held = later.order <= run.position.last_order
            self._decide_after(POLL_INTERVAL_S)
            return

        # A failure could unwind the handler before its other branches have called their stored steps.
        is_early = run.position.next_order < call.order and run.scope.has_pending_work(counts_timeouts=False)
        is_early_failure = run.is_behind and call.has_failed and run.scope.known_work(counts_timeouts=False)
        if (is_early or is_early_failure) and run.can_hold_outcome:
            self._decide_after(SHORT_POLL_S)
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
        return now() < earliest + call.recorded_duration_s and (call.winner.type == "run" or run.scope.has_pending_work())

    def _might_time_out_first(self, call: Call) -> bool:
        """Returns whether a timeout that expired while the call was open can lead the handler to an earlier stored step."""
        run = self._run
        latest = min(call.called_at + run.task.link.pending_work_s + call.recorded_duration_s, run.last_moment)
        is_early = run.position.misses_step_before(call.order) and now() < latest and not run.must_stop
        return is_early and self._work is not None and self._work.has_timed_wait

    def _start_calls(self) -> None:
        run = self._run
        # Only steps wait for a slot. A delayed outcome could let an asyncio timeout expire although its wait had ended.
        if any(call.due_steps for call in run.unstarted) and not run.slot.take():
            return

        for call in list(self._unstarted):
            turn = self.parked.get(call)
            if turn is not None and not turn.done() and not run.is_over and run.advance(call):
                self._wake(call, starts=True)
            if call not in run.unstarted and call not in run.held:
                del self._unstarted[call]

    def _wake(self, key: object, *, starts: bool) -> None:
        turn = self.parked.get(key)
        if turn is not None and not turn.done():
            turn.set_result(starts)
        self._settle()

    def _on_change(self) -> None:
        if self.parked and not self._iterations_left:
            self._settle()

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
        for turn in self.parked.values():
            turn.cancel()
        self.parked.clear()
        # A `TaskGroup` ignores canceled children, so the handler would continue as if they had finished.
        if not self._has_canceled and self._run.task.asyncio_task is not None:
            self._run.task.asyncio_task.cancel()
        self._has_canceled = True


async def _resolved(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result

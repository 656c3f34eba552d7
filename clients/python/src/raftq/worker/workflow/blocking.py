"""Carries out a call in the calling thread. The runtime schedules threads, so their outcomes have no fixed order."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from ..._transport.clock import now
from .call import Call
from .methods import Suspended
from .pending_work import is_in_event_loop
from .rules import Enter
from .step import Step
from .step_code import executing, executing_detached, expire, start_thread
from .suspender import POLL_INTERVAL_S

if TYPE_CHECKING:
    from .state import RunState


def call(run: RunState, enter: Enter) -> tuple[Step, Any]:
    if run.is_over:
        run.suspender.resume_for_late_branch()
    step_call = run.open_call(enter)
    step_call.blocks_event_loop = is_in_event_loop()
    try:
        if step_call.blocks_event_loop and run.executing and not (step_call.is_ready or step_call.code_steps):
            cause = "it would block the steps that are running; await the method of `task.aio` instead"
            run.reject(step_call.steps[0].name, cause)
        while _wait_for_turn(run, step_call):
            _execute(run, step_call)
        return run.deliver(step_call)
    finally:
        run.give_up(step_call)


def _execute(run: RunState, opened: Call) -> None:
    for step in opened.starting:
        if opened.runs_inline:
            with executing(run, step) as results:
                results.append(step.code())
        else:
            start_thread(run, partial(_execute_detached, run, step))


def _execute_detached(run: RunState, step: Step) -> None:
    with executing_detached(run, step) as results:
        results.append(step.code())


def _wait_for_turn(run: RunState, opened: Call) -> bool:
    """Returns true when the call's code must start, and false when the call has an outcome."""
    with run.changed:
        run.emitted.on_paused(lambda: run.scope.has_busy_threads)
        if run.receipt.is_behind and not (opened.is_ready or run.is_over or run.scope.has_busy_threads):
            run.note_idle()

        while True:
            is_due = opened.is_ready or (opened in run.unstarted and not opened.is_in_backoff)
            # A blocked event loop could keep the job that has the slot from finishing.
            if is_due and not run.is_over and run.slot.take(can_wait=not is_in_event_loop()):
                if opened.is_ready:
                    return False
                if run.advance(opened):
                    return True

            delay = min(_expire_steps(run, opened), _consider_suspension(run, opened))
            # The running steps can still commit, so that the next attempt doesn't repeat them.
            if run.is_over and (not run.is_busy or run.must_stop or run.task.ended or is_in_event_loop()):
                raise Suspended
            run.changed.wait(delay)


def _expire_steps(run: RunState, opened: Call) -> float:
    """Applies the time limits of the call's steps, and returns the seconds until the next one."""
    for step in opened.steps:
        if now() >= step.deadline:
            expire(run, step)
    return min((max(step.deadline - now(), 0) for step in opened.steps if not step.is_settled), default=POLL_INTERVAL_S)


def _consider_suspension(run: RunState, opened: Call) -> float:
    if is_in_event_loop():
        if opened.code_steps and (run.executing or not opened.is_in_backoff):
            return POLL_INTERVAL_S
        return _suspend_blocked_loop(run)

    if any(scheduler.has_calls for scheduler in run.schedulers):
        run.suspender.keep_running()  # Only the loop's own thread can inspect the handler's coroutines.
        return POLL_INTERVAL_S
    return run.suspender.consider(lambda: run.scope.has_busy_threads)


def _suspend_blocked_loop(run: RunState) -> float:
    """A blocking wait keeps the handler's other coroutines, and perhaps other jobs, from running. Nothing is gained by delay."""

    def survey() -> bool:
        if run.scope.has_busy_tasks():
            run.warn_of_dropped_work()
        return False

    if not (run.is_over or run.is_busy) and run.outbox.fits_suspension and run.can_proceed:
        run.warn_of_dropped_work()  # Those calls belong to coroutines, which cannot continue.
        run.end(Suspended())
    return run.suspender.consider(survey, can_linger=False)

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

BLOCKS_LOOP = "it would block the other steps of the event loop; await the method of `task.aio` instead"


def call(run: RunState, enter: Enter) -> tuple[Step, Any]:
    if run.is_over:
        run.suspender.resume_for_late_branch()
    step_call = run.open_call(enter)
    try:
        if is_in_event_loop() and run.executing and not (step_call.is_ready or step_call.code_steps):
            run.reject(step_call.steps[0].name, BLOCKS_LOOP)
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
            start_thread(run, step, partial(_execute_detached, run, step))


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
            is_ready = opened.is_ready and not _must_hold_failure(run, opened)
            is_due = is_ready or (opened in run.unstarted and not opened.is_in_backoff)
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


def _must_hold_failure(run: RunState, opened: Call) -> bool:
    """A failure could unwind the handler before its other branches have called their stored steps."""
    if not (run.is_behind and opened.has_failed and run.can_hold_outcome) or is_in_event_loop():
        return False
    if any(other.order < opened.order or not other.has_failed for other in run.ready):
        return True
    # A thread that was just woken still looks as if it were waiting.
    return run.scope.has_busy_threads and (now() < run.active_at + POLL_INTERVAL_S or bool(run.scope.active_threads))


def _expire_steps(run: RunState, opened: Call) -> float:
    """Applies the time limits of the call's steps, and returns the seconds until the next one."""
    for step in opened.steps:
        if now() >= step.deadline:
            expire(run, step)
    return min((max(step.deadline - now(), 0) for step in opened.steps if not step.is_settled), default=POLL_INTERVAL_S)


def _consider_suspension(run: RunState, opened: Call) -> float:
    if is_in_event_loop():
        if opened.code_steps and opened not in run.held and (run.executing or not opened.is_in_backoff):
            return POLL_INTERVAL_S
        if run.can_proceed and not (run.is_over or run.is_busy or opened.is_ready) and run.outbox.fits_suspension:
            run.reject(opened.steps[0].name, BLOCKS_LOOP)
        return run.suspender.consider(can_wait=False)

    if any(scheduler.parked for scheduler in run.schedulers):
        run.suspender.keep_running()  # Only the loop's own thread can inspect the handler's coroutines.
        return POLL_INTERVAL_S
    return run.suspender.consider()

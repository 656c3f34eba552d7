"""Turns the end of a step's code into the step's outcome, or into the end of the attempt."""

from __future__ import annotations

import contextvars
import logging
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

from ..._transport.clock import now
from ..._wire.request import Fields, to_json
from ..error_text import format_traceback, printable, summary_of
from ..failures import TIMEOUT_REASON
from ..task import Fail, Interrupted, Snooze, _ms
from ..updates import excess_of
from .methods import Suspended
from .step import Step

if TYPE_CHECKING:
    from .state import RunState

log = logging.getLogger("raftq")

DATA_BYTES_MAX = 64 << 10


@contextmanager
def executing(run: RunState, step: Step) -> Iterator[list[Any]]:
    """Surrounds the code of a step, which appends its result to the list. Raises `Suspended` if the step ends the run."""
    results: list[Any] = []
    try:
        with run.inside(step):
            yield results
    except BaseException as error:  # noqa: BLE001  Each kind of exception has its own rule.
        step_error = run.as_step_error(error)
        _finish(run, step, lambda: _failure(run, step, step_error))
    else:
        _finish(run, step, lambda: _success(run, step, results[0]))


@contextmanager
def executing_detached(run: RunState, step: Step) -> Iterator[list[Any]]:
    """Like `executing`, for code that runs in the background, where no caller could catch an exception."""
    try:
        with executing(run, step) as results:
            yield results
    except BaseException as error:  # noqa: BLE001
        step_error = Fail(type(error).__name__, "the step's code was interrupted")
        with suppress(Suspended):
            _finish(run, step, lambda: _failure(run, step, step_error))


def expire(run: RunState, step: Step) -> None:
    """Fails a step whose own time limit has expired, unless its code has ended."""
    with suppress(Suspended):
        _finish(run, step, lambda: _time_failure(run, step))


def start_thread(run: RunState, step: Step, work: Callable[[], None]) -> None:
    """Runs the code of a step in a dedicated thread, which has the caller's context variables."""
    thread = threading.Thread(target=contextvars.copy_context().run, args=(work,), name="raftq step", daemon=True)
    with run.changed:
        run.threads = {other: its_step for other, its_step in run.threads.items() if other.is_alive()} | {thread: step}
        thread.start()


def _finish(run: RunState, step: Step, outcome: Callable[[], Fields]) -> None:
    if not run.settle(step):
        return
    has_outcome = False
    try:
        step.outcome = _time_failure(run, step) if now() >= step.deadline else outcome()
        run.encode(step, lambda: {**step.outcome, "wall_ms": _ms(now() - step.started_at)})
        has_outcome = True
    finally:
        run.leave(step, has_outcome=has_outcome)


def _success(run: RunState, step: Step, result: Any) -> Fields:
    try:
        return {"result": run.stored_result(step, result)}
    except Fail as error:
        return _recorded_error(run, step, error)


def _time_failure(run: RunState, step: Step) -> Fields:
    step.stop_cause = "timeout"
    step.interrupt()
    message = f"step {step.name!r} took longer than its timeout_s of {step.options.timeout_s:g} s"
    return {**_failure(run, step, Fail(TIMEOUT_REASON, message)), "error_type": "TimeoutError"}


def _failure(run: RunState, step: Step, error: Exception) -> Fields:
    """Returns the outcome to record for an error. Raises `Suspended` if the error ends the attempt instead."""
    task = run.task
    retries = task.retries if step.options.retries is None else step.options.retries
    if run.must_stop or step.has_nested_step:
        run.end(Interrupted())
    elif isinstance(error, (Snooze, Interrupted)):
        run.end(error)
    elif max(task.failures or 0, step.failures) < (retries or 0) and task.is_retryable(error):
        run.retry(step, error)
        if run.ending is error:
            task.retry_limit = retries
        else:
            task.reporting.step_errors[step.name] = error
    else:
        return _recorded_error(run, step, error)
    raise Suspended


def _recorded_error(run: RunState, step: Step, error: Exception) -> Fields:
    """The handler never sees the original exception, so it goes to the logs and the failure hooks."""
    run.task.reporting.step_errors[step.name] = error
    log.warning("step %r of job %s failed: %r", step.name, run.task.id, error, exc_info=error)
    outcome: Fields = {"error": summary_of(error), "error_type": printable(type(error).__name__)}
    if not isinstance(error, Fail):
        run.task.log_always(f"step {step.name!r} failed:\n{format_traceback(error)}")
        return {**outcome, "reason": printable(run.task.reporting.reason_for(error))}
    outcome["reason"] = printable(getattr(error, "reason", "")) or "failed"
    if error.data is None:
        return outcome

    # The step must get its outcome even without the data, or the handler could not react to the failure.
    try:
        problem = excess_of(error.data, len(to_json(error.data)), DATA_BYTES_MAX)
    except (TypeError, ValueError, OverflowError, RecursionError) as cause:
        problem = str(cause)
    if problem is not None:
        run.task.log_always(f"cannot store the error data of step {step.name!r}: {problem}")
        return outcome
    return {**outcome, "data": error.data}

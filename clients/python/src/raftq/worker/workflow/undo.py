"""Runs the undos that the replay of an undo run has supplied, newest first."""

from __future__ import annotations

import inspect
import json
import math
from collections.abc import Awaitable, Callable
from types import AsyncGeneratorType, GeneratorType
from typing import TYPE_CHECKING, Any

from ..._transport.clock import now
from ...errors import ApiError
from ..task import Fail, Interrupted, _ms
from .child_job import ChildJob
from .divergence import Diverged, list_steps
from .methods import Suspended, Undone
from .rejection import INVALID_STEP, outcome_of_rejection
from .step import Step, encode_call

if TYPE_CHECKING:
    from .state import RunState

Await = Callable[[Awaitable[Any]], Any]
#: Other iterators, such as a database cursor, can be the result of finished work.
LAZY_TYPES = (GeneratorType, AsyncGeneratorType, map, filter)


def find_missing(run: RunState, stop: BaseException | None) -> Diverged | None:
    """Names the steps whose undos the handler has not supplied. `stop` is what has ended its replay."""
    missing = _missing(run)
    if not missing:
        return None
    cause = f"the handler has supplied no undo for the steps {list_steps(missing)}"
    detail = f" (its replay ended with {stop!r:.300})" if isinstance(stop, Exception) else ""
    return Diverged(missing, cause + detail, "deploy code that calls them with `undo`, or use `raftq cancel --force`")


def _missing(run: RunState) -> list[str]:
    """Returns the newest step first."""
    known = {"pending": run.undos, "unknown": run.names}
    missing = [name for name, step in run.history.steps.items() if step.undo in known and name not in known[step.undo]]
    return sorted(missing, key=lambda name: -_position(run, name))


def _position(run: RunState, name: str) -> float:
    return run.history.steps[name].position if name in run.history.steps else math.inf


def run_all(run: RunState, stop: BaseException | None, wait: Await) -> BaseException:
    """Returns the outcome of the run. The outbox has stopped with the replay, so this function sends its own calls."""
    stored = run.history.steps
    due = [step for name, step in run.undos.items() if name not in stored or stored[name].undo != "done"]
    # The order matters, so a missing undo holds back those of all earlier steps.
    gap = max((_position(run, name) for name in _missing(run)), default=-math.inf)
    due = sorted((step for step in due if _position(run, step.name) > gap), key=lambda step: _position(run, step.name))
    # One undo can change what another has captured, which must not count as a change by the handler.
    functions = {step: step.undo() for step in due if step.undo}
    fields = {"since": run.history.version, "reached": len(stored), "receipt": run.receipt.fields()}

    def record(steps: list[Step], undos: list[str]) -> None:
        result = run.task.record(encode_call("record", steps, {**fields, "undos": undos}))
        if not result["ok"]:
            raise outcome_of_rejection(ApiError.of(result["error"]))
        fields["since"] = (result.get("steps") or {}).get("version") or fields["since"]
        run.task.claimed["job"]["failures"] = result.get("failures", run.task.failures)

    try:
        if run.outbox.late_undos:
            record([], run.outbox.late_undos)
        for count, step in enumerate(reversed(due), 1):
            if run.must_stop or run.task.link.is_stopping() or not run.slot.take(can_wait=False):
                run.resumes = True
                return Interrupted() if run.must_stop else Suspended()
            fields["reached"] = len(stored) + count
            record([_execute(run, step, functions[step], wait)], [])
    except Exception as error:  # noqa: BLE001  Any error fails the attempt.
        return Interrupted() if run.must_stop else error
    return find_missing(run, stop) or Undone()


def _result_of(run: RunState, step: Step) -> Any:
    """Returns `None` if neither the step nor any of its children has succeeded."""
    if step.status == "success":
        return run.value_of(step)

    # A step that was canceled has no record.
    stored = run.history.steps.get(step.name)
    children = [] if stored is None else step.child_results(json.loads(stored.encoded))
    if not any(child.status == "success" for child in children):
        return None
    results = [child.result if child.status == "success" else None for child in children]
    return results[0] if step.is_single else results


def _execute(run: RunState, step: Step, function: Callable[..., Any], wait: Await) -> Step:
    undo = Step(f"undo({step.name})", "run", None)
    started_at = now()
    arguments = {"result": _result_of(run, step)} if step.undo_takes_result else {}
    items: list[Any] = []
    try:
        with run.inside(undo):
            result = function(**arguments)
            if inspect.isawaitable(result):
                result = wait(result)
            # The undo of several children often returns a comprehension, whose coroutines nothing else would run.
            items = list(result) if isinstance(result, (list, tuple)) else [result]
            items = [wait(item) if inspect.isawaitable(item) else item for item in items]
    except Suspended:
        undo.has_nested_step = True
    except SystemExit as error:
        raise run.as_step_error(error) from error

    if undo.has_nested_step:
        raise Fail(INVALID_STEP, f"cannot undo step {step.name!r}: its undo calls a step; use plain code there", retryable=False)
    if cause := _describe_unrun_work(run, items):
        raise Fail(INVALID_STEP, f"cannot undo step {step.name!r}: {cause}", retryable=False)
    if run.may_have_stopped_partway:
        raise Interrupted
    undo.encode({"wall_ms": _ms(now() - started_at)})
    return undo


def _describe_unrun_work(run: RunState, items: list[Any]) -> str | None:
    for item in items:
        is_spec = isinstance(item, dict) and "args" in item and run.client.functions.find(str(item.get("kind")), item["args"])
        if is_spec or isinstance(item, ChildJob):
            return "its undo returns a call, which runs nothing; call the function, or submit it with `delay`"
        if isinstance(item, LAZY_TYPES):
            return "its undo returns a lazy iterator, which runs nothing; use a loop or a list"
    return None

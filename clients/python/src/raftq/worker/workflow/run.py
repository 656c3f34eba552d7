"""The state of one run of a workflow, which all threads and asyncio tasks of the handler share.

A step that ends the run stores the job's outcome in `ending` and raises `Suspended`. The task reports that outcome after the
handler has unwound, whatever the handler does in the meantime.
"""

from __future__ import annotations

import inspect
import logging
import sys
import threading
import time
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn

from ... import _endpoints as endpoints
from ... import _results
from ..._transport.clock import now
from ..._transport.request import Request
from ...errors import OUTAGE_ERRORS, ApiError, Error, ResultDiscarded
from ...functions import ChildCall
from ...functions.values import FunctionValues
from ...spec import serialize_spec
from ..error_text import format_traceback, summarize
from ..signals import Stopped
from ..task import Fail, Interrupted, Snooze, Task, _ms
from .methods import Suspended
from .rejection import INVALID_STEP, outcome_of_rejection
from .step import NEW_ORDER, Fields, Rebuild, Step, StepType, count_for_call, encode_call

if TYPE_CHECKING:
    from ...client import Client
    from .scheduler import StepScheduler

log = logging.getLogger("raftq")

NAME_BYTES_MAX = 200
# The delay before repeating a read during an outage.
PAUSE_S = 0.25

#: The step whose code is running. In test mode, that code can run other jobs, so the variable also identifies the run.
_current: ContextVar[tuple[WorkflowRun, Step] | None] = ContextVar("step", default=None)


class WorkflowRun:
    """Replays the stored steps of a task, and records its new steps."""

    def __init__(self, task: Task, client: Client) -> None:
        self.task = task
        self._client = client
        #: Why no further step runs.
        self.ending: BaseException | None = None
        #: Whether `ending` still has to replace the handler's outcome.
        self.decides_outcome = True
        #: The steps whose errors the handler has received since it last called a step.
        self.failed_steps: list[str] = []
        #: The number of `run` steps that have started and not committed.
        self.running = 0
        #: The finished `run` steps and the new waits that have not been sent.
        self.unsent_results: list[Step] = []
        self.unsent_waits: list[Step] = []
        self.scheduler: StepScheduler | None = None
        self._stored: dict[str, Fields] | None = None
        #: The orders of the stored outcomes that the handler has not received, with the earliest last.
        self._undelivered: list[float] = []
        self._names: set[str] = set()
        self._next_order = NEW_ORDER
        self._changed = threading.Condition()
        #: Allows one request at a time, so that the order of the commits is known.
        self._request_lock = threading.Lock()

    def run_step(self, name: str, function: Callable[..., Any], call: Callable[[], Any]) -> Any:
        """Runs or replays a `run` step in the calling thread."""
        step, values = self.enter_run_step(name, function)
        if step.record is None:
            with self.executing(step, values) as results:
                results.append(call())
            while step.record is None:
                self.commit(self.unsent_results, until=step)
                if step.record is None and self.is_over and step not in self.unsent_results:
                    raise Suspended
        return self.deliver(step)

    def wait(self, step: Step) -> Any:
        """Replays a wait, or suspends the job once the steps of other threads have committed."""
        if step.record is not None and step.record["status"] != "waiting":
            return self.deliver(step)
        if self.running and _is_in_event_loop():
            self.reject(step.name, "it would block the steps that are running; await the method of `task.aio` instead")
        while len(self.unsent_waits) > count_for_call(self.unsent_waits):
            self.commit(self.unsent_waits)
        with self._changed:
            self._changed.wait_for(lambda: not self.running or self.is_over)
            self.end(Suspended())
        raise Suspended

    def enter_run_step(self, name: str, function: Callable[..., Any]) -> tuple[Step, FunctionValues]:
        step, values = self._enter(name, "run"), FunctionValues(function, self._client.functions.plain)
        step.rebuild = [lambda data, is_typed: values.decode_result(data) if is_typed else data]
        return step, values

    def children(self, name: str, jobs: Iterable[ChildCall[Any] | Mapping[str, Any]]) -> Step:
        children = list(jobs)
        step = self._enter(name, "children", len(children))
        if not all(isinstance(child, (ChildCall, Mapping)) for child in children):
            self.reject(name, "expected calls such as `resize.with_args(path)`, or job specs")
        step.children, step.rebuild = len(children), [self._rebuild_for(child) for child in children]
        if not children:
            step.record = {"status": "success", "order": -1}
        specs = self._client._hooks.apply_all(child.spec if isinstance(child, ChildCall) else child for child in children)  # noqa: SLF001
        return self._open(step, lambda: {"jobs": [serialize_spec(spec) for spec in specs]})

    def sleep(self, name: str, duration: Any) -> Step:
        return self._open(self._enter(name, "sleep"), lambda: {"ms": _ms(duration)})

    def signal(self, name: str, signal: str | None, timeout: Any) -> Step:
        named = {} if signal is None else {"signal": signal}
        return self._open(
            self._enter(name, "signal"), lambda: named if timeout is None else {**named, "timeout_ms": _ms(timeout)}
        )

    @contextmanager
    def executing(self, step: Step, values: FunctionValues) -> Iterator[list[Any]]:
        """Surrounds the code of a step, which appends its result to the list. Queues the outcome, or raises."""
        results: list[Any] = []
        started, is_queued = now(), False
        with self._changed:
            if self.is_over:
                raise Suspended
            self.running += 1
        try:
            step.is_running, before = True, _current.set((self, step))
            try:
                yield results
            except BaseException as error:  # noqa: BLE001  Each kind of exception has its own rule.
                step.outcome, step.cause = {"error": self._final_error(step, error)}, error
            else:
                step.outcome = {"result": self._stored_result(step, values, results[0])}
            finally:
                step.is_running = False
                _current.reset(before)
            self._encode(step, lambda: {**step.outcome, "wall_ms": _ms(now() - started)})
            with self._changed:
                self.unsent_results.append(step)
                is_queued = True
        finally:
            if not is_queued:
                self._leave(1)

    def commit(self, unsent: list[Step], until: Step | None = None) -> None:
        """Records the first steps of `unsent`, unless another thread has recorded `until` in the meantime."""
        with self._request_lock:
            with self._changed:
                steps = unsent[: count_for_call(unsent)] if until is None or until.record is None else []
                del unsent[: len(steps)]
            try:
                if steps and not self.task.ended:
                    self._record(steps)
            except BaseException:
                self.end(Interrupted())  # The outcome of the call is unknown, so no later step may run.
                raise
            finally:
                self._leave(sum(step.type == "run" for step in steps))

    def withdraw(self, step: Step) -> None:
        """Forgets a new wait that the handler no longer awaits."""
        with self._changed:
            if step in self.unsent_waits:
                self.unsent_waits.remove(step)

    def is_next(self, step: Step) -> bool:
        """Returns whether the handler has received all stored outcomes that precede the outcome of `step`."""
        return self._undelivered[-1:] == [step.order]

    def deliver(self, step: Step) -> Any:
        """Returns the result of a step that has an outcome, or raises its error."""
        if self.is_over:
            raise Suspended
        if self.is_next(step):
            self._undelivered.pop()
        record = step.record or {}
        if record["status"] != "success":
            self.failed_steps.append(step.name)
            raise step.failure() from step.cause
        try:
            if step.type == "children":
                return [child.result for child in step.child_results()]
            return step.rebuild[0](*_results.unwrap(self.task.id, record.get("result"))) if step.rebuild else record.get("result")
        except (TypeError, ResultDiscarded) as error:
            self.reject(step.name, str(error))

    @property
    def is_over(self) -> bool:
        return self.ending is not None or self.task.ended

    @property
    def is_inside_step(self) -> bool:
        return self._enclosing_step() is not None

    @property
    def needs_pages(self) -> bool:
        """Whether `load` would send requests."""
        return self._stored is None and (self.task.job.get("steps") or {}).get("next") is not None

    def end(self, ending: BaseException) -> None:
        """Ends the run, unless it has already ended."""
        with self._changed:
            if self.ending is None:
                self.ending = ending
        self.notify()

    def close(self) -> None:
        """Keeps the steps that a finished handler has left behind from changing its outcome."""
        with self._changed:
            if self.ending is None:
                self.ending, self.decides_outcome = Interrupted(), False
        self.notify()

    def reject(self, name: object, cause: str) -> NoReturn:
        """Fails the job permanently, because another attempt would break the same rule."""
        self.end(Fail(INVALID_STEP, f"cannot run step {name!r}: {cause}", retryable=False))
        raise Suspended

    def suspension(self) -> str:
        """Returns the members of the `suspend` call."""
        return encode_call("suspend", self.unsent_waits)

    def notify(self) -> None:
        """Wakes the steps that wait for a change of this run."""
        with self._changed:
            self._changed.notify_all()
        if self.scheduler is not None:
            self.scheduler.notify()

    def load(self) -> dict[str, Fields]:
        """Returns the stored steps by name."""
        if self._stored is None:
            with self._request_lock:
                if self._stored is None:
                    self._stored = self._read_steps()
        return self._stored

    def read_pages(self, request: Callable[[str | None], Request[Fields]], after: str | None = None) -> list[Fields]:
        """Reads a list that the lease authorizes, and keeps trying through an outage until the task must stop."""
        pages: list[Fields] = []
        while not pages or after is not None:
            try:
                pages.append(self._client.call(request(after)))
                after = pages[-1]["next"]
            except OUTAGE_ERRORS:
                if self._must_stop:
                    raise
                time.sleep(PAUSE_S)
        return pages

    def _read_steps(self) -> dict[str, Fields]:
        first = self.task.job.get("steps")
        pages = [] if first is None else [first]
        try:
            if self.needs_pages:
                pages += self.read_pages(partial(endpoints.replay, self.task.id, self.task.lease), pages[0]["next"])
        except Error as error:
            self.end(Interrupted() if self._must_stop else Fail("replay", f"cannot read the job's steps: {error}"))
            raise Suspended from None
        stored = {record["name"]: {**record, "jobs": []} for page in pages for record in page["steps"]}
        for child in (child for page in pages for child in page["children"]):
            stored[child["step"]]["jobs"].append(child)
        self._undelivered = sorted((record["order"] for record in stored.values() if "order" in record), reverse=True)
        return stored

    def _enter(self, name: str, step_type: StepType, children: int | None = None) -> Step:
        """Checks a call against the rules, and looks up its record."""
        if (outer := self._enclosing_step()) is not None:
            outer.has_nested_step = True
            self.reject(name, f"it is inside step {outer.name!r}; call steps only from the handler")
        if self.is_over:
            raise Suspended
        if "steps" not in self.task.claimed.get("capabilities", ()):
            self.reject(name, "workflows require feature level 12; upgrade all nodes of the cluster, and restart this worker")
        if not _is_valid_name(name):
            self.reject(name, f"expected a name of 1 to {NAME_BYTES_MAX} bytes without control characters")
        record = self.load().get(name)
        with self._changed:
            if name in self._names:
                self.reject(name, "its name was already used in this run; in a loop, put the index in the name")
            self._names.add(name)
        if record is not None and record["type"] != step_type:
            self.reject(name, f"it was stored as a {record['type']} step, and is now a {step_type} step; give it a new name")
        if record is not None and record.get("children") != children:
            self.reject(name, f"it was stored with {record['children']} children, and now has {children}; give it a new name")
        if record is None and self._must_stop:
            self.end(Interrupted())
            raise Suspended
        if children != 0:
            self.failed_steps = []
        return Step(name, step_type, record)

    def _enclosing_step(self) -> Step | None:
        run, step = _current.get() or (None, None)
        # An asyncio task that a step has created can outlive the step.
        return step if run is self and step is not None and step.is_running else None

    def _open(self, step: Step, fields: Callable[[], Mapping[str, Any]]) -> Step:
        """Queues a wait, unless the cluster already has it."""
        if step.record is None:
            self._encode(step, fields)
            with self._changed:
                if not self.is_over:
                    self.unsent_waits.append(step)
        return step

    def _encode(self, step: Step, fields: Callable[[], Mapping[str, Any]]) -> None:
        try:
            step.encode(fields())
        except (TypeError, ValueError, OverflowError) as error:
            self.reject(step.name, str(error))

    def _rebuild_for(self, child: ChildCall[Any] | Mapping[str, Any]) -> Rebuild:
        if isinstance(child, ChildCall):
            return child.rebuild
        op = (child.get("ops") or [child])[-1]
        return lambda data, is_typed: self._client.functions.rebuild_result(op, data, is_typed=is_typed)

    @property
    def _must_stop(self) -> bool:
        return self.task.stop.cause is not None or self.task.is_lost

    def _stored_result(self, step: Step, values: FunctionValues, result: Any) -> Any:
        stop = self.task.stop
        # Code that has seen a reason to stop may have returned partway.
        if step.has_nested_step or stop.noticed is not None or stop.cause in stop.watched & {"canceled"}:
            self.end(Interrupted())
            raise Suspended
        if inspect.iscoroutine(result):
            result.close()
            self.reject(step.name, "its function is asynchronous; use `await task.aio.step(...)`")
        try:
            return None if result is None else values.encode_result(result)
        except Exception as error:  # noqa: BLE001  Encoding a user's object can raise anything.
            self.reject(step.name, f"its result is not valid JSON: {error}")

    def _final_error(self, step: Step, error: BaseException) -> str:
        """Returns the text to record for an exception. Raises if the exception is not the step's outcome."""
        if isinstance(error, (Stopped, KeyboardInterrupt)):
            self.end(Interrupted())
            raise error
        if not isinstance(error, (Exception, SystemExit)):
            raise error  # The handler or the worker has canceled the step.
        if isinstance(error, SystemExit):
            is_retryable = isinstance(error, self.task.retry_on)
            error = Fail("SystemExit", f"the step called sys.exit({error.code!r})", retryable=is_retryable)
        has_retries = (self.task.failures or 0) < (self.task.retries or 0)
        if self._must_stop or step.has_nested_step:
            self.end(Interrupted())
        elif isinstance(error, (Snooze, Interrupted)) or (has_retries and self.task.is_retryable(error)):
            self.end(error)
        else:
            log.warning("step %r of job %s failed: %r", step.name, self.task.id, error, exc_info=error)
            if isinstance(error, Fail):
                return summarize(error, [getattr(error, "reason", ""), getattr(error, "error", "")])
            self.task.log(f"step {step.name!r} failed:\n{format_traceback(error)}")
            return summarize(error)
        raise Suspended

    def _record(self, steps: list[Step]) -> None:
        result = self.task.record(encode_call("record", steps))
        if not result["ok"]:
            self.end(outcome_of_rejection(ApiError.of(result["error"])))
            return
        self.task.claimed["job"]["failures"] = 0
        for step in steps:
            if step.type == "run":
                self._next_order += 1
                status = "error" if "error" in step.outcome else "success"
                step.record = {**step.outcome, "status": status, "order": self._next_order}
                if self.scheduler is not None:
                    self.scheduler.committed.append(step)

    def _leave(self, count: int) -> None:
        with self._changed:
            self.running -= count
        self.notify()


def _is_valid_name(name: object) -> bool:
    if not isinstance(name, str) or not 0 < len(name.encode(errors="replace")) <= NAME_BYTES_MAX:
        return False
    return name.isprintable() or all(unicodedata.category(character) not in ("Cc", "Cs") for character in name)


def _is_in_event_loop() -> bool:
    asyncio = sys.modules.get("asyncio")
    return asyncio is not None and asyncio._get_running_loop() is not None  # noqa: SLF001  The public function raises.

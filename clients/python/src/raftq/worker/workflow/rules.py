"""The rules for one run of a workflow.

A step that ends the run stores the job's outcome in `ending` and raises `Suspended`. The task reports that outcome after the
handler has unwound, whatever the handler does in the meantime.
"""

from __future__ import annotations

import inspect
import json
import threading
import time
import unicodedata
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn

from ... import _endpoints as endpoints
from ... import _results
from ..._transport.clock import now
from ..._wire.request import Fields, Request, to_json
from ...errors import OUTAGE_ERRORS, Error, ResultDiscarded
from ...spec import serialize_spec
from ..signals import Stopped
from ..task import Fail, Interrupted, Task, _ms
from ..updates import excess_of
from .child_job import ChildJob
from .history import ReplayPosition
from .methods import Continued, Suspended
from .pending_work import HandlerScope, current_step
from .rejection import INVALID_STEP
from .step import Rebuild, Step, StepOptions, StepType

if TYPE_CHECKING:
    from .._client import WorkerClient

NAME_BYTES_MAX = 200
RESULT_BYTES_MAX = 2 << 20
#: The reason of a step whose result cannot be stored.
INVALID_RESULT = "invalid_result"
# How long before the job's time limit a run stops waiting for pending work.
LIMIT_MARGIN_S = 1.0
# The delay before repeating a read during an outage.
PAUSE_S = 0.25
PENDING_WORK_HINT = "move that work into a step, or finish it before the wait"

#: Checks the steps of one call against the rules, and returns them. A race has several steps.
Enter = Callable[[], list[Step]]


class RunRules(ABC):
    """The state that all threads and asyncio tasks of a handler share."""

    def __init__(self, task: Task, client: WorkerClient) -> None:
        self.task = task
        self.client = client
        #: Why no further step runs.

        self.ending: BaseException | None = None
        #: Whether `ending` still has to replace the handler's outcome.
        self.decides_outcome = True
        #: Whether the handler has ended before any step ended the run.
        self.is_closed = False
        #: Whether the job ends with this run.
        self.is_last = False
        #: The steps whose errors the handler has received since it last called a step.

        self.failed_steps: list[str] = []
        self.position = ReplayPosition()
        #: The time of the latest call or outcome of a step.
        self.active_at = now()
        #: The threads that have run the code of steps.
        self.threads: list[threading.Thread] = []
        #: Guards all state of the run.

        self.changed = threading.Condition()
        #: Whether the run was suspended although its handler may have had other work pending.
        self.has_dropped_work = False
        #: The updates since the replay last passed a stored step. They are new if no stored step follows, as after a deploy.

        self._held_updates: list[tuple[str, str]] = []
        self._names: set[str] = set()
        self._default_scope = HandlerScope(task.title)

    def call(self, enter: Enter) -> tuple[Step, Any]:
        """Blocks until one of the steps has an outcome. Returns that step and its result, or raises its error."""
        with self.scope.calling():
            return self._call_blocking(enter)

    @abstractmethod
    def _call_blocking(self, enter: Enter) -> tuple[Step, Any]: ...

    @abstractmethod
    async def call_async(self, enter: Enter) -> tuple[Step, Any]:
        """Like `call`, for a coroutine."""

    @abstractmethod
    def load(self) -> object:
        """Reads the stored steps, unless that has already happened."""

    @property
    @abstractmethod
    def needs_pages(self) -> bool:
        """Whether `load` would send requests."""

    @abstractmethod
    def suspension(self) -> str:
        """Returns the members of the `suspend` call."""

    @abstractmethod
    def conclude(self, item: bytes) -> None:
        """Prepares for the lease call that ends the run."""

    @abstractmethod
    def notify(self) -> None:
        """Wakes the steps that wait for a change of this run."""

    @abstractmethod
    def _stored_record(self, name: str) -> Fields | None: ...

    def enter_run_step(self, name: str, function: Callable[..., Any], code: Callable[[], Any], options: StepOptions) -> Step:
        step = self._enter(name, "run")
        values = self.client.functions.result_codec(function)
        step.rebuild = [lambda data, is_typed: values.decode_result(data) if is_typed else data]
        step.encode_result = values.encode_result
        step.code = code
        step.is_async = inspect.iscoroutinefunction(function)
        step.options = options
        return step

    def children(self, name: str, jobs: Iterable[ChildJob[Any] | Mapping[str, Any]]) -> Step:
        children = list(jobs)
        step = self._enter(name, "children", len(children))
        if not all(isinstance(child, (ChildJob, Mapping)) for child in children):
            self.reject(name, "expected calls such as `resize.with_args(path)`, or job specs")

        step.children = len(children)
        step.rebuild = [self._rebuild_for(child) for child in children]
        if not children:
            step.record = {"status": "success", "order": -1}

        child_specs = (child.spec if isinstance(child, ChildJob) else child for child in children)
        specs = self.client._hooks.apply_all(child_specs)  # noqa: SLF001
        return self._prepare_wait(step, lambda: {"jobs": [serialize_spec(spec) for spec in specs]})

    def sleep(self, name: str, duration: Any) -> Step:
        step = self._prepare_wait(self._enter(name, "sleep"), lambda: {"ms": _ms(duration)})
        if step.record is None:
            step.sleep_s = _ms(duration) / 1000
        return step

    def signal(self, name: str, signal: str | None, timeout: Any) -> Step:
        named = {} if signal is None else {"signal": signal}
        step = self._enter(name, "signal")
        step.signal = name if signal is None else signal
        return self._prepare_wait(step, lambda: named if timeout is None else {**named, "timeout_ms": _ms(timeout)})

    def with_options(self, wait: Step, options: StepOptions) -> Step:
        if options.compensation:
            wait.options = StepOptions(compensation=True)
        return wait

    def continue_as(self, job: ChildJob[Any] | Mapping[str, Any]) -> NoReturn:
        try:
            self.end(Interrupted() if self.task.stop.voids_return else Continued(self._continuation_spec(job)))
        except (TypeError, ValueError, OverflowError) as error:
            self.end(Fail(INVALID_STEP, f"cannot continue as a new job: {error}", retryable=False))
        raise Suspended

    def hold_update(self, name: str, text: str) -> None:
        """Keeps an update that an earlier run has probably sent."""
        with self.changed:
            self._held_updates.append((name, text))
            if self.position.is_ahead:  # Another thread has just ended the replay.
                self.end_replay()

    def end_replay(self) -> None:
        """Sends the held updates, because the handler has left the path of its history. The caller holds the run's lock."""
        self.position.is_ahead = True
        for name, text in self._held_updates:
            self.task.tell(name, text)
        self._held_updates.clear()

    @abstractmethod
    def review_outcome(self, *, is_success: bool) -> None:
        """Replaces the handler's outcome if the handler has had no chance to compensate."""

    @abstractmethod
    def receipt_for(self, outcome: str) -> Fields:
        """Returns the receipt for a `finish` call."""

    def result_of(self, step: Step) -> Any:
        """Returns the result of a step that has an outcome, or raises its error."""
        record = step.record or {}
        self.active_at = now()
        with self.changed:
            self.position.receive(step.order)
            if step.order >= 0:
                self._held_updates.clear()

        if record["status"] != "success":
            self.failed_steps.append(step.name)
            raise step.failure() from None

        try:
            if step.type == "children":
                return [child.result for child in step.child_results()]
            if step.rebuild:
                return step.rebuild[0](*_results.unwrap(self.task.id, record.get("result")))
            return record.get("result")
        except (TypeError, ResultDiscarded) as error:
            self.reject(step.name, str(error))

    @property
    def scope(self) -> HandlerScope:
        """The handler's scope, which a custom worker without a `with task` block never opens."""
        return self.task.scope or self._default_scope

    @property
    def is_over(self) -> bool:
        return self.ending is not None or self.task.ended

    @property
    def is_cut_short(self) -> bool:
        """Whether a step has ended the run before the handler has returned or continued as a new job."""
        return self.ending is not None and not self.is_closed and not isinstance(self.ending, Continued)

    @property
    def must_stop(self) -> bool:
        return self.task.stop.cause is not None or self.task.is_lost

    @property
    def is_inside_step(self) -> bool:
        return self._enclosing_step() is not None

    @property
    def origin_step(self) -> Step | None:
        """The step whose code is the caller, or has started the caller."""
        run, step = current_step.get() or (None, None)
        return step if run is self else None

    @contextmanager
    def inside(self, step: Step) -> Iterator[None]:
        """Surrounds the code of a step."""
        step.is_running = True
        before = current_step.set((self, step))
        try:
            yield
        finally:
            step.is_running = False
            current_step.reset(before)

    def end(self, ending: BaseException) -> None:
        """Ends the run, unless it has already ended."""
        with self.changed:
            if self.ending is None:
                self.ending = ending
        self.notify()

    def close(self) -> None:
        """Keeps the steps that a finished handler has left behind from changing its outcome."""
        with self.changed:
            if self.ending is None:
                self.decides_outcome = False
                self.is_closed = True
                self.ending = Interrupted()
        self.notify()

    def reject(self, name: object, cause: str) -> NoReturn:
        """Fails the job permanently, because another attempt would break the same rule."""
        self.end(Fail(INVALID_STEP, f"cannot run step {name!r}: {cause}", retryable=False))
        raise Suspended

    @property
    def pending_work_deadline(self) -> float:
        """Until when pending work postpones a suspension, which must come before the time limit would fail the job."""
        stop = self.task.stop
        latest = stop.limit_at - min(LIMIT_MARGIN_S, stop.limit_s / 2)
        return min(self.active_at + self.task.link.pending_work_s, latest)

    def suspend_unless(self, *, has_pending_work: bool) -> None:
        """Suspends a run that needs a wait, unless pending work postpones that."""
        if has_pending_work:
            if now() < self.pending_work_deadline:
                return
            self.warn_of_dropped_work()
        self.end(Suspended())

    def warn_of_dropped_work(self) -> None:
        self.has_dropped_work = True
        self.task.log_always(f"the job was suspended, but its handler may have had other work pending; {PENDING_WORK_HINT}")

    def read_pages(self, request: Callable[[str | None], Request[Fields]], after: str | None = None) -> list[Fields]:
        """Reads a list that the lease authorizes, and keeps trying through an outage until the task must stop."""
        pages: list[Fields] = []
        while not pages or after is not None:
            try:
                pages.append(self.client.call(request(after)))
                after = pages[-1]["next"]
            except OUTAGE_ERRORS:
                if self.must_stop or self.task.ended:
                    raise
                time.sleep(PAUSE_S)
        return pages

    def read_steps(self, since: str | None, first: Fields | None = None) -> list[Fields]:
        """Reads the pages of the changes after `since`, of which `first` has already arrived. A failure ends the run."""
        if first is not None and first["next"] is None:
            return [first]
        request = partial(endpoints.replay, self.task.id, self.task.lease, since=since)
        try:
            if first is None:
                return self.read_pages(request)
            return [first, *self.read_pages(request, first["next"])]
        except Error as error:
            self.end(Interrupted() if self.must_stop else Fail("replay", f"cannot read the job's steps: {error}"))
            raise Suspended from None

    def encode(self, step: Step, fields: Callable[[], Mapping[str, Any]]) -> None:
        try:
            step.encode(fields())
        except (TypeError, ValueError, OverflowError) as error:
            self.reject(step.name, str(error))

    def stored_result(self, step: Step, result: Any) -> Any:
        """Returns the JSON form of a step's result. Raises `Suspended` if the result must not be recorded.

        Raises a permanent `Fail` for a result that cannot be stored, because a retry would repeat the step's side effect.
        """
        stop = self.task.stop
        # Code that was told to stop may have returned partway.
        if step.has_nested_step or stop.voids_return or stop.noticed is not None or stop.cause in stop.watched & {"canceled"}:
            self.end(Interrupted())
            raise Suspended
        if inspect.iscoroutine(result):
            result.close()
            self.reject(step.name, "its function is asynchronous; use `await task.aio.step(...)`")

        try:
            stored = None if result is None else step.encode_result(result)
            excess = excess_of(stored, len(to_json(stored)), RESULT_BYTES_MAX)
        except Exception as error:  # Encoding a user's object can raise anything.
            raise Fail(INVALID_RESULT, f"cannot store the result: it is not valid JSON: {error}", retryable=False) from error
        if excess is not None:
            raise Fail(INVALID_RESULT, f"cannot store the result: {excess}", retryable=False)
        return stored

    def as_step_error(self, error: BaseException) -> Exception:
        """Returns the error of a step whose code has raised `error`. Raises `error` again if it is meant for the handler."""
        if isinstance(error, (Stopped, KeyboardInterrupt)):
            self.end(Interrupted())
            raise error
        if isinstance(error, SystemExit):
            is_retryable = isinstance(error, self.task.retry_on)
            return Fail("SystemExit", f"the step called sys.exit({error.code!r})", retryable=is_retryable)
        if not isinstance(error, Exception):
            raise error  # The handler or the worker has canceled the step.
        return error

    def _enter(self, name: str, step_type: StepType, children: int | None = None) -> Step:
        """Checks a call against the rules, and looks up its record."""
        if (outer := self._enclosing_step()) is not None:
            outer.has_nested_step = True
            self.reject(name, f"it is inside step {outer.name!r}; call steps only from the handler")
        if self.is_over:
            raise Suspended

        if not _is_valid_name(name):
            self.reject(name, f"expected a name of 1 to {NAME_BYTES_MAX} bytes without control characters")

        record = self._stored_record(name)
        self._reach(name, record)
        if record is not None:
            self._check_unchanged(record, step_type, children)
        if record is None and self.must_stop:
            self.end(Interrupted())
            raise Suspended

        if children != 0:
            self.failed_steps = []
        self.active_at = now()
        return Step(name, step_type, record)

    def _reach(self, name: str, record: Fields | None) -> None:
        with self.changed:
            if name in self._names:
                self.reject(name, "its name was already used in this run; in a loop, put the index in the name")
            self._names.add(name)

            was_waiting = self.position.reach(name)
            if record is not None or was_waiting:
                self._held_updates.clear()

    def _continuation_spec(self, job: ChildJob[Any] | Mapping[str, Any]) -> Fields:
        if (outer := self._enclosing_step()) is not None:
            outer.has_nested_step = True
            raise ValueError(f"the call is inside step {outer.name!r}; continue only from the handler")
        if not isinstance(job, (ChildJob, Mapping)):
            raise TypeError("expected a call such as `count.with_args(total)`, or a job spec")

        spec = job._continuation_spec(self.task) if isinstance(job, ChildJob) else job  # noqa: SLF001
        # What a hook adds to the metadata would otherwise replace the submitter's.
        if spec.get("meta") is None and self.task.job.get("meta"):
            spec = {**spec, "meta": self.task.job["meta"]}

        # The copy keeps the handler's cleanup code from changing the arguments.
        fields = dict(json.loads(to_json(serialize_spec(self.client._hooks.apply(spec)))))  # noqa: SLF001
        self._prepare_continuation()
        return fields

    @abstractmethod
    def _prepare_continuation(self) -> None:
        """Warns of the work that a continuation stops. Raises `ValueError` if it would lose a signal."""

    def _check_unchanged(self, record: Fields, step_type: StepType, children: int | None) -> None:
        name = record["name"]
        if record["type"] != step_type:
            self.reject(name, f"it was stored as a {record['type']} step, and is now a {step_type} step; give it a new name")
        if record.get("children") != children:
            self.reject(name, f"it was stored with {record['children']} children, and now has {children}; give it a new name")

    def _enclosing_step(self) -> Step | None:
        step = self.origin_step
        # An asyncio task that a step has created can outlive the step.
        return step if step is not None and step.is_running else None

    def _prepare_wait(self, step: Step, fields: Callable[[], Mapping[str, Any]]) -> Step:
        if step.record is None:
            self.encode(step, fields)
        return step

    def _rebuild_for(self, child: ChildJob[Any] | Mapping[str, Any]) -> Rebuild:
        if isinstance(child, ChildJob):
            return child.rebuild
        op = (child.get("ops") or [child])[-1]
        return lambda data, is_typed: self.client.functions.rebuild_result(op, data, is_typed=is_typed)


def _is_valid_name(name: object) -> bool:
    if not isinstance(name, str) or not 0 < len(name.encode(errors="replace")) <= NAME_BYTES_MAX:
        return False
    return name.isprintable() or all(unicodedata.category(character) not in ("Cc", "Cs") for character in name)

"""The rules for one run of a workflow.

A step that ends the run stores the job's outcome in `ending` and raises `Suspended`. The task reports that outcome after the
handler has unwound, whatever the handler does in the meantime.
"""

from __future__ import annotations

import hashlib
import inspect
import json
import re
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn

from ... import _endpoints as endpoints
from ... import _results
from ..._introspection import signature
from ..._transport.clock import now
from ..._wire.request import Fields, Request, to_json
from ...errors import OUTAGE_ERRORS, Error, ResultDiscarded
from ...spec import serialize_spec
from ..signals import Stopped
from ..task import Fail, Interrupted, Task, _ms
from ..updates import excess_of
from .captures import USE_RESULT, Captures
from .child_job import ChildJob
from .divergence import Diverged, difference
from .history import History, ReplayPosition, is_undo
from .methods import Continued, Suspended
from .pending_work import HandlerScope, current_continuation, current_step
from .rejection import INVALID_STEP
from .step import Rebuild, Step, StepOptions, StepType

if TYPE_CHECKING:
    from .._client import WorkerClient

NAME_BYTES_MAX = 200
#: This leaves room for `undo(...)` and `changed(...)`.
INNER_NAME_BYTES_MAX = 190
CONTROL_CHARACTER = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]")
RESULT_BYTES_MAX = 2 << 20
#: The reason of a step whose result cannot be stored.
INVALID_RESULT = "invalid_result"
# How long before the job's time limit a run stops waiting for pending work.
LIMIT_MARGIN_S = 1.0
# The delay before repeating a read during an outage.
PAUSE_S = 0.25

#: Checks the steps of one call against the rules, and returns them. A race has several steps.
Enter = Callable[[], list[Step]]


class RunRules(ABC):
    """The state that all threads and asyncio tasks of a handler share."""

    def __init__(self, task: Task, client: WorkerClient) -> None:
        self.task = task
        self.client = client
        #: Why no further step runs.

        self.ending: BaseException | None = None
        #: A continuation that becomes the ending once the other branches have received their `run` steps.
        self.continuation: BaseException | None = None
        #: Whether `ending` still has to replace the handler's outcome.
        self.decides_outcome = True
        #: Whether the handler has ended before any step ended the run.
        self.is_closed = False
        #: Whether the job ends with this run.
        self.is_last = False
        #: The steps whose errors the handler has received since it last called a step.

        self.failed_steps: list[str] = []

        self.replay: Fields = task.claimed.get("replay") or {}
        #: Whether the handler only supplies its undos, so that no step starts.
        self.is_undoing = bool(self.replay.get("undoing"))
        self.history = History()
        self.position = ReplayPosition(self.history, {})
        #: The answers of `changed`.
        self.changes: dict[str, bool] = {}
        #: The time of the latest call or outcome of a step.
        self.active_at = now()
        #: The threads that have run the code of steps.
        self.threads: dict[threading.Thread, Step] = {}
        #: The steps with an undo that this run has started.
        self.undoable: list[Step] = []

        #: Guards all state of the run.
        self.changed = threading.Condition()
        #: Whether the run was suspended although its handler may have had other work pending.
        self.has_dropped_work = False
        #: The updates since the replay last passed a stored step. They are new if no stored step follows, as after a deploy.

        self._held_updates: list[tuple[str, str]] = []
        #: The steps that the handler has called.
        self.names: set[str] = set()
        self._default_scope = HandlerScope(task.title)
        self._captures = Captures(task)

    @abstractmethod
    def notify(self) -> None:
        """Wakes the steps that wait for a change of this run."""

    def run_step(self, name: str, function: Callable[..., Any], args: Any, kwargs: Fields, options: StepOptions) -> Step:
        step = self._enter(name, "run")
        if "undo" in kwargs:
            kwargs = dict(kwargs)
            with suppress(ValueError):  # Some C functions have no signature.
                if "undo" in signature(function).parameters:
                    self.reject(name, "its function has a parameter `undo`, which the step would take as its own; rename it")
            self._add_undo(step, kwargs.pop("undo"), args, kwargs)

        values = self.client.functions.result_codec(function)
        step.rebuild = [values.decode_step_result]
        step.encode_result = values.encode_step_result
        step.code = partial(function, *args, **kwargs)
        step.is_async = inspect.iscoroutinefunction(function)
        step.options = options
        return step

    def children(self, name: str, children: list[ChildJob[Any] | Mapping[str, Any]], undo: Any, *, is_single: bool) -> Step:
        if not all(isinstance(child, (ChildJob, Mapping)) for child in children):
            self.reject(name, "expected calls such as `resize.with_args(path)`, or job specs")
        child_specs = [child.spec if isinstance(child, ChildJob) else child for child in children]
        try:
            digest = self._digest_for(name, children, child_specs)
        except (TypeError, ValueError, OverflowError) as error:
            self.reject(name, str(error))

        step = self._enter(name, "children", children=len(children), digest=digest)
        step.children = len(children)
        step.is_single = is_single
        step.rebuild = [self._rebuild_for(child) for child in children]
        if children:
            self._add_undo(step, undo, (), {})
        else:
            step.record = {"status": "success", "order": -1}

        specs = self.client._hooks.apply_all(child_specs)  # noqa: SLF001
        return self._prepare_wait(step, lambda: {"jobs": [serialize_spec(spec) for spec in specs], "digest": digest})

    def sleep(self, name: str, duration: Any) -> Step:
        step = self._prepare_wait(self._enter(name, "sleep"), lambda: {"ms": _ms(duration)})
        if step.record is None:
            step.sleep_s = _ms(duration) / 1000
        return step

    def signal(self, name: str, signal: str | None, timeout: Any) -> Step:
        named = {"signal": name if signal is None else signal}
        step = self._enter(name, "signal", **named)
        step.signal = named["signal"]
        return self._prepare_wait(step, lambda: named if timeout is None else {**named, "timeout_ms": _ms(timeout)})

    def hold_update(self, name: str, text: str) -> None:
        """Keeps an update that an earlier run has probably sent."""
        with self.changed:
            self._held_updates += [] if self.is_undoing else [(name, text)]
            if self.position.is_ahead:  # Another thread has just ended the replay.
                self.end_replay()

    def end_replay(self) -> None:
        """Sends the held updates, because the handler has left the path of its history. The caller holds the run's lock."""
        self.position.is_ahead = True
        for name, text in self._held_updates:
            self.task.tell(name, text)
        self._held_updates.clear()

    def result_of(self, step: Step) -> Any:
        """Returns the result of a step that has an outcome, or raises its error."""
        record = step.record or {}
        self.active_at = now()
        with self.changed:
            self.position.receive(step.order)
            if step.order >= 0:
                self._held_updates.clear()

        if record["status"] == "abandoned":
            cause = f"an earlier run gave up on the step {step.name!r}, but this run still awaits it"
            self.end(Diverged([step.name], cause, "roll the code back, or use `raftq retry --from STEP`"))
            raise Suspended
        if record["status"] != "success":
            self.failed_steps.append(step.name)
            raise step.failure() from None

        try:
            return self.value_of(step)
        except (TypeError, ResultDiscarded) as error:
            self.reject(step.name, str(error))

    def value_of(self, step: Step) -> Any:
        """Converts the result of a step that has succeeded."""
        if step.type == "children":
            results = [child.result for child in step.child_results()]
            return results[0] if step.is_single else results
        stored = (step.record or {}).get("result")
        return step.rebuild[0](*_results.unwrap(self.task.id, stored)) if step.rebuild else stored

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
    def may_have_stopped_partway(self) -> bool:
        """Whether code that returns now was told to stop."""
        stop = self.task.stop
        return stop.voids_return or stop.noticed is not None or stop.cause in stop.watched & {"canceled"}

    @property
    def has_undoable_code(self) -> bool:
        """Whether the code of a step with an undo is running, even if the step has been told to stop."""
        threads = (thread for thread, step in self.threads.items() if step.undo)
        return any(step.is_running for step in self.undoable) or any(thread.is_alive() for thread in threads)

    @property
    def is_behind(self) -> bool:
        return bool(self.position.missing)

    @property
    def enclosing_step(self) -> Step | None:
        step = self.origin_step
        # An asyncio task that a step has created can outlive the step.
        return step if step is not None and step.is_running else None

    @property
    def origin_step(self) -> Step | None:
        """The step whose code is the caller, or has started the caller."""
        run, step = current_step.get() or (None, None)
        return step if run is self else None

    @contextmanager
    def inside(self, step: Step) -> Iterator[None]:
        """Surrounds the code of a step."""
        step.is_running = True
        self.undoable += [step] if step.undo else []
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

    def fail(self, message: str) -> None:
        """Fails the job permanently, because another attempt would break the same rule."""
        self.end(Fail(INVALID_STEP, message, retryable=False))

    def reject(self, name: object, cause: str) -> NoReturn:
        self.fail(f"cannot run step {name!r}: {cause}")
        raise Suspended

    @property
    def last_moment(self) -> float:
        """When a waiting run must end, because the time limit would otherwise fail the attempt."""
        return self.task.stop.limit_at - min(LIMIT_MARGIN_S, self.task.stop.limit_s / 2)

    @property
    def pending_work_deadline(self) -> float:
        """Until when the run waits for work that might not exist."""
        return min(self.active_at + self.task.link.pending_work_s, self.last_moment)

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
        if step.has_nested_step or self.may_have_stopped_partway:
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

    def _enter(self, name: str, step_type: StepType, **details: object) -> Step:
        """Checks a call against the rules and the history, and looks up its record. The caller holds the run's lock."""
        if (outer := self.enclosing_step) is not None:
            outer.has_nested_step = True
            self.reject(name, f"it is inside step {outer.name!r}; call steps only from the handler")
        if self.is_over or (self.continuation is not None and current_continuation.get() is self.continuation):
            raise Suspended
        self.check_name(name, NAME_BYTES_MAX)

        stored = self.history.steps.get(name)
        record: Fields | None = None if stored is None else json.loads(stored.encoded)
        if name in self.names:
            self.reject(name, "its name was already used in this run; in a loop, put the item's ID in the name")
        if record is None and is_undo(name):
            self.reject(name, "names of this form are reserved for undos")
        if record is not None and (cause := difference(record, {"type": step_type, **details})):
            self.end(Diverged([name], f"the step {name!r} {cause}"))
            raise Suspended

        self.names.add(name)
        self._captures.note_first_values()
        if record is not None or name in self.position.passed:
            self._held_updates.clear()
        self.position.missing.pop(name, None)
        self.position.passed.discard(name)

        if record is not None and record["status"] == "started":
            record = None
        if record is None and self.must_stop:
            self.end(Interrupted())
            raise Suspended
        if details.get("children") != 0:
            self.failed_steps = []
        self.active_at = now()
        return Step(name, step_type, record)

    def check_name(self, name: object, size_max: int) -> None:
        if not (isinstance(name, str) and 0 < len(name.encode(errors="replace")) <= size_max) or CONTROL_CHARACTER.search(name):
            self.reject(name, f"expected a name of 1 to {size_max} bytes without control characters")

    def _add_undo(self, step: Step, undo: Any, args: Any, kwargs: Fields) -> None:
        """Checks the undo now, because a mistake would otherwise show only once the step must be undone."""
        if undo is None:
            return
        self.check_name(step.name, INNER_NAME_BYTES_MAX)
        try:
            with suppress(ValueError):
                step.undo_takes_result = "result" in signature(undo).parameters and "result" not in kwargs
                signature(undo, follow_wrapped=False).bind(
                    *args, **kwargs, **({"result": None} if step.undo_takes_result else {})
                )
        except TypeError as error:
            self.reject(step.name, f"its undo must be a function that takes the step's arguments: {error}")

        if name := self._captures.find_stale(undo):
            self.reject(step.name, f"its undo uses the variable {name!r}, which still has an earlier value; {USE_RESULT}")

        function = partial(undo, *args, **kwargs)
        step.undo = self._captures.remember_call(undo, args, kwargs) if self.is_undoing else lambda: function
        stored = self.history.steps.get(step.name)
        step.must_declare_undo = stored is None or stored.undo not in ("pending", "done")

    def continuation_spec(self, job: ChildJob[Any] | Mapping[str, Any]) -> Fields:
        if (outer := self.enclosing_step) is not None:
            outer.has_nested_step = True
            raise ValueError(f"the call is inside step {outer.name!r}; continue only from the handler")
        if not isinstance(job, (ChildJob, Mapping)):
            raise TypeError("expected a call such as `count.with_args(total)`, or a job spec")

        spec = job._continuation_spec(self.task) if isinstance(job, ChildJob) else job  # noqa: SLF001
        # What a hook adds to the metadata would otherwise replace the submitter's.
        if spec.get("meta") is None and self.task.job.get("meta"):
            spec = {**spec, "meta": self.task.job["meta"]}

        # The copy keeps the handler's cleanup code from changing the arguments.
        return dict(json.loads(to_json(serialize_spec(self.client._hooks.apply(spec)))))  # noqa: SLF001

    def _digest_for(self, name: str, children: list[ChildJob[Any] | Mapping[str, Any]], specs: list[Mapping[str, Any]]) -> str:
        """Returns the step's stored digest if it has the same children, and otherwise a new one.

        Children are the same if they are equal with all fields, or without the fields that have their default values. The first
        form survives a deploy that changes a default, and the second a deploy that adds an optional field.
        """
        reduced = [child._spec_without_defaults() if isinstance(child, ChildJob) else child for child in children]  # noqa: SLF001
        whole_digest = _digest_of(specs)
        reduced_digest = whole_digest if reduced == specs else _digest_of(reduced)

        step = self.history.steps.get(name)
        stored: str = (step and json.loads(step.encoded).get("digest")) or ""
        if stored.startswith(whole_digest) or stored.endswith(reduced_digest):
            return stored
        return whole_digest if whole_digest == reduced_digest else whole_digest + reduced_digest

    def _prepare_wait(self, step: Step, fields: Callable[[], Mapping[str, Any]]) -> Step:
        if step.record is None:
            self.encode(step, fields)
        return step

    def _rebuild_for(self, child: ChildJob[Any] | Mapping[str, Any]) -> Rebuild:
        if isinstance(child, ChildJob):
            return child.rebuild
        op = (child.get("ops") or [child])[-1]
        return lambda data, is_typed: self.client.functions.rebuild_result(op, data, is_typed=is_typed)


def _digest_of(specs: Iterable[Mapping[str, Any]]) -> str:
    """Identifies the work of some children, whatever their options are."""
    work = [[_work_of(op) for op in spec.get("ops") or [spec]] for spec in map(serialize_spec, specs)]
    text = json.dumps(work, ensure_ascii=False, separators=(",", ":"), sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()[:32]


def _work_of(op: Fields) -> list[Any]:
    args = next((op[name] for name in ("args", "argv", "shell", "body", "sleep") if op.get(name) is not None), None)
    if str(op.get("kind")).partition(":")[0] == "python" and isinstance(args, dict):
        args = {name: args.get(name) for name in ("function", "args", "kwargs")}
    return [op.get("kind"), args]

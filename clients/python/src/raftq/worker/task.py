"""A job that this process has claimed: its input, updates and outcome."""

from __future__ import annotations

import contextlib
import inspect
import logging
import sys
import threading
from collections.abc import Callable, Iterable, Mapping
from datetime import datetime, timezone
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, Protocol, Union

from .._codec.plain import json_copy
from .._transport.clock import now
from .._wire.request import to_json
from ..spec import INDEX_KEY, Priority, Spec, decode_body, serialize_spec
from .error_text import ERROR_BYTES_MAX, format_traceback, head, printable, shorten, summary_of
from .failures import FailureReporting
from .outcomes import DELAY_REQUIRED, DelayLimit, _seconds
from .outcomes import Fail as Fail  # noqa: PLC0414  Other modules import the outcomes together with the task.
from .outcomes import Interrupted as Interrupted  # noqa: PLC0414
from .outcomes import Snooze as Snooze  # noqa: PLC0414
from .signals import Stopped
from .stop_state import StopCause, StopState
from .updates import TaskUpdates
from .workflow.methods import Continued, Suspended, Undone, has_step_failure
from .workflow.pending_work import is_in_event_loop

if TYPE_CHECKING:
    from typing_extensions import Self

    from ._client import WorkerClient

log = logging.getLogger("raftq")

#: The leading members of every lease call that reports a success.
SUCCESS = '"do":"finish","outcome":"success"'
SUSPEND = '"do":"suspend"'

# Only a renewal reveals an eviction or a restore, so a long lease must not make renewals rare.
RENEWAL_INTERVAL_MAX_S = 20.0

NEVER_RUNS = "has a `yield`, so its code would never run; return a list instead"


Exceptions = Union[type[BaseException], tuple[type[BaseException], ...]]
ReleaseCause = Literal["unstarted", "snoozed", "interrupted"]


class LeaseHolder(Protocol):
    """Holds a task's lease and reports to the cluster on behalf of the task."""

    def end(self, task: Task, item: bytes) -> None:
        """Reports the outcome of `task`."""

    def record(self, task: Task, item: bytes) -> dict[str, Any]:
        """Sends a `record` call, and returns the call's result."""

    def news(self, task: Task) -> None:
        """Signals that `task` has pending updates."""

    def look(self, task: Task) -> None:
        """Signals that user code is checking whether it must stop."""


class Task(TaskUpdates):
    """A claimed job.

        with task:
            send(task.body)

    If the block exits normally, the task succeeds with `task.result`. An exception fails the task with the traceback. If the
    program is shutting down (`KeyboardInterrupt` or `SystemExit`), the job is requeued.
    """

    __slots__ = (
        "_holder",
        "began",
        "claimed",
        "ended",
        "ends",
        "gone",
        "held_since",
        "id",
        "is_borrowed",
        "is_removed",
        "is_revoked",
        "is_taken",
        "json_result",
        "lease",
        "left",
        "reporting",
        "result",
        "retry_limit",
        "retry_on",
        "stop",
        "touch_at",
    )

    def __init__(self, claimed: dict[str, Any], sent: float, holder: LeaseHolder, client: WorkerClient | None = None) -> None:
        super().__init__(client)
        #: The job's entry in the claim response, to which the worker adds `gpus`.
        self.claimed = claimed
        self._holder = holder
        self.id: int = claimed["job"]["id"]
        #: The lease number, which increases with each claim and can serve as a fencing token.
        self.lease: int = claimed["lease"]

        #: The JSON value to store on success.
        self.result: Any = None
        #: A result that is already a copy that `to_json` encodes exactly.
        self.json_result: Any = None
        #: Whether the outcome has been passed to the lease holder.
        self.ended = False
        #: Whether the lease has run out locally or a renewal was rejected, so that the work must stop.
        self.gone = False
        #: Whether the cluster has ended the lease, so that it would also reject an outcome.
        self.is_revoked = False
        #: Whether a loop over the worker has received the task.
        self.is_taken = False
        self.stop = StopState(claimed)
        #: Whether the task runs in a lent slot, which a regular claim must not refill.

        self.is_borrowed = False
        #: Whether a success deletes the job.
        self.is_removed = False
        #: The exceptions that permit a retry.

        self.retry_on: Exceptions = BaseException
        #: The retries that apply to a failure of this attempt: those of the job, or of the step that has ended the attempt.
        self.retry_limit = self.retries
        self.reporting = FailureReporting(None if client is None else client.functions.failure_hooks)
        #: Whether the lease holder has stopped renewing the lease.

        self.left = False
        #: The earliest time at which the lease can have begun. After a retried claim, this is long before the job arrived.
        self.began = sent
        #: When the job became ready to run in this worker. The logged duration counts from here, but no deadline does.
        self.held_since = now()
        self.ends = self.touch_at = 0.0
        self.renewed(sent, claimed["lease_ms"])

    @property
    def kind(self) -> str:
        return str(self.claimed["op"]["kind"])

    @property
    def args(self) -> Any:
        return self.claimed["op"].get("args")

    @property
    def title(self) -> str:
        """The name of the function, or else the job's kind."""
        args = self.args
        return str(args["function"]) if isinstance(args, dict) and "function" in args else self.kind

    @property
    def body(self) -> str | bytes | None:
        return decode_body(self.claimed["op"].get("body"))

    @property
    def attempt(self) -> int:
        """The attempt number, starting at 1."""
        return int(self.claimed["op"]["attempts"])

    @property
    def failures(self) -> int | None:
        """The number of retries that this op has used. Snoozes and lost leases don't count."""
        return self.job.get("failures")

    @property
    def retries(self) -> int | None:
        """The job's retry limit. This attempt is the last if `failures` equals the limit."""
        return self.job.get("retries")

    @property
    def scheduled_at(self) -> datetime | None:
        """When the job was meant to start: its schedule's occurrence, its start time, or else its submission."""
        ms = self.job.get("scheduled_at")
        return None if ms is None else datetime.fromtimestamp(ms / 1000, timezone.utc)

    @property
    def tenant(self) -> str | None:
        return self.job.get("tenant")

    @property
    def resources(self) -> Mapping[str, float]:
        """The amounts of the named resources that the job has requested."""
        return self.job.get("resources") or {}

    @property
    def gpus(self) -> list[str]:
        """The IDs of the devices that the worker has assigned to the job."""
        return list(self.claimed.get("gpus", ()))

    @property
    def index(self) -> int | None:
        """The job's index in the array of `Client.submit_array`."""
        return (self.job.get("meta") or {}).get(INDEX_KEY)

    @property
    def job(self) -> Mapping[str, Any]:
        """The job's fields at claim time, including `queue`, `name`, `priority`, `meta`, `checkpoint` and `results`."""
        job: Mapping[str, Any] = self.claimed["job"]
        return job

    @property
    def stop_cause(self) -> StopCause | None:
        """Why the work must stop: `canceled`, `timeout`, `shutdown` or `lost`. `None` while the work can continue.

        After a time limit or a shutdown, returning means that you stopped partway. Unless the lease is lost, you can still call
        `succeed` to report finished work. Inside a step, the cause also reports the step's own time limit, and a lost race as
        `canceled`.
        """
        step = None if self._workflow is None else self._workflow.origin_step
        if step is not None and step.stop_cause is not None:
            return step.stop_cause
        self.stop.watched = frozenset(("canceled", "timeout", "shutdown"))
        self._holder.look(self)
        cause = self.stop.cause or ("lost" if self.is_lost else None)
        self.stop.noticed = self.stop.noticed or cause
        return cause

    @property
    def canceled(self) -> bool:
        """Whether the job was canceled. If so, stop working gracefully."""
        self.stop.watched |= {"canceled"}
        self._holder.look(self)
        return self.is_canceled

    @property
    def lost(self) -> bool:
        """Whether the lease was lost. If so, stop immediately: another worker can run the job, and the outcome is discarded."""
        self.stop.watched |= {"canceled"}
        self._holder.look(self)
        if not self.is_lost:
            return False
        self.stop.noticed = "lost"
        return True

    @property
    def is_canceled(self) -> bool:
        """Like `canceled`, but for the worker's own use."""
        return self.stop.cause == "canceled"

    @property
    def is_lost(self) -> bool:
        """Like `lost`, but for the worker's own use."""
        if not self.ended and now() >= self.ends:
            self.gone = True
        return self.gone

    @property
    def is_recalled(self) -> bool:
        """Whether a canceled workflow must end its run at the next step boundary."""
        self.link.poll()
        return self.stop.is_recalled

    @property
    def _is_workflow(self) -> bool:
        return self._workflow is not None or self.job.get("steps") is not None

    def succeed(self, result: Any = None, jobs: Iterable[Spec] = (), *, remove: bool = False) -> None:
        """Completes the task successfully, and submits `jobs` in the same step. `remove` deletes the job."""
        self._succeed_with(result, jobs, remove=remove)

    def _succeed_with(self, result: Any, jobs: Iterable[Spec], *, remove: bool, is_json: bool = False) -> None:
        if self.stop.noticed == "lost":
            return self.interrupt()  # The code was told that its outcome is discarded, so its work may be incomplete.

        self.review_steps(None)
        specs = [serialize_spec(spec) for spec in jobs]
        if result is None and not specs and not remove and not self._is_workflow:
            return self._send(SUCCESS)

        fields: dict[str, Any] = {"do": "finish", "outcome": "success", "result": result if is_json else json_copy(result)}
        if specs:
            fields["jobs"] = specs
        if remove:
            fields["remove"] = True
        self._end(fields)

    def fail(
        self,
        reason: str,
        error: str = "",
        *,
        retryable: bool = True,
        delay: float | None = None,
        delay_limit: DelayLimit = False,
        signal: int | None = None,
        summary: str | None = None,
    ) -> None:
        """Fails the task; see `Fail`. `signal` is the number of the signal that terminated the job's process.

        `summary` is the line that lists of jobs show for `error`.
        """
        if self.stop.cause == "timeout" or self.stop.noticed in ("shutdown", "lost"):
            return self.interrupt(str(error))

        if self._workflow is not None:
            self.review_steps(Fail(reason, error))
            retryable = retryable and not self._workflow.has_step_failed  # A retry would only replay the step's error.
            self._workflow.is_last = not retryable

        fields = {"do": "finish", "outcome": "failure", "fail_reason": printable(reason) or "failed"}
        fields["error"] = shorten(str(error), ERROR_BYTES_MAX)
        optional_fields: dict[str, Any] = {} if retryable else {"retryable": False}
        if delay is not None:
            optional_fields["delay_ms"] = _ms(delay)
        if self._is_failed_by_handler:
            optional_fields["raised_by_handler"] = True
        if summary:
            optional_fields["summary"] = summary
        if signal is not None:
            optional_fields["signal"] = signal
        self._end_with_failure({**fields, **optional_fields, **_delay_limit_field(delay_limit, delay)})

    @property
    def _is_failed_by_handler(self) -> bool:
        """Whether a failure now would be a workflow's own decision, which needs no final run."""
        run = self._workflow
        if self.scope is None:
            return False  # Without a scope, this task only supervises a handler in another process.
        return self.job.get("steps") is not None if run is None else run.ending is None or run.is_closed

    def release(self, delay: float | None = None, priority: Priority | None = None, *, delay_limit: DelayLimit = False) -> None:
        """Requeues the job without using a retry, optionally with a new priority.

        With a `delay`, this is a `Snooze`. Otherwise it is an interruption, which fails a job that must not run twice.
        """
        fields = {**_priority_field(priority), **_delay_limit_field(delay_limit, delay or 0)}
        self.requeue("interrupted" if delay is None else "snoozed", delay or 0, fields)

    def requeue(self, cause: ReleaseCause, delay: float = 0, fields: Mapping[str, Any] | None = None) -> None:
        """Releases the job, unless it has run and exceeded its time limit."""
        if cause != "unstarted" and self.stop.cause == "timeout":
            return self.interrupt()
        self.send(self.release_item(cause, delay, fields))

    def interrupt(self, details: str = "") -> None:
        """Reports that the work was stopped partway."""
        if self.stop.cause != "timeout":
            return self.requeue("interrupted")
        error = shorten(f"{details.rstrip()}\n{self.stop.timeout_message}".lstrip(), ERROR_BYTES_MAX)
        summary = self.stop.timeout_message
        self._end_with_failure({"do": "finish", "outcome": "failure", "fail_reason": "time", "error": error, "summary": summary})

    def release_item(self, cause: ReleaseCause, delay: float = 0, fields: Mapping[str, Any] | None = None) -> bytes:
        """Encodes a release."""
        return self.item(to_json({"do": "release", "delay_ms": _ms(delay), "cause": cause, **(fields or {})})[1:-1].decode())

    def bury(self, reason: object = "", priority: Priority | None = None) -> None:
        """Fails the job without a retry, and keeps it for a user to retry, optionally with a new priority."""
        self._end_with_failure({"do": "bury", "reason": head(str(reason), ERROR_BYTES_MAX) or None, **_priority_field(priority)})

    def __enter__(self) -> Self:
        self.open_scope()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> bool:
        self.reporting.raised = error
        try:
            return self._conclude(error)
        finally:
            self.reporting.close()

    def _conclude(self, error: BaseException | None) -> bool:
        """Reports the outcome of the handler. Returns false if `error` must propagate."""
        # A step that ends the run unwinds the handler, for example by canceling it.
        is_unwinding = self._workflow is not None and self._workflow.ending is not None
        is_exit = isinstance(error, (SystemExit, KeyboardInterrupt))
        must_propagate = error is not None and _is_shutdown(error) and (is_exit or not is_unwinding)
        if not must_propagate:
            self.review_steps(error)

        if self.ended:
            if error is not None and not (must_propagate or is_unwinding or isinstance(error, Suspended)):
                log.warning("job %s had already finished before this error: %r", self.id, error, exc_info=error)
        elif self.ending is not None:
            self._report_ending(self.ending)
        elif error is None and not self.stop.voids_return:
            self._succeed()
        else:
            self._report(Interrupted() if error is None or must_propagate else error)
        return not must_propagate

    def _report_ending(self, ending: BaseException) -> None:
        self._run.decides_outcome = False
        self.reporting.raised = ending
        if isinstance(ending, Continued):
            removal = {"remove": True} if self.is_removed else {}
            self._end({"do": "finish", "outcome": "success", "continue_as": ending.spec, **removal})
        elif isinstance(ending, Undone):
            self._end({"do": "finish", "outcome": "success"})
        elif isinstance(ending, Suspended):
            with self._run.changed:
                members = self._run.outbox.suspension()
            self._send(members)
        else:
            self._report(ending)

    def _report(self, error: BaseException) -> None:
        if isinstance(error, Interrupted):
            self.interrupt()
        elif isinstance(error, Snooze):
            self.release(error.delay, delay_limit=error.delay_limit)
        else:
            self._fail(error)

    def _succeed(self) -> None:
        try:
            self._succeed_with(self.result, (), remove=self.is_removed, is_json=self.result is self.json_result)
        except Exception as cause:  # noqa: BLE001  Encoding a user's object can raise anything.
            self._fail(unstorable_result(cause))

    def _fail(self, error: BaseException) -> None:
        if isinstance(error, Fail):
            # A subclass may omit the fields, and a delay may be infinite. Treat those cases like any other exception.
            with contextlib.suppress(AttributeError, TypeError, ValueError, OverflowError):
                return self.fail(
                    error.reason,
                    error.error,
                    retryable=error.retryable,
                    delay=error.delay,
                    delay_limit=error.delay_limit,
                    summary=summary_of(error),
                )
        retryable = self.is_retryable(error)
        return self.fail(self._reason_for(error), format_traceback(error), retryable=retryable, summary=summary_of(error))

    def _reason_for(self, error: BaseException) -> str:
        return "step_failed" if has_step_failure(error) else self.reporting.reason_for(error)

    def is_retryable(self, error: BaseException) -> bool:
        """Returns whether an exception permits a retry. A retry would only replay the error of a failed step."""
        if isinstance(error, Fail):
            return getattr(error, "retryable", True)
        return isinstance(error, self.retry_on) and not has_step_failure(error)

    def renewed(self, sent: float, lease_ms: int) -> None:
        """Extends the lease from `sent`, the send time of the renewal. The cluster starts later, so this deadline is safe."""
        self.ends = sent + lease_ms / 1000
        self.touch_at = sent + min(lease_ms / 3000, RENEWAL_INTERVAL_MAX_S)
        if sent < self.stop.limit_at < self.touch_at:
            self.touch_at = self.stop.limit_at  # That renewal starts the grace period in the cluster.

    def item(self, fields: str) -> bytes:
        """Encodes a lease call. `fields` contains JSON-encoded members."""
        return f'{{"job":{self.id},"lease":{self.lease},{fields}}}'.encode()

    def outcome_item(self, fields: Mapping[str, Any]) -> bytes:
        """Encodes a `finish` or `bury` call."""
        outcome = fields.get("outcome")
        # Without a receipt, all signals count as read. A task that reports for a dead child process can't rule out any steps.
        if outcome == "failure" or (outcome == "success" and self._is_workflow):
            fields = {**fields, **({"receipt": {}} if self._workflow is None else self._workflow.outcome_fields(outcome))}
        return to_json({"job": self.id, "lease": self.lease, **fields})

    def begins_with(self, item: bytes, members: bytes) -> bool:
        """Returns whether an encoded lease call of this task has these members first, where no user data can be."""
        return item.startswith(self.item("").removesuffix(b"}") + members)

    def is_success(self, item: str) -> bool:
        """Returns whether an encoded lease call of this task reports a success."""
        return item.startswith(self.item(SUCCESS).decode().removesuffix("}"))

    def is_suspension(self, item: bytes) -> bool:
        """Returns whether an encoded lease call of this task suspends the job."""
        return self.begins_with(item, SUSPEND.encode())

    def record(self, fields: str) -> dict[str, Any]:
        """Sends a `record` call with these JSON-encoded members, and returns the call's result."""
        return self._holder.record(self, self.item(fields))

    def send(self, item: bytes) -> None:
        """Completes the task with a JSON-encoded lease call."""
        if self.ended or self.reporting.is_in_hook:
            raise RuntimeError(f"cannot complete job {self.id}: it already has an outcome")
        if self.ending is not None:
            return self._report_ending(self.ending)

        if self.is_revoked:
            log.warning("cannot report the outcome of job %s: its lease was lost", self.id)
        if self._emitted is not None:
            self._emitted.flush()
        if self._workflow is not None:
            self._workflow.conclude(item)
            self.reporting.announce_step_errors(self)

        self.ended = True
        self.link.slot_lender.forget(self)
        if self._workflow is not None:
            self._workflow.notify()
        return self._holder.end(self, item)

    def _end_with_failure(self, fields: dict[str, Any]) -> None:
        """Tells the application first, so that the lease is still renewed while its hooks run."""
        item = self.outcome_item(fields)
        if self.ended or self.ending is not None or self.reporting.is_in_hook:
            return self.send(item)  # This failure is not the task's outcome.

        self.stop.is_in_hooks = True
        try:
            self.reporting.announce(self, fields, self.reporting.raised)
        finally:
            self.send(item)

    def _end(self, fields: dict[str, Any]) -> None:
        self.send(self.outcome_item(fields))

    def _send(self, fields: str) -> None:
        self.send(self.item(fields))

    def __repr__(self) -> str:
        return f"<task {self.id} {self.kind}>"


def invoke_handler(handle: Callable[[Task], object], task: Task) -> object:
    """Calls `handle` and returns the result. `sys.exit` in a handler fails the job instead of stopping the worker."""
    try:
        return handle(task)
    except Stopped:
        raise
    except SystemExit as error:
        message = f"the job called sys.exit({error.code!r})"
        raise Fail("SystemExit", message, retryable=isinstance(error, task.retry_on)) from error
    except GeneratorExit as error:
        raise as_fail(task, error) from error


def as_fail(task: Task, error: BaseException) -> Fail:
    """Converts an exception that would otherwise stop the worker."""
    failure = Fail(task.reporting.reason_for(error), format_traceback(error), retryable=isinstance(error, task.retry_on))
    failure.summary = summary_of(error)
    return failure


def unstorable_result(cause: Exception) -> Fail:
    """A retry would repeat the work, and then fail in the same way."""
    failure = Fail("result", f"cannot store the result: {cause}", retryable=False)
    failure.__cause__ = cause
    return failure


def is_generator_function(function: object) -> bool:
    """Returns whether calling `function` only creates a generator."""
    return inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)


def _is_shutdown(error: BaseException) -> bool:
    """Returns whether an exception is meant to stop the surrounding program instead of failing the task."""
    if isinstance(error, KeyboardInterrupt):
        return threading.current_thread() is threading.main_thread()
    asyncio = sys.modules.get("asyncio")
    if asyncio is not None and isinstance(error, asyncio.CancelledError):
        # Inside a running loop, the cancellation targets the surrounding coroutine.
        return is_in_event_loop()
    return isinstance(error, (SystemExit, GeneratorExit))


def _priority_field(priority: Priority | None) -> dict[str, Any]:
    return {} if priority is None else {"priority": priority}


def _delay_limit_field(limit: DelayLimit, delay: float | None) -> dict[str, Any]:
    if not limit:
        return {}
    if delay is None:
        raise ValueError(DELAY_REQUIRED)
    return {"delay_limit": {"delay_ms": _ms(delay), **({} if limit is True else {"name": limit})}}


def _ms(time: Any) -> int:
    return max(int(_seconds(time) * 1000), 0)

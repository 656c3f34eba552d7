"""Tells the application of each failed attempt exactly once, with a log record and its failure hooks.

Every failure passes through `FailureReporting.announce`, whichever part of the worker detects it. A process pool then only has to
deliver the failure to a process that has imported the application.
"""

from __future__ import annotations

import contextvars
import inspect
import logging
import threading
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, TypeVar

from .._transport.clock import now
from ..errors import StepFailed
from .error_text import format_traceback
from .outcomes import Fail

if TYPE_CHECKING:
    from .middleware import Pipeline
    from .task import Task

#: Loggers are looked up on use, because `dictConfig` disables the loggers that existed before it.
LOGGER_NAME = "raftq.failures"
TIMEOUT_REASON = "time"

_announced_lock = threading.Lock()


class Failure:
    """A failed attempt of a job, or of one of its steps."""

    def __init__(self, task: Task, reason: str, details: str, error: BaseException, *, is_final: bool) -> None:
        self.task = task
        #: The attempt's `fail_reason`, such as `ValueError`, `time` or `signal`.
        self.reason = reason
        #: The text that the cluster stores, which is usually a traceback.
        self.details = details
        #: What the function or its step raised. Otherwise a `TimeoutError` for a time limit, or a `Fail`.
        self.error = error
        #: Whether the job has no retry left.
        self.is_final = is_final
        #: The name of a step that failed without failing its job's attempt.
        self.step: str | None = None

    @classmethod
    def of(cls, task: Task, reason: str, details: str, raised: BaseException | None = None, *, is_final: bool) -> Failure:
        """Creates a failure, whose handler may not have raised anything."""
        if reason == TIMEOUT_REASON and (raised is None or task.stop.cause == "timeout"):
            # The traceback shows where the function was interrupted.
            message = task.stop.timeout_message if task.stop.cause == "timeout" else details
            raised_traceback = None if raised is None else raised.__traceback__
            error: BaseException = TimeoutError(message).with_traceback(raised_traceback)
        else:
            error = Fail(reason, details) if raised is None else raised
        return cls(task, reason, details, error, is_final=is_final)

    def log(self, alias: str | None = None) -> None:
        """Writes the log record. `alias` is a framework's own name for the job."""
        task = self.task
        fields = {
            "raftq_job_id": task.id,
            "raftq_function": task.title,
            "raftq_queue": task.job.get("queue"),
            "raftq_attempt": task.attempt,
            "raftq_reason": self.reason,
            "raftq_is_final": self.is_final,
        }
        logging.getLogger(LOGGER_NAME).log(
            logging.ERROR if self.is_final else logging.WARNING,
            "job %s (%s) failed on attempt %s%s: %s",
            task.id,
            task.title if alias is None else f"{task.title}, {alias}",
            task.attempt,
            "" if self.is_final else " and will be retried",
            self.reason,
            exc_info=(type(self.error), self.error, self.error.__traceback__),
            extra=fields,
        )

    def __repr__(self) -> str:
        return f"<failure of job {self.task.id}: {self.reason}>"


FailureHook = Callable[[Failure], object]
F = TypeVar("F", bound=FailureHook)


class FailureHooks:
    """The failure hooks of one client."""

    def __init__(self, pipeline: Pipeline) -> None:
        self._pipeline = pipeline
        self.hooks: list[FailureHook] = []
        #: Returns a framework's own name for a job, for the log.
        self.alias_of: Callable[[Task], str | None] = lambda _: None

    def add(self, hook: FailureHook) -> None:
        if inspect.isgeneratorfunction(hook) or inspect.isasyncgenfunction(hook):
            raise TypeError(f"cannot use {hook!r} as a failure hook: its code would never run; remove `yield`")
        self.hooks.append(hook)

    def announce(self, failure: Failure) -> None:
        """Logs the failure and calls the hooks, with the context variables that the function had."""
        context = failure.task.reporting.context
        if context is None:
            context = contextvars.copy_context()
            for variable, value in self._pipeline.variables.items():
                context.run(variable.set, value)
        context.copy().run(self._announce, failure)

    def _announce(self, failure: Failure) -> None:
        _in_hook.set(failure.task)
        # A log filter is application code too.
        for hook in [self._log, *self.hooks]:
            try:
                result = hook(failure)
                if inspect.isawaitable(result):
                    self._pipeline.wait_for(result)
            except Exception:
                logging.getLogger(LOGGER_NAME).exception("cannot run a failure hook for job %s", failure.task.id)

    def _log(self, failure: Failure) -> None:
        if failure.step is None:  # A step logs its error as soon as it fails.
            failure.log(self.alias_of(failure.task))


#: The task whose failure hooks are running.
_in_hook: contextvars.ContextVar[Task | None] = contextvars.ContextVar("in_hook", default=None)


class FailureReporting:
    """What one task needs to announce its failure."""

    __slots__ = (
        "_hooks",
        "context",
        "deliver",
        "finalizers",
        "is_announced",
        "is_closed",
        "qualifies_reasons",
        "raised",
        "step_errors",
    )

    def __init__(self, hooks: FailureHooks | None) -> None:
        self.deliver: Callable[[Failure], None] = Failure.log if hooks is None else hooks.announce
        self._hooks = hooks
        self.is_announced = False
        #: The exceptions of steps by name, until the run ends. Only then can hooks use the handler's thread and event loop.
        self.step_errors: dict[str, Exception] = {}
        #: The exception that ended the handler, and the context variables inside all middleware.
        self.raised: BaseException | None = None
        self.context: contextvars.Context | None = None
        #: Whether the reason for an exception includes the module of its class.
        self.qualifies_reasons = False
        #: The functions to call after the failure hooks, whatever the outcome.
        self.finalizers: list[Callable[[], object]] = []
        #: Whether the handler has ended, and its outcome was passed on.
        self.is_closed = False

    @property
    def is_in_hook(self) -> bool:
        """Whether the caller is one of this task's failure hooks."""
        task = _in_hook.get()
        return task is not None and task.reporting is self

    def reason_for(self, error: BaseException) -> str:
        kind = type(error)
        return f"{kind.__module__}.{kind.__qualname__}" if self.qualifies_reasons else kind.__name__

    def announce(self, task: Task, fields: Mapping[str, Any], raised: BaseException | None = None) -> None:
        """Announces the `finish` or `bury` call with these fields, unless this attempt has already been announced."""
        with _announced_lock:
            if self.is_announced:
                return
            self.is_announced = True

        if isinstance(raised, StepFailed):
            raised = self.step_errors.pop(raised.step, raised)
        self.announce_step_errors(task)

        if fields["do"] == "bury":
            return self.deliver(Failure.of(task, "buried", fields["reason"] or "", is_final=True))
        reason = fields["fail_reason"]
        has_retry = fields.get("retryable", True) and (task.failures or 0) < (task.retry_limit or 0)
        # The cluster has already requeued a job whose lease it revoked, and discards this outcome.
        is_requeued = task.is_revoked and reason != TIMEOUT_REASON
        return self.deliver(Failure.of(task, reason, fields["error"], raised, is_final=not (has_retry or is_requeued)))

    def announce_step_errors(self, task: Task) -> None:
        """Passes the original exceptions of this run's failed steps to the hooks."""
        for name in list(self.step_errors):
            error = self.step_errors.pop(name, None)
            if error is None or self._hooks is None:
                continue

            reason = getattr(error, "reason", "failed") if isinstance(error, Fail) else self.reason_for(error)
            failure = Failure(task, reason, format_traceback(error), error, is_final=False)
            failure.step = name
            task.stop.is_in_hooks = True
            self._hooks.announce(failure)

    def announce_in_background(self, task: Task, fields: Mapping[str, Any]) -> None:
        """Like `announce`, for the thread that renews leases, which must never wait for application code."""
        threads = task.link.hook_threads
        threads.difference_update([thread for thread in threads.copy() if not thread.is_alive()])

        thread = threading.Thread(target=self.announce, args=(task, fields), name="raftq failure", daemon=False)
        thread.start()
        threads.add(thread)

    def announce_if_overdue(self, task: Task) -> None:
        """Announces a thread that ignores its time limit. The cluster fails that attempt when the lease runs out."""

        def announce() -> None:
            if not task.ended:
                fields = {"do": "finish", "fail_reason": TIMEOUT_REASON, "error": task.stop.timeout_message}
                self.announce_in_background(task, fields)

        if task.stop.cause == "timeout" and not task.ended:
            timer = threading.Timer(max(task.ends - now(), 0), announce)
            timer.daemon = True
            timer.start()

    def close(self) -> None:
        # Both refer to the task, and would keep the handler's variables alive until the next garbage collection.
        self.raised = self.context = None
        self.is_closed = True
        while self.finalizers:
            self.finalizers.pop()()

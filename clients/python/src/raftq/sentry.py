"""Error reporting and tracing with Sentry. Only this module requires the package `sentry-sdk`.

import raftq.sentry

sentry_sdk.init(...)
raftq.sentry.instrument(client)
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

import sentry_sdk
from sentry_sdk.integrations.logging import ignore_logger_for_events
from sentry_sdk.utils import event_from_exception

from .client import Client
from .spec import Spec
from .worker.failures import LOGGER_NAME, TIMEOUT_REASON, Failure
from .worker.task import Fail, Task

if TYPE_CHECKING:
    from . import aio

__all__ = ["instrument"]

#: The key in `meta` for Sentry's headers. They are nested, because OpenTelemetry also uses the name `baggage`.
META_KEY = "sentry_trace"

#: The running attempt and its span.
_attempt: ContextVar[tuple[Task, Any] | None] = ContextVar("attempt", default=None)


def instrument(client: Client | aio.Client) -> None:
    """Sends each failed attempt of the client's functions to Sentry, and continues the submitter's trace in each attempt.

    Call this function once for each client, before or after `sentry_sdk.init`.
    """
    client.before_submit(_add_trace_headers)
    if isinstance(client, Client):
        client.functions.pipeline.add_outermost(_isolate_attempt)
        client.functions.failure_hooks.add(_capture_failure)
        ignore_logger_for_events(LOGGER_NAME)  # The logging integration could report the same failure again.


def _add_trace_headers(spec: Spec) -> None:
    if sentry_sdk.is_initialized():
        headers = {"sentry-trace": sentry_sdk.get_traceparent(), "baggage": sentry_sdk.get_baggage()}
        spec["meta"] = {**(spec.get("meta") or {}), META_KEY: {name: value for name, value in headers.items() if value}}


def _isolate_attempt(task: Task) -> Iterator[None]:
    """Leaves the span open until the outcome is known, because an exception alone doesn't tell whether the attempt failed."""
    with _job_scope(task):
        attributes = {
            "sentry.op": "queue.process",
            "sentry.origin": "auto.queue.raftq",
            "sentry.segment.name.source": "task",
            "messaging.system": "raftq",
            "messaging.destination.name": task.job["queue"],
            "messaging.message.id": str(task.id),
        }
        span = sentry_sdk.start_span(name=task.title, attributes=attributes, parent_span=None)
        task.reporting.finalizers.append(span.end)
        _attempt.set((task, span))
        yield


@contextmanager
def _job_scope(task: Task) -> Iterator[None]:
    """Keeps a job's tags, user and breadcrumbs from reaching other jobs."""
    with sentry_sdk.isolation_scope() as scope:
        scope.clear_breadcrumbs()
        scope.set_tags({"raftq.job_id": task.id, "raftq.function": task.title, "raftq.queue": task.job["queue"]})
        sentry_sdk.set_transaction_name(task.title, "task")
        headers = (task.job.get("meta") or {}).get(META_KEY)
        headers = headers if isinstance(headers, dict) else {}
        sentry_sdk.continue_trace({name: value for name, value in headers.items() if isinstance(value, str)})
        yield


def _capture_failure(failure: Failure) -> None:
    task, attempt = failure.task, _attempt.get()
    with ExitStack() as stack:
        if attempt is None or attempt[0] is not task:
            stack.enter_context(_job_scope(task))
        elif failure.step is None:
            attempt[1].status = "error"
        event, hint = event_from_exception(failure.error, mechanism={"type": "raftq", "handled": False})
        event["level"] = "error" if failure.is_final else "warning"
        event["tags"] = {"raftq.reason": failure.reason, "raftq.attempt": str(task.attempt)}
        # These errors have no stack, or one that depends on the moment of the interrupt.
        if failure.reason == TIMEOUT_REASON or (isinstance(failure.error, Fail) and failure.error.__traceback__ is None):
            event["fingerprint"] = ["raftq", task.title, failure.reason]
        sentry_sdk.capture_event(event, hint)

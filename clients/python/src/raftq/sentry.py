"""Error reporting and tracing with Sentry. Only this module requires the package `sentry-sdk`, version 2 or 3.

import raftq.sentry

sentry_sdk.init(...)
raftq.sentry.instrument(client)
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar, copy_context
from functools import partial
from typing import TYPE_CHECKING, Any

import sentry_sdk
from sentry_sdk.integrations import logging as sentry_logging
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
IS_VERSION_2: bool = sentry_sdk.VERSION.startswith("2.")
OPERATION = "queue.process"
ORIGIN = "auto.queue.raftq"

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
        ignore_logger = sentry_logging.ignore_logger if IS_VERSION_2 else sentry_logging.ignore_logger_for_events
        ignore_logger(LOGGER_NAME)  # The logging integration could report the same failure again.


def _add_trace_headers(spec: Spec) -> None:
    if sentry_sdk.is_initialized():
        headers = {"sentry-trace": sentry_sdk.get_traceparent(), "baggage": sentry_sdk.get_baggage()}
        spec["meta"] = {**(spec.get("meta") or {}), META_KEY: {name: value for name, value in headers.items() if value}}


def _isolate_attempt(task: Task) -> Iterator[None]:
    """Leaves the span open until the outcome is known, because an exception alone doesn't tell whether the attempt failed."""
    with _job_scope(task) as transaction:
        attributes = {
            "messaging.system": "raftq",
            "messaging.destination.name": task.job["queue"],
            "messaging.message.id": str(task.id),
        }
        span = _start_transaction(task, transaction, attributes) if _uses_transactions() else _start_span(task, attributes)
        _attempt.set((task, span))
        yield


def _uses_transactions() -> bool:
    """Version 2 sends whole transactions, unless the application opts in to the streamed spans of version 3."""
    return IS_VERSION_2 and sentry_sdk.get_client().options.get("trace_lifecycle") != "stream"


def _span_api() -> Any:
    return sentry_sdk.traces if IS_VERSION_2 else sentry_sdk


def _start_span(task: Task, attributes: dict[str, str]) -> Any:
    attributes = {"sentry.op": OPERATION, "sentry.origin": ORIGIN, "sentry.segment.name.source": "task", **attributes}
    span = _span_api().start_span(name=task.title, attributes=attributes, parent_span=None)
    task.reporting.finalizers.append(span.end)
    return span


def _start_transaction(task: Task, continued: Any, attributes: dict[str, str]) -> Any:
    transaction = sentry_sdk.start_transaction(continued)
    transaction.set_status("ok")
    for name, value in attributes.items():
        transaction.set_data(name, value)

    sentry_sdk.Scope.get_current_scope().span = transaction
    # A transaction takes its tags from the scopes in which it finishes.
    task.reporting.finalizers.append(partial(copy_context().run, transaction.finish))
    return transaction


@contextmanager
def _job_scope(task: Task) -> Iterator[Any]:
    """Keeps a job's tags, user and breadcrumbs from reaching other jobs. Yields the transaction to start, if there is one."""
    with sentry_sdk.isolation_scope() as scope:
        scope.clear_breadcrumbs()
        for name, value in {"job_id": task.id, "function": task.title, "queue": task.job["queue"]}.items():
            scope.set_tag(f"raftq.{name}", value)
        sentry_sdk.Scope.get_current_scope().set_transaction_name(task.title, "task")

        stored = (task.job.get("meta") or {}).get(META_KEY)
        if not isinstance(stored, dict):
            stored = {}
        headers = {name: value for name, value in stored.items() if isinstance(value, str)}

        if _uses_transactions():
            yield sentry_sdk.continue_trace(headers, op=OPERATION, name=task.title, source="task")
        else:
            yield _span_api().continue_trace(headers)


def _capture_failure(failure: Failure) -> None:
    task = failure.task
    attempt = _attempt.get()
    with ExitStack() as stack:
        if attempt is None or attempt[0] is not task:
            stack.enter_context(_job_scope(task))
        elif failure.step is None:
            attempt[1].status = "internal_error" if _uses_transactions() else "error"

        event, hint = event_from_exception(failure.error, mechanism={"type": "raftq", "handled": False})
        event["level"] = "error" if failure.is_final else "warning"
        event["tags"] = {"raftq.reason": failure.reason, "raftq.attempt": str(task.attempt)}
        # These errors have no stack, or one that depends on the moment of the interrupt.
        if failure.reason == TIMEOUT_REASON or (isinstance(failure.error, Fail) and failure.error.__traceback__ is None):
            event["fingerprint"] = ["raftq", task.title, failure.reason]
        sentry_sdk.capture_event(event, hint)

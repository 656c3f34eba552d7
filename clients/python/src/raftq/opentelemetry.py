"""Tracing with OpenTelemetry. Only this module requires the package `opentelemetry-api`.

import raftq.opentelemetry

raftq.opentelemetry.instrument(client)
"""

from __future__ import annotations

from collections.abc import Iterator
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

from opentelemetry import context, propagate, trace

from .client import Client
from .spec import Spec
from .worker.failures import Failure
from .worker.task import Task

if TYPE_CHECKING:
    from . import aio

__all__ = ["instrument"]

#: The running attempt and its span.
_attempt: ContextVar[tuple[Task, trace.Span] | None] = ContextVar("attempt", default=None)


def instrument(client: Client | aio.Client, *, tracer_provider: trace.TracerProvider | None = None) -> None:
    """Creates a span for each job that `client` submits, and continues that trace in each attempt of its functions.

    Call this function once for each client. The default provider is the global one.
    """
    tracing = _Tracing(trace.get_tracer("raftq", tracer_provider=tracer_provider))
    client.before_submit(tracing.trace_submission)
    if isinstance(client, Client):
        client.functions.pipeline.add_outermost(tracing.trace_attempt)
        client.functions.failure_hooks.add(tracing.record_failure)


class _Tracing:
    def __init__(self, tracer: trace.Tracer) -> None:
        self._tracer = tracer

    def trace_submission(self, spec: Spec) -> None:
        attributes = _messaging_attributes("create", spec.get("queue") or "default")
        with self._tracer.start_as_current_span(f"create {_title(spec)}", kind=trace.SpanKind.PRODUCER, attributes=attributes):
            carrier: dict[str, Any] = {}
            propagate.inject(carrier)
        if carrier:
            spec["meta"] = {**(spec.get("meta") or {}), **carrier}

    def trace_attempt(self, task: Task) -> Iterator[None]:
        """Leaves the span open until the outcome is known, because an exception alone doesn't tell whether the attempt failed."""
        parent = _submitter_context(task)
        span = self._start_span(task, parent)
        task.reporting.finalizers.append(span.end)
        _attempt.set((task, span))
        token = context.attach(trace.set_span_in_context(span, parent))
        try:
            yield
        finally:
            context.detach(token)

    def record_failure(self, failure: Failure) -> None:
        task = failure.task
        attempt = _attempt.get()
        if attempt is not None and attempt[0] is task:
            _mark_failed(attempt[1], failure)
            return
        # The function never started, its span was lost with its process, or the cluster rejected its result.
        span = self._start_span(task, _submitter_context(task))
        _mark_failed(span, failure)
        span.end()

    def _start_span(self, task: Task, parent: context.Context) -> trace.Span:
        attributes = _messaging_attributes("process", task.job["queue"])
        attributes.update({"messaging.message.id": str(task.id), "raftq.attempt": task.attempt})
        return self._tracer.start_span(f"process {task.title}", parent, trace.SpanKind.CONSUMER, attributes)


def _mark_failed(span: trace.Span, failure: Failure) -> None:
    span.record_exception(failure.error)
    if failure.step is not None:
        return  # The attempt itself can still succeed.
    span.set_attribute("error.type", failure.reason)
    span.set_status(trace.Status(trace.StatusCode.ERROR, failure.reason))


def _submitter_context(task: Task) -> context.Context:
    carrier = {name: value for name, value in (task.job.get("meta") or {}).items() if isinstance(value, str)}
    return propagate.extract(carrier, context.Context())


def _messaging_attributes(operation: str, queue: str) -> dict[str, Any]:
    return {"messaging.system": "raftq", "messaging.operation.type": operation, "messaging.destination.name": queue}


def _title(spec: Spec) -> str:
    """Returns the function or the kind. A job's name can be unique, and would then make a poor span name."""
    args = spec.get("args")
    if isinstance(args, dict) and "function" in args:
        return str(args["function"])
    return spec.get("kind") or "job"

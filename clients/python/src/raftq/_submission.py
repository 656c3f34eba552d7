"""Prepares job specs for submission in both clients."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, TypeVar, cast

from .spec import Spec, serialize_spec

H = TypeVar("H", bound=Callable[[Spec], object])

#: The keys of `meta` that contain the trace context of W3C and of Sentry.
TRACE_FIELDS = ("traceparent", "tracestate", "baggage", "sentry_trace")


class SubmitHooks:
    """Functions that inspect or modify each job before it is submitted."""

    def __init__(self) -> None:
        self._hooks: list[Callable[[Spec], object]] = []

    def __len__(self) -> int:
        return len(self._hooks)

    def add(self, hook: Callable[[Spec], object]) -> None:
        if inspect.iscoroutinefunction(hook) or inspect.isgeneratorfunction(hook) or inspect.isasyncgenfunction(hook):
            raise TypeError(f"cannot use {hook!r} as a submit hook: its code would never run; remove `async` and `yield`")
        self._hooks.append(hook)

    def apply(self, spec: Mapping[str, Any]) -> Mapping[str, Any]:
        """Runs the hooks in the caller's thread and context, so that they can read the current trace or tenant."""
        return _with_handler(spec, self._apply_to_one) if self._hooks else spec

    def finish(self, spec: Mapping[str, Any], idempotency_key: str | None) -> dict[str, Any]:
        """Returns the wire format of a single submission."""
        is_keyed = idempotency_key is not None and self._hooks
        return serialize_spec(_with_handler(spec, self._apply_keyed) if is_keyed else self.apply(spec))

    def _apply_to_one(self, spec: Mapping[str, Any]) -> dict[str, Any]:
        # Copy the containers that a hook might extend, because they can belong to the caller or to a decorator.
        copied = {name: value.copy() if isinstance(value, (dict, list)) else value for name, value in spec.items()}
        for hook in self._hooks:
            hook(cast("Spec", copied))
        return copied

    def _apply_keyed(self, spec: Mapping[str, Any]) -> dict[str, Any]:
        """Omits the trace context that hooks add, because every try of a key must have the same bytes."""
        hooked = self._apply_to_one(spec)
        if isinstance(hooked.get("meta"), Mapping):
            original_meta = spec.get("meta") or {}
            meta = {name: value for name, value in hooked.pop("meta").items() if name not in TRACE_FIELDS}
            meta.update({name: original_meta[name] for name in TRACE_FIELDS if name in original_meta})
            if meta:
                hooked["meta"] = meta
        return hooked

    def apply_all(self, specs: Iterable[Mapping[str, Any]]) -> Iterator[Mapping[str, Any]]:
        return map(self.apply, specs)


def _with_handler(spec: Mapping[str, Any], apply: Callable[[Mapping[str, Any]], dict[str, Any]]) -> dict[str, Any]:
    """The job that handles a failure needs the caller's context too, such as a tenant that a hook puts in `meta`."""
    hooked = apply(spec)
    if isinstance(hooked.get("on_failure_job"), Mapping):
        hooked["on_failure_job"] = apply(hooked["on_failure_job"])
    return hooked

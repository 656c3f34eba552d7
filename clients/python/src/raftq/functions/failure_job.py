"""The option `on_failure_job`, which is a function that gets the failed call's arguments, or else a finished spec."""

from __future__ import annotations

import inspect
from collections.abc import Mapping
from typing import Any

from ..spec import FailureHandler, serialize_spec

Parameter = inspect.Parameter

#: The spec fields that a handler cannot have, and the function options that set them.
FORBIDDEN = {
    "unique": "unique, unique_call, on_conflict or debounce_ms",
    "depends": "depends",
    "idempotency_key": "idempotency_key",
    "on_failure_job": "on_failure_job",
    "on_failure_run": "on_failure_run",
}


def check(handler: object, name: str, signature: inspect.Signature | None) -> None:
    """Raises `TypeError` unless the handler accepts the calls of the function `name`, by position and by keyword."""
    if handler is None or isinstance(handler, Mapping):
        return
    if not isinstance(handler, FailureHandler):
        raise TypeError(f"invalid on_failure_job {handler!r}: expected a registered function, or the result of its `spec(...)`")
    if signature is None or (accepted := handler._signature) is None:  # noqa: SLF001
        return

    named = [part for part in signature.parameters.values() if part.kind not in (part.VAR_POSITIONAL, part.VAR_KEYWORD)]
    required = [part for part in named if part.default is part.empty]
    try:
        for parameters in (named, required):
            for last_by_position in (Parameter.POSITIONAL_OR_KEYWORD, Parameter.POSITIONAL_ONLY):
                args = [part.name for part in parameters if part.kind <= last_by_position]
                bound = accepted.bind(*args, **{part.name: part.name for part in parameters if part.kind > last_by_position})
                _check_order(bound.arguments)
    except TypeError as error:
        hint = "give it the same parameters, or pass a call with its own arguments, as in on_failure_job=handler.spec(...)"
        raise TypeError(f"invalid on_failure_job: it cannot take the arguments of {name}: {error}; {hint}") from None


def _check_order(arguments: Mapping[str, Any]) -> None:
    for name, argument in arguments.items():
        if isinstance(argument, str) and argument != name and argument in arguments:
            raise TypeError(f"its parameter {name!r} would receive {argument!r}")


def field(handler: Any, args: Any, kwargs: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the spec field for a call with these arguments, or no field without a handler."""
    if handler is None:
        return {}
    spec = serialize_spec(handler if isinstance(handler, Mapping) else handler.spec(*args, **kwargs))
    for name in filter(spec.get, FORBIDDEN):
        raise TypeError(f"invalid on_failure_job: a handler runs once for each failure, and cannot have {FORBIDDEN[name]}")
    return {"on_failure_job": spec}

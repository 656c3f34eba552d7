"""Functions that serve a plain kind such as `mail`. The job's `args` is the payload, with no envelope, as in other languages."""

from __future__ import annotations

import inspect
from collections.abc import Mapping
from typing import Any

from ..worker.task import Task
from .routing import is_function_kind
from .values import FunctionValues

#: The kinds that `raftq worker` and the built-in pool run.
BUILT_IN = ("exec", "sleep")
#: The options that only the envelope of an invocation can carry from the submitter to the worker.
PER_CALL = ("remove",)


def validate(options: Mapping[str, Any], signature: inspect.Signature | None) -> None:
    kind = options["kind"]
    if not isinstance(kind, str) or not kind or is_function_kind(kind) or kind in BUILT_IN:
        raise ValueError(f"invalid kind {kind!r}: expected a name such as 'mail', other than python, exec and sleep")
    if signature is not None and signature.parameters and not _accepts(signature, None):
        raise TypeError(f"cannot serve the kind {kind} with the parameters {signature}: expected one parameter for the payload")


def payload_of(values: FunctionValues, signature: inspect.Signature | None, args: Any, kwargs: Any) -> Any:
    """Returns the `args` of the job for a call. A call without an argument has no payload."""
    if signature is not None:
        bound = signature.bind(*args, **kwargs)
        args, kwargs = bound.args, bound.kwargs
    if kwargs or len(args) > 1:
        raise TypeError("cannot submit a job of a plain kind with several arguments: pass only the payload")
    return values.encode_plain_kind(0, args[0]) if args else None


def arguments(values: FunctionValues, signature: inspect.Signature | None, task: Task) -> list[Any]:
    """Returns the arguments for a claimed job, whose payload is its `args` or else its `body`."""
    payload = task.body if task.args is None else task.args
    if signature is not None and (not signature.parameters or (payload is None and _accepts(signature))):
        return []
    return [values.decode_plain_kind(0, payload)]


def _accepts(signature: inspect.Signature, *args: object) -> bool:
    try:
        signature.bind(*args)
    except TypeError:
        return False
    return True

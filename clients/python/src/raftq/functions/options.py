"""The function options that the client and the worker implement, as opposed to job fields that the cluster implements."""

from __future__ import annotations

import copy
import difflib
import hashlib
import inspect
import json
import math
import time
import traceback
import warnings
from collections.abc import Callable, Mapping
from typing import Any

from ..spec import CallKey, FunctionOptions, Spec, expand_shorthands, times_to_ms, unknown_field
from ..worker.error_text import PACKAGE
from ..worker.task import Fail, Task
from .naming import job_name
from .routing import is_function_kind

#: These options are not sent as they are.
CLIENT_OPTIONS = ("retry_on", "unique_call", "remove", "on_failure_job")
#: The fields of a decorator that a continuation does not get from its predecessor.
NOT_INHERITED = ("kind", "groups", "delay_ms", "run_at_ms", "expire_ms")
START_FIELDS = ("delay_ms", "run_at_ms")

Invocation = dict[str, Any]


def validate(options: Mapping[str, Any]) -> dict[str, Any]:
    """Validates the options and returns a deep copy, because the caller may mutate them. Raises `ValueError` or `TypeError`."""
    # After a mere warning, a worker would cancel its workflows without cleaning up.
    if "compensate_on_cancel" in options:
        raise TypeError("invalid option compensate_on_cancel: give each step its own undo")
    unknown = unknown_field(options, FunctionOptions, Spec)
    if unknown is not None:
        # A periodic function is never submitted by hand, so the cluster would not get to reject the option.
        if meant := difflib.get_close_matches(unknown[0], ("cron", "every_ms"), n=1, cutoff=0.7):
            raise TypeError(f"invalid option {unknown[0]}: unknown name; did you mean {meant[0]}?")
        # The function remains usable locally and in a worker, and a newer cluster might know the option.
        warnings.warn(f"the cluster may reject the option {unknown[0]}: {unknown[1]}", stacklevel=caller_level())

    validated = expand_shorthands(copy.deepcopy(times_to_ms(options)))
    limit = validated.get("timeout_s", 1)
    if not (isinstance(limit, (int, float)) and limit > 0):
        raise ValueError(f"invalid timeout_s {limit!r}: expected a number of seconds")

    if validated.get("expire_ms") is None:
        validated.pop("expire_ms", None)

    if isinstance(validated.get("retry_on"), list):
        validated["retry_on"] = tuple(validated["retry_on"])
    # `isinstance` raises unless its second argument is a class, or a tuple or union of classes.
    try:
        isinstance(None, validated.get("retry_on", ()))
    except TypeError:
        raise TypeError(
            f"invalid retry_on {validated['retry_on']!r}: expected exceptions, such as (ConnectionError, TimeoutError)"
        ) from None
    return validated


def merge(declared: Mapping[str, Any], overrides: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the options of a call. Its limits add to the declared ones, which only an empty list removes."""
    # A call's start time replaces the declared one in either form.
    has_start = any(overrides.get(name) is not None for name in START_FIELDS)
    merged = {name: value for name, value in declared.items() if not (has_start and name in START_FIELDS)}
    merged.update(overrides)

    old, new = declared.get("limits"), overrides.get("limits")
    if old and new is None:
        merged["limits"] = old
    elif isinstance(old, (list, tuple)) and isinstance(new, (list, tuple)) and new:
        merged["limits"] = list(dict.fromkeys([*old, *new]))
    return merged


def caller_level() -> int:
    """Returns the `stacklevel` that attributes a warning to the first frame outside this package."""
    frames = enumerate(traceback.walk_stack(inspect.currentframe()))
    return next((level for level, (frame, _) in frames if not frame.f_code.co_filename.startswith(PACKAGE)), 1)


def write(options: Mapping[str, Any], call: Invocation) -> None:
    """Adds the options that the worker needs to an invocation."""
    if options.get("remove") is not None:
        call["remove"] = options["remove"]


def states_default_policy(options: Mapping[str, Any], spec: Mapping[str, Any]) -> bool:
    """An idempotency key matches only the same request, so a call with one states `retry_failed`, as it does in 0.16.0."""
    has_both_keys = bool(options.get("unique_call")) and "idempotency_key" in spec
    return has_both_keys and "on_conflict" not in spec and spec.get("rerun_on_loss") is not False


def add_derived_key(spec: dict[str, Any], signature: inspect.Signature | None, call: Invocation) -> None:
    """Gives a spec the key of its call, unless it has a written key. The cluster keeps tenants and queues apart."""
    if "unique" not in spec:
        # With a plain kind, only the prefix tells the cluster that no user has written this digest.
        key = key_of(signature, call)
        spec["unique"] = key if is_function_kind(spec["kind"]) else CallKey(f"call-{key}")


def key_of(signature: inspect.Signature | None, call: Invocation) -> CallKey:
    """Derives a unique key from a call. Passing an argument by position or by name gives the same key."""
    args, kwargs = call["args"], call["kwargs"]
    if signature is not None:
        bound = signature.bind(*args, **kwargs)
        args, kwargs = bound.args, bound.kwargs
    return _key([call["function"], args, kwargs])


def key_of_chain(first: CallKey, functions: list[str]) -> CallKey:
    """Derives a chain's unique key from the first call's key and the later functions."""
    return _key([first, functions])


def _key(what: Any) -> CallKey:
    return CallKey(hashlib.sha256(json.dumps(what, sort_keys=True).encode()).hexdigest())


def arguments(call: Invocation, task: Task) -> list[Any]:
    """Returns the positional arguments. In a chain, the previous step's result comes first."""
    args = list(call.get("args", ()))
    return [task.job["results"][-1], *args] if call.get("takes_result") else args


def time_limit(task: Task, call: Invocation, declared: float | None) -> float:
    """Returns the limit in seconds for a job without its own: the one stored inside the call, or else the decorator's."""
    limit = call.get("timeout_s", declared) if task.claimed["op"].get("timeout_ms") is None else None
    return limit if isinstance(limit, (int, float)) else math.inf


def enforce_stored_deadline(call: Invocation, scheduled_at: float | None = None) -> None:
    """Raises `Fail` if the call has missed a deadline that is stored inside it. Calls queued below feature level 14 have one."""
    relative = (scheduled_at or math.inf) + call.get("expires_after_ms", math.inf)
    if time.time() * 1000 > call.get("expires_at", relative):
        raise Fail("expired", "the function did not start within its expire_ms; submit a new call", retryable=False)


def continuation_spec(call: Spec, options: Mapping[str, Any], task: Task, is_default: Callable[[str], bool]) -> dict[str, Any]:
    """Omits the function's defaults, which must not replace what the task's submitter has chosen."""
    spec: dict[str, Any] = dict(call)
    if spec["kind"] == task.kind:
        spec = {name: value for name, value in spec.items() if name in NOT_INHERITED or not is_default(name)}

    has_chosen_name = task.job.get("name") not in (None, job_name(task.title))
    if has_chosen_name and "name" not in options:
        spec["name"] = task.job["name"]
    if task.is_removed and "kind" not in options:
        spec["args"] = {"remove": True, **spec["args"]}
    return spec

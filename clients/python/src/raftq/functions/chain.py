"""Builds a job that calls several functions in sequence."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from ..spec import CallKey
from . import options as function_options
from .naming import job_name
from .routing import GENERIC_KIND, is_function_kind, kind_of
from .schedules import FIELDS

if TYPE_CHECKING:
    from . import Function

#: Options that apply to each step separately, or that don't affect how a step runs.
INDEPENDENT = frozenset(
    {*function_options.CLIENT_OPTIONS, *FIELDS, "timeout_s", "expire_ms", "priority", "name", "comment", "reason"}
)
#: Lists in which the job can have more entries than a step declares.
ADDITIVE = frozenset({"limits", "groups", "depends"})
#: The server's defaults for a job with several ops. A step can declare these values even if the first function doesn't.
DEFAULTS = {
    "queue": "default",
    "retries": 0,
    "rerun_on_loss": True,
    "lost_limit": 3,
    "lease_ms": 60_000,
    "delay_ms": 0,
    "on_failure": "error",
    "unique_until": "end",
    "keep_output": False,
}


def build_chain(first: Mapping[str, Any], others: tuple[Function[..., Any], ...]) -> dict[str, Any]:
    """Returns the job spec. Each function in `others` receives the previous result.

    Raises `ValueError` if a later function declares a job option that the chain can't honor.
    """
    if not is_function_kind(first.get("kind", GENERIC_KIND)) or any("kind" in function.options for function in others):
        raise ValueError("cannot chain a job of a plain kind: it has no place for a previous result; use `depends` instead")

    job = {name: value for name, value in first.items() if name not in ("kind", "args")}
    calls = [first["args"], *(function.call_after() for function in others)]
    names = [call["function"] for call in calls]
    for function in others:
        _check_options(function, job, names[0])

    if job["name"] == job_name(names[0]):
        job["name"] = job_name(" | ".join(names))
    if others and isinstance(job.get("unique"), CallKey):
        job["unique"] = function_options.key_of_chain(job["unique"], names[1:])
    # Without this, a worker of 0.16.0 would pass on the placeholder of a result that it cannot encode.
    calls[:-1] = [{**call, "hands_on": True} for call in calls[:-1]]

    ops = [{"kind": kind_of(name), "args": call} for name, call in zip(names, calls)]
    if "timeout_s" in job:
        ops[0]["timeout_s"] = job.pop("timeout_s")
    for op, function in zip(ops[1:], others):
        op.update({name: function.options[name] for name in ("priority", "timeout_s") if name in function.options})
    if any("expire_ms" in function.options for function in others):
        job["later_expire_ms"] = [function.options.get("expire_ms") for function in others]
    return {**job, "ops": ops}


def _check_options(function: Function[..., Any], job: Mapping[str, Any], first: str) -> None:
    conflicts = [
        f"{name}={value!r}"
        for name, value in function.options.items()
        if name not in INDEPENDENT and not _is_honored(name, value, job)
    ]
    if function.options.get("on_failure_job") is not None:
        conflicts.append("on_failure_job")
    if function.options.get("unique_call") and "unique" not in job:
        conflicts.append("unique_call=True")
    if conflicts:
        raise ValueError(
            f"cannot chain {function.name}: it declares {', '.join(conflicts)}, but a chain is one job with the options of "
            f"{first}; give both functions the same options with .using(), or submit separate jobs with `depends`"
        )


def _is_honored(name: str, value: Any, job: Mapping[str, Any]) -> bool:
    if name in ADDITIVE:
        return all(entry in job.get(name, ()) for entry in value or ())
    return bool(value == job.get(name, DEFAULTS.get(name)))

"""The types of a job spec, with the field names of docs/reference/job-fields.md."""

from __future__ import annotations

import difflib
import inspect
import math
from base64 import b64decode, b64encode
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, Literal, Protocol, TypedDict, Union, runtime_checkable

from ._codec.plain import LEAVES, json_copy

Priority = Union[int, Literal["very-high", "high", "normal", "low", "very-low"]]
Final = Literal["success", "error", "canceled"]
#: An outcome that a dependency accepts. The statuses `success` and `error` mean `succeeded` and `failed`.
Outcome = Literal["succeeded", "failed", "canceled", "success", "error"]
#: `[job, [outcomes]]`, where `job` is an ID, `-1` for the previous job in the request, `"@name"` or `"group:name"`. A list is
#: also accepted, but its elements can't be type-checked.
Depends = Union[tuple[Union[int, str], Sequence[Outcome]], list[Any]]
#: What a submission does if another job has its `unique` key.
OnConflict = Literal["keep", "retry_failed", "skip_succeeded", "add_if_failed", "replace"]

#: The key in `meta` for the array index of a job that is not a command, and therefore has no environment.
INDEX_KEY = "raftq_index"
SECONDS_FIELDS = frozenset({"timeout_s", "grace_s", "sleep", "seconds"})


class CallKey(str):
    """A `unique` key that was derived from a call instead of chosen by the caller."""

    __slots__ = ()


@runtime_checkable
class FailureHandler(Protocol):
    """A registered function or a Django task, as the `on_failure_job` of another."""

    @property
    def _signature(self) -> inspect.Signature | None: ...

    def spec(self, *args: Any, **kwargs: Any) -> Spec: ...


class Needs(TypedDict, total=False):
    """The resources that a job requests."""

    cores: float
    ram_mb: int
    disk_mb: int
    time_s: int


class Backoff(TypedDict, total=False):
    """The delay before the first retry, and the maximum delay."""

    base_ms: int | timedelta
    cap_ms: int | timedelta


class Options(TypedDict, total=False):
    """The fields that control when, where and how often a job runs."""

    queue: str
    name: str
    groups: list[str]
    priority: Priority
    delay_ms: int | timedelta
    run_at_ms: int | datetime
    expire_ms: int | timedelta
    depends: list[Depends]
    unique: str
    unique_until: Literal["start", "end"]
    on_conflict: OnConflict
    tenant: str
    max_fails: int
    limits: list[str]
    resources: dict[str, float]
    needs: Needs
    needs_override: Literal[0, 1, 2]
    resource_group: str
    retries: int
    backoff: Backoff
    no_retry_after_ms: int | timedelta
    on_failure: Literal["bury", "error"]
    on_failure_run: str
    lost_limit: int
    rerun_on_loss: bool
    lease_ms: int | timedelta
    grace_s: float | timedelta
    keep_output: bool
    meta: dict[str, Any]
    index: int
    params: dict[str, Any]
    comment: str
    reason: str


class Shorthands(TypedDict, total=False):
    """Options that the client converts to job fields."""

    #: Sets `resources["gpu"]`.
    gpus: float
    #: Sets `delay_ms` and `on_conflict="replace"`.
    debounce_ms: int | timedelta


class LimitSettings(TypedDict, total=False):
    """The changes to a limit group. `None` removes a limit."""

    max: int | None
    #: For example, `100/m`.
    rate: str | None
    #: Blocks the group for this long. 0 ends a delay.
    delay_ms: int | timedelta


class Timing(TypedDict, total=False):
    """When a schedule submits its job; see docs/guides/schedules.md."""

    cron: str
    time_zone: str
    every_ms: int | timedelta
    missed: Literal["once", "skip"]
    overlap: Literal["allow", "skip"]


class FunctionOptions(Options, Shorthands, Timing, total=False):
    """The job options plus the function options of docs/clients/python.md, Functions.

    `cron` or `every_ms` makes a function periodic, with the fields of docs/guides/schedules.md.
    """

    timeout_s: float | timedelta
    retry_on: type[BaseException] | tuple[type[BaseException], ...] | list[type[BaseException]]
    unique_call: bool
    remove: bool
    on_failure_job: FailureHandler | Spec | None
    #: Only for the decorator: the plain kind that the function serves.
    kind: str
    #: Only for `using`: makes it safe to repeat the call.
    idempotency_key: str


class Work(TypedDict, total=False):
    """The work to perform: a command, or a `kind` with `args` or `body` for a custom worker."""

    kind: str
    args: Any
    body: str | bytes
    argv: list[str]
    shell: str
    sleep: float | timedelta
    cwd: str
    env: dict[str, str]
    stdin_file: str
    stdout_file: str
    stderr_file: str
    env_file: str
    run_as: str
    credential: bool
    timeout_s: float | timedelta
    max_ram_mb: int


class Op(Work, total=False):
    """One step of a multi-step job."""

    priority: Priority
    depends: list[Depends]


#: `as` is a keyword, so this field needs the functional syntax. Other jobs in the same request use the name in `depends`.
_Named = TypedDict("_Named", {"as": str}, total=False)


class Spec(Options, Work, _Named, total=False):
    """A complete job spec."""

    ops: list[Op]
    later_expire_ms: list[int | None]
    environment: dict[str, str]
    on_failure_job: Spec


class SubmitOptions(Spec, Shorthands, total=False):
    """The keyword arguments of a submission."""


def collect_specs(specs: Iterable[Any]) -> list[Any]:
    """Copies each spec immediately, because a generator may mutate the same object for its next item."""
    try:
        return [_copy_containers(spec) for spec in specs]
    except RecursionError:
        raise TypeError("invalid job spec: it contains itself, or is nested too deeply") from None


def _copy_containers(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: item if type(item) in LEAVES else _copy_containers(item) for key, item in value.items()}
    if isinstance(value, list):
        return [item if type(item) in LEAVES else _copy_containers(item) for item in value]
    if type(value) is tuple:
        return tuple(map(_copy_containers, value))
    return bytes(value) if isinstance(value, bytearray) else value


def serialize_spec(spec: Mapping[str, Any], groups: Sequence[str] = ()) -> dict[str, Any]:
    """Converts a spec to its wire format, with bytes as base64 and times as milliseconds. An op gets its job's `groups`."""
    fields = expand_shorthands(times_to_ms(spec))
    groups = fields.get("groups") or groups
    if isinstance(fields.get("depends"), (list, tuple)):
        fields["depends"] = [_with_outcomes(dependency, groups) for dependency in fields["depends"]]

    body = fields.get("body")
    if isinstance(body, (bytes, bytearray)):
        fields["body"] = {"base64": b64encode(body).decode()}
    elif isinstance(body, (dict, list)) and "base64" not in body:
        raise TypeError("invalid `body`: expected text or bytes; pass JSON as `args`, with a `kind`")

    # A function has already converted the arguments of its call.
    if fields.get("args") is not None and str(fields.get("kind")).partition(":")[0] != "python":
        fields["args"] = json_copy(fields["args"])
    if fields.get("ops"):
        fields["ops"] = [serialize_spec(op, groups) for op in fields["ops"]]
    if (handler := fields.get("on_failure_job")) is not None:
        if not isinstance(handler, Mapping):
            raise TypeError("invalid on_failure_job: expected a spec, such as the result of a function's `spec(...)`")
        fields["on_failure_job"] = serialize_spec(handler)
    return fields


def _with_outcomes(dependency: Any, groups: Sequence[str]) -> Any:
    """Completes the result of `group.dependency()`, with which a job waits for its turn in its own group."""
    if not isinstance(dependency, list) or dependency[1:] != [None] or not str(dependency[0]).startswith("group:"):
        return dependency

    group = dependency[0].removeprefix("group:")
    if group not in groups:
        raise ValueError(f'cannot depend on group {group} without an outcome: use dependency("succeeded") or dependency("any")')
    return [dependency[0], []]


def expand_shorthands(fields: dict[str, Any]) -> dict[str, Any]:
    """Replaces the `Shorthands` in `fields` with job fields, and returns `fields`."""
    gpus = fields.pop("gpus", None)
    debounce_ms = fields.pop("debounce_ms", None)
    if gpus is not None:
        others = {name: amount for name, amount in (fields.pop("resources", None) or {}).items() if name != "gpu"}
        if gpus or others:
            fields["resources"] = {**others, "gpu": gpus} if gpus else others

    if debounce_ms is not None:
        if fields.get("on_conflict", "replace") != "replace":
            raise ValueError(
                f"cannot combine debounce_ms with on_conflict={fields['on_conflict']!r}: debouncing replaces the job"
            )
        fields.update(on_conflict="replace", delay_ms=debounce_ms)
    return fields


def unknown_field(fields: Mapping[str, Any], *types: type) -> tuple[str, str] | None:
    """Returns the first field that none of these types has, with an explanation."""
    # `seconds` is an alias of `sleep`.
    valid_names = {"seconds", *(name for spec_type in types for name in spec_type.__annotations__)}
    for name in fields:
        if name not in valid_names:
            similar = difflib.get_close_matches(name, valid_names, n=1)
            hint = f"did you mean {similar[0]}?" if similar else "see docs/reference/jobs.md"
            return name, f"unknown name; {hint}"
    return None


def times_to_ms(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the fields with each time as whole milliseconds, or as seconds if that is its field's unit."""
    return {name: _in_unit(name, value) for name, value in fields.items()}


def _in_unit(name: str, value: Any) -> Any:
    if name.endswith("_ms"):
        return _ms(name, value)
    if name in SECONDS_FIELDS and isinstance(value, timedelta):
        return value.total_seconds()
    if name == "backoff" and isinstance(value, Mapping):
        return times_to_ms(value)
    return value


def _ms(name: str, value: Any) -> Any:
    if isinstance(value, datetime):
        if name != "run_at_ms":
            raise TypeError(f"invalid {name}: expected a duration; pass a timedelta or milliseconds")
        value = value.timestamp() * 1000
    elif isinstance(value, timedelta):
        if name == "run_at_ms":
            raise TypeError("invalid run_at_ms: expected a time; pass a datetime, or use delay_ms")
        value = value.total_seconds() * 1000

    # A computed value can have a fraction, and can refer to a time that has passed.
    if isinstance(value, float) and math.isfinite(value):
        value = round(value)
    return max(value, 0) if name in ("delay_ms", "expire_ms") and type(value) is int else value


def decode_body(sent: Any) -> str | bytes | None:
    """Converts a body from its wire format."""
    if isinstance(sent, dict):
        return b64decode(sent["base64"])
    text: str | None = sent
    return text

"""Submits function calls to clusters that lack the job fields `expire_ms` (feature level 14) or `timeout_s` (level 12).

There, both options travel in the call's arguments, and the worker enforces them. A submission doesn't ask what the cluster
supports. It sends the job fields, and falls back after a rejection.
"""

from __future__ import annotations

import hashlib
import json
import logging
import time
from collections.abc import Awaitable, Callable, Generator, Mapping
from typing import Any, TypeVar, cast

from ._wire.rejections import requires_upgrade
from ._wire.request import Fields, Request, identity, to_json
from .errors import ApiError, Error, Invalid, OutcomeUnknown

log = logging.getLogger("raftq")

T = TypeVar("T")

#: The routes whose bodies contain specs.
SUBMISSION_PATHS = ("/v1/jobs", "/v1/signals")
SCHEDULE_PATHS = ("/v1/schedules/", "/v1/applications/")

#: How `to_json` encodes a function call and the two options. `EXPIRY_TEXT` also matches `later_expire_ms`.
CALL_TEXT = b'"kind":"python'
EXPIRY_TEXT = b'expire_ms":'
TIME_LIMIT_TEXT = b'"timeout_s":'


def write_expiry(options: Mapping[str, Any], call: Fields, job: Mapping[str, Any] | None = None) -> None:
    """Adds the expiry time to an invocation that is being submitted now, as part of `job`."""
    # A keyed submission must have the same bytes whenever it is repeated, so it can't contain the current time.
    is_keyed = job is not None and job.get("idempotency_key") is not None
    submitted_at = None if is_keyed else time.time()
    call.update(_expiry(options.get("expire_ms"), job or {}, submitted_at))


def with_options_in_arguments(spec: Fields, submitted_at: float | None) -> Fields:
    """Moves a call's time limits and deadlines into its arguments. Without a time, the result is always the same."""
    new_spec = dict(spec)
    if new_spec.get("ops"):
        new_spec["ops"] = [dict(op) for op in new_spec["ops"]]

    # A spec without `ops` has the fields of its only op.
    ops = new_spec.get("ops") or [new_spec]
    if not all(map(_is_function_call, ops)):
        return spec

    first_expiry = new_spec.pop("expire_ms", None)
    later_expiries = new_spec.pop("later_expire_ms", None) or ()
    expiry_by_position = dict(enumerate([first_expiry, *later_expiries]))

    for position, op in enumerate(ops):
        time_limit = {"timeout_s": op.pop("timeout_s")} if "timeout_s" in op else {}
        expiry = _expiry(expiry_by_position.get(position), new_spec, submitted_at)
        op["args"] = {**op["args"], **time_limit, **expiry}
    return new_spec


def may_need_fallback(request: Request[Any]) -> bool:
    """Rules out nearly all requests without decoding them.

    Every request passes through here with its body already encoded, and decoding it again would slow every submission. The
    search can also match text in a job's arguments, so `with_options_in_arguments` decides from the decoded specs what to move.
    """
    has_specs = request.path in SUBMISSION_PATHS or request.path.startswith(SCHEDULE_PATHS)
    if request.body is None or not has_specs:
        return False
    return CALL_TEXT in request.body and (EXPIRY_TEXT in request.body or TIME_LIMIT_TEXT in request.body)


def call_with_fallback(request: Request[T], send: Callable[[Request[Any]], Any]) -> T:
    steps = _requests(request)
    try:
        step = next(steps)
        while True:
            try:
                response = send(step)
            except Error as error:
                step = steps.throw(error)
            else:
                step = steps.send(response)
    except StopIteration as end:
        return cast("T", end.value)


async def acall_with_fallback(request: Request[T], send: Callable[[Request[Any]], Awaitable[Any]]) -> T:
    steps = _requests(request)
    try:
        step = next(steps)
        while True:
            try:
                response = await send(step)
            except Error as error:
                step = steps.throw(error)
            else:
                step = steps.send(response)
    except StopIteration as end:
        return cast("T", end.value)


def _requests(request: Request[Any]) -> Generator[Request[Any], Any, Any]:
    """Yields the request and then its fallback, if it needs one. Returns the caller's result."""
    # The response is needed next to the caller's result, because it tells which jobs of a batch were rejected.
    first_request = request._replace(read=lambda response: (response, request.read(response)), has_fallback=True)
    try:
        response, result = yield first_request
    except ApiError as error:
        if not _rejects_option(error):
            raise
        # A node that doesn't know the field has not recorded the key, which thus remains valid across an upgrade.
        is_key_unused = isinstance(error, Invalid) and error.details["field"].endswith("expire_ms")
        fallback = _fallback(request, json.loads(request.body or b""))
        return (yield fallback.with_key(request.key) if is_key_unused else fallback)

    # A batch can succeed in part, so only its rejected jobs are submitted again.
    results = response.get("results", ())
    rejected = [position for position, item in enumerate(results) if "error" in item]
    if not any(_rejects_option(ApiError.of(results[position]["error"])) for position in rejected):
        return result

    batch = json.loads(request.body or b"")
    batch["jobs"] = _rejected_jobs(batch["jobs"], results, rejected)
    try:
        second_response = yield _fallback(request, batch)._replace(read=identity)
    except Error as error:
        if len(rejected) == len(results):
            raise
        raise OutcomeUnknown(f"only some of the jobs are known to be submitted: {error}") from error

    for position, item in zip(rejected, second_response["results"]):
        results[position] = item
    return request.read(response)


def _is_function_call(op: Fields) -> bool:
    return str(op.get("kind")).partition(":")[0] == "python" and isinstance(op.get("args"), dict)


def _rejects_option(error: ApiError) -> bool:
    if not isinstance(error, Invalid):
        return requires_upgrade(error)
    # A cluster that reports a range does have the field.
    return str(error.details.get("field")).endswith(("expire_ms", "timeout_s")) and "max" not in error.details


def _fallback(request: Request[Any], body: Fields) -> Request[Any]:
    # Every try of a key must have the same bytes.
    submitted_at = time.time() if request.key is None else request.created_at

    if request.path.startswith(SCHEDULE_PATHS):
        schedules = body["schedules"].values() if "schedules" in body else [body]
        for schedule in schedules:
            schedule["spec"] = _scheduled_spec(schedule["spec"])
    elif "jobs" in body:
        body["jobs"] = [with_options_in_arguments(spec, submitted_at) for spec in body["jobs"]]
    elif "job" in body:
        body["job"] = with_options_in_arguments(body["job"], submitted_at)
    else:
        body = with_options_in_arguments(body, submitted_at)

    # A different body needs a different key. Deriving it gives every repetition of the request the same one.
    key = request.key and hashlib.sha256(request.key.encode()).hexdigest()
    return request._replace(body=to_json(body), key=key)


def _scheduled_spec(spec: Fields) -> Fields:
    new_spec = with_options_in_arguments(spec, None)
    if new_spec is spec:
        return spec

    # The worker would count from the occurrence, so a backfilled run would always expire.
    dropped_expiry = new_spec.get("args", {}).pop("expires_after_ms", None)
    if dropped_expiry is not None:
        log.warning("the runs of %s will not expire: that requires feature level 14", spec.get("name"))
    return new_spec


def _rejected_jobs(jobs: list[Fields], results: list[Fields], rejected: list[int]) -> list[Fields]:
    """Returns the rejected jobs as a separate batch, in which their dependencies still refer to the same jobs."""
    accepted_ids = {job["as"]: result["id"] for job, result in zip(jobs, results) if "as" in job and "error" not in result}
    new_positions = {old: new for new, old in enumerate(rejected)}

    def translate(reference: Any, position: int) -> Any:
        if isinstance(reference, str):
            return accepted_ids.get(reference, reference)

        # A negative number counts back from the job's own position in the batch.
        is_relative = isinstance(reference, int) and -position <= reference < 0
        if not is_relative:
            return reference

        target = position + reference
        if target in new_positions:
            return new_positions[target] - new_positions[position]
        return results[target]["id"]

    for position in rejected:
        for part in (jobs[position], *(jobs[position].get("ops") or ())):
            for dependency in part.get("depends") or ():
                if isinstance(dependency, list) and dependency:
                    dependency[0] = translate(dependency[0], position)
    return [jobs[position] for position in rejected]


def _expiry(expire_ms: int | None, job: Mapping[str, Any], submitted_at: float | None) -> Fields:
    if expire_ms is None:
        return {}
    if submitted_at is not None:
        return {"expires_at": int(submitted_at * 1000) + expire_ms}

    # The worker adds this time to the job's `scheduled_at`.
    if job.get("run_at_ms") is not None:
        raise ValueError("cannot combine expire_ms, run_at_ms and idempotency_key below feature level 14: use delay_ms")
    return {"expires_after_ms": expire_ms - (job.get("delay_ms") or 0)}

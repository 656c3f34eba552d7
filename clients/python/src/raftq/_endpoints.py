"""Builds the requests for the routes of docs/reference/routes.md. The blocking and asyncio clients both send these requests."""

from __future__ import annotations

import functools
import json
import logging
import uuid
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple, TypeVar

from ._codec.plain import json_copy
from ._running_job import check_submission, parent_header
from ._wire.request import Decode, Fields, Request, get, identity, segment, to_json, write
from .errors import Aborted, ApiError
from .spec import CallKey, serialize_spec, times_to_ms

logger = logging.getLogger("raftq")

T = TypeVar("T")


# The server's limit for a long poll.
WAIT_MS_MAX = 60_000
STATUS_FIELDS = "id,status,state"
PAGE = 1000
# The server's limits for one submission, less the bytes around the list of jobs.
JOBS_PER_REQUEST = 10_000
JOB_BYTES_PER_REQUEST = (16 << 20) - 64
# The number of distinct limit warnings to remember, so that each is logged only once.
WARNINGS_REMEMBERED = 1024


class Submitted(tuple[int, bool]):
    """The ID of a submitted job, and whether a job with the same `unique` key already existed."""

    #: The job's entire entry in the response.
    result: Mapping[str, Any] = {}


class Grants(list[Fields]):
    """The jobs in a response to a claim, each with a lease."""

    #: How long the claim waited before the leases began.
    waited_s = 0.0


class BulkResult(NamedTuple):
    """The totals of an action on a selection of jobs."""

    changed: int = 0
    #: The jobs that the cluster did not allow to change.
    rejected: int = 0
    #: The jobs that a retry skipped because they are on hold.
    skipped_on_hold: int = 0


def submit(spec: Mapping[str, Any]) -> Request[Submitted]:
    body = to_json(serialize_spec(spec))
    return Request("POST", "/v1/jobs", body, _only_result, headers=parent_header())


def submit_encoded(jobs: list[bytes], key: str) -> Request[list[Submitted | ApiError]]:
    """Submits JSON-encoded specs, which the server accepts or rejects independently."""
    if len(jobs) == 1:
        return Request("POST", "/v1/jobs", jobs[0], lambda response: [_only_result(response)], key=key)
    return Request("POST", "/v1/jobs", b'{"jobs":[%b]}' % b",".join(jobs), _results, key=key)


def submit_each(specs: Iterable[Mapping[str, Any]], once: bool = False) -> Request[list[Submitted | ApiError]]:
    return _batch(specs, atomic=False, once=once)


def submit_all(specs: Iterable[Mapping[str, Any]], once: bool = False) -> Request[list[Submitted | ApiError]]:
    return _batch(specs, atomic=True, once=once)


def submit_in_parts(specs: Iterable[Mapping[str, Any]]) -> Iterator[Request[list[Submitted | ApiError]]]:
    """Yields as few atomic requests as the server's limits allow."""
    jobs: list[bytes] = []
    size = 0
    for spec in specs:
        job = to_json(serialize_spec(spec))
        if jobs and (len(jobs) == JOBS_PER_REQUEST or size + len(job) > JOB_BYTES_PER_REQUEST):
            yield _encoded_batch(jobs, atomic=True, once=False)
            jobs = []
            size = 0
        jobs.append(job)
        size += len(job) + len(b",")
    if jobs:
        yield _encoded_batch(jobs, atomic=True, once=False)


def _batch(specs: Iterable[Mapping[str, Any]], atomic: bool, once: bool) -> Request[list[Submitted | ApiError]]:
    # Encode each spec immediately, because a generator may mutate the same object for its next item.
    return _encoded_batch([to_json(serialize_spec(spec)) for spec in specs], atomic, once)


def _encoded_batch(jobs: list[bytes], atomic: bool, once: bool) -> Request[list[Submitted | ApiError]]:
    body = b'{"jobs":[%b],"atomic":%b,"once":%b}' % (b",".join(jobs), to_json(atomic), to_json(once))
    return Request("POST", "/v1/jobs", body, _results, headers=parent_header())


def _only_result(response: Fields) -> Submitted:
    _log_warnings(response)
    return _submitted(response["results"][0])


def _results(response: Fields) -> list[Submitted | ApiError]:
    _log_warnings(response)
    return [_submitted_or_error(result) for result in response["results"]]


def _submitted(result: Fields) -> Submitted:
    submitted = Submitted((result["id"], result["existed"]))
    submitted.result = result
    return submitted


def _log_warnings(response: Fields) -> None:
    for warning in response.get("warnings", ()):
        warn_once(warning)


@functools.lru_cache(WARNINGS_REMEMBERED)
def warn_once(warning: str) -> None:
    logger.warning("%s", warning)


def _submitted_or_error(result: Fields) -> Submitted | ApiError:
    return _submitted(result) if result["ok"] else ApiError.of(result["error"])


def raise_first_error(results: list[Submitted | ApiError]) -> list[Submitted]:
    """Returns the results of an atomic batch, or raises the error of the job that caused the batch to abort."""
    rejections = [result for result in results if isinstance(result, ApiError)]
    if rejections:
        raise next((error for error in rejections if not isinstance(error, Aborted)), rejections[0])
    return [result for result in results if not isinstance(result, ApiError)]


def job(job_id: int) -> Request[Fields]:
    return get(f"/v1/jobs/{job_id}", identity)


def status(job_id: int) -> Request[Fields]:
    """Reads a job without its arguments and output. The node adds the links to its continuations."""
    return get(f"/v1/jobs/{job_id}", identity, {"fields": STATUS_FIELDS})


def wait(job_id: int, since: int, seconds: float, fields: str | None = None) -> Request[Fields | None]:
    """Waits for a version of the job that is newer than `since`. The result is `None` on timeout."""
    wait_ms = int(max(min(seconds * 1000, WAIT_MS_MAX), 0))
    query = {"since": since, "timeout_ms": wait_ms, "fields": fields}
    return get(f"/v1/jobs/{job_id}/wait", lambda response: response.get("job"), query, wait_ms / 1000)


def settled(job_ids: Iterable[int], fields: Iterable[str], seconds: float) -> Request[Fields]:
    """Waits until any of the jobs has settled or is missing, and lists those in `jobs`, or else some in `stuck`."""
    # Unescaped commas keep the request line short.
    query = f"ids={','.join(map(str, job_ids))}&status=success,error,canceled,buried&archived=true&fields={','.join(fields)}"
    return get(f"/v1/jobs?{query}&wait_ms={int(seconds * 1000)}", identity, wait=seconds)


def page(query: Mapping[str, Any]) -> Request[tuple[list[Fields], str | None]]:
    """Lists one page of jobs, along with the cursor for the next page."""
    wait_s = query.get("wait_ms", 0) / 1000
    request = get("/v1/jobs", lambda response: (response["jobs"], response["next"]), {"limit": PAGE, **_selection(query)}, wait_s)
    return _in_run(request) if query.get("group") else request


def _selection(query: Mapping[str, Any]) -> Mapping[str, Any]:
    """Like `raftq list`, omits the jobs of a group that were replaced or pruned."""
    return {"members": "current", **query} if query.get("group") else query


def count_page(query: Mapping[str, Any], after: str | None) -> Request[tuple[int, str | None]]:
    """Counts one page of jobs, and returns the cursor for the next page."""

    def read(response: Fields) -> tuple[int, str | None]:
        return sum(not row.get("missing") for row in response["jobs"]), response["next"]

    request = get("/v1/jobs", read, {**_selection(query), "fields": "id", "limit": PAGE, "after": after or query.get("after")})
    return _in_run(request) if query.get("group") else request


def job_action(job_id: int, name: str, fields: Mapping[str, Any]) -> Request[Fields]:
    """Applies `cancel`, `retry`, `hold`, `unhold`, `priority` or `archive` to a job."""
    return write("POST", f"/v1/jobs/{job_id}/{name}", fields, _changed)


def send_signal(job_id: int, name: str, value: Any, key: str | None) -> Request[Fields]:
    """Unlike an idempotency key, the signal's key never expires."""
    check_submission()
    body = {"name": name, "value": json_copy(value), "key": uuid.uuid4().hex if key is None else key}
    return write("POST", f"/v1/jobs/{job_id}/signals", body, identity)


def signal_unique(unique: str, name: str, value: Any, key: str | None, spec: Mapping[str, Any] | None) -> Request[Submitted]:
    """Signals the live job that has a unique key, after submitting `spec` if there is none."""
    body = {"unique": unique, "name": name, "value": json_copy(value), "key": uuid.uuid4().hex if key is None else key}
    if spec is not None:
        # A conflict policy makes a function derive a key from its call, but the signal's key identifies this job.
        is_derived = isinstance(spec.get("unique"), CallKey)
        body["job"] = serialize_spec({**spec, "unique": unique} if is_derived else spec)
    request = write("POST", "/v1/signals", body, _signaled)
    return request._replace(headers=parent_header())


def retry(job_id: int, from_step: str | None, accept_code: bool) -> Request[Fields]:
    fields: Fields = {} if from_step is None else {"from_step": from_step}
    if accept_code:
        fields["accept_code"] = True
    return job_action(job_id, "retry", fields)


def replay(
    job_id: int,
    lease: int,
    after: str | None,
    *,
    since: str | None = None,
    wait_ms: int = 0,
    yield_to: Sequence[str] | None = None,
) -> Request[Fields]:
    query = {"lease": lease, "after": after, "since": since, "wait_ms": wait_ms or None, "yield_to": yield_to or None}
    return get(f"/v1/jobs/{job_id}/replay", identity, query, wait_ms / 1000)


def inputs(job_id: int, lease: int, after: str | None) -> Request[Fields]:
    return get(f"/v1/jobs/{job_id}/inputs", identity, {"lease": lease, "after": after})


def rerun(job_id: int) -> Request[int]:
    check_submission()
    return write("POST", f"/v1/jobs/{job_id}/rerun", {}, lambda response: int(response["id"]))


def rerun_all(ids: list[int]) -> Request[list[int]]:
    check_submission()
    return write("POST", "/v1/jobs/rerun", {"ids": ids}, _copies)


def _copies(response: Fields) -> list[int]:
    results = response["results"]
    copies = {result["of"]: result["id"] for result in results if result["ok"]}
    for error in (result["error"] for result in results if not result["ok"]):
        raise ApiError.of({**error, "details": {**(error.get("details") or {}), "copies": copies}})
    return [result["id"] for result in results]


def bulk(
    action: Fields, select: Mapping[str, Any], after: str | None, totals: BulkResult
) -> Request[tuple[BulkResult, str | None]]:
    """Applies an action to one chunk of a selection. The result contains the new totals and the cursor for the next chunk."""

    def read(response: Fields) -> tuple[BulkResult, str | None]:
        counts = (response["changed"], response["refused"], response.get("skipped_on_hold", 0))
        return BulkResult(*map(sum, zip(totals, counts))), response["next"]

    request = write("POST", "/v1/jobs/bulk", {**action, "select": select, "after": after}, read)
    return _in_run(request) if select.get("group") else request


def retry_all(ids: Iterable[int]) -> list[Request[list[ApiError]]]:
    """Builds requests that each retry up to 1,000 jobs in one step, and return the errors."""
    # Ascending IDs put each job after its dependencies.
    ordered = sorted(set(ids))
    batches = [ordered[begin : begin + PAGE] for begin in range(0, len(ordered), PAGE)]
    return [write("POST", "/v1/jobs/bulk", {"do": "retry", "select": {"ids": batch}}, _errors) for batch in batches]


def _errors(response: Fields) -> list[ApiError]:
    return [ApiError.of(rejection) for rejection in response["refusals"]]


def edit(job_id: int, patch: Mapping[str, Any]) -> Request[Fields]:
    fields = serialize_spec(patch)
    if "gpus" in patch and not patch["gpus"]:
        # A patch merges objects, so only `null` removes an entry.
        fields["resources"] = {**(fields.get("resources") or {}), "gpu": None}
    return write("PATCH", f"/v1/jobs/{job_id}", fields, _changed)


def delete(job_id: int, force: bool) -> Request[Fields]:
    return write("DELETE", f"/v1/jobs/{job_id}", {"force": True} if force else {}, _changed)


def _signaled(response: Any) -> Submitted:
    submitted = Submitted((response["id"], not response["created"]))
    submitted.result = response
    return submitted


def _changed(response: Any) -> Fields:
    fields: Fields = response["job"]
    return fields


def log(job_id: int, after: int) -> Request[list[Fields]]:
    return get(f"/v1/jobs/{job_id}/log", lambda response: response["log"], {"after": after, "limit": PAGE})


def output(job_id: int) -> Request[Fields]:
    return get(f"/v1/jobs/{job_id}/output", identity)


def why(job_id: int) -> Request[list[str]]:
    return get(f"/v1/jobs/{job_id}/why", _reasons)


def _reasons(response: Fields) -> list[str]:
    advice = {"failed": "has failed; retry or cancel it", "on_hold": "is on hold; unhold or cancel it"}
    blockers = [blocker for blocker in response.get("blocked_by") or [] if blocker.get("state") in advice]
    return [*response["explanation"], *(f"job {blocker['id']} {advice[blocker['state']]}" for blocker in blockers)]


def explain(job_id: int) -> Request[list[str]]:
    return get(f"/v1/jobs/{job_id}/why", lambda response: response["explanation"])


def root_causes(job_id: int) -> Request[list[Fields]]:
    return get(f"/v1/jobs/{job_id}/why", lambda response: response.get("root_causes", []))


def group(name: str, seconds: float = 0) -> Request[Fields]:
    """Fetches a group, after waiting up to `seconds` for the group to settle."""
    wait_ms = int(max(min(seconds * 1000, WAIT_MS_MAX), 0))
    return _in_run(get(f"/v1/groups/{segment(name)}", identity, {"wait_ms": wait_ms or None}, wait_ms / 1000))


def start_batch(name: str) -> Request[Fields]:
    return Request("POST", f"/v1/groups/{segment(name)}/batches", b"{}", identity, headers=parent_header())


def start_batch_if_absent(name: str) -> Request[Fields]:
    body = b'{"only_for_run":true}'
    return Request("POST", f"/v1/groups/{segment(name)}/batches", body, identity, headers=parent_header())


def blocked_members(name: str) -> Request[Fields]:
    """Lists as many as `settled` can take."""
    query = {"group": name, "members": "batch", "status": "blocked", "fields": "id", "limit": 500}
    return _in_run(get("/v1/jobs", identity, query))


def group_results(name: str, after: str | None) -> Request[Fields]:
    return _in_run(get(f"/v1/groups/{segment(name)}/results", identity, {"after": after}))


def _in_run(request: Request[T]) -> Request[T]:
    """In a run of a schedule, a group's name means that run's batch."""
    return request._replace(headers=parent_header(is_submission=False))


def groups(query: Mapping[str, Any]) -> Request[tuple[list[Fields], str | None]]:
    """Lists one page of groups, along with the cursor for the next page."""
    return get("/v1/groups", lambda response: (response["groups"], response["next"]), query)


def limits() -> Request[list[Fields]]:
    return get("/v1/limits", lambda response: response["limits"])


def set_limit(name: str, settings: Mapping[str, Any]) -> Request[Fields]:
    return write("PUT", f"/v1/limits/{segment(name)}", times_to_ms(settings), identity)


def set_queue(name: str, settings: Mapping[str, Any]) -> Request[Any]:
    return write("PUT", f"/v1/queues/{segment(name)}", settings, identity)


def queues() -> Request[list[Fields]]:
    return get("/v1/queues", lambda response: response["queues"])


def has_queue(name: str) -> Request[bool]:
    # Only a limited number of idle queues are listed.
    return get("/v1/queues", lambda body: bool(body.get("other_totals")) or name in (queue["name"] for queue in body["queues"]))


def pool_queues() -> Request[list[str]]:
    return get("/v1/pool", lambda response: response["queues"])


def pause(queue: str, paused: bool, seconds: float | None = None) -> Request[Any]:
    duration = {} if seconds is None else {"for_ms": int(seconds * 1000)}
    return write("PUT", f"/v1/queues/{segment(queue)}", {"paused": paused, **duration}, identity)


def schedules() -> Request[list[Fields]]:
    return get("/v1/schedules", lambda response: response["schedules"])


def set_schedule(name: str, spec: Mapping[str, Any], timing: Mapping[str, Any]) -> Request[Fields]:
    return write("PUT", f"/v1/schedules/{segment(name)}", {**times_to_ms(timing), "spec": serialize_spec(spec)}, identity)


def schedule_action(name: str, action: str) -> Request[Fields]:
    """Applies `pause`, `resume` or `run` to a schedule."""
    return write("POST", f"/v1/schedules/{segment(name)}/{action}", {}, identity)


def remove_schedule(name: str) -> Request[Any]:
    return write("DELETE", f"/v1/schedules/{segment(name)}", {}, identity)


def workers() -> Request[list[Fields]]:
    return get("/v1/workers", lambda response: response["workers"])


def worker_action(name: str, action: str) -> Request[Any]:
    """Applies `pause` or `resume` to a worker."""
    return write("POST", f"/v1/workers/{segment(name)}/{action}", {}, identity)


def worker_has_jobs(name: str) -> Request[bool]:
    return get("/v1/jobs", lambda response: bool(response["jobs"]), {"worker": name, "fields": "id", "limit": 1})


def evict_worker(name: str, force: bool) -> Request[list[int]]:
    return write("POST", f"/v1/workers/{segment(name)}/evict", {"force": force}, lambda response: response["lost"])


def enter_worker(name: str, entry: Mapping[str, Any]) -> Request[Any]:
    return write("PUT", f"/v1/workers/{segment(name)}", entry, identity)


def remove_worker(name: str) -> Request[Any]:
    return write("DELETE", f"/v1/workers/{segment(name)}", {}, identity)


def custom_request(method: str, path: str, body: object, query: Mapping[str, Any] | None) -> Request[Any]:
    if method == "GET":
        return get(path, identity, query)
    return write(method, path, {} if body is None else body, identity)


def stops(worker: str, since: int, wait_ms: int) -> Request[tuple[int, dict[tuple[int, int], Any]]]:
    """Waits for a worker's stop requests to change. The result contains their version, and the requests by job and lease."""

    def read(response: Fields) -> tuple[int, dict[tuple[int, int], Any]]:
        return response["version"], {(stop["job"], stop["lease"]): stop for stop in response["stops"]}

    return get(f"/v1/workers/{segment(worker)}/stops", read, {"since": since, "wait_ms": wait_ms}, wait_ms / 1000)


def withdraw_offers(worker: str) -> Request[Any]:
    return write("DELETE", f"/v1/workers/{segment(worker)}/offers", {}, identity)


def _granted(response: Any) -> Grants:
    grants = Grants(response["jobs"])
    grants.waited_s = (response.get("waited_ms") or 0) / 1000
    return grants


def claim(request: Mapping[str, Any], decode: Decode = json.loads) -> Request[Grants]:
    """Claims jobs, each with a lease."""
    wait = request.get("wait_ms", 0) / 1000
    return Request("POST", "/v1/claim", to_json(request), _granted, wait=wait, decode=decode)


def leases(items: list[bytes], claim: bytes | None = None, decode: Decode = json.loads) -> Request[tuple[list[Fields], Grants]]:
    """Sends JSON-encoded lease calls and an optional claim. The result contains the call results and the claimed jobs."""
    body = b'{"items":[' + b",".join(items) + (b'],"claim":' + claim + b"}" if claim else b"]}")
    # Any child jobs must be accepted even while submissions are closed, because their parent's work is already done.
    headers = "raftq-keep-jobs: true\r\n"
    return Request("POST", "/v1/leases", body, _lease_results, headers=headers, decode=decode)


def _lease_results(response: Fields) -> tuple[list[Fields], Grants]:
    return response["results"], _granted(response)

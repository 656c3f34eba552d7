"""Builds the requests for the routes of docs/http.md. The blocking and asyncio clients both send these requests."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from ._transport.request import Request, get, identity, segment, to_json, write
from .errors import Aborted, ApiError
from .spec import serialize_spec, times_to_ms

Fields = dict[str, Any]
#: The ID of a submitted job, and whether an unfinished job with the same `unique` key already existed.
Submitted = tuple[int, bool]

# The server's limit for a long poll.
WAIT_MS_MAX = 60_000
PAGE = 1000


def submit(spec: Mapping[str, Any]) -> Request[Submitted]:
    return write("POST", "/v1/jobs", serialize_spec(spec), lambda response: _submitted(response["results"][0]))


def submit_encoded(jobs: list[bytes], key: str) -> Request[list[Submitted | ApiError]]:
    """Submits JSON-encoded specs, which the server accepts or rejects independently."""
    if len(jobs) == 1:
        return Request("POST", "/v1/jobs", jobs[0], lambda response: [_submitted(response["results"][0])], 0, False, key=key)
    return Request("POST", "/v1/jobs", b'{"jobs":[%b]}' % b",".join(jobs), _results, 0, False, key=key)


def submit_each(specs: Iterable[Mapping[str, Any]], once: bool = False) -> Request[list[Submitted | ApiError]]:
    return _batch(specs, atomic=False, once=once)


def submit_all(specs: Iterable[Mapping[str, Any]], once: bool = False) -> Request[list[Submitted | ApiError]]:
    return _batch(specs, atomic=True, once=once)


def _batch(specs: Iterable[Mapping[str, Any]], atomic: bool, once: bool) -> Request[list[Submitted | ApiError]]:
    # Encode each spec immediately, because a generator may mutate the same object for its next item.
    jobs = b",".join([to_json(serialize_spec(spec)) for spec in specs])
    # Omit `once` unless it is set, because older nodes reject the field.
    body = b'{"jobs":[%b],"atomic":%b%b}' % (jobs, to_json(atomic), b',"once":true' if once else b"")
    return Request("POST", "/v1/jobs", body, _results, 0, False)


def _results(response: Fields) -> list[Submitted | ApiError]:
    return [_submitted_or_error(result) for result in response["results"]]


def _submitted(result: Fields) -> Submitted:
    return result["id"], result["existed"]


def _submitted_or_error(result: Fields) -> Submitted | ApiError:
    return _submitted(result) if result["ok"] else ApiError.of(result["error"])


def raise_first_error(results: list[Submitted | ApiError]) -> list[Submitted]:
    """Returns the results of an atomic batch, or raises the error of the job that caused the batch to abort."""
    refused = [result for result in results if isinstance(result, ApiError)]
    if refused:
        raise next((error for error in refused if not isinstance(error, Aborted)), refused[0])
    return [result for result in results if not isinstance(result, ApiError)]


def job(job_id: int) -> Request[Fields]:
    return get(f"/v1/jobs/{job_id}", identity)


def wait(job_id: int, since: int, seconds: float) -> Request[Fields | None]:
    """Waits for a version of the job that is newer than `since`. The result is `None` on timeout."""
    wait_ms = int(max(min(seconds * 1000, WAIT_MS_MAX), 0))
    query = {"since": since, "timeout_ms": wait_ms}
    return get(f"/v1/jobs/{job_id}/wait", lambda response: response.get("job"), query, wait_ms / 1000)


def page(query: Mapping[str, Any]) -> Request[tuple[list[Fields], str | None]]:
    """Lists one page of jobs, along with the cursor for the next page."""
    wait_s = query.get("wait_ms", 0) / 1000
    return get("/v1/jobs", lambda response: (response["jobs"], response["next"]), {"limit": PAGE, **query}, wait_s)


def canceling(worker: str) -> Request[list[int]]:
    """Lists this worker's jobs that have a pending cancellation, using the node's local state."""
    path = f"/v1/jobs?worker={segment(worker)}&status=canceling&fields=id&limit={PAGE}"
    return Request("GET", path, None, lambda response: [row["id"] for row in response["jobs"]], 0, True)


def job_action(job_id: int, name: str, fields: Mapping[str, Any]) -> Request[Fields]:
    """Applies `cancel`, `kick`, `bury`, `priority` or `archive` to a job."""
    return write("POST", f"/v1/jobs/{job_id}/{name}", fields, _changed)


def kick_if_buried(job_id: int) -> Request[list[ApiError]]:
    return write("POST", "/v1/jobs/bulk", {"do": "kick", "select": {"ids": [job_id], "status": "buried"}}, _errors)


def rerun(job_id: int) -> Request[int]:
    return write("POST", f"/v1/jobs/{job_id}/rerun", {}, lambda response: int(response["id"]))


def kick_all(ids: Iterable[int]) -> list[Request[list[ApiError]]]:
    """Builds requests that each kick up to 1,000 jobs in one step, and return the errors."""
    # Ascending IDs put each job after its dependencies.
    ordered = sorted(set(ids))
    batches = [ordered[begin : begin + PAGE] for begin in range(0, len(ordered), PAGE)]
    return [write("POST", "/v1/jobs/bulk", {"do": "kick", "select": {"ids": batch}}, _errors) for batch in batches]


def _errors(response: Fields) -> list[ApiError]:
    return [ApiError.of(refusal) for refusal in response["refusals"]]


def edit(job_id: int, patch: Mapping[str, Any]) -> Request[Fields]:
    return write("PATCH", f"/v1/jobs/{job_id}", serialize_spec(patch), _changed)


def delete(job_id: int) -> Request[Fields]:
    return write("DELETE", f"/v1/jobs/{job_id}", {}, _changed)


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
    buried = [blocker["id"] for blocker in response.get("blocked_by") or [] if blocker["status"] == "buried"]
    return [*response["why"], *(f"job {blocker} is buried; kick or cancel that one" for blocker in buried)]


def queues() -> Request[list[Fields]]:
    return get("/v1/queues", lambda response: response["queues"])


def pause(queue: str, paused: bool, seconds: float | None = None) -> Request[Any]:
    lasting = {} if seconds is None else {"for_ms": int(seconds * 1000)}
    return write("PUT", f"/v1/queues/{segment(queue)}", {"paused": paused, **lasting}, identity)


def schedules() -> Request[list[Fields]]:
    return get("/v1/schedules", lambda response: response["schedules"])


def set_schedule(name: str, spec: Mapping[str, Any], timing: Mapping[str, Any]) -> Request[Fields]:
    return write("PUT", f"/v1/schedules/{segment(name)}", {**times_to_ms(timing), "spec": serialize_spec(spec)}, identity)


def remove_schedule(name: str) -> Request[Any]:
    return write("DELETE", f"/v1/schedules/{segment(name)}", {}, identity)


def enter_worker(name: str, entry: Mapping[str, Any]) -> Request[Any]:
    return write("PUT", f"/v1/workers/{segment(name)}", entry, identity)


def remove_worker(name: str) -> Request[Any]:
    return write("DELETE", f"/v1/workers/{segment(name)}", {}, identity)


def custom_request(method: str, path: str, body: object, query: Mapping[str, Any] | None) -> Request[Any]:
    if method == "GET":
        return get(path, identity, query)
    return write(method, path, {} if body is None else body, identity)


def _granted(response: Any) -> list[Fields]:
    jobs: list[Fields] = response["jobs"]
    return jobs


def claim(request: Mapping[str, Any]) -> Request[list[Fields]]:
    """Claims jobs, each with a lease."""
    return write("POST", "/v1/claim", request, _granted, request.get("wait_ms", 0) / 1000)


def leases(items: list[bytes], claim: bytes | None = None) -> Request[tuple[list[Fields], list[Fields]]]:
    """Sends JSON-encoded lease calls and an optional claim. The result contains the call results and the claimed jobs."""
    body = b'{"items":[' + b",".join(items) + (b'],"claim":' + claim + b"}" if claim else b"]}")
    # Child jobs must be accepted even while submissions are closed, because their parent's work is already done.
    headers = "raftq-keep-jobs: true\r\n" if b'"jobs":[' in body else ""
    return Request("POST", "/v1/leases", body, lambda response: (response["results"], response["jobs"]), 0, False, headers)

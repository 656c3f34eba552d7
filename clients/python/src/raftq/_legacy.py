"""The fallbacks for nodes and clusters below feature level 12.

A node of an earlier release rejects a field that it doesn't know as `invalid`. A current node rejects a new feature as `busy`
while the cluster still has an older member. This is the only module that interprets the text of a server message.
"""

from __future__ import annotations

import hashlib
import json
import math
from collections.abc import Generator, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, cast

from . import _endpoints as endpoints
from ._duplicates import is_muted
from ._transport.clock import now
from ._wire.request import Request, segment, to_json
from .errors import ApiError, Busy, Forbidden, Invalid, NotFound

if TYPE_CHECKING:
    from .client import Client, Job

# From this feature level on, redefining a schedule with the same timing doesn't restart its interval.
STABLE_SCHEDULES_LEVEL = 11
# How long to use a fallback before checking whether the cluster has been upgraded.
RECHECK_S = 60.0
# An outcome is still worth reporting without these fields. A capability can disappear if an older node becomes the leader.
OPTIONAL_LEASE_FIELDS = ("delay_limit", "signal", "cause", "summary")
#: The value of `suspended` for each beginning of a sentence in `held_by`.
SUSPENSIONS = {"buried;": "failed", "put aside": "on_hold", "buried until": "unschedulable"}
#: The state for each status that has only one, and whose name differs.
STATES = {
    **dict.fromkeys(("queued", "blocked"), "waiting"),
    **dict.fromkeys(("reserved", "canceling"), "running"),
    "success": "succeeded",
    "error": "failed",
}


def requires_upgrade(error: ApiError) -> bool:
    """Returns whether the cluster's feature level is too low for a request. An overloaded node returns the same error code."""
    return isinstance(error, Busy) and ("once all members" in error.message or "no longer pinned" in error.message)


def rejects_policy(error: ApiError) -> bool:
    """Returns whether a submission might have been rejected because the cluster has no conflict policies."""
    return requires_upgrade(error) or _rejects_field(error, "on_conflict")


def submit_with_policy(client: Client, spec: Mapping[str, Any], policy: str | None) -> Job:
    """Submits a job with a conflict policy that the application did not ask for, unless the cluster doesn't support it."""
    if policy is not None:
        try:
            return client.submit(**cast("Any", {**spec, "on_conflict": policy}))
        except ApiError as error:
            if not rejects_policy(error):
                raise
    return client.submit(**cast("Any", spec))


def suspension(fields: Mapping[str, Any]) -> str | None:
    """Derives `suspended` for a buried job from the sentences in `held_by`."""
    sentences = fields.get("held_by") or ()
    return next((value for text in sentences for prefix, value in SUSPENSIONS.items() if text.startswith(prefix)), None)


def state(fields: Mapping[str, Any]) -> str:
    """Derives `state` for a job from a node that doesn't report it, or from test mode."""
    status: str = fields["status"]
    if status == "delayed":
        return "retrying" if fields.get("fail_reason") else "scheduled"
    if status == "buried":
        return "failed" if fields.get("suspended") == "failed" else "on_hold"
    return STATES.get(status, status)


class UniqueCallSubmitter:
    """Submits a job with `on_conflict="retry_failed"`, and emulates that policy if the cluster doesn't support it."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._emulates_until = -math.inf

    def submit(self, spec: Mapping[str, Any]) -> Job:
        if now() >= self._emulates_until:
            try:
                return self._client.submit(**cast("Any", {**spec, "on_conflict": "retry_failed"}))
            except ApiError as error:
                if not rejects_policy(error):
                    raise

        before = is_muted.set(True)
        try:
            job = self._client.submit(**cast("Any", spec))
        finally:
            is_muted.reset(before)

        # The first rejection might have concerned another feature, so only a success shows that the policy was the cause.
        if now() >= self._emulates_until:
            self._emulates_until = now() + RECHECK_S
        if job.existed:
            retry_if_failed(job)
        return job


def retry_if_failed(job: Job) -> None:
    """Retries a failed unique call, which still holds its key. Skips jobs that are on hold or must not run twice."""
    with suppress(Forbidden, NotFound):
        if job.refresh().suspended == "failed" and job.fields["rerun_on_loss"]:
            job.client.call(endpoints.kick_if_buried(job.id))


def register_worker(client: Client, name: str, entry: Mapping[str, Any]) -> None:
    """Registers a worker, without its `instance` if the node doesn't know that field."""
    try:
        client.enter_worker(name, **entry)
    except Invalid as error:
        if not _rejects_field(error, "instance"):
            raise
        client.enter_worker(name, **{field: value for field, value in entry.items() if field != "instance"})


def without_optional_fields(item: bytes) -> bytes | None:
    """Returns a rejected lease call without its first optional field, or `None` if the call has no such field."""
    call = json.loads(item)
    dropped = next((name for name in OPTIONAL_LEASE_FIELDS if name in call), None)
    return None if dropped is None else to_json({name: value for name, value in call.items() if name != dropped})


def keeps_schedule_intervals(client: Client) -> bool:
    """Returns whether redefining a schedule with the same timing leaves its next run unchanged."""
    with suppress(Forbidden, NotFound):
        return bool((client.request("GET", "/v1/cluster").get("feature_level") or 0) >= STABLE_SCHEDULES_LEVEL)
    return False


def changed_schedule(client: Client, name: str, wanted: Mapping[str, Any]) -> dict[str, Any] | None:
    """Returns the definition with its hash, or `None` if the stored schedule has that hash and must not be redefined."""
    digest = hashlib.sha256(to_json(wanted)).hexdigest()
    # The schedule can be missing, or can have been created manually.
    with suppress(NotFound, KeyError, TypeError, ValueError):
        (op,) = client.request("GET", f"/v1/schedules/{segment(name)}")["spec"]["ops"]
        if op["args"].get("definition") == digest:
            return None
    spec = wanted["spec"]
    return {**wanted, "spec": {**spec, "args": {**spec["args"], "definition": digest}}}


def list_members(name: str) -> Generator[Request[Any], Any, tuple[list[dict[str, Any]], int]]:
    """Yields the requests that list a group's jobs, and returns those jobs in submission order with the group's total.

    A reused name also has the jobs of earlier batches, so the members are the newest jobs, up to the group's total. A replaced
    job is represented by its successor.
    """
    query = {"group": name, "archived": True, "order": "newest", "fields": "id,status,version,replaced_by,ops"}
    group = yield endpoints.group(name)
    # A job that is submitted between the count and the first page would displace the oldest member.
    while True:
        total = group["total"]
        rows, after = yield endpoints.page({**query, "limit": min(total, endpoints.PAGE)})
        group = yield endpoints.group(name)
        if group["total"] == total:
            break
    members = [row for row in rows if row.get("replaced_by") is None]
    while after is not None and len(members) < total:
        rows, after = yield endpoints.page({**query, "after": after})
        members += (row for row in rows if row.get("replaced_by") is None)
    return members[:total][::-1], total


def _rejects_field(error: ApiError, name: str) -> bool:
    return isinstance(error, Invalid) and error.details.get("field") == name

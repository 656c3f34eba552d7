"""Submits unique calls and defines schedules on clusters below feature level 12."""

from __future__ import annotations

import hashlib
import math
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, cast

from .. import _endpoints as endpoints
from .._transport.clock import now
from .._wire.rejections import rejects_policy
from .._wire.request import segment, to_json
from ..errors import ApiError, Forbidden, NotFound

if TYPE_CHECKING:
    from ..client import Client, Job

# From this feature level on, redefining a schedule with the same timing doesn't restart its interval.
STABLE_SCHEDULES_LEVEL = 11
# How long to use a fallback before checking whether the cluster has been upgraded.
RECHECK_S = 60.0


def submit_with_policy(client: Client, spec: Mapping[str, Any], policy: str | None) -> Job:
    """Submits a job with a conflict policy that the application did not ask for, unless the cluster doesn't support it."""
    if policy is not None:
        try:
            return client.submit(**cast("Any", {**spec, "on_conflict": policy}))
        except ApiError as error:
            if not rejects_policy(error):
                raise
    return client.submit(**cast("Any", spec))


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

        job = self._client.submit(**cast("Any", spec))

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

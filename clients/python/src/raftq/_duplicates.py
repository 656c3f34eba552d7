"""Warns when a failed job absorbs a submission, because nothing runs until someone retries that job.

The response to a submission lacks the state of the existing job, so a duplicate costs one read. A new job costs none.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, Protocol, TypeVar
from weakref import WeakKeyDictionary

from . import _endpoints as endpoints
from ._base_client import BaseClient
from ._transport.clock import now
from ._wire.request import Request
from .errors import Error
from .job import JobFields

J = TypeVar("J", bound=JobFields)
Submissions = Iterable[tuple[Mapping[str, Any], JobFields]]

log = logging.getLogger("raftq")

# A burst of duplicates shares one read.
RECHECK_S = 10.0
# The submission has succeeded, so the read must neither fail it nor delay it for long.
TIMEOUT_S = 2.0
REMEMBERED_MAX = 10_000

#: Set by a caller that retries the failed job itself.
is_muted = ContextVar("is_muted", default=False)
#: For each client, the time from which each job can be read again.
_next_checks: WeakKeyDictionary[object, dict[int, float]] = WeakKeyDictionary()


class AsyncClient(Protocol):
    timeout: float

    async def call(self, call: Request[Any], timeout: float | None = None) -> Any: ...


def warn_if_failed(client: BaseClient, spec: Mapping[str, Any], job: J) -> J:
    """Checks the job that the submission of `spec` has returned, and passes it on."""
    if job.existed and not is_muted.get():
        warn_of_failed(client, [(spec, job)])
    return job


async def warn_if_failed_async(client: AsyncClient, spec: Mapping[str, Any], job: J) -> J:
    if job.existed and (request := _lookup(client, [(spec, job)])):
        with suppress(Error):
            rows, _ = await client.call(request, min(client.timeout, TIMEOUT_S))
            _warn(rows)
    return job


def warn_of_failed(client: BaseClient, submissions: Submissions) -> None:
    """Checks up to one page of jobs with a single read."""
    if client.fake_cluster is None and (request := _lookup(client, submissions)):
        with suppress(Error):
            rows, _ = client.call(request, min(client.timeout, TIMEOUT_S))
            _warn(rows)


def _lookup(client: object, submissions: Submissions) -> Request[tuple[list[endpoints.Fields], str | None]] | None:
    next_checks = _next_checks.setdefault(client, {})
    if len(next_checks) > REMEMBERED_MAX:
        next_checks.clear()

    duplicates = {job.id for spec, job in submissions if job.submit_outcome == "existing" and spec.get("on_conflict") != "keep"}
    due = [job_id for job_id in duplicates if next_checks.get(job_id, 0) <= now()]
    next_checks.update(dict.fromkeys(due, now() + RECHECK_S))
    return endpoints.page({"ids": ",".join(map(str, due)), "fields": "id,suspended"}) if due else None


def _warn(rows: list[endpoints.Fields]) -> None:
    for row in rows:
        if row.get("suspended") == "failed":
            log.warning(
                "no job was submitted: job %(id)s has failed and still holds the unique key; "
                "run `raftq retry %(id)s`, or choose another on_conflict policy",
                row,
            )

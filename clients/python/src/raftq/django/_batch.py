"""Submits the jobs of one commit in order, and in as few requests as possible."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple, cast

from .._batching.queue import BYTES_MAX, JOB_ERRORS, JOBS_MAX, is_mergeable
from .._wire.request import to_json
from ..client import Client
from ..errors import ApiError, NoLeader, OutcomeUnknown, Timeout, Unreachable
from ..spec import Spec, serialize_spec

#: After one of these errors, each further request would block the commit for another timeout.
DEADLINE_ERRORS = (Unreachable, NoLeader, Timeout, OutcomeUnknown)


class CommittedJob(NamedTuple):
    """A job whose transactions have committed."""

    client: Client
    spec: Mapping[str, Any]
    #: Submits the job in a request of its own.
    submit_alone: Callable[[], object]
    on_submitted: Callable[[], object] = lambda: None


class BatchSubmitter:
    """Submits jobs to one cluster, and adds an error to `errors` for each job that fails."""

    def __init__(self, client: Client, errors: list[Exception]) -> None:
        self._client = client
        self._errors = errors
        self._has_timed_out = False

    def submit(self, jobs: list[CommittedJob]) -> None:
        for batch in _split(jobs):
            is_shared = len(batch) > 1 and not self._has_timed_out
            for job in self._submit_together(batch) if is_shared else batch:
                self._submit_alone(job)

    def _submit_together(self, batch: list[CommittedJob]) -> list[CommittedJob]:
        """Returns the jobs that were certainly not submitted, and might succeed alone."""
        is_encoded = False

        def specs() -> Iterator[Spec]:
            nonlocal is_encoded
            yield from (cast("Spec", job.spec) for job in batch)
            is_encoded = True

        try:
            results = self._client.submit_each(specs())
        except Exception as error:  # noqa: BLE001  The commit raises the error.
            # One job can make a submit hook raise, or make the cluster reject the whole request.
            if not is_encoded or isinstance(error, JOB_ERRORS):
                return batch
            self._has_timed_out = isinstance(error, DEADLINE_ERRORS)
            self._errors.extend([error] * len(batch))
            return []

        for job, result in zip(batch, results):
            if isinstance(result, ApiError):
                self._errors.append(result)
            else:
                self._notify(job)
        return []

    def _submit_alone(self, job: CommittedJob) -> None:
        if self._has_timed_out:
            self._errors.append(Timeout("the job was not sent, because an earlier job of the same commit timed out"))
            return

        try:
            job.submit_alone()
        except Exception as error:  # noqa: BLE001  The commit raises the error.
            self._has_timed_out = isinstance(error, DEADLINE_ERRORS)
            self._errors.append(error)
        else:
            self._notify(job)

    def _notify(self, job: CommittedJob) -> None:
        try:
            job.on_submitted()
        except Exception as error:  # noqa: BLE001  A signal receiver must not affect the other jobs.
            self._errors.append(error)


def _split(jobs: list[CommittedJob]) -> Iterator[list[CommittedJob]]:
    """Yields runs of jobs that mean the same in one request as in separate requests. A run can be empty."""
    batch: list[CommittedJob] = []
    batch_bytes = 0
    policies: dict[str, str | None] = {}
    for job in jobs:
        spec = serialize_spec(job.spec)
        size = len(to_json(spec))
        policy = spec.pop("on_conflict", None)
        key = str(spec.get("unique"))
        is_alone = "idempotency_key" in spec or not is_mergeable(spec)
        # The cluster plans a request as a whole, so a job would not see what another policy has done with its key.
        changes_policy = policies.get(key, policy) != policy

        if is_alone or changes_policy or len(batch) == JOBS_MAX or batch_bytes + size > BYTES_MAX:
            yield batch
            batch = []
            batch_bytes = 0
            policies = {}

        if is_alone:
            yield [job]
        else:
            batch.append(job)
            batch_bytes += size
            policies[key] = policy
    yield batch

"""Submits the jobs of one commit in order, and in as few requests as possible."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from .. import _endpoints as endpoints
from .._batching.queue import BYTES_MAX, JOB_ERRORS, JOBS_MAX, is_mergeable
from .._limits import check_spec
from .._wire.request import to_json
from ..client import Client
from ..errors import ApiError, NoLeader, OutcomeUnknown, Timeout, Unreachable
from ..spec import collect_specs

#: After one of these errors, each further request would block the commit for another timeout.
DEADLINE_ERRORS = (Unreachable, NoLeader, Timeout, OutcomeUnknown)


class CommittedJob(NamedTuple):
    """A job that is submitted once its transactions have committed."""

    client: Client
    #: The wire format, to which the hooks have been applied.
    spec: Mapping[str, Any]
    idempotency_key: str | None
    on_submitted: Callable[[], object]

    @staticmethod
    def of(client: Client, spec: Mapping[str, Any], on_submitted: Callable[[], object] = lambda: None) -> CommittedJob:
        """Fixes the job in the caller's context, and raises while the transaction can still roll back."""
        fields = dict(spec)
        key = fields.pop("idempotency_key", None)
        (finished,) = collect_specs([client._hooks.finish(fields, key)])  # noqa: SLF001
        check_spec(finished)
        return CommittedJob(client, finished, key, on_submitted)

    def submit_alone(self) -> None:
        self.client._submit_finished(self.spec, self.idempotency_key)  # noqa: SLF001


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
        try:
            results = self._client.call(endpoints.submit_each(job.spec for job in batch))
        except JOB_ERRORS:  # One job can make the cluster reject the whole request.
            return batch
        except Exception as error:  # noqa: BLE001  The commit raises the error.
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
        spec = dict(job.spec)
        size = len(to_json(spec))
        policy = spec.pop("on_conflict", None)
        key = str(spec.get("unique"))
        is_alone = job.idempotency_key is not None or not is_mergeable(spec)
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

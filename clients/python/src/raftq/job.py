"""What is known of a job, for both clients."""

from __future__ import annotations

import math
from typing import Any

from . import _endpoints as endpoints
from ._transport.clock import now
from ._transport.request import Request
from .errors import JobFailed

ENDED = frozenset({"success", "error", "canceled"})
# A buried job has not ended, but nothing happens to it until somebody kicks it.
SETTLED = ENDED | {"buried"}


class JobFields:
    """A job as the cluster last told it. A job that was only submitted has no `fields` yet."""

    def __init__(self, job_id: int, existed: bool = False, fields: dict[str, Any] | None = None) -> None:
        self.id = job_id
        #: Whether a live job with the same `unique` key was there already, and is this one.
        self.existed = existed
        #: All fields that docs/jobs.md names.
        self.fields: dict[str, Any] = fields or {}

    @property
    def status(self) -> str | None:
        return self.fields.get("status")

    @property
    def result(self) -> Any:
        """What its last op left. Raises `JobFailed` if the job failed."""
        if self.status in SETTLED and self.status != "success":
            raise JobFailed(self.id, self.fields)
        return self.results[-1] if self.results else None

    @property
    def results(self) -> list[Any]:
        """What each of its ops left."""
        return [op["result"] for op in self.fields.get("ops", [])]

    @property
    def version(self) -> int:
        return int(self.fields.get("version", 0))

    def __repr__(self) -> str:
        return f"<job {self.id} {self.status}>" if self.status else f"<job {self.id}>"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, JobFields) and self.id == other.id

    def __hash__(self) -> int:
        return hash(self.id)


class JobWaiter:
    """Waits until a job has succeeded. A client sends `call` and hands in what it gives, until `ended` says so."""

    # So long a node may wait in one call. A node that was frozen meanwhile is noticed after that.
    POLL_S = 20.0
    # The last look gets that much, even if no time is left.
    MIN_TIMEOUT_S = 1.0

    def __init__(self, job: JobFields, timeout: float | None) -> None:
        self._job = job
        self._timeout = timeout
        self._end = math.inf if timeout is None else now() + timeout
        self._since = 0
        #: The time is up, and the job has not ended.
        self.is_late = False

    @property
    def left(self) -> float:
        """How many seconds the next call may take."""
        return max(self._end - now(), self.MIN_TIMEOUT_S)

    def call(self) -> Request[dict[str, Any] | None]:
        """The next call. The first one looks at once."""
        seconds = min(self._end - now(), self.POLL_S) if self._since else 0
        return endpoints.wait(self._job.id, self._since, seconds)

    def ended(self, fields: dict[str, Any] | None) -> bool:
        """Whether the wait is over. Raises `JobFailed`."""
        if fields is not None:
            self._job.fields, self._since = fields, fields["version"]
            if self._job.status in SETTLED:
                _ = self._job.result
                return True
        self.is_late = now() >= self._end
        return self.is_late

    def timeout_message(self, why: list[str]) -> str:
        """What to say when the time is up. It may wait for a job that needs somebody's help."""
        return "; ".join([f"job {self._job.id} is {self._job.status} after {self._timeout} s", *why])
